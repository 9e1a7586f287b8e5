//! Decides whether a member that has diverged still serves, and stores the results of comparisons in its replica.
//!
//! A diverged member has a flag with the index of the entry at which it has diverged. It keeps its vote and applies the
//! log, because stopping it would let one faulty release cost the quorum, which the rebuild needs. It leaves its
//! clients to a voter with more correct data, usually any voter without a flag. Until it has transferred leadership to
//! that voter, the application's writes and transactions wait on all members. It never serves in place of a voter that
//! it has seen waiting for a release, however long that voter is down.
//!
//! If failed writes have flagged all voters, only those that failed last serve. Otherwise one write that fails
//! everywhere would expose the members that had missed earlier writes. A flag from a comparison, a snapshot or a
//! recovery does not say up to which entry the rows are correct, so if a voter has such a flag, all serve.
//!
//! A member that cannot apply an entry again after its start waits until a correct voter has applied it, and only then
//! counts as diverged. If it did so without waiting, one start with the wrong release after a power loss would drop
//! acknowledged writes on all members. It waits only before entries that were in its log at its start, because a client
//! could otherwise stop the cluster with one write that fails only when it is applied.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::Database;
use crate::entry::{Error, NodeId};
use crate::raft::{Call, Reply, ResponseTimeout};
use crate::rpc_server::Service;
use crate::state::{DivergenceWatch, Substitute, Writer};
use crate::support::errors::chain;
use crate::support::internal_handle::Internal;
use crate::support::tasks::join_all;

/// How often a diverged or waiting member asks the voters about their rows.
const INTERVAL: Duration = Duration::from_millis(250);
/// How long a diverged member waits before it serves, if a voter that may have better rows stops responding. This keeps
/// a restart of that voter from exposing wrong rows.
const OUTAGE_MAX: Duration = Duration::from_secs(10);

/// Whether this member's rows are known to be wrong.
impl Internal<Database> {
    /// The divergence of this member's replica.
    pub fn divergence(&self) -> &DivergenceWatch {
        &self.inner.shared.divergence
    }

    /// The index of the log entry that this member cannot apply, while it waits for another release or voter.
    pub fn waits_before(&self) -> Option<u64> {
        self.inner.shared.inherited.waits_before()
    }

    /// Stores that a comparison at the log entry `index` has found the replica wrong, unless that is already known.
    pub async fn mark_diverged(&self, index: u64, reason: String) -> Result<(), Error> {
        self.inner.writer.mark_diverged(index, reason).await.map_err(|error| Error::Fatal(chain(&error)))
    }

    /// Counts the replica as correct at the log entry `index`, which ends any earlier divergence.
    pub async fn accept_replica(&self, index: u64) -> Result<(), Error> {
        self.inner.writer.accept_state(index).await.map_err(|error| Error::Fatal(chain(&error)))
    }
}

/// Acts on the writes that this member cannot repeat, until the future is dropped.
pub(super) async fn watch_divergence(service: &Service, writer: &Writer) {
    let marks = sync_marks(&service.shared.divergence, writer);
    tokio::join!(watch_substitutes(service), end_waits(service), marks);
}

/// Makes each mark durable. Otherwise a power loss would make the member wait before a write that has already failed
/// here, and that perhaps no binary can apply.
async fn sync_marks(divergence: &DivergenceWatch, writer: &Writer) {
    let mut changes = divergence.subscribe();
    loop {
        if divergence.is_known()
            && let Err(error) = writer.sync().await
        {
            tracing::warn!(error = %chain(&error), "cannot sync the mark of divergence");
        }
        if changes.changed().await.is_err() {
            return;
        }
    }
}

/// While this member has diverged, tracks whether another voter can serve in its place.
async fn watch_substitutes(service: &Service) {
    let divergence = &service.shared.divergence;
    let mut changes = divergence.subscribe();
    while changes.wait_for(Option::is_some).await.is_ok() {
        let mut search = SubstituteSearch::new(Instant::now());
        while let Some(own) = divergence.current() {
            let reports = ask_voters(service).await;
            divergence.note_substitute(search.update(own.failed_write_on(service.node_id), reports, Instant::now()));
            tokio::time::sleep(INTERVAL).await;
        }
    }
}

/// What a voter says about its rows.
#[derive(Clone, Copy, Debug)]
struct VoterReport {
    mark: Mark,
    /// It leads or could take over from this member.
    serves: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mark {
    Unmarked,
    /// The voter has no mark, and waits before an entry that it cannot apply.
    Waiting,
    /// The voter could not repeat the write of this log entry, but has repeated all earlier ones.
    FailedWrite(u64),
    /// The mark is from a comparison, from the source of a snapshot, or from 0.1.16.
    Other,
}

/// The report of each other voter, or `None` for one that does not respond.
type Reports = BTreeMap<NodeId, Option<VoterReport>>;

/// Finds the voters whose rows are better than those of this member.
struct SubstituteSearch {
    /// The last substitute, and when it was seen to serve.
    found: Option<(Substitute, Instant)>,
    /// The last known marks, so that the restart of one voter does not change the order of the others.
    marks: BTreeMap<NodeId, Mark>,
}

impl SubstituteSearch {
    fn new(now: Instant) -> SubstituteSearch {
        SubstituteSearch { found: Some((Substitute::Correct, now)), marks: BTreeMap::new() }
    }

    /// Returns the substitute after a round of `reports`. `failed_write` is the index of this member's mark, if that is
    /// a [`Mark::FailedWrite`].
    fn update(&mut self, failed_write: Option<u64>, reports: Option<Reports>, now: Instant) -> Option<Substitute> {
        let awaited = self.found.filter(|(_, seen_at)| now.duration_since(*seen_at) < OUTAGE_MAX);
        self.found = reports.map_or(awaited, |reports| {
            self.marks.extend(reports.iter().filter_map(|(id, report)| Some((*id, report.as_ref()?.mark))));
            // Also while that voter is down, because the installation of its release may take any time.
            if reports.keys().any(|id| self.marks.get(id) == Some(&Mark::Waiting)) {
                return Some((Substitute::Correct, now));
            }
            let later = self.latest_mark(&reports).filter(|latest| failed_write.is_some_and(|own| own < *latest));
            let substitute = |report: &VoterReport| match report.mark {
                Mark::Unmarked | Mark::Waiting => Some(Substitute::Correct),
                Mark::FailedWrite(index) if later == Some(index) => Some(Substitute::LaterMark),
                Mark::FailedWrite(_) | Mark::Other => None,
            };
            let serving = reports.values().flatten().filter(|report| report.serves).find_map(substitute);
            let may_serve_soon = reports.values().any(|it| it.as_ref().is_none_or(|it| substitute(it).is_some()));
            serving.map(|substitute| (substitute, now)).or(awaited.filter(|_| may_serve_soon))
        });
        self.found.map(|(substitute, _)| substitute)
    }

    /// The highest log index at which another voter has failed to repeat a write. `None` unless each of them has such
    /// an index.
    fn latest_mark(&self, reports: &Reports) -> Option<u64> {
        let indices = reports.keys().map(|id| match self.marks.get(id)? {
            Mark::FailedWrite(index) => Some(*index),
            Mark::Unmarked | Mark::Waiting | Mark::Other => None,
        });
        indices.collect::<Option<Vec<u64>>>()?.into_iter().max()
    }
}

/// `None` just after a start, when Raft has not listed the voters yet.
async fn ask_voters(service: &Service) -> Option<Reports> {
    let status = service.consensus.status();
    // A voter that needs this leader's snapshot cannot take over from it.
    let purged = service.log.ends().0.filter(|_| status.is_leader()).map_or(0, |purged| purged.index);
    let mut calls = Vec::new();
    for (id, peer) in status.nodes.iter().filter(|(id, _)| **id != service.node_id && status.voters.contains(id)) {
        calls.push(async move {
            let reply =
                service.consensus.peers.ask(*id, &peer.address, Call::DivergenceMark, ResponseTimeout::LIVENESS).await;
            let (mark, serves_at) = match reply {
                Ok(Reply::Divergence { has_diverged: false, serves_at }) => (Mark::Unmarked, serves_at),
                Ok(Reply::Divergence { has_diverged: true, serves_at }) => (Mark::Other, serves_at),
                Ok(Reply::FailedWrite { index, serves_at }) => (Mark::FailedWrite(index), serves_at),
                Ok(Reply::Waiting) => (Mark::Waiting, None),
                _ => return (*id, None),
            };
            (*id, Some(VoterReport { mark, serves: serves_at.is_some_and(|applied| applied >= purged) }))
        });
    }
    let reports = join_all(calls).await.into_iter().collect();
    (!status.voters.is_empty()).then_some(reports)
}

/// Lets the member drop the write when an intact voter has applied it. The member is then marked, and rebuilt.
async fn end_waits(service: &Service) {
    let inherited = &service.shared.inherited;
    let mut changes = inherited.subscribe();
    while changes.wait_for(Option::is_some).await.is_ok() {
        let Some(index) = inherited.waits_before() else { continue };
        while !is_applied_by_intact_voter(service, index).await {
            tokio::time::sleep(INTERVAL).await;
        }
        tracing::info!(index, "another voter has applied the log entry that this member cannot apply");
        inherited.give_up(index);
    }
}

async fn is_applied_by_intact_voter(service: &Service, index: u64) -> bool {
    let status = service.consensus.status();
    let mut calls = Vec::new();
    for (id, peer) in status.nodes.iter().filter(|(id, _)| **id != service.node_id && status.voters.contains(id)) {
        calls.push(service.consensus.peers.ask(*id, &peer.address, Call::IntactIndex, ResponseTimeout::LIVENESS));
    }
    let replies = join_all(calls).await;
    replies.iter().any(|reply| matches!(reply, Ok(Reply::IntactIndex(Some(applied))) if *applied >= index))
}

#[cfg(test)]
mod tests {
    use super::Mark::{FailedWrite, Other, Unmarked};
    use super::Substitute::{Correct, LaterMark};
    use super::*;

    fn reports(voters: [Option<(Mark, bool)>; 2]) -> Option<Reports> {
        Some((2..).zip(voters.map(|voter| voter.map(|(mark, serves)| VoterReport { mark, serves }))).collect())
    }

    #[test]
    fn marks_are_ordered_only_if_failed_writes_have_set_them_all() {
        for (own, marks, expected) in [
            (Some(5), [FailedWrite(9), FailedWrite(5)], Some(LaterMark)),
            (Some(9), [FailedWrite(9), FailedWrite(5)], None),
            (Some(9), [FailedWrite(5), Unmarked], Some(Correct)),
            (Some(5), [FailedWrite(9), Unmarked], Some(Correct)),
            (Some(5), [FailedWrite(9), Other], None),
            (None, [FailedWrite(9), FailedWrite(9)], None),
        ] {
            let (now, reports) = (Instant::now(), reports(marks.map(|mark| Some((mark, true)))));
            assert_eq!(SubstituteSearch::new(now).update(own, reports, now), expected, "{own:?} and {marks:?}");
        }
    }

    #[test]
    fn a_better_voter_that_does_not_serve_is_awaited_for_a_limited_time() {
        let (latest, middle) = (Some((FailedWrite(9), true)), Some((FailedWrite(7), true)));
        for (later_round, after_the_wait) in
            [([None, middle], None), ([Some((FailedWrite(9), false)), middle], None), ([latest, None], Some(LaterMark))]
        {
            let start = Instant::now();
            let mut search = SubstituteSearch::new(start);
            assert_eq!(search.update(Some(5), reports([latest, middle]), start), Some(LaterMark));
            assert_eq!(search.update(Some(5), reports(later_round), start + OUTAGE_MAX / 2), Some(LaterMark));
            assert_eq!(search.update(Some(5), reports(later_round), start + OUTAGE_MAX), after_the_wait);
        }
    }
}
