//! Keeps one issuer's keys up to date. Requests use the cached keys, and wait for the issuer only if
//! none matches.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use microcluster_client::{Fingerprint, Name};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};

use super::discovery::{self, Discovery, DiscoveryError};
use super::jwks::{ALGORITHMS, Keys};
use super::token_validation::{Token, TokenError};
use crate::error::Chain;
use crate::state_dir::{MODE_PUBLIC, write_file};
use crate::state_files;
use crate::supervisor::{Attempt, Period, Periodic, RetryPolicy, Schedule, Task};
use crate::support::http_client::Web;
use crate::tasks::blocking;

/// A key that the issuer has withdrawn is rejected after this time at the latest.
const READ_INTERVAL: Duration = Duration::from_mins(5);
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// The shortest time between two attempts, because any client can cause one with a token that no key fits.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// How long a request waits for new keys.
const WAIT_MAX: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct KeyRefresher {
    name: Name,
    url: String,
    web: Web,
    known: watch::Sender<KnownKeys>,
    /// A request waits for new keys.
    wanted: Notify,
}

#[derive(Debug, Default)]
struct KnownKeys {
    keys: Arc<Keys>,
    /// When the last finished attempt began.
    asked_at: Option<Instant>,
    /// Why that attempt has failed.
    failure: Option<String>,
    /// Whether that attempt has read the issuer's set of keys, which may be empty.
    is_current: bool,
}

impl KeyRefresher {
    pub fn new(name: Name, url: String, web: Web) -> KeyRefresher {
        KeyRefresher { name, url, web, known: watch::Sender::default(), wanted: Notify::new() }
    }

    pub fn failure(&self) -> Option<String> {
        self.known.borrow().failure.clone()
    }

    /// Checks that the issuer has signed a token. If no known key fits, the issuer may have a new one.
    pub async fn check_signature(&self, token: &Token<'_>) -> Result<(), TokenError> {
        if !ALGORITHMS.contains(&token.algorithm()) {
            return Err(TokenError::Algorithm);
        }
        if token.is_signed_by(&self.keys()) {
            return Ok(());
        }
        let (now, mut known) = (Instant::now(), self.known.subscribe());
        self.wanted.notify_one();
        let attempt = timeout(WAIT_MAX, known.wait_for(|known| known.asked_at >= Some(now))).await;
        let has_responded = matches!(attempt, Ok(Ok(known)) if known.is_current);
        match (token.is_signed_by(&self.keys()), has_responded) {
            (true, _) => Ok(()),
            (false, true) if token.key_id().is_none() && self.keys().need_id() => {
                Err(TokenError::KeyId { issuer: self.name.clone() })
            }
            (false, true) => Err(TokenError::Signature { issuer: self.name.clone() }),
            (false, false) => Err(TokenError::NoKeys { issuer: self.name.clone() }),
        }
    }

    /// Reads the keys again and again. Their copy in `dir` serves after a start while the issuer is down.
    pub async fn refresh_periodically(&self, dir: &Path, task: &Task) {
        // By the URL, because the operator may give the name to another issuer.
        let path = dir.join(format!(
            "{}{:.16}.json",
            state_files::ISSUER_PREFIX,
            Fingerprint::of_der(self.url.as_bytes()).to_string()
        ));
        let stored = Bytes::from(tokio::fs::read(&path).await.unwrap_or_default());
        self.known.send_modify(|known| known.keys = Arc::new(Keys::parse(&stored).unwrap_or_default()));
        task.repeat(KeyFetch { issuer: self, path, stored }).await;
    }

    fn keys(&self) -> Arc<Keys> {
        self.known.borrow().keys.clone()
    }

    async fn read(&self) -> Result<(Keys, Bytes), DiscoveryError> {
        let url = Discovery::of(&self.web, &self.url).await?.jwks_uri;
        let document = discovery::read(&self.web, &url).await?;
        Ok((Keys::parse(&document).ok_or(DiscoveryError::Malformed { url })?, document))
    }
}

/// Writes the copy of the keys, and returns whether that has worked.
async fn store(path: &Path, document: Bytes) -> bool {
    let path = path.to_owned();
    let written = blocking("keys of an issuer", move || write_file(&path, &document, MODE_PUBLIC)).await;
    if let Ok(Err(error)) = &written {
        tracing::warn!(error = %Chain(error), "cannot cache the keys of an issuer on disk");
    }
    matches!(written, Ok(Ok(())))
}

struct KeyFetch<'a> {
    issuer: &'a KeyRefresher,
    /// The copy of the keys on disk, and its content.
    path: PathBuf,
    stored: Bytes,
}

impl Periodic for KeyFetch<'_> {
    // All issuers share one task, and `status` reports the failure of each by its name.
    const SCHEDULE: Schedule = Schedule {
        pause: PAUSE_MIN,
        policy: RetryPolicy::reported_elsewhere(RetryPolicy::DEFAULT.backoff),
        ..Schedule::HOUSEKEEPING
    };

    fn period(&self) -> Period {
        Period::After(if self.issuer.failure().is_some() { RETRY_INTERVAL } else { READ_INTERVAL })
    }

    async fn triggered(&mut self) -> bool {
        self.issuer.wanted.notified().await;
        true
    }

    async fn run(&mut self) -> Attempt {
        let (issuer, asked_at) = (self.issuer, Some(Instant::now()));
        let read = issuer.read().await;
        let is_current = read.is_ok();
        let (keys, failure) = match read {
            Ok((keys, document)) => {
                if document != self.stored && store(&self.path, document.clone()).await {
                    self.stored = document;
                }
                // The issuer has withdrawn all keys, which also keeps everybody from signing in.
                let failure = keys.is_empty().then(|| DiscoveryError::NoKeys { url: issuer.url.clone() }.to_string());
                (Arc::new(keys), failure)
            }
            Err(error) => (issuer.keys(), Some(Chain(&error).to_string())),
        };
        match (issuer.failure(), &failure) {
            (None, Some(error)) => tracing::warn!(issuer = %issuer.name, error, "cannot fetch the keys of an issuer"),
            (Some(_), None) => tracing::info!(issuer = %issuer.name, "an issuer is responding again"),
            _ => {}
        }
        issuer.known.send_replace(KnownKeys { keys, asked_at, failure: failure.clone(), is_current });
        failure.map_or(Attempt::Succeeded, |error| Attempt::Failed(format!("{}: {error}", issuer.name)))
    }
}
