//! Presents a joiner's token to each member that the token lists, in turn.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use http::Method;
use microcluster_client::{
    Address, Backoff, Client, Error, Identity, JoinRequest, JoinResponse, ServerTrust, TlsError,
};
use serde::Serialize;
use tokio::net::TcpStream;

use crate::daemon::hedged_calls::NEXT_CALL_AFTER;
use crate::error::Chain;
use crate::membership::changes::QUEUE_TIMEOUT;
use crate::membership::join::JoinerVersions;
use crate::membership::join::token_encoding::JoinToken;
use crate::state::InitError;

/// How long one member may take to respond. It may have to wait for a leader.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How long one member may take to show that it is up. Connecting and the request take three round trips.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait for a probe before the next member is probed concurrently.
const NEXT_PROBE_AFTER: Duration = Duration::from_millis(50);
/// How long to retry while the cluster is unavailable.
const RETRY_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to retry while the cluster is slow, or has failed after it had queued this joiner.
const BUSY_TIMEOUT: Duration = Duration::from_mins(1);
/// The delay between two rounds.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(1));
/// The status with which the cluster asks a joiner to wait for its turn.
const QUEUED: u16 = 429;
/// `answering` tells the leader that this joiner responds at its address, so that the leader can try to connect there.
const PATH: &str = "/core/internal/cluster?answering=1";

/// The body of the request.
#[derive(Serialize)]
pub(super) struct Presented {
    #[serde(flatten)]
    pub request: JoinRequest,
    #[serde(flatten)]
    pub further: JoinerVersions,
}

/// Asks the cluster to admit a joiner. The client compares the server's certificate with the token before it sends
/// anything, so only the cluster that made the token gets the secret. `sqlite` is the version of the joiner's SQLite.
pub(super) async fn request_admission(
    token: &JoinToken,
    identity: &Identity,
    request: &Presented,
    sqlite: u64,
) -> Result<JoinResponse, InitError> {
    let path = format!("{PATH}&sqlite={sqlite}");
    let (begun, mut queued_at, mut backoff) = (Instant::now(), None, BACKOFF);
    loop {
        let failed = match request_once(token, identity, &path, request).await {
            Ok(response) => return Ok(response),
            Err(e) => e,
        };
        // The cluster may have lost its leader. Admission is idempotent, so a retry is safe.
        let deadline = match (&failed, queued_at) {
            (InitError::Rejected { code: QUEUED, .. }, _) => {
                queued_at = Some(Instant::now());
                begun + QUEUE_TIMEOUT
            }
            (InitError::Rejected { code: 503 | 504, .. } | InitError::Unreachable { .. }, Some(at)) => {
                at + BUSY_TIMEOUT
            }
            (InitError::Rejected { code: 504, .. }, None) => *queued_at.insert(begun) + BUSY_TIMEOUT,
            (InitError::Rejected { code: 503, .. }, None) => begun + RETRY_TIMEOUT,
            _ => begun,
        };
        if Instant::now() >= deadline {
            return Err(failed);
        }
        tracing::debug!(error = %Chain(&failed), "not admitted yet");
        backoff.wait().await;
    }
}

/// Tries each member once. If a response takes long, the next member is tried at the same time, because admission is
/// idempotent.
async fn request_once(
    token: &JoinToken,
    identity: &Identity,
    path: &str,
    request: &Presented,
) -> Result<JoinResponse, InitError> {
    let trust = ServerTrust::Pinned(token.fingerprint);
    let mut failures = Failures::default();
    let mut to_try: VecDeque<Address> = token.join_addresses.iter().copied().collect();
    let (is_reached, mut last) = (AtomicBool::new(false), Instant::now());
    let is_reached = &is_reached;
    let mut tried = FuturesUnordered::new();
    loop {
        // A member that is up may take longer.
        let wait = if is_reached.load(Ordering::Relaxed) { NEXT_CALL_AFTER } else { NEXT_PROBE_AFTER };
        let is_late = tried.is_empty() || last.elapsed() >= wait;
        if is_late && let Some(address) = to_try.pop_front() {
            last = Instant::now();
            let client = match Client::tls(address, Some(identity), &trust) {
                Ok(client) => client,
                Err(Error::Tls { source, .. }) => return Err(source.into()),
                Err(e) => return Err(InitError::BadResponse { reason: e.to_string() }),
            };
            tried.push(async move { (address, request_from(&client, address, path, request, is_reached).await) });
        }
        tokio::select! {
            biased;
            Some((address, reply)) = tried.next() => match reply {
                Ok(response) => return checked(response),
                Err(e) => {
                    if e.code() == Some(QUEUED) {
                        // The other members would forward the request to the same leader.
                        to_try.clear();
                    }
                    failures.add(address, e)?;
                }
            },
            () = tokio::time::sleep(NEXT_PROBE_AFTER), if !to_try.is_empty() => {}
            else => {}
        }
        if to_try.is_empty() && tried.is_empty() {
            return Err(failures.most_informative());
        }
    }
}

async fn request_from(
    client: &Client,
    address: Address,
    path: &str,
    request: &Presented,
    is_reached: &AtomicBool,
) -> Result<JoinResponse, Error> {
    // A quick check first, so that a member that is down costs little time.
    let accepts = async || {
        matches!(tokio::time::timeout(NEXT_CALL_AFTER, TcpStream::connect(address.socket_addr())).await, Ok(Ok(_)))
    };
    match client.timeout(PROBE_TIMEOUT).status().await {
        // No member has responded, but this one's machine is up, so it may be busy with other joiners.
        Err(Error::Timeout { .. }) if !is_reached.load(Ordering::Relaxed) && accepts().await => {
            client.timeout(TIMEOUT).status().await?
        }
        probed => probed?,
    };
    is_reached.store(true, Ordering::Relaxed);
    let clock = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis());
    match client.timeout(TIMEOUT).query(Method::POST, &format!("{path}&clock={clock}"), request).await {
        // The member was up, so the cluster is busy or changing, not unreachable.
        Err(e @ (Error::Timeout { .. } | Error::Interrupted { .. })) => Err(Error::status(504, e.to_string())),
        response => response,
    }
}

/// Why no member has admitted the joiner so far.
#[derive(Default)]
struct Failures {
    not_now: Option<InitError>,
    other_cluster: Option<Address>,
    tried: Vec<String>,
}

impl Failures {
    /// Records a failure. Returns an error if the cluster has rejected the joiner, because the other members would
    /// reject it too.
    fn add(&mut self, address: Address, error: Error) -> Result<(), InitError> {
        match error {
            Error::Status { code, message, retry_after, .. } => {
                let rejected = InitError::Rejected { code, message, retry_after };
                if code < 500 && code != QUEUED {
                    return Err(rejected);
                }
                if !matches!(self.not_now, Some(InitError::Rejected { code: QUEUED, .. })) {
                    self.not_now = Some(rejected);
                }
            }
            Error::Tls { source: TlsError::WrongCertificate { .. }, .. } => self.other_cluster = Some(address),
            Error::Body { source, .. } => return Err(InitError::BadResponse { reason: source.to_string() }),
            error => self.tried.push(Chain(&error).to_string()),
        }
        Ok(())
    }

    /// The failure that tells the operator most.
    fn most_informative(self) -> InitError {
        match (self.not_now, self.other_cluster) {
            (Some(rejected), _) => rejected,
            (None, Some(address)) => InitError::OtherCluster { address },
            (None, None) => InitError::Unreachable { tried: self.tried },
        }
    }
}

/// Rejects a response that cannot be used. The certificate in it may differ from the one in the token, because the
/// cluster can replace its certificate.
fn checked(response: JoinResponse) -> Result<JoinResponse, InitError> {
    if response.member_id == 0 {
        let reason = "it assigned no id to the new member; does it run another implementation?".into();
        return Err(InitError::BadResponse { reason });
    }
    Ok(response)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use microcluster_client::{Fingerprint, Server};

    use super::*;

    fn status(code: u16) -> Error {
        Error::status(code, format!("rejected with {code}"))
    }

    #[test]
    fn a_rejection_of_the_cluster_ends_the_search() {
        let address: Address = "127.0.0.1:9001".parse().unwrap();
        let mut failures = Failures::default();
        assert!(failures.add(address, status(503)).is_ok());
        let rejected = failures.add(address, status(404)).unwrap_err();
        assert_matches!(rejected, InitError::Rejected { code: 404, .. });
    }

    #[test]
    fn the_most_informative_failure_is_reported() {
        let address: Address = "127.0.0.1:9001".parse().unwrap();
        let late = || Error::Timeout { server: Server::Tls(address), after: TIMEOUT };
        let (presented, pinned) = (Fingerprint::of_der(b"a"), Fingerprint::of_der(b"b"));
        let other =
            || Error::Tls { server: Server::Tls(address), source: TlsError::WrongCertificate { presented, pinned } };
        let mut failures = Failures::default();
        failures.add(address, late()).unwrap();
        assert_matches!(failures.most_informative(), InitError::Unreachable { tried } if tried.len() == 1);
        let mut failures = Failures::default();
        failures.add(address, late()).unwrap();
        failures.add(address, other()).unwrap();
        assert_matches!(failures.most_informative(), InitError::OtherCluster { .. });
        let mut failures = Failures::default();
        failures.add(address, other()).unwrap();
        failures.add(address, status(503)).unwrap();
        assert_matches!(failures.most_informative(), InitError::Rejected { code: 503, .. });
    }
}
