//! Stores a remote cluster's OpenID Connect tokens, and refreshes them while a command runs.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use microcluster::Web;
use microcluster_client::{Issuer, Secret, Timestamp};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::oauth::{Flow, Granted, OAuthClient};
use super::store;
use crate::cli::terminal::exit_code::one_line;
use crate::cli::terminal::output::note;

const FILE: &str = "tokens.json";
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
    /// Selects the client to which the refresh token belongs.
    #[serde(default)]
    flow: Flow,
    /// After half of the time of the token, so that a request has at least the other half.
    renew_at: Timestamp,
    pub expires_at: Timestamp,
}

impl Account {
    pub fn web(&self) -> anyhow::Result<Web> {
        Ok(Web::with_proxies(self.ca_file.as_deref())?)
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
                account.renew_before_expiry(&dir, tokens.renew_at, &sender).await;
            });
        });
        first.recv()?
    }

    async fn renew_before_expiry(&self, dir: &Path, mut renew_at: Timestamp, sender: &watch::Sender<Secret>) {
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
        let mut tokens = Tokens::read(dir).with_context(|| format!("you are not signed in; {again}"))?;
        if Timestamp::now() < tokens.renew_at {
            return Ok(tokens);
        }
        let stored = (tokens.refresh_token.clone(), tokens.renew_at);
        let renewed = self.renew(&mut tokens).await;
        // Even after an error, because the issuer may have replaced the refresh token.
        if stored != (tokens.refresh_token.clone(), tokens.renew_at) {
            tokens.store(dir)?;
        }
        match renewed {
            Err(error) if Timestamp::now() >= tokens.expires_at => {
                bail!("your session with {} has expired ({}); {again}", self.issuer.name, one_line(&error))
            }
            _ => Ok(tokens),
        }
    }

    async fn renew(&self, tokens: &mut Tokens) -> anyhow::Result<()> {
        let client = OAuthClient::new(self.web()?, &self.issuer, tokens.flow);
        // The response may lack an ID token (OpenID Connect Core, section 12.2). Naming the scope asks for one, but
        // fails if the issuer has granted less than that, so it is the second attempt.
        for scope in [None, Some(("scope", client.scope.as_str()))] {
            let refresh_token = tokens.refresh_token.clone();
            let refresh_token = refresh_token.context("the issuer returned no refresh token")?;
            let mut grant = vec![("grant_type", "refresh_token"), ("refresh_token", refresh_token.expose())];
            grant.extend(scope);
            let sent_at = Timestamp::now();
            let mut granted: Granted = client.post(&tokens.token_endpoint, &grant).await?;
            tokens.refresh_token = Some(granted.refresh_token.get_or_insert(refresh_token).clone());
            if granted.id_token.is_some() {
                *tokens = Tokens::new(granted, sent_at, &tokens.token_endpoint, tokens.flow)?;
                return Ok(());
            }
        }
        tokens.renew_at = tokens.expires_at;
        bail!("the issuer does not renew ID tokens")
    }
}

impl Tokens {
    /// Asks the issuer for tokens.
    pub async fn request(client: &OAuthClient, endpoint: &str, grant: &[(&str, &str)]) -> anyhow::Result<Tokens> {
        let sent_at = Timestamp::now();
        Tokens::new(client.post(endpoint, grant).await?, sent_at, endpoint, client.flow)
    }

    fn new(granted: Granted, sent_at: Timestamp, endpoint: &str, flow: Flow) -> anyhow::Result<Tokens> {
        let Granted { id_token, refresh_token } = granted;
        let id_token =
            id_token.context("the issuer returned no ID token; the client registration must allow the openid scope")?;
        let times = lifetime(&id_token).and_then(|time| sent_at.checked_add(time / 2).zip(sent_at.checked_add(time)));
        let (renew_at, expires_at) = times.context("the issuer's ID token has no valid iat and exp claims")?;
        Ok(Tokens { id_token, refresh_token, token_endpoint: endpoint.to_owned(), flow, renew_at, expires_at })
    }

    /// `None` for a file that is missing or corrupt: both need a new sign-in.
    pub fn read(dir: &Path) -> Option<Tokens> {
        serde_json::from_slice(&fs::read(dir.join(FILE)).ok()?).ok()
    }

    pub fn store(&self, dir: &Path) -> anyhow::Result<()> {
        store(dir, FILE, self)
    }
}

/// How long a token is valid from its issue on. The members check its signature.
fn lifetime(token: &Secret) -> Option<Duration> {
    let claims = URL_SAFE_NO_PAD.decode(token.expose().split('.').nth(1)?).ok()?;
    let claims: serde_json::Value = serde_json::from_slice(&claims).ok()?;
    Duration::try_from_secs_f64(claims["exp"].as_f64()? - claims["iat"].as_f64()?).ok()
}
