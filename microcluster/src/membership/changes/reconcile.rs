//! The membership reconciler. On the leader, it finishes interrupted membership changes and assigns roles.
//!
//! Its actions depend only on the member table and the Raft membership, so it is idempotent and any
//! leader can run it at any time.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::watch;

use crate::db::{self, AsInternal, Consistency, NodeId};
use crate::error::chain;
use crate::membership::changes::placement::{ANY_LEADER, Availability, Layout};
use crate::membership::changes::{MembershipChanges, candidacy};
use crate::membership::leader_preference;
use crate::membership::settings::Remarks;
use crate::membership::tables::members::{self, MemberRow, RowRole};
use crate::membership::tables::tokens::{self, TokenRow};
use crate::supervisor::{Attempt, Period, Periodic, Schedule, Task};
use crate::tasks::Tasks;

/// The tables that determine the leader's actions, in addition to the Raft membership.
const DECIDING_TABLES: [&str; 3] = ["core_cluster_members", "core_cluster_settings", "core_token_records"];
/// How often the reconciler runs without a change.
const INTERVAL: Duration = Duration::from_secs(10);
/// Pause after a change, so that one run handles many changes.
const PAUSE: Duration = Duration::from_millis(250);

/// One step of the reconciler.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Action {
    /// Finish the removal of a member.
    FinishRemoval(NodeId),
    /// Assign its role to a joiner that is already a voter in Raft.
    MakeMember(NodeId),
    /// Drop a joiner that has not asked for its confirmation in time, or whose token was revoked.
    DropPending(NodeId),
    /// Remove a node from Raft because it has no row.
    DropOrphan(NodeId),
    /// Add a full member that is missing from the Raft membership.
    RestoreNode(NodeId),
    /// Transfer leadership, because this member must stop voting.
    TransferLeadership,
    /// Change the voters.
    SetVoters(BTreeSet<NodeId>),
    /// Change the roles in these rows. Each pair holds the old and the new role.
    SetRoles(BTreeMap<NodeId, (RowRole, RowRole)>),
}

/// The state that determines the leader's actions.
struct MembershipView<'a> {
    rows: &'a [MemberRow],
    tokens: &'a [TokenRow],
    layout: &'a Layout,
    /// A change of the voters is not finished.
    is_joint: bool,
    learners: &'a BTreeSet<NodeId>,
    /// Joiners that are catching up.
    confirming: &'a HashSet<NodeId>,
    /// Joiners whose timeout has expired.
    overdue: &'a HashSet<NodeId>,
}

/// Reconciles the membership while this member leads, until the tasks are stopped.
pub(crate) async fn reconcile_membership(membership: Arc<MembershipChanges>, tasks: Tasks, task: Arc<Task>) {
    let (changes, raft) = (membership.system_db.watch_rows(DECIDING_TABLES), membership.system_db.status_watch());
    let (pending_since, remarks) = (HashMap::new(), Remarks::default());
    task.repeat(Reconciliation { membership, tasks, changes, raft, pending_since, remarks, term: 0 }).await;
}

struct Reconciliation {
    membership: Arc<MembershipChanges>,
    tasks: Tasks,
    changes: db::Watch,
    raft: watch::Receiver<db::Status>,
    pending_since: HashMap<NodeId, Instant>,
    remarks: Remarks,
    term: u64,
}

impl Periodic for Reconciliation {
    const SCHEDULE: Schedule = Schedule { delay: PAUSE, ..Schedule::ESSENTIAL };

    fn period(&self) -> Period {
        Period::After(INTERVAL)
    }

    async fn triggered(&mut self) -> bool {
        tokio::select! {
            () = self.membership.local.reconcile_due.notified() => true,
            changed = self.changes.changed() => changed.is_ok(),
            changed = self.raft.changed() => changed.is_ok(),
        }
    }

    async fn run(&mut self) -> Attempt {
        let Reconciliation { membership, tasks, pending_since, remarks, term, .. } = self;
        let checked = membership.settings.check(remarks).await;
        let preferred = leader_preference::update_preferred_leaders(&membership.local).await;
        let mut error = checked.err().map(|e| chain(&e)).or(preferred.err().map(|e| chain(&e)));
        let status = membership.system_db.status();
        // A joiner cannot ask for its confirmation during an outage.
        if std::mem::replace(term, status.term) != status.term || !status.has_quorum {
            pending_since.clear();
        }
        if status.is_leader() {
            let reconciled = membership.reconcile(pending_since, tasks).await;
            error = reconciled.and(membership.resume_removals(tasks).await).err().map(|e| chain(&e)).or(error);
        }
        error.map_or(Attempt::Succeeded, Attempt::Failed)
    }
}

impl MembershipChanges {
    async fn reconcile(&self, pending_since: &mut HashMap<NodeId, Instant>, tasks: &Tasks) -> Result<(), db::Error> {
        let read = |db: &rusqlite::Connection| {
            let rows = members::all(db)?;
            let tokens = if rows.is_empty() { Vec::new() } else { tokens::all(db)? };
            Ok((rows, tokens))
        };
        let (rows, token_rows) = self.system_db.read(Consistency::Local, read).await?;
        if !rows.iter().any(|row| row.id == self.local.id) {
            // The cluster is being bootstrapped.
            return Ok(());
        }
        let now = Instant::now();
        // The timeout of a joiner restarts while it catches up or waits for its turn.
        pending_since.extend(self.confirming.lock().iter().map(|id| (*id, now)));
        pending_since.extend(self.recently_confirming.lock().drain().map(|id| (id, now)));
        let overdue = overdue(&rows, pending_since, now, self.pending_timeout);
        let (_, layout) = self.layout().await?;
        if self.actions(&rows, &token_rows, &overdue, &layout).is_empty() {
            return Ok(());
        }
        // Decide again under the lock, with a linearizable read.
        let _membership = self.changes.lock().await;
        let (rows, token_rows) = self.system_db.read(Consistency::Linearizable, read).await?;
        let (_, mut layout) = self.layout().await?;
        let mut actions = self.actions(&rows, &token_rows, &overdue, &layout);
        let is_blocked = layout.is_blocked_by_leader();
        if is_blocked || matches!(actions.first(), Some(Action::SetVoters(_))) {
            // A transfer is of use only if the next leader can take its step.
            let leader = layout.leader;
            layout.leader = if is_blocked { ANY_LEADER } else { leader };
            self.confirm(&rows, &mut layout).await;
            layout.leader = leader;
            actions = self.actions(&rows, &token_rows, &overdue, &layout);
        }
        for action in actions {
            tracing::info!(?action, "reconciling the membership");
            self.apply(action, &rows, tasks).await?;
            // There may be a next step.
            self.local.wake_reconciler();
        }
        Ok(())
    }

    fn actions(
        &self,
        rows: &[MemberRow],
        tokens: &[TokenRow],
        overdue: &HashSet<NodeId>,
        layout: &Layout,
    ) -> Vec<Action> {
        let raft = self.system_db.status();
        // The layout is stale if the voters or the leader have changed. Such a change wakes the reconciler again.
        if raft.voters != layout.voters || !raft.is_leader() || layout.leader != self.local.id {
            return Vec::new();
        }
        plan(&MembershipView {
            rows,
            tokens,
            layout,
            is_joint: raft.is_joint,
            learners: &raft.learners,
            confirming: &self.confirming.lock(),
            overdue,
        })
    }

    /// Confirms the layout by asking the members that its steps depend on. A new leader has no heartbeats to judge by,
    /// and a recovered cluster would lose its quorum again with a dead voter. A receiver that is not up is skipped
    /// until it responds to a heartbeat.
    async fn confirm(&self, rows: &[MemberRow], layout: &mut Layout) {
        self.confirmed_steps(rows, layout).await;
        for (id, member) in layout.members.iter_mut().filter(|(id, _)| !layout.voters.contains(id)) {
            if matches!(member.availability, Availability::Stopping | Availability::Down) {
                member.availability = Availability::Dead;
                self.system_db.internal().mark_unreachable(*id);
            }
        }
    }

    async fn apply(&self, action: Action, rows: &[MemberRow], tasks: &Tasks) -> Result<(), db::Error> {
        let row = |id: NodeId| rows.iter().find(|row| row.id == id);
        match action {
            // The next leader finishes the removal of this member.
            Action::FinishRemoval(id) if id == self.local.id => {
                self.system_db.internal().transfer_leadership_to(&BTreeSet::new()).await
            }
            Action::FinishRemoval(id) => {
                if let Some(row) = row(id)
                    && let (Some(departed), _) = self.finish_removal(row).await?
                {
                    // Run it in its own task, so that a slow hook does not delay the reconciler.
                    let hooks = self.hooks.clone();
                    tasks.spawn("post_remove", async move { drop(hooks.post_remove(departed).await) });
                }
                Ok(())
            }
            Action::MakeMember(id) => match row(id) {
                Some(row) => self.make_member(row).await,
                None => Ok(()),
            },
            Action::DropPending(id) => self.drop_joiner(id).await.map(|_| ()),
            Action::DropOrphan(id) => self.leave_raft(id).await,
            Action::RestoreNode(id) => match row(id) {
                Some(row) => self.system_db.internal().add_node(id, row.peer()).await,
                None => Ok(()),
            },
            Action::TransferLeadership => self.system_db.internal().transfer_leadership_to(&BTreeSet::new()).await,
            Action::SetVoters(voters) => self.ensure_voters(voters).await,
            Action::SetRoles(changes) => {
                let change = move |tx: &db::Transaction<'_>| {
                    changes.iter().try_for_each(|(id, (from, to))| members::change_role(tx, *id, *from, *to).map(drop))
                };
                self.system_db.local_transaction(change).await
            }
        }
    }
}

/// The joiners that have been pending for longer than the timeout, which begins when this leader first sees them.
/// Members that are rebuilt have no timeout.
fn overdue(
    rows: &[MemberRow],
    pending_since: &mut HashMap<NodeId, Instant>,
    now: Instant,
    timeout: Duration,
) -> HashSet<NodeId> {
    let pending: HashSet<NodeId> = rows.iter().filter(|row| row.role == RowRole::Pending).map(|row| row.id).collect();
    pending_since.retain(|id, _| pending.contains(id));
    for id in &pending {
        pending_since.entry(*id).or_insert(now);
    }
    let is_over = |since: &Instant| now.saturating_duration_since(*since) >= timeout;
    pending_since.iter().filter(|(_, since)| is_over(since)).map(|(id, _)| *id).collect()
}

fn plan(view: &MembershipView<'_>) -> Vec<Action> {
    let mut actions = Vec::new();
    for row in view.rows {
        match row.role {
            RowRole::Leaving => actions.push(Action::FinishRemoval(row.id)),
            role if role.is_joining() && view.confirming.contains(&row.id) => {}
            role if role.is_joining() && view.layout.voters.contains(&row.id) => {
                actions.push(Action::MakeMember(row.id))
            }
            RowRole::Pending | RowRole::Rebuilding => {
                let has_token = view.tokens.iter().any(|token| Some(token.id) == row.token_id);
                if !has_token || view.overdue.contains(&row.id) {
                    actions.push(Action::DropPending(row.id));
                }
            }
            RowRole::Voter | RowRole::StandBy | RowRole::Spare => {}
        }
    }
    let known: BTreeSet<NodeId> = view.rows.iter().map(|row| row.id).collect();
    let nodes = view.layout.voters.union(view.learners);
    actions.extend(nodes.filter(|id| !known.contains(id)).map(|id| Action::DropOrphan(*id)));
    let is_in_raft = |row: &MemberRow| view.layout.voters.contains(&row.id) || view.learners.contains(&row.id);
    let lost = view.rows.iter().filter(|row| row.role.is_full() && !is_in_raft(row));
    actions.extend(lost.map(|row| Action::RestoreNode(row.id)));
    let is_voting_joiner = |row: &MemberRow| row.role.is_joining() && view.layout.voters.contains(&row.id);
    if actions.is_empty() && !view.rows.iter().any(is_voting_joiner) {
        // Roles are not planned while a voting joiner still lacks its role, because it would lose its vote.
        actions.extend(plan_roles(view));
    }
    actions
}

fn plan_roles(view: &MembershipView<'_>) -> Vec<Action> {
    let Layout { members, voters, leader, .. } = view.layout;
    let is_leaving = members.get(leader).is_some_and(|leader| leader.never_votes) || view.layout.is_blocked_by_leader();
    if is_leaving && !view.is_joint && view.layout.with(voters, Availability::Up).any(|id| !members[&id].never_votes) {
        return vec![Action::TransferLeadership];
    }
    let (steps, mut actions) = (view.layout.steps(), Vec::new());
    if !steps.is_empty() || view.is_joint {
        actions.push(Action::SetVoters(steps.first().unwrap_or(voters).clone()));
    }
    let role = candidacy::roles(view.layout, steps.last().unwrap_or(voters));
    let change =
        |row: &MemberRow| (row.role.is_full() && row.role != role(row.id)).then(|| (row.id, (row.role, role(row.id))));
    let changes: BTreeMap<_, _> = view.rows.iter().filter_map(change).collect();
    if !changes.is_empty() {
        actions.push(Action::SetRoles(changes));
    }
    actions
}

#[cfg(test)]
mod tests {
    use microcluster_client::Timestamp;

    use super::RowRole::{Leaving, Pending, StandBy, Voter};
    use super::*;
    use crate::config::RoleCounts;
    use crate::membership::changes::placement::Candidate;
    use crate::membership::join::token_encoding::new_secret;

    /// A member row. A pending member has the first token.
    fn row(id: NodeId, role: RowRole) -> MemberRow {
        MemberRow { token_id: (role == Pending).then_some(1), ..members::tests::row(id, role) }
    }

    fn token(id: i64) -> TokenRow {
        TokenRow { id, name: "c9".parse().unwrap(), secret: new_secret(), expires_at: Timestamp::ZERO }
    }

    struct World {
        rows: Vec<MemberRow>,
        tokens: Vec<TokenRow>,
        voters: Vec<NodeId>,
        is_joint: bool,
        learners: Vec<NodeId>,
        confirming: Vec<NodeId>,
        overdue: Vec<NodeId>,
        unreachable: Vec<NodeId>,
    }

    impl World {
        fn new(rows: &[(NodeId, RowRole)], voters: &[NodeId], learners: &[NodeId]) -> Self {
            World {
                rows: rows.iter().map(|(id, role)| row(*id, *role)).collect(),
                tokens: vec![token(1)],
                voters: voters.to_vec(),
                is_joint: false,
                learners: learners.to_vec(),
                confirming: vec![],
                overdue: vec![],
                unreachable: vec![],
            }
        }

        fn plan(&self) -> Vec<Action> {
            let member = |row: &MemberRow| {
                let availability =
                    if self.unreachable.contains(&row.id) { Availability::Dead } else { Availability::Up };
                row.role.is_full().then(|| (row.id, Candidate { availability, ..candidacy::candidate(row) }))
            };
            plan(&MembershipView {
                rows: &self.rows,
                tokens: &self.tokens,
                layout: &Layout {
                    members: self.rows.iter().filter_map(member).collect(),
                    voters: self.voters.iter().copied().collect(),
                    broken_links: BTreeSet::new(),
                    leader: 1,
                    leader_domain: 0,
                    counts: RoleCounts::default(),
                },
                is_joint: self.is_joint,
                learners: &self.learners.iter().copied().collect(),
                confirming: &self.confirming.iter().copied().collect(),
                overdue: &self.overdue.iter().copied().collect(),
            })
        }
    }

    #[test]
    fn a_reconciled_cluster_needs_no_action() {
        let world = World::new(&[(1, Voter), (2, Voter), (3, Voter), (4, StandBy)], &[1, 2, 3], &[4]);
        assert_eq!(world.plan(), []);
    }

    #[test]
    fn a_leader_that_is_not_to_vote_hands_over_and_then_loses_its_vote() {
        let mut world = World::new(&[(1, Voter), (2, Voter), (3, Voter), (4, StandBy)], &[1, 2, 3], &[4]);
        world.rows[0].marks.never_votes = true;
        assert_eq!(world.plan(), [Action::TransferLeadership]);
        world.unreachable = vec![2, 3];
        assert!(!world.plan().contains(&Action::TransferLeadership), "the others do not answer");
        world.unreachable.clear();
        world.rows[0].marks.never_votes = false;
        world.rows[1].marks.never_votes = true;
        assert_eq!(world.plan()[0], Action::SetVoters([1, 3, 4].into()));
    }

    #[test]
    fn a_joiner_is_dropped_after_its_timeout() {
        let mut world = World::new(&[(1, Voter), (2, Pending)], &[1], &[2]);
        assert_eq!(world.plan(), []);
        world.overdue = vec![2];
        assert_eq!(world.plan(), [Action::DropPending(2)]);
        world.confirming = vec![2];
        assert_eq!(world.plan(), [], "it is catching up");
        world.confirming.clear();
        world.voters.push(2);
        assert_eq!(world.plan(), [Action::MakeMember(2)], "it votes already");
    }

    #[test]
    fn a_joiner_whose_token_was_revoked_is_dropped() {
        let mut world = World::new(&[(1, Voter), (2, Pending)], &[1], &[]);
        world.tokens.clear();
        assert_eq!(world.plan(), [Action::DropPending(2)]);
    }

    #[test]
    fn a_node_without_a_row_is_removed_from_raft() {
        let world = World::new(&[(1, Voter), (3, Pending)], &[1], &[2, 3]);
        assert_eq!(world.plan(), [Action::DropOrphan(2)]);
    }

    #[test]
    fn a_member_that_raft_does_not_know_is_added_to_it() {
        let mut world = World::new(&[(1, Voter), (2, StandBy), (3, Pending)], &[1], &[]);
        world.confirming = vec![3];
        assert_eq!(world.plan(), [Action::RestoreNode(2)]);
        world.learners.push(2);
        world.rows.pop();
        let roles = Action::SetRoles([(2, (StandBy, Voter))].into());
        assert_eq!(world.plan(), [Action::SetVoters([1, 2].into()), roles]);
    }

    #[test]
    fn an_interrupted_removal_is_finished() {
        let world = World::new(&[(1, Voter), (2, Leaving), (3, Voter)], &[1, 2, 3], &[]);
        assert_eq!(world.plan(), [Action::FinishRemoval(2)]);
    }

    #[test]
    fn a_stand_by_replaces_a_missing_voter() {
        let world = World::new(&[(1, Voter), (2, Voter), (4, StandBy)], &[1, 2], &[4]);
        let expected = [Action::SetVoters([1, 2, 4].into()), Action::SetRoles([(4, (StandBy, Voter))].into())];
        assert_eq!(world.plan(), expected);
    }

    #[test]
    fn a_silent_voter_is_replaced_permanently_even_while_a_joiner_catches_up() {
        let rows = [(1, Voter), (2, Voter), (3, Voter), (4, StandBy), (9, Pending)];
        let mut world = World::new(&rows, &[1, 2, 3], &[4, 9]);
        world.unreachable = vec![3];
        world.confirming = vec![9];
        let roles = [(3, (Voter, StandBy)), (4, (StandBy, Voter))].into();
        assert_eq!(world.plan(), [Action::SetVoters([1, 2, 4].into()), Action::SetRoles(roles)]);
        let mut world = World::new(&[(1, Voter), (2, Voter), (3, StandBy), (4, Voter)], &[1, 2, 4], &[3]);
        assert_eq!(world.plan(), []);
        world.unreachable = vec![3];
        assert_eq!(world.plan(), []);
    }

    #[test]
    fn a_silent_voter_without_a_replacement_stays() {
        let mut world = World::new(&[(1, Voter), (2, Voter), (3, Voter)], &[1, 2, 3], &[]);
        world.unreachable = vec![3];
        assert_eq!(world.plan(), []);
    }

    #[test]
    fn a_joiner_is_overdue_after_the_timeout() {
        let rows = [row(1, Voter), row(2, Pending)];
        let (mut since, start, timeout) = (HashMap::new(), Instant::now(), Duration::from_mins(1));
        let mut overdue = |rows, now| overdue(rows, &mut since, now, timeout);
        assert!(overdue(&rows[..], start).is_empty());
        assert!(overdue(&rows, start + timeout / 2).is_empty());
        assert_eq!(overdue(&rows, start + timeout), [2].into());
        assert!(overdue(&rows[..1], start + timeout).is_empty());
        assert!(since.is_empty());
    }

    #[test]
    fn an_interrupted_change_of_the_voters_is_finished() {
        let mut world = World::new(&[(1, Voter), (2, Voter), (3, Voter)], &[1, 2, 3], &[]);
        assert_eq!(world.plan(), []);
        world.is_joint = true;
        assert_eq!(world.plan(), [Action::SetVoters(BTreeSet::from([1, 2, 3]))]);
    }
}
