//! Keeps the set of trusted members in sync with the member table, and caches it on disk.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use http::Method;
use http_body_util::{BodyExt, Limited};
use microcluster_client::{Address, Client, Envelope, Error, Fingerprint, Member, MemberLocal, Role};
use tokio::sync::watch;

use super::learned::MemberList;
use crate::db;
use crate::db::AsInternal;
use crate::membership::observation::peer_rotation::PeerRotation;
use crate::membership::observation::trust::TrustRefresher;
use crate::membership::trust_store::{TrustSet, TrustedAs, TrustedMember};
use crate::supervisor::{Attempt, Period, Periodic, Schedule, Task};
use crate::tasks::blocking;

/// Pause after a change, so that a busy database does not cause a read for every write.
const PAUSE: Duration = Duration::from_millis(100);
/// Timeout of an attempt to catch up with the leader, and the pause before a retry.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);
const CATCH_UP_PAUSE: Duration = Duration::from_millis(500);
/// The name under which `status` reports a failed write of the trust store, and the delay before a retry.
const STORE: &str = "write its trust store";
const STORE_RETRY_PAUSE: Duration = Duration::from_secs(2);
/// The minimum interval between requests for the member list, because any client can present an unknown certificate.
const ASK_INTERVAL: Duration = Duration::from_secs(2);
/// Timeout for notifying another member of a new member.
const INTRODUCE_TIMEOUT: Duration = Duration::from_millis(300);
/// Timeout for the list of members. The responding member may wait for one that is down.
const ASK_TIMEOUT: Duration = Duration::from_secs(3);
const LIST_BYTES_MAX: usize = 64 << 20;

/// Follows the member table until the tasks are stopped.
pub(crate) async fn refresh_trust_store(refresher: Arc<TrustRefresher>, task: Arc<Task>) {
    let changes = refresher.system_db.watch_rows(["core_cluster_members"]);
    let mut trusted = refresher.local.trust.watch();
    // The members that are trusted at the start may not be on disk yet.
    trusted.mark_changed();
    let refresh = TrustRefresh { refresher: refresher.clone(), changes, trusted, has_changed: false, is_behind: false };
    // Two loops, so that unknown certificates cannot delay a removal.
    tokio::select! {
        _ = task.repeat(refresh) => {}
        never = look_for_new_members(&refresher) => match never {},
    }
}

/// While a member was down, a new member may have joined and become the leader. The log contains that leader's row, but
/// only the leader sends the log. So when a client shows an unknown certificate, a member that cannot catch up asks
/// some members that it knows for the list.
async fn look_for_new_members(refresher: &TrustRefresher) -> std::convert::Infallible {
    let mut rotation = PeerRotation::random();
    loop {
        refresher.unauthenticated.notified().await;
        let has_quorum = refresher.system_db.status().has_quorum;
        if !has_quorum || refresher.within(CATCH_UP_TIMEOUT, refresher.catch_up()).await.is_err() {
            refresher.fetch_members(&rotation.advance(&refresher.local)).await;
        }
        tokio::time::sleep(ASK_INTERVAL).await;
    }
}

struct TrustRefresh {
    refresher: Arc<TrustRefresher>,
    changes: db::Watch,
    trusted: watch::Receiver<Arc<TrustSet>>,
    /// Whether a change of the trusted members has triggered the next run.
    has_changed: bool,
    /// Whether members are trusted that the table does not have.
    is_behind: bool,
}

impl TrustRefresh {
    fn is_store_failing(&self) -> bool {
        self.refresher.system_db.internal().disk().is_failing(STORE)
    }
}

impl Periodic for TrustRefresh {
    const SCHEDULE: Schedule = Schedule { pause: PAUSE, ..Schedule::ESSENTIAL };

    fn period(&self) -> Period {
        if self.is_behind {
            Period::After(CATCH_UP_PAUSE)
        } else if self.is_store_failing() {
            Period::After(STORE_RETRY_PAUSE)
        } else {
            Period::Never
        }
    }

    async fn triggered(&mut self) -> bool {
        let is_open;
        (self.has_changed, is_open) = tokio::select! {
            changed = self.changes.changed() => (false, changed.is_ok()),
            changed = self.trusted.changed() => (true, changed.is_ok()),
        };
        is_open
    }

    async fn run(&mut self) -> Attempt {
        let refresher = &self.refresher;
        let refreshed = refresher.refresh().await;
        // Requests can change the trusted members too.
        let has_changed = std::mem::take(&mut self.has_changed) || self.trusted.has_changed().unwrap_or(false);
        if has_changed || self.is_store_failing() {
            self.trusted.mark_unchanged();
            store(refresher).await;
        }
        let has_learned = !refresher.learned.lock().is_empty();
        self.is_behind = has_learned && refresher.within(CATCH_UP_TIMEOUT, refresher.catch_up()).await.is_err();
        refreshed.into()
    }
}

impl TrustRefresher {
    /// Tells the other members of a new one, so that they trust it before it connects. A member that does not respond
    /// finds it in the log, or asks when it sees the unknown certificate.
    pub async fn introduce(&self, member: &MemberLocal) {
        self.introduce_within(member, self.system_db.internal().extend_timeout(INTRODUCE_TIMEOUT)).await;
    }

    pub async fn introduce_within(&self, member: &MemberLocal, timeout: Duration) {
        let tell =
            |client: Client| async move { client.query(Method::POST, "/core/internal/truststore", member).await };
        self.local.notify_others("the certificate of a member", timeout, tell).await;
    }

    /// Reads the member table again, because a member has announced a joiner or its own new certificate.
    pub async fn accept_introduction(&self, member: MemberLocal) -> Result<(), db::Error> {
        let trusted_as = || self.local.trust.trusted_as(&Fingerprint::of_pem(&member.certificate).ok()?);
        if trusted_as().is_none() {
            self.system_db.linearize().await?;
            self.refresh().await?;
        }
        match trusted_as() {
            None => self.unknown_certificate_seen(),
            // After a power failure the replica may lack the row, and the log would have to come from that member.
            Some(TrustedAs::Member) => store(self).await,
            Some(TrustedAs::Joiner) => {}
        }
        Ok(())
    }

    /// Asks these members for the list of members, and trusts those too.
    async fn fetch_members(&self, others: &[TrustedMember]) {
        let mut addresses: Vec<Address> = others.iter().map(|member| member.address).collect();
        addresses.extend(self.token_addresses.lock().iter());
        let cluster = self.local.cluster_certificate.current().fingerprint();
        let by_certificate = |address| Some(self.local.peers.client(address));
        let by_cluster = |address| self.local.peers.pinned_client(address, cluster).ok();
        let applied = self.applied_index();
        let ask = |client| ask_if_newer(client, applied);
        if let Some(list) = first_response(&addresses, by_certificate, by_cluster, ask).await {
            self.learn(list).await;
        }
        // Do this even after a response, because the responding member may have missed the same renewals.
        if !self.system_db.status().has_quorum {
            let clients = others.iter().filter_map(|member| self.local.peers.former_client(member));
            let calls = clients.map(ask).collect();
            if let Some(list) = first_success(calls).await {
                self.learn(list).await;
            }
        }
    }

    async fn learn(&self, (members, index): (Vec<Member>, u64)) {
        let known = self.local.trust.current();
        let learned = members.into_iter().filter_map(|member| {
            let Member { name, address, certificate, role, .. } = member;
            let mut member = TrustedMember::new(MemberLocal::new(name, address, certificate)).ok()?;
            if let Some(before) = known.get(&member.fingerprint) {
                (member.id, member.host) = (before.id, before.host.clone());
            }
            Some(if role == Role::Pending { member.joiner() } else { member })
        });
        self.learned.lock().note(MemberList { members: learned.collect(), index });
        // The task `trust store` reports a table that cannot be read.
        self.refresh().await.ok();
    }
}

/// Why an address gave no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NoResponse {
    /// The server has an unexpected certificate.
    OtherCertificate,
    Failed,
}

/// The first response from a server with the certificate of a trusted member. If there is none, the first response from
/// a server with the cluster's certificate, because a member that was removed and has joined again has a new
/// certificate of its own. A removed member has the cluster's certificate too, so its response counts only when no
/// trusted member responds.
async fn first_response<C, A, F>(
    addresses: &[Address],
    by_certificate: impl Fn(Address) -> Option<C>,
    by_cluster: impl Fn(Address) -> Option<C>,
    ask: impl Fn(C) -> F,
) -> Option<A>
where
    F: Future<Output = Result<A, NoResponse>>,
{
    let questions = addresses.iter().filter_map(|address| Some((*address, ask(by_certificate(*address)?))));
    // Ask concurrently, so that an unresponsive member does not delay the response.
    let mut questions: FuturesUnordered<_> =
        questions.map(async |(address, response)| (address, response.await)).collect();
    let mut others = Vec::new();
    while let Some((address, response)) = questions.next().await {
        match response {
            Ok(response) => return Some(response),
            Err(NoResponse::OtherCertificate) => others.push(address),
            Err(NoResponse::Failed) => {}
        }
    }
    first_success(others.into_iter().filter_map(by_cluster).map(ask).collect()).await
}

async fn first_success<A>(mut calls: FuturesUnordered<impl Future<Output = Result<A, NoResponse>>>) -> Option<A> {
    while let Some(response) = calls.next().await {
        if let Ok(response) = response {
            return Some(response);
        }
    }
    None
}

/// A member's list with its log index, if that is above `applied`. An older list has nothing new, and may name members
/// that were removed since.
async fn ask_if_newer(client: Client, applied: u64) -> Result<(Vec<Member>, u64), NoResponse> {
    let client = client.timeout(ASK_TIMEOUT).notification();
    let response = client.query_raw(Method::GET, "/core/1.0/cluster", "").await;
    let failed = |e| if matches!(e, Error::Tls { .. }) { NoResponse::OtherCertificate } else { NoResponse::Failed };
    let (head, body) = response.map_err(failed)?.into_parts();
    let index = head.headers.get(TrustRefresher::LIST_INDEX).and_then(|index| index.to_str().ok()?.parse().ok());
    let index: u64 = index.ok_or(NoResponse::Failed)?;
    if !head.status.is_success() || index <= applied {
        return Err(NoResponse::Failed);
    }
    let body = tokio::time::timeout(ASK_TIMEOUT, Limited::new(body, LIST_BYTES_MAX).collect()).await;
    let body = body.ok().and_then(Result::ok).ok_or(NoResponse::Failed)?.to_bytes();
    let members = serde_json::from_slice::<Envelope<Vec<Member>>>(&body).ok().and_then(|envelope| envelope.metadata);
    Ok((members.ok_or(NoResponse::Failed)?, index))
}

/// Writes the cache. A failure stops nothing, because the table is authoritative; [`refresh_trust_store`] retries.
async fn store(refresher: &TrustRefresher) {
    let _storing = refresher.storing.lock().await;
    let members = refresher.local.trust.current();
    refresher.local.peers.retain(&members);
    let path = refresher.local.dir.truststore();
    match blocking("trust store", move || members.store(&path)).await {
        Ok(stored) => refresher.system_db.internal().disk().note(STORE, &stored),
        Err(lost) => refresher.system_db.internal().disk().note_failure(STORE, &lost),
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    /// Asks at two addresses, where only the servers in `responding` respond. Returns the servers that were asked, and
    /// the one whose response counts.
    async fn asked(responding: &[&str], no_response: NoResponse) -> (Vec<String>, Option<String>) {
        let addresses: Vec<Address> = ["10.0.0.1:1", "10.0.0.2:1"].map(|text| text.parse().unwrap()).into();
        let asked = RefCell::new(Vec::new());
        let as_member = |address: Address| Some(format!("member {address}"));
        let as_cluster = |address: Address| Some(format!("cluster {address}"));
        let response = first_response(&addresses, as_member, as_cluster, |server: String| {
            asked.borrow_mut().push(server.clone());
            async move { if responding.contains(&server.as_str()) { Ok(server) } else { Err(no_response) } }
        });
        let response = response.await;
        (asked.into_inner(), response)
    }

    /// A removed member still has the cluster's certificate, and responds at its old address.
    #[tokio::test]
    async fn the_response_of_a_member_beats_that_of_a_server_with_the_cluster_certificate() {
        let (asked, response) = asked(&["cluster 10.0.0.1:1", "member 10.0.0.2:1"], NoResponse::OtherCertificate).await;
        assert_eq!(response.as_deref(), Some("member 10.0.0.2:1"));
        assert_eq!(asked, ["member 10.0.0.1:1", "member 10.0.0.2:1"]);
    }

    #[tokio::test]
    async fn the_cluster_certificate_counts_when_no_member_responds() {
        let (servers, response) = asked(&["cluster 10.0.0.2:1"], NoResponse::OtherCertificate).await;
        assert_eq!(response.as_deref(), Some("cluster 10.0.0.2:1"));
        assert_eq!(servers.len(), 4);
        let (servers, response) = asked(&["cluster 10.0.0.2:1"], NoResponse::Failed).await;
        assert_eq!((servers.len(), response), (2, None), "a silent server is not asked twice");
    }
}
