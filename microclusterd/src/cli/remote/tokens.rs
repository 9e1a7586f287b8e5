//! Stores a remote cluster's OpenID Connect tokens, and refreshes them while a command runs.

use std::fmt;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use microcluster::Web;
use microcluster::axum::http::Request;
use microcluster::axum::http::header::{ACCEPT, CONTENT_TYPE};
use microcluster_client::{Issuer, Secret, Timestamp};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::store;
use crate::cli::failure::one_line;
use crate::cli::output::note;

const FILE: &str = "tokens.json";
const ANSWER_BYTES_MAX: usize = 256 << 10;
/// How often a running command compares the time. A single timer would not count the time in which a laptop sleeps.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Where the user of a remote cluster signs in.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Account {
    pub issuer: Issuer,
    /// The authorities for the certificate of the issuer, instead of those of the system.
    pub ca_file: Option<PathBuf>,
}

/// The times are by the clock of this machine, so that the clock of the issuer does not matter.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Tokens {
    pub id_token: Secret,
    refresh_token: Option<Secret>,
    token_endpoint: String,
    /// After half of the time of the token, so that a request has at least the other half.
    renew_at: Timestamp,
    pub expires_at: Timestamp,
}

/// An error of OAuth 2.0.
#[derive(Debug, Deserialize, thiserror::Error)]
pub(super) struct Refusal {
    pub error: String,
    pub error_description: Option<String>,
}

impl Account {
    pub fn web(&self) -> anyhow::Result<Web> {
        Ok(Web::new(self.ca_file.as_deref())?)
    }

    /// A valid token, which is renewed for as long as a receiver exists. Blocks during a first renewal.
    pub fn token(&self, dir: &Path) -> anyhow::Result<watch::Receiver<Secret>> {
        let (account, dir) = (self.clone(), dir.to_owned());
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let (first_sender, first) = std::sync::mpsc::channel();
        // A thread of its own, because callers are not asynchronous, and commands block theirs at a prompt. It ends
        // with the last receiver.
        std::thread::spawn(move || {
            runtime.block_on(async {
                let tokens = match account.valid_tokens(&dir).await {
                    Ok(tokens) => tokens,
                    Err(error) => return drop(first_sender.send(Err(error))),
                };
                let (sender, receiver) = watch::channel(tokens.id_token);
                drop(first_sender.send(Ok(receiver)));
                account.keep_renewed(&dir, tokens.renew_at, &sender).await;
            });
        });
        first.recv()?
    }

    async fn keep_renewed(&self, dir: &Path, mut renew_at: Timestamp, sender: &watch::Sender<Secret>) {
        let mut has_failed = false;
        while !sender.is_closed() {
            let is_due = || Timestamp::now() >= renew_at;
            tokio::time::sleep(if is_due() { RETRY_INTERVAL } else { CHECK_INTERVAL }).await;
            if !is_due() || sender.is_closed() {
                continue;
            }
            match self.valid_tokens(dir).await {
                Ok(tokens) => {
                    (renew_at, has_failed) = (tokens.renew_at, false);
                    sender.send_replace(tokens.id_token);
                }
                Err(error) if !std::mem::replace(&mut has_failed, true) => note(&one_line(&error)),
                Err(_) => {}
            }
        }
    }

    /// The stored tokens, renewed if that is due. While the issuer is down they serve until their end.
    async fn valid_tokens(&self, dir: &Path) -> anyhow::Result<Tokens> {
        let name = dir.file_name().unwrap_or_default().to_string_lossy();
        let again = format!("run `microctl remote login {name}`");
        // One command at a time, because an issuer may take each refresh token only once.
        let lock = File::open(dir).with_context(|| format!("cannot open {}", dir.display()))?;
        // Some file systems have no locks.
        lock.lock().ok();
        let tokens = Tokens::read(dir).with_context(|| format!("you are not signed in; {again}"))?;
        if Timestamp::now() < tokens.renew_at {
            return Ok(tokens);
        }
        match self.renew(&tokens).await {
            Ok(renewed) => renewed.store(dir).map(|()| renewed),
            Err(_) if Timestamp::now() < tokens.expires_at => Ok(tokens),
            Err(error) => bail!("your session with {} has expired ({}); {again}", self.issuer.name, one_line(&error)),
        }
    }

    async fn renew(&self, tokens: &Tokens) -> anyhow::Result<Tokens> {
        let refresh_token = tokens.refresh_token.as_ref().context("the issuer returned no refresh token")?;
        let grant = [("grant_type", "refresh_token"), ("refresh_token", refresh_token.expose())];
        let mut renewed = Tokens::request(&self.web()?, &self.issuer, &tokens.token_endpoint, &grant).await?;
        renewed.refresh_token.get_or_insert_with(|| refresh_token.clone());
        Ok(renewed)
    }
}

impl Tokens {
    /// Asks the issuer for tokens.
    pub async fn request(web: &Web, issuer: &Issuer, endpoint: &str, grant: &[(&str, &str)]) -> anyhow::Result<Tokens> {
        #[derive(Deserialize)]
        struct Granted {
            id_token: Option<Secret>,
            refresh_token: Option<Secret>,
        }
        let now = Timestamp::now();
        let Granted { id_token, refresh_token } = post(web, issuer, endpoint, grant).await?;
        let id_token =
            id_token.context("the issuer returned no ID token; the client registration must allow the openid scope")?;
        let times = lifetime(&id_token).and_then(|time| now.checked_add(time / 2).zip(now.checked_add(time)));
        let (renew_at, expires_at) = times.context("the issuer's ID token has no valid iat and exp claims")?;
        Ok(Tokens { id_token, refresh_token, token_endpoint: endpoint.to_owned(), renew_at, expires_at })
    }

    /// `None` for a file that is missing or damaged: both need a new sign-in.
    pub fn read(dir: &Path) -> Option<Tokens> {
        serde_json::from_slice(&fs::read(dir.join(FILE)).ok()?).ok()
    }

    pub fn store(&self, dir: &Path) -> anyhow::Result<()> {
        store(dir, FILE, self)
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the issuer returned {}", printable(&self.error))?;
        self.error_description.iter().try_for_each(|description| write!(f, ": {}", printable(description)))
    }
}

/// Sends a form to an endpoint of the issuer, as its client. A refusal is a [`Refusal`].
pub(super) async fn post<T: DeserializeOwned>(
    web: &Web,
    issuer: &Issuer,
    endpoint: &str,
    fields: &[(&str, &str)],
) -> anyhow::Result<T> {
    let request = Request::post(endpoint)
        .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
        .header(ACCEPT, "application/json")
        .body(form(&[fields, &[("client_id", &issuer.client_id)]].concat()).into())?;
    let answer = web.send(request, ANSWER_BYTES_MAX).await?;
    // Without the text of the parser, which may quote a token.
    let unknown = || anyhow!("{endpoint} returned {} with a body that is not an OAuth 2.0 response", answer.status());
    if answer.status().is_success() {
        return serde_json::from_slice(answer.body()).map_err(|_| unknown());
    }
    Err(serde_json::from_slice::<Refusal>(answer.body()).map_or_else(|_| unknown(), Into::into))
}

pub(super) fn form(fields: &[(&str, &str)]) -> String {
    form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish()
}

/// A text of the issuer, without what a terminal would take for a command.
pub(super) fn printable(text: &str) -> String {
    text.replace(char::is_control, " ")
}

/// How long a token is valid from its issue on. The members check its signature.
fn lifetime(token: &Secret) -> Option<Duration> {
    let claims = URL_SAFE_NO_PAD.decode(token.expose().split('.').nth(1)?).ok()?;
    let claims: serde_json::Value = serde_json::from_slice(&claims).ok()?;
    Duration::try_from_secs_f64(claims["exp"].as_f64()? - claims["iat"].as_f64()?).ok()
}
