//! OpenID Connect sign-in: the authorization code flow in a local browser, or the device code flow.

use std::collections::HashMap;
use std::io::{self, IsTerminal};
use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Context as _, bail};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use clap::Args;
use microcluster::axum::extract::Query;
use microcluster::axum::http::StatusCode;
use microcluster::axum::routing::get;
use microcluster::axum::{Router, serve};
use microcluster::{Discovery, Web};
use microcluster_client::Issuer;
use serde::Deserialize;
use sha2::{Digest, Sha256};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::tokens::{Account, Refusal, Tokens, form, post, printable};
use crate::cli::console::has_desktop;
use crate::cli::output::note;

/// The ports to which kubelogin has the browser sent back, so that one client at the issuer serves both programs.
const PORTS: [u16; 2] = [8000, 18000];
/// How long a person may take to sign in.
const SIGN_IN_TIMEOUT: Duration = Duration::from_secs(600);
/// RFC 8628: the pause between two questions for the token, and by how much `slow_down` makes it longer.
const POLL_SECONDS: u64 = 5;

/// The flags that say how to sign in.
#[derive(Debug, Args)]
pub(super) struct Way {
    /// Sign in with a device code, for machines without a browser
    #[arg(long)]
    device_code: bool,
    /// Local port for the browser redirect [default: 8000, or 18000 if that is in use]
    #[arg(long, value_name = "PORT", conflicts_with = "device_code")]
    redirect_port: Option<u16>,
}

/// The beginning of a sign-in on another device.
#[derive(Deserialize)]
struct DeviceCode {
    device_code: String,
    user_code: String,
    verification_uri: String,
    verification_uri_complete: Option<String>,
    interval: Option<u64>,
}

impl Way {
    pub async fn sign_in(&self, account: &Account) -> anyhow::Result<Tokens> {
        let (web, issuer) = (account.web()?, &account.issuer);
        let signed_in = async {
            let discovery = Discovery::of(&web, &issuer.url).await?;
            let token_endpoint = discovery.token_endpoint.context("the issuer has no token endpoint")?;
            if self.device_code {
                let endpoint = discovery.device_authorization_endpoint;
                let endpoint =
                    endpoint.context("the issuer does not support the device code flow; omit --device-code")?;
                return with_code(&web, issuer, &endpoint, &token_endpoint).await;
            }
            let endpoint =
                discovery.authorization_endpoint.context("the issuer has no authorization endpoint for browsers")?;
            with_browser(&web, issuer, self.listen().await?, &endpoint, &token_endpoint).await
        };
        let tokens = timeout(SIGN_IN_TIMEOUT, signed_in).await.context("the sign-in timed out after ten minutes")?;
        tokens.with_context(|| format!("cannot sign in with the issuer {}", issuer.name))
    }

    async fn listen(&self) -> anyhow::Result<TcpListener> {
        let ports = self.redirect_port.map_or(PORTS.to_vec(), |port| vec![port]);
        let addresses: Vec<_> = ports.iter().map(|port| (Ipv4Addr::LOCALHOST, *port).into()).collect();
        let listener = TcpListener::bind(addresses.as_slice()).await;
        listener.with_context(|| format!("cannot listen on the ports {ports:?}; use --redirect-port or --device-code"))
    }
}

/// The authorization code flow with PKCE, for native programs: RFC 7636, RFC 8252.
async fn with_browser(
    web: &Web,
    issuer: &Issuer,
    listener: TcpListener,
    endpoint: &str,
    token_endpoint: &str,
) -> anyhow::Result<Tokens> {
    let redirect = format!("http://localhost:{}", listener.local_addr()?.port());
    let [state, verifier] = rand::random::<[[u8; 32]; 2]>().map(|secret| URL_SAFE_NO_PAD.encode(secret));
    let query = form(&[
        ("response_type", "code"),
        ("client_id", &issuer.client_id),
        ("redirect_uri", &redirect),
        ("scope", &scope(issuer)),
        ("state", &state),
        ("code_challenge", &URL_SAFE_NO_PAD.encode(Sha256::digest(&verifier))),
        ("code_challenge_method", "S256"),
    ]);
    let link = format!("{endpoint}{}{query}", if endpoint.contains('?') { '&' } else { '?' });
    note(&format!("Open this link in a browser on this machine to sign in (or use --device-code):\n  {link}"));
    if io::stderr().is_terminal() && has_desktop() {
        // The link is on the screen anyway.
        drop(open::that_detached(&link));
    }
    let (sender, mut answers) = mpsc::channel(1);
    let come_back = async move |Query(answer): Query<HashMap<String, String>>| {
        if answer.get("state") != Some(&state) {
            return (StatusCode::BAD_REQUEST, "This page belongs to another sign-in. Use the newest link.");
        }
        // Only the first answer counts.
        drop(sender.try_send(answer));
        (StatusCode::OK, "You can close this page and return to the terminal.")
    };
    let answer = tokio::select! {
        served = async { serve(listener, Router::new().route("/", get(come_back))).await } => {
            served?;
            None
        }
        answer = answers.recv() => answer,
    };
    let mut answer = answer.unwrap_or_default();
    let Some(code) = answer.remove("code") else {
        let error = answer.remove("error").unwrap_or_default();
        bail!(Refusal { error, error_description: answer.remove("error_description") });
    };
    let grant = [
        ("grant_type", "authorization_code"),
        ("code", &code),
        ("redirect_uri", &redirect),
        ("code_verifier", &verifier),
    ];
    Tokens::request(web, issuer, token_endpoint, &grant).await
}

/// The device authorization grant: RFC 8628.
async fn with_code(web: &Web, issuer: &Issuer, endpoint: &str, token_endpoint: &str) -> anyhow::Result<Tokens> {
    // Keycloak demands PKCE here too if the client has it, and other issuers ignore it.
    let verifier = URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>());
    let challenge = URL_SAFE_NO_PAD.encode(Sha256::digest(&verifier));
    let fields = [("scope", &*scope(issuer)), ("code_challenge", &challenge), ("code_challenge_method", "S256")];
    let begun: DeviceCode = post(web, issuer, endpoint, &fields).await?;
    let link = begun.verification_uri_complete.unwrap_or(begun.verification_uri);
    note(&format!("Sign in on any device, with the code {}:\n  {}", printable(&begun.user_code), printable(&link)));
    let grant = [
        ("grant_type", "urn:ietf:params:oauth:grant-type:device_code"),
        ("device_code", &begun.device_code),
        ("code_verifier", &verifier),
    ];
    let mut seconds = begun.interval.unwrap_or(POLL_SECONDS).clamp(1, 60);
    loop {
        sleep(Duration::from_secs(seconds)).await;
        let tokens = Tokens::request(web, issuer, token_endpoint, &grant).await;
        let refusal = tokens.as_ref().err().and_then(|error| error.downcast_ref::<Refusal>());
        match refusal.map(|refusal| refusal.error.as_str()) {
            Some("authorization_pending") => {}
            Some("slow_down") => seconds += POLL_SECONDS,
            _ => return tokens,
        }
    }
}

fn scope(issuer: &Issuer) -> String {
    let others = issuer.scopes.iter().filter(|scope| *scope != "openid");
    others.fold("openid".to_owned(), |all, scope| format!("{all} {scope}"))
}
