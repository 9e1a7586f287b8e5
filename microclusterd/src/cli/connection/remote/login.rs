//! OpenID Connect sign-in: the authorization code flow in a local browser, or the device code flow.

use std::collections::HashMap;
use std::io::{self, IsTerminal};
use std::net::{Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use anyhow::{Context as _, bail};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use clap::Args;
use microcluster::Discovery;
use microcluster::axum::extract::Query;
use microcluster::axum::http::StatusCode;
use microcluster::axum::routing::get;
use microcluster::axum::{Router, serve};
use serde::Deserialize;
use serde_json::Value;
use sha2::{Digest, Sha256};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::oauth::{Flow, OAuthClient, OAuthError, Rejection, form, non_empty};
use super::token_refresh::{Account, Tokens};
use crate::cli::terminal::exit_code::one_line;
use crate::cli::terminal::output::note;
use crate::escape;

/// The ports to which kubelogin has the browser sent back, so that one client at the issuer serves both programs.
const PORTS: [u16; 2] = [8000, 18000];
/// How long a person may take to sign in.
const SIGN_IN_TIMEOUT: Duration = Duration::from_mins(10);
/// RFC 8628: the polling interval for the token, and the amount that `slow_down` adds to it.
const POLL_SECONDS: u64 = 5;
/// The device flow gives up after this many temporary errors in a row.
const POLL_FAILURES_MAX: u32 = 5;

/// The flags that say how to sign in.
#[derive(Debug, Args)]
pub(super) struct LoginFlags {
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
    #[serde(default, deserialize_with = "non_empty")]
    verification_uri: Option<String>,
    /// Google's name for `verification_uri`.
    verification_url: Option<String>,
    #[serde(default, deserialize_with = "non_empty")]
    verification_uri_complete: Option<String>,
    /// Entra ID can send it as a string.
    #[serde(default)]
    interval: Value,
}

/// The same port on both addresses of `localhost`, because the browser may try either one.
struct Localhost {
    v4: TcpListener,
    /// `None` on a machine without IPv6.
    v6: Option<TcpListener>,
}

impl LoginFlags {
    pub async fn sign_in(&self, account: &Account) -> anyhow::Result<Tokens> {
        let (issuer, flow) = (&account.issuer, if self.device_code { Flow::Device } else { Flow::Browser });
        let client = OAuthClient::new(account.web()?, issuer, flow);
        let signed_in = async {
            let discovery = Discovery::of(&client.web, &issuer.url).await?;
            let token_endpoint = discovery.token_endpoint.context("the issuer has no token endpoint")?;
            if self.device_code {
                let endpoint = discovery.device_authorization_endpoint;
                let endpoint =
                    endpoint.context("the issuer does not support the device code flow; omit --device-code")?;
                return with_code(&client, &endpoint, &token_endpoint).await;
            }
            let endpoint =
                discovery.authorization_endpoint.context("the issuer has no authorization endpoint for browsers")?;
            with_browser(&client, self.listen().await?, &endpoint, &token_endpoint).await
        };
        let tokens = timeout(SIGN_IN_TIMEOUT, signed_in).await.context("the sign-in timed out after ten minutes")?;
        tokens.with_context(|| format!("cannot sign in with the issuer {}", issuer.name))
    }

    async fn listen(&self) -> anyhow::Result<Localhost> {
        let ports = self.redirect_port.map_or(PORTS.to_vec(), |port| vec![port]);
        let listeners = Localhost::bind_any(&ports).await;
        listeners.with_context(|| format!("cannot listen on the ports {ports:?}; use --redirect-port or --device-code"))
    }
}

impl Localhost {
    async fn bind_any(ports: &[u16]) -> io::Result<Localhost> {
        let mut bound = Err(io::ErrorKind::InvalidInput.into());
        for port in ports {
            bound = Localhost::bind(*port).await;
            if bound.is_ok() {
                break;
            }
        }
        bound
    }

    async fn bind(port: u16) -> io::Result<Localhost> {
        let v4 = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await?;
        match TcpListener::bind((Ipv6Addr::LOCALHOST, v4.local_addr()?.port())).await {
            // The program on that port would receive the authorization code.
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => Err(error),
            v6 => Ok(Localhost { v4, v6: v6.ok() }),
        }
    }

    async fn serve(self, router: Router) -> io::Result<()> {
        let Some(v6) = self.v6 else { return serve(self.v4, router).await };
        tokio::try_join!(serve(self.v4, router.clone()).into_future(), serve(v6, router).into_future()).map(drop)
    }
}

/// The authorization code flow with PKCE, for native programs: RFC 7636, RFC 8252.
async fn with_browser(
    client: &OAuthClient,
    localhost: Localhost,
    endpoint: &str,
    token_endpoint: &str,
) -> anyhow::Result<Tokens> {
    let redirect = format!("http://localhost:{}", localhost.v4.local_addr()?.port());
    let [state, verifier] = rand::random::<[[u8; 32]; 2]>().map(|secret| URL_SAFE_NO_PAD.encode(secret));
    let query = form(&[
        ("response_type", "code"),
        ("client_id", &client.id),
        ("redirect_uri", &redirect),
        ("scope", &client.scope),
        ("state", &state),
        ("code_challenge", &URL_SAFE_NO_PAD.encode(Sha256::digest(&verifier))),
        ("code_challenge_method", "S256"),
    ]);
    let prompt = if client.needs_consent { "&prompt=consent" } else { "" };
    let link = format!("{endpoint}{}{query}{prompt}", if endpoint.contains('?') { '&' } else { '?' });
    note(&format!("Open this link in a browser on this machine to sign in (or use --device-code):\n  {link}"));
    if io::stderr().is_terminal() && has_desktop() {
        // The link is on the screen anyway.
        drop(open::that_detached(&link));
    }
    let (sender, mut responses) = mpsc::channel(1);
    let come_back = async move |Query(response): Query<HashMap<String, String>>| {
        if response.get("state") != Some(&state) {
            return (StatusCode::BAD_REQUEST, "This page belongs to another sign-in. Use the newest link.");
        }
        // Only the first response counts.
        drop(sender.try_send(response));
        (StatusCode::OK, "You can close this page and return to the terminal.")
    };
    let response = tokio::select! {
        served = localhost.serve(Router::new().route("/", get(come_back))) => {
            served?;
            None
        }
        response = responses.recv() => response,
    };
    let mut response = response.unwrap_or_default();
    let Some(code) = response.remove("code") else {
        let error = response.remove("error").unwrap_or_default();
        bail!(Rejection { error, error_description: response.remove("error_description") });
    };
    let grant = [
        ("grant_type", "authorization_code"),
        ("code", &code),
        ("redirect_uri", &redirect),
        ("code_verifier", &verifier),
    ];
    Tokens::request(client, token_endpoint, &grant).await
}

/// The device authorization grant: RFC 8628.
async fn with_code(client: &OAuthClient, endpoint: &str, token_endpoint: &str) -> anyhow::Result<Tokens> {
    // Keycloak demands PKCE here too if the client has it, and other issuers ignore it.
    let verifier = URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>());
    let challenge = URL_SAFE_NO_PAD.encode(Sha256::digest(&verifier));
    let fields = [("scope", &*client.scope), ("code_challenge", &challenge), ("code_challenge_method", "S256")];
    let begun: DeviceCode = client.post(endpoint, &fields).await?;
    let link = begun.verification_uri_complete.or(begun.verification_uri).or(begun.verification_url);
    let link = link.context("the issuer returned a device code without a verification URI")?;
    note(&format!(
        "Sign in on any device, with the code {}:\n  {}",
        escape::line(&begun.user_code),
        escape::line(&link)
    ));
    let grant = [
        ("grant_type", "urn:ietf:params:oauth:grant-type:device_code"),
        ("device_code", &begun.device_code),
        ("code_verifier", &verifier),
    ];
    let interval = begun.interval.as_u64().or_else(|| begun.interval.as_str()?.parse().ok());
    let mut seconds = interval.unwrap_or(POLL_SECONDS).clamp(1, 60);
    let mut failures = 0;
    loop {
        // RFC 8628 asks for exponential backoff.
        sleep(Duration::from_secs((seconds << failures).min(seconds.max(30)))).await;
        let error = match Tokens::request(client, token_endpoint, &grant).await {
            Ok(tokens) => return Ok(tokens),
            Err(error) => error,
        };
        failures = match error.downcast_ref() {
            Some(OAuthError::Rejected { rejection, .. }) if rejection.error == "authorization_pending" => 0,
            Some(OAuthError::Rejected { rejection, .. }) if rejection.error == "slow_down" => {
                seconds += POLL_SECONDS;
                0
            }
            Some(cause) if cause.is_temporary() && failures + 1 < POLL_FAILURES_MAX => {
                note(&format!("{}; trying again", one_line(&error)));
                failures + 1
            }
            _ => return Err(error),
        };
    }
}

/// Whether a browser with windows can open here. Otherwise the system may start one in this terminal.
pub(crate) fn has_desktop() -> bool {
    let is_set = |name| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    cfg!(target_os = "macos") || is_set("DISPLAY") || is_set("WAYLAND_DISPLAY")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_port_that_is_in_use_on_either_address_of_localhost_is_skipped() {
        let Localhost { v4, v6 } = Localhost::bind_any(&[0, 0]).await.unwrap();
        let port = v4.local_addr().unwrap().port();
        // Without IPv6, only the IPv4 address can be in use.
        let has_ipv6 = TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).await.is_ok();
        assert_eq!(v6.is_some(), has_ipv6);
        let _other_program = v6.unwrap_or(v4);
        assert!(Localhost::bind_any(&[port]).await.is_err());
        let next = Localhost::bind_any(&[port, 0, 0]).await.unwrap();
        assert_ne!(next.v4.local_addr().unwrap().port(), port);
    }
}
