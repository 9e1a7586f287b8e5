//! The leader's side of a join: it admits the joiner by its token, then confirms or drops it.

use std::sync::Arc;
use std::time::Duration;

use microcluster_client::{JoinRequest, JoinResponse, MemberLocal, Name, Secret, Timestamp};
use tokio::sync::{Mutex, Semaphore};

use crate::certificates::Certificates;
use crate::certificates::tls::{Certificate, CertificateError};
use crate::db::{self, AsInternal, ClockDifference, Consistency, Database, Level, NodeId, SchemaObject};
use crate::error::Error;
use crate::membership::changes::MembershipChanges;
use crate::membership::hooks::calls::{HookCalls, HookError};
use crate::membership::join::applicants::Applicants;
use crate::membership::join::eligibility::{self, Admission, Earlier, Joiner, Rejection, Situation};
use crate::membership::join::reachability::{ReachabilityError, check_reachability};
use crate::membership::join::{Claim, JoinerVersions};
use crate::membership::local::LocalMember;
use crate::membership::observation::trust::TrustRefresher;
use crate::membership::tables::departures::{self, Reservation};
use crate::membership::tables::members::{self, MemberRow, NewMember, RowRole};
use crate::membership::tables::tokens::{self, InvalidToken};
use crate::membership::tables::{machines, registrations};

/// The maximum number of joiners that wait for their turn in an open request. Further joiners retry, because open
/// requests are limited.
const QUEUED_MAX: usize = 24;
/// The maximum number of joiners that wait for the log in an open request.
const LEARNERS_MAX: usize = 16;
/// The additional time for a joiner's handshake while other joins keep this leader busy.
const BURST_ALLOWANCE: Duration = Duration::from_secs(5);

/// Why a joiner was not confirmed or dropped.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConfirmError {
    #[error("{name} is not joining: its join was abandoned, or its token was revoked; join again")]
    Gone { name: Name },
    #[error("{name} is catching up with the log, or waiting for other joins")]
    InProgress { name: Name },
    #[error("{name} is being removed from the cluster")]
    Leaving { name: Name },
    #[error("{name} is already a member; remove it with `microctl cluster remove {name}`")]
    IsMember { name: Name },
    /// A hook failed, and the join was undone completely.
    #[error("{hook}")]
    Hook { name: Name, hook: HookError },
    #[error(transparent)]
    Database(#[from] db::Error),
}

/// Additional data that a joiner sends with its request.
#[derive(Clone, Debug, Default)]
pub(crate) struct JoinerState {
    /// The joiner is already listening at its address, so the leader can connect to it first.
    pub answering: bool,
    /// The time on its clock, in milliseconds since 1970.
    pub clock_ms: Option<u64>,
    /// The version of its SQLite, as SQLite numbers it.
    pub sqlite: Option<u64>,
    /// The versions that it sends in the request body.
    pub further: JoinerVersions,
}

/// Coordinates the admission of joining and rebuilt members.
pub(crate) struct Joins {
    pub local: Arc<LocalMember>,
    pub system_db: Database,
    pub membership: Arc<MembershipChanges>,
    pub trust_refresher: Arc<TrustRefresher>,
    certificates: Arc<Certificates>,
    hooks: Arc<HookCalls>,
    /// Held from a joiner's `on_new_member` until it is a member, so that it is notified of the next joiner.
    queue: Mutex<()>,
    queue_places: Semaphore,
    learner_places: Semaphore,
    /// The joiners that have a request for admission in progress.
    applicants: Applicants,
}

impl Joins {
    pub fn new(
        local: Arc<LocalMember>,
        membership: Arc<MembershipChanges>,
        trust_refresher: Arc<TrustRefresher>,
        certificates: Arc<Certificates>,
        hooks: Arc<HookCalls>,
    ) -> Joins {
        let (queue, queue_places) = (Mutex::default(), Semaphore::new(QUEUED_MAX));
        let system_db = membership.system_db.clone();
        Joins {
            system_db,
            local,
            membership,
            trust_refresher,
            certificates,
            hooks,
            queue,
            queue_places,
            learner_places: Semaphore::new(LEARNERS_MAX),
            applicants: Applicants::default(),
        }
    }

    /// Admits a joiner: checks its token and inserts its row with a new id.
    pub async fn admit(&self, request: JoinRequest, state: JoinerState) -> Result<JoinResponse, Error> {
        let clock_hint = self.clock_hint(state.clock_ms);
        request.address.cluster().map_err(|e| Error::bad_request(e.to_string()))?;
        let unusable = |error: CertificateError| {
            let hint = if matches!(error, CertificateError::Dates(_)) { clock_hint.as_str() } else { "" };
            Error::bad_request(format!("the certificate of the joining daemon cannot be used: {error}{hint}"))
        };
        let certificate = Certificate::parse(&request.certificate).map_err(unusable)?;
        certificate.check_dates(self.local.now()).map_err(|e| unusable(e.into()))?;
        if !certificate.carries(request.name.as_str()) {
            let names = match certificate.names() {
                [] => "no name".to_owned(),
                names => names.join(", "),
            };
            return Err(Error::bad_request(format!(
                "the certificate of the joining daemon is for {names}, not for {}; it must carry the name in the join \
                 token",
                request.name
            )));
        }
        let sqlite = state.sqlite.unwrap_or(Level::FIRST_SQLITE);
        let joiner = Joiner::new(request, certificate.fingerprint, sqlite, state.further);
        let MemberLocal { name, address, .. } = joiner.identity.clone();
        // This check runs without the lock, so that rejected joiners do not delay others. It precedes the reachability
        // check, because the leader connects only to the holder of a valid token.
        let replaces = matches!(self.check_admission(&joiner, &clock_hint).await?.earlier, Some(Earlier::Other(_)));
        let _place = self.applicants.enter(joiner.fingerprint).ok_or_else(|| {
            Error::new(
                http::StatusCode::TOO_MANY_REQUESTS,
                "the leader is busy with other joins or a long transaction; see `microctl status`, and try again",
            )
            .retry_after(1)
        })?;
        if state.answering {
            let is_burst = || self.applicants.count() > 1 || !self.membership.confirming.lock().is_empty();
            let mut tried = check_reachability(address, joiner.fingerprint, self.local.extra_response_time).await;
            if tried == Err(ReachabilityError::TimedOut) && is_burst() {
                tried = check_reachability(address, joiner.fingerprint, BURST_ALLOWANCE).await;
            }
            let leader = &self.local.name;
            tried.map_err(|reason| {
                Error::bad_request(format!(
                    "the leader {leader} cannot connect to {address}, the address given for {name}: {reason}. Nothing \
                     was changed, and the token is still valid: use it again with an address at which all members can \
                     reach this daemon"
                ))
            })?;
            self.local.reached("way back tried");
        }
        // A new row conflicts with no other change, so it need not wait behind joins and removals. Replacing one does.
        let membership = if replaces { Some(self.membership.changes.lock().await) } else { None };
        let status = self.system_db.status_watch();
        let (local, now, join) = (self.local.versions.clone(), self.local.now(), members::new_join());
        let admitted = self.system_db.internal().try_local_transaction(move |tx| {
            let (tokens, members, cluster) = (tokens::all_in(tx)?, members::all_in(tx)?, db::level_in(tx)?);
            let schema = match eligibility::needs_schema(&members, &joiner) {
                true => tx.query(SchemaObject::SELECT, (), SchemaObject::of_row)?,
                false => Vec::new(),
            };
            let situation =
                Situation { tokens: &tokens, members: &members, schema: &schema, leader: &local, cluster, now };
            let Admission { token_id, earlier } =
                eligibility::admit(&situation, &joiner).map_err(|rejection| rejected(&rejection, &clock_hint))?;
            // Read here, because the transaction may have waited behind other joins.
            let (raft, name) = (status.borrow().clone(), &joiner.identity.name);
            match earlier {
                Some(Earlier::Same(id) | Earlier::Other(id)) if raft.voters.contains(&id) => {
                    return Err(Error::conflict(format!(
                        "{name} has joined with this token and is becoming a member; wait for it to finish"
                    )));
                }
                // The joiner has a log under this id, and continues with the response that it got. If it has lost both,
                // the leader drops it after the timeout, because an id must not come back without its log.
                Some(Earlier::Same(id)) if raft.learners.contains(&id) => {
                    return Err(Error::unavailable(format!(
                        "{name} is already joining with this token; if that join was abandoned, the token can be used \
                         again in a minute"
                    ))
                    .retry_after(10));
                }
                Some(Earlier::Same(id)) => return Ok(id),
                Some(Earlier::Other(_)) if !replaces => {
                    return Err(db::Error::Busy { detail: "another daemon has just used this token" }.into());
                }
                Some(Earlier::Other(id)) => drop(members::delete(tx, id, RowRole::Pending)?),
                // The row of an earlier join under this name is adopted, and must not count as this join's.
                None => sync_machine(tx, name)?,
            }
            let id = members::insert(tx, &NewMember::joining(&joiner, &situation.cluster, token_id))?;
            members::set_join(tx, id, join)?;
            members::set_declarations(tx, id, joiner.declarations.as_ref())?;
            registrations::mark_member(tx, token_id, id)?;
            sync_machine(tx, name)?;
            Ok(id)
        });
        let id = admitted.await?;
        self.local.reached("admitted");
        drop(membership);
        self.local.wake_reconciler();
        // Trust the joiner before responding, because the joiner's next request is authenticated by its certificate.
        self.trust_refresher.refresh().await?;
        let rows = self.local.member_rows().await?;
        if let Some(joiner) = rows.iter().find(|row| row.id == id) {
            self.trust_refresher.introduce(&joiner.identity).await;
        }
        tracing::info!(member = %name, id, "admitted a joining member");
        Ok(self.join_response(id, &rows).await?)
    }

    /// Checks whether a joiner would be admitted, without changing anything.
    async fn check_admission(&self, joiner: &Joiner, clock_hint: &str) -> Result<Admission, Error> {
        let read = |db: &rusqlite::Connection| Ok((tokens::all(db)?, members::all(db)?, db::level(db)?));
        let (tokens, members, cluster) = self.system_db.read(Consistency::Linearizable, read).await?;
        let (leader, now) = (&self.local.versions, self.local.now());
        // Only the admission itself checks the schema, which can change until then.
        let situation = Situation { tokens: &tokens, members: &members, schema: &[], leader, cluster, now };
        eligibility::admit(&situation, joiner).map_err(|rejection| rejected(&rejection, clock_hint))
    }

    /// A suffix for rejections that a wrong clock can cause. It is empty if the joiner's clock agrees with this one.
    fn clock_hint(&self, joiner_ms: Option<u64>) -> String {
        let own_ms = self.local.now().unix_seconds().saturating_mul(1_000);
        let joiner_ms = joiner_ms.map(|ms| i64::try_from(ms).unwrap_or(i64::MAX));
        let Some(difference) = joiner_ms.and_then(|ms| ClockDifference::between(ms, own_ms)) else {
            return String::new();
        };
        format!(
            ". The clock of this daemon is {difference} that of the leader {}: correct the wrong clock and try again",
            self.local.name
        )
    }

    /// Makes an admitted joiner a member, or only a learner if it asks for that. Idempotent: a retry does the
    /// missing parts.
    pub async fn confirm(&self, name: Name, claim: Claim) -> Result<(), ConfirmError> {
        let Claim { member_id: id, secret, as_learner } = claim;
        let in_progress = || ConfirmError::InProgress { name: name.clone() };
        let is_confirming = || self.membership.confirming.lock().contains(&id);
        let was_confirming = is_confirming();
        let row = match self.joining_row(&name, id, &secret).await {
            // Another call may be making this joiner a member, so `Gone` could be wrong.
            Err(ConfirmError::Gone { .. }) if was_confirming || is_confirming() => return Err(in_progress()),
            outcome => outcome?,
        };
        let Some(row) = row else { return Ok(()) };
        let _guard = Confirming::begin(&self.membership, id).ok_or_else(in_progress)?;
        let votes = || self.system_db.status().voters.contains(&id);
        if !votes() {
            let _place = self.learner_places.try_acquire().map_err(|_| in_progress())?;
            match self.system_db.internal().add_learner(id, row.peer()).await {
                // The transfer continues, and the joiner asks again.
                Err(db::Error::OutcomeUnknown { .. }) => return Err(in_progress()),
                added => added?,
            }
            self.local.reached("learner");
        }
        if as_learner {
            return Ok(());
        }
        let (mut _queue, mut notified) = (None, None);
        if row.role == RowRole::Pending && !votes() {
            let _place = self.queue_places.try_acquire().map_err(|_| in_progress())?;
            _queue = Some(self.queue.lock().await);
            notified = Some(self.run_new_member_hooks(&row).await?);
        }
        let _membership = self.membership.changes.lock().await;
        let roster = self.membership.roster_as_leader().await?;
        // The row may have been deleted or the token revoked meanwhile.
        let Some(row) = self.joining_row(&name, id, &secret).await? else { return Ok(()) };
        // The reconciler or another leader may have finished another join meanwhile.
        let is_unannounced = |notified: &[MemberRow], other: &MemberRow| {
            other.role.is_full()
                && !notified.iter().any(|notified| notified.join == other.join && notified.role != RowRole::Pending)
        };
        if notified.is_some_and(|notified| roster.rows.iter().any(|other| is_unannounced(&notified, other))) {
            return Err(in_progress());
        }
        if !votes() && !self.local.responds(&row).await {
            // The joiner may have stopped meanwhile. A voter that does not respond could cost the cluster its quorum.
            return Err(in_progress());
        }
        self.membership.make_member(&row).await?;
        tracing::info!(member = %name, id, "a member joined");
        Ok(())
    }

    /// Runs the hook `on_new_member` on all members, and drops the joiner if one of them fails. Returns the rows from
    /// before the hooks. The membership lock is not held meanwhile, because hooks may use the cluster.
    async fn run_new_member_hooks(&self, joiner: &MemberRow) -> Result<Vec<MemberRow>, ConfirmError> {
        let name = joiner.identity.name.clone();
        let rows = self.membership.roster_as_leader().await?.rows;
        if self.hooks.runner.is_stopping() {
            return Err(db::Error::ShuttingDown.into());
        }
        // The joiner may have been removed while it waited for its turn.
        if !rows.iter().any(|row| row.id == joiner.id && row.role == RowRole::Pending) {
            return Ok(rows);
        }
        let Err(hook) = self.hooks.on_new_member(&rows, joiner).await else { return Ok(rows) };
        if matches!(hook, HookError::Stopped { .. }) {
            // This leader is stopping, and no hook has failed: the joiner asks the next leader.
            return Err(db::Error::ShuttingDown.into());
        }
        tracing::warn!(member = %name, error = %hook, "dropping a joining member because a hook failed");
        let _membership = self.membership.changes.lock().await;
        if self.membership.drop_joiner(joiner.id).await? {
            return Err(ConfirmError::Hook { name, hook });
        }
        Ok(rows)
    }

    /// Drops a joiner that has given up, even if it is already a member but has not spent its token.
    pub async fn drop_joiner(&self, name: Name, id: NodeId, secret: Secret) -> Result<(), ConfirmError> {
        let row = match self.joining_row(&name, id, &secret).await {
            Ok(Some(row)) => row,
            Ok(None) => return self.withdraw(name, id, secret).await,
            Err(ConfirmError::Gone { .. }) => return Ok(()),
            Err(e) => return Err(e),
        };
        let membership = self.membership.changes.lock().await;
        if self.membership.drop_joiner(row.id).await? {
            return Ok(());
        }
        drop(membership);
        self.withdraw(name, id, secret).await
    }

    /// Removes a member that has not spent its token, so its join is not finished.
    async fn withdraw(&self, name: Name, id: NodeId, secret: Secret) -> Result<(), ConfirmError> {
        let membership = self.membership.changes.lock().await;
        self.membership.roster_as_leader().await?;
        let (leader_id, joiner) = (self.local.id, name.clone());
        let marked = self.membership.change_with_machine(move |tx, writes_machine| {
            let row = members::all_in(tx)?.into_iter().find(|row| row.id == id && row.identity.name == joiner);
            let Some(row) = row else { return Ok(Ok(None)) };
            let token = tokens::find(&tokens::all_in(tx)?, &secret).map(|token| token.id);
            let is_joining = token.is_some() && row.token_id == token;
            if row.id == leader_id || !(is_joining || row.role == RowRole::Leaving) {
                return Ok(Err(ConfirmError::IsMember { name: joiner.clone() }));
            }
            members::mark_leaving(tx, id)?;
            departures::reserve(tx, row.join, Reservation { force: true, ..Reservation::default() })?;
            if writes_machine && row.role != RowRole::Leaving {
                machines::undo_join(tx, joiner.as_str())?;
            }
            Ok(Ok(Some(row)))
        });
        let Some(row) = marked.await?? else {
            return Ok(());
        };
        tracing::warn!(member = %name, id, "removing a member that abandoned its join");
        self.membership.leave_raft(id).await?;
        let departed = self.membership.delete_row(&row, true).await?;
        drop(membership);
        if let Some(departed) = departed {
            // The other members have run `on_new_member`. Failures are in their logs; the join has failed already.
            drop(self.hooks.post_remove(departed).await);
        }
        Ok(())
    }

    /// Spends the token that this member has joined with: the join is complete. Returns false if the member was removed
    /// meanwhile.
    pub async fn spend_own_token(&self) -> Result<bool, db::Error> {
        let id = self.local.id;
        // Catch up first: on a stale replica the transaction would find no row, write nothing, and succeed.
        self.system_db.linearize().await?;
        let spent = self.membership.change_with_machine(move |tx, writes_machine| {
            let rows = members::all_in(tx)?;
            let Some(row) = rows.iter().find(|row| row.id == id && row.role.is_full()) else { return Ok(false) };
            row.token_id.map_or(Ok(()), |token| tokens::spend(tx, token))?;
            if writes_machine {
                machines::sync(tx, row.identity.name.as_str())?;
            }
            Ok(true)
        });
        spent.await
    }

    /// The row of a joiner, or `None` if it is a member already.
    async fn joining_row(&self, name: &Name, id: NodeId, secret: &Secret) -> Result<Option<MemberRow>, ConfirmError> {
        let votes = || self.system_db.status().voters.contains(&id);
        let has_voted = votes();
        // `Gone` makes the joiner delete its log, which a voter must keep. The reconciler makes a voter a member. The
        // voters are certain only after the linearizable read.
        let gone = || match has_voted || votes() {
            true => ConfirmError::InProgress { name: name.clone() },
            false => ConfirmError::Gone { name: name.clone() },
        };
        let read = self.system_db.read(Consistency::Linearizable, |db| Ok((members::all(db)?, tokens::all(db)?)));
        let (rows, tokens) = read.await?;
        let row = rows.into_iter().find(|row| row.id == id && row.identity.name == *name).ok_or_else(gone)?;
        match row.role {
            RowRole::Leaving => return Err(ConfirmError::Leaving { name: name.clone() }),
            RowRole::Pending | RowRole::Rebuilding => {}
            RowRole::Voter | RowRole::StandBy | RowRole::Spare => return Ok(None),
        }
        let has_token = tokens::find(&tokens, secret).is_some_and(|token| row.token_id == Some(token.id));
        if has_token { Ok(Some(row)) } else { Err(gone()) }
    }

    /// The response to an admitted joiner.
    pub async fn join_response(&self, id: NodeId, rows: &[MemberRow]) -> Result<JoinResponse, db::Error> {
        let cluster = self.local.cluster_certificate.current();
        let mut cluster_members: Vec<MemberLocal> =
            rows.iter().filter(|row| row.role.is_full()).map(|row| row.identity.clone()).collect();
        // The leader comes first, because the joiner asks the members in this order.
        cluster_members.sort_by_key(|member| member.name != self.local.name);
        let trusted_member = rows.iter().find(|row| row.id == self.local.id).map(|row| row.identity.clone());
        Ok(JoinResponse {
            cluster_cert: cluster.certificate.pem.clone(),
            cluster_key: cluster.key_pem().clone(),
            trusted_member: trusted_member
                .unwrap_or_else(|| MemberLocal::new(self.local.name.clone(), self.local.address, String::new())),
            cluster_members,
            cluster_additional_certs: self.certificates.additional().await?,
            member_id: id,
        })
    }
}

impl NewMember {
    fn joining(joiner: &Joiner, cluster: &Level, token_id: i64) -> Self {
        NewMember {
            id: None,
            identity: joiner.identity.clone(),
            role: RowRole::Pending,
            versions: joiner.versions.clone(),
            // If the joiner's SQLite version differs, its rows must be compared before the cluster changes its version.
            sqlite_since: u64::from(joiner.versions.sqlite != cluster.sqlite),
            last_heartbeat: Timestamp::ZERO,
            token_id: Some(token_id),
        }
    }
}

/// Marks a joiner as catching up until this is dropped.
struct Confirming<'a> {
    membership: &'a MembershipChanges,
    id: NodeId,
}

impl<'a> Confirming<'a> {
    /// `None` if the joiner is marked already.
    fn begin(membership: &'a MembershipChanges, id: NodeId) -> Option<Self> {
        // Not `then_some`: that would make and drop a second `Confirming`, which would remove the first one's mark.
        let is_first = membership.confirming.lock().insert(id);
        is_first.then(|| Confirming { membership, id })
    }
}

impl Drop for Confirming<'_> {
    fn drop(&mut self) {
        self.membership.recently_confirming.lock().insert(self.id);
        self.membership.confirming.lock().remove(&self.id);
    }
}

impl From<ConfirmError> for Error {
    fn from(error: ConfirmError) -> Error {
        let message = error.to_string();
        match error {
            ConfirmError::Gone { .. } => Error::not_found(message),
            ConfirmError::Leaving { .. } | ConfirmError::InProgress { .. } => {
                Error::unavailable(message).retry_after(1)
            }
            ConfirmError::IsMember { .. } => Error::conflict(message),
            ConfirmError::Hook { hook, .. } => hook.into(),
            ConfirmError::Database(source) => source.into(),
        }
    }
}

/// The application's constraints on the machine's row can reject a join.
fn sync_machine(tx: &db::Transaction<'_>, name: &Name) -> Result<(), Error> {
    machines::sync(tx, name.as_str()).map_err(|error| match machines::is_rejection(&error) {
        true => Error::conflict(format!("the application rejects the row of {name} in core_machines: {error}")),
        false => error.into(),
    })
}

fn rejected(rejection: &Rejection, clock_hint: &str) -> Error {
    let message = rejection.to_string();
    match rejection {
        Rejection::Token(InvalidToken::Unknown { .. }) => Error::not_found(message),
        Rejection::Token(InvalidToken::Expired { .. }) => Error::forbidden(message + clock_hint),
        Rejection::Token(_) => Error::forbidden(message),
        Rejection::Upgrading => Error::unavailable(message).retry_after(10),
        _ => Error::conflict(message),
    }
}
