//! Gathers the input of the placement: first from this member's own knowledge, and then from the members concerned.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use http::Method;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::placement::{Availability, Candidate, Health, Layout, Rank, Voters};
use super::{MembershipChanges, StopIntent};
use crate::db::{self, AsInternal, Consistency, Duty, NodeId, ResponseTimeout};
use crate::membership::observation::fan_out;
use crate::membership::tables::departures::Roster;
use crate::membership::tables::members::{MemberRow, RowRole};
use crate::membership::tables::settings;
use crate::tasks::join_all;

/// GET responds with a [`Candidacy`]. POST asks the leader to replace the stopping voters.
pub(super) const PATH: &str = "/core/internal/votes";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the receiver of a vote may take to apply what the leader has applied.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(500);
/// The maximum number of candidates for a vote that are asked concurrently.
const CONCURRENT_REQUESTS_MAX: usize = 8;

/// A member's own statement on whether it should vote.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Candidacy {
    is_stopping: bool,
    /// The member has not reported itself unready, and no rebuild is about to take its vote.
    is_fit: bool,
    keeps_vote: bool,
    /// It lacks the resources for writes, or has not applied the requested entry.
    is_unready: bool,
    /// Why the member is unfit, as the rest of a sentence that starts with its name.
    obstacle: Option<String>,
    /// The requested peers that it cannot connect to.
    unreachable: Vec<NodeId>,
}

impl MembershipChanges {
    /// The members and their layout, according to the local replica and this leader's heartbeats.
    pub(super) async fn layout(&self) -> Result<(Roster, Layout), db::Error> {
        let flags = self.settings.role_flags;
        let read = move |db: &rusqlite::Connection| {
            let leader_domain = settings::leader_domain(&settings::all(db)?.unwrap_or_default());
            Ok((Roster::read(db)?, settings::role_counts(db, flags)?, leader_domain))
        };
        let (roster, counts, leader_domain) = self.system_db.read(Consistency::Local, read).await?;
        let (raft, verdicts) = (self.system_db.status(), self.system_db.internal().verdicts());
        let candidate = |row: &MemberRow| {
            let (votes, verdict) = (raft.voters.contains(&row.id), verdicts.get(&row.id));
            // Only the leader has recent reports of all members.
            let lag = verdict.filter(|_| raft.is_leader()).and_then(|verdict| verdict.report.as_ref()?.lag);
            let is_dead = verdict.is_some_and(|verdict| verdict.is_unreachable || verdict.is_stalled);
            let health = match roster.is_reserved(row) || roster.unfinished.contains(&row.id) {
                true if !votes => Health::Unready,
                _ if lag.is_some() => Health::Slow,
                _ => Health::Good,
            };
            let availability = if is_dead { Availability::Dead } else { Availability::Up };
            let stays = raft.nodes.contains_key(&row.id) && (row.role.is_full() || row.role.is_joining() && votes);
            stays.then(|| (row.id, Candidate { availability, health, ..candidate(row) }))
        };
        let (members, leader) =
            (roster.rows.iter().filter_map(candidate).collect(), raft.leader.unwrap_or(raft.node_id));
        Ok((
            roster,
            Layout { members, voters: raft.voters, broken_links: BTreeSet::new(), leader, leader_domain, counts },
        ))
    }

    /// On the leader: corrects the layout with the responses of the members that its steps depend on. Returns the
    /// steps.
    pub(super) async fn confirmed_steps(&self, rows: &[MemberRow], layout: &mut Layout) -> Vec<Voters> {
        let staying: Voters = layout.voters.iter().copied().filter(|id| layout.members.contains_key(id)).collect();
        if layout.steps().iter().any(|step| *step != staying) {
            self.examine_voters(rows, layout).await;
            // A stopping leader transfers leadership before its vote.
            layout.members.entry(self.local.id).and_modify(|own| own.availability = Availability::Up);
        }
        self.examine_receivers(rows, layout, true).await
    }

    /// Asks the voters whether they stay up and reach each other. Returns why some are unfit.
    pub(super) async fn examine_voters(&self, rows: &[MemberRow], layout: &mut Layout) -> BTreeMap<NodeId, String> {
        let voters: Voters = layout.with(&layout.voters, Availability::Up).collect();
        let ask = async |row: &MemberRow| {
            let peers = voters.iter().copied().filter(|peer| layout.is_linked(row.id, *peer)).collect();
            self.candidacy(row, None, &peers).await
        };
        let mut responses = fan_out::each(among(rows, &voters), ask).await;
        let obstacles = responses.iter_mut().filter_map(|(id, it)| Some((*id, it.obstacle.take()?))).collect();
        voters.iter().for_each(|id| record(layout, *id, responses.remove(id)));
        obstacles
    }

    /// Returns the steps, after asking each member that would receive a vote. With `is_offer`, it has to catch up.
    pub(super) async fn examine_receivers(
        &self,
        rows: &[MemberRow],
        layout: &mut Layout,
        is_offer: bool,
    ) -> Vec<Voters> {
        let others = layout.members.iter().filter(|(id, member)| !member.never_votes && !layout.voters.contains(id));
        let mut unexamined: BTreeSet<NodeId> =
            layout.with(&others.map(|(id, _)| *id).collect(), Availability::Up).collect();
        let mut spare_requests = 0;
        loop {
            let steps = layout.steps();
            let involved: Voters = steps.iter().flatten().chain(&layout.voters).copied().collect();
            let mut receivers = &involved & &unexamined;
            if receivers.is_empty() {
                return steps;
            }
            // If the first choice has failed, a whole domain may be unresponsive, and the timeouts must not add up.
            receivers.extend(unexamined.iter().take(spare_requests));
            (unexamined, spare_requests) = (&unexamined - &receivers, CONCURRENT_REQUESTS_MAX - 1);
            let voters: Voters = layout.with(&involved, Availability::Up).collect();
            let (index, known) =
                (is_offer.then(|| *self.system_db.applied_index_watch().borrow()), &voters - &receivers);
            let (mut responses, links) = tokio::join!(
                fan_out::each(among(rows, &receivers), |row| self.candidacy(row, index, &voters)),
                fan_out::each(among(rows, &known), |row| self.candidacy(row, None, &receivers)),
            );
            receivers.iter().for_each(|id| record(layout, *id, responses.remove(id)));
            for (id, response) in links {
                layout.broken_links.extend(response.unreachable.into_iter().map(|peer| (id, peer)));
            }
        }
    }

    /// This member's candidacy, with its links to `peers`. A leader that may give it a vote names the entry that it
    /// must have applied.
    pub async fn own_candidacy(&self, index: Option<u64>, peers: &BTreeSet<NodeId>) -> Candidacy {
        let (db, nodes) = (self.system_db.internal(), self.system_db.status().nodes);
        let catch_up = async {
            let Some(index) = index else { return true };
            // Record the offer before reading the stop intent, so that a shutdown either shows in the response or finds
            // the offer.
            *self.vote_offered_at.lock() = Some(Instant::now());
            let mut applied = self.system_db.applied_index_watch();
            let caught_up = async { applied.wait_for(|applied| *applied >= index).await.is_ok() };
            timeout(self.extended(CATCH_UP_TIMEOUT), caught_up).await.unwrap_or(false)
        };
        let pings = nodes.iter().filter(|(id, _)| peers.contains(id)).map(|(id, peer)| async move {
            db.probe(*id, &peer.address, self.local.lengthened(ResponseTimeout::LIVENESS)).await.is_err().then_some(*id)
        });
        let (has_caught_up, unreachable) = tokio::join!(catch_up, join_all(pings));
        let condition = db.condition();
        let is_unready = !has_caught_up || !condition.may(Duty::Vote);
        let obstacle = condition.check(Duty::Vote).and(condition.check(Duty::CountTowardsTolerance)).err();
        let intent = self.stop_intent();
        Candidacy {
            is_stopping: intent.is_some(),
            is_fit: !is_unready && obstacle.is_none(),
            keeps_vote: intent == Some(StopIntent::KeepVote),
            is_unready,
            obstacle: obstacle.map(|impairment| impairment.predicate()),
            unreachable: unreachable.into_iter().flatten().collect(),
        }
    }

    /// `None` if the member does not respond.
    async fn candidacy(&self, row: &MemberRow, index: Option<u64>, peers: &BTreeSet<NodeId>) -> Option<Candidacy> {
        if row.id == self.local.id {
            return Some(self.own_candidacy(index, peers).await);
        }
        let peers = format!("peers={}", peers.iter().map(ToString::to_string).collect::<Vec<_>>().join(","));
        let query: Vec<String> = index.map(|index| format!("index={index}")).into_iter().chain([peers]).collect();
        let path = format!("{PATH}?{}", query.join("&"));
        let client = self.local.peers.client_of(&row.identity.name, row.identity.address);
        let client = client.timeout(self.extended(REQUEST_TIMEOUT));
        self.local.while_responsive(row, ResponseTimeout::LIVENESS, client.query(Method::GET, &path, ())).await?.ok()
    }

    /// Adapts a timeout that was chosen for a LAN to the actual latency.
    pub(super) fn extended(&self, timeout: Duration) -> Duration {
        self.system_db.internal().extend_timeout(timeout) + self.local.extra_response_time
    }
}

/// The member as a candidate that is up and healthy.
pub(super) fn candidate(row: &MemberRow) -> Candidate {
    let rank = match row.role {
        RowRole::StandBy => Rank::StandBy,
        RowRole::Voter => Rank::Voter,
        RowRole::Pending | RowRole::Rebuilding => Rank::Joiner,
        RowRole::Spare | RowRole::Leaving => Rank::Spare,
    };
    let (never_votes, never_leads) = (row.marks.never_votes, row.marks.never_leads);
    Candidate { rank, failure_domain: row.failure_domain, never_votes, never_leads, ..Candidate::default() }
}

/// The role of each member, given the voters.
pub(super) fn roles(layout: &Layout, voters: &Voters) -> impl Fn(NodeId) -> RowRole {
    let stand_bys = layout.stand_bys(voters);
    move |id| match id {
        _ if voters.contains(&id) => RowRole::Voter,
        _ if stand_bys.contains(&id) => RowRole::StandBy,
        _ => RowRole::Spare,
    }
}

pub(super) fn among<'a>(rows: &'a [MemberRow], ids: &BTreeSet<NodeId>) -> Vec<&'a MemberRow> {
    rows.iter().filter(|row| ids.contains(&row.id)).collect()
}

fn record(layout: &mut Layout, id: NodeId, response: Option<Candidacy>) {
    let Some(member) = layout.members.get_mut(&id) else { return };
    member.availability = match &response {
        // A joiner has just caught up, so it counts as up.
        None if member.rank == Rank::Joiner && !layout.voters.contains(&id) => Availability::Up,
        None | Some(Candidacy { keeps_vote: true, .. }) => Availability::Down,
        Some(Candidacy { is_stopping: true, .. }) => Availability::Stopping,
        Some(_) => Availability::Up,
    };
    let Some(response) = response else { return };
    if !response.is_fit {
        member.health = member.health.max(if response.is_unready { Health::Unready } else { Health::AwaitsRebuild });
    }
    layout.broken_links.extend(response.unreachable.into_iter().map(|peer| (id, peer)));
}
