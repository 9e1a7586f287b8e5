//! Joins a cluster by executing the steps that `resume_or_undo` decides on.

mod contacts;
mod handshake_responder;
mod request_admission;
mod request_confirmation;
mod resume_or_undo;

use std::sync::Arc;
use std::time::{Duration, Instant};

use microcluster_client::{Empty, JoinRequest, MemberLocal};
use tokio::net::TcpListener;

use self::handshake_responder::answering;
use self::request_admission::{Presented, request_admission};
use self::request_confirmation::request_confirmation;
use self::resume_or_undo::{JoinStep, StepOutcome};
use crate::api::listener;
use crate::certificates::CLUSTER;
use crate::certificates::tls::{KeyPair, SharedPair, install};
use crate::config::MemberConfig;
use crate::daemon::CoreShared;
use crate::daemon::bootstrap::{failure_of, is_transient};
use crate::daemon::hedged_calls::HedgedCalls;
use crate::daemon::member_tasks::{MemberIdentity, versions};
use crate::daemon::turn::{Halt, Outcome, Turn};
use crate::db::{AsInternal, Consistency};
use crate::error::{Chain, TransactionError};
use crate::hooks::Event;
use crate::membership::hooks::calls::HookError;
use crate::membership::join::{Claim, JoinRecord, JoinerVersions, SentDeclarations};
use crate::membership::tables::members;
use crate::membership::tables::versions::Versions;
use crate::membership::trust_store::{Trust, TrustSet, TrustedMember};
use crate::membership::upgrade::{Replica, serves_since};
use crate::node::Node;
use crate::state::{InitError, InitRequest, LifecycleError, NewIdentity};
use crate::state_dir::{FileError, MODE_SECRET, failed, read_file, remove_file, sync_directory, write_file};
use crate::tasks::blocking;

/// Pause before a retry.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How long one request to confirm this joiner may take, plus the time for hooks. The joiner catches up meanwhile.
const CONFIRM_TIMEOUT: Duration = Duration::from_mins(1);
/// How long a confirmed joiner waits until its own replica shows it as a member.
const AWAIT_TIMEOUT: Duration = Duration::from_mins(1);
/// How long one request to remove this node after a failed hook may take, plus the time for hooks.
const WITHDRAW_TIMEOUT: Duration = Duration::from_secs(10);
/// How long one request to drop a joiner that gives up may take.
const DROP_TIMEOUT: Duration = Duration::from_secs(2);

/// A join under way.
struct Joining<'a> {
    core: &'a CoreShared,
    record: JoinRecord,
    /// The listener, until it serves requests.
    tcp: Option<TcpListener>,
    node: Option<Arc<Node>>,
    /// Why the join is undone or suspended.
    cause: Option<InitError>,
}

impl CoreShared {
    /// Joins a cluster with a token.
    pub(crate) async fn join(&self, request: InitRequest, tcp: TcpListener, server: KeyPair) -> Result<Outcome, Halt> {
        let admitted = answering(&tcp, &server, self.be_admitted(&request, &server)).await;
        match admitted.unwrap_or_else(|e| Err(InitError::Tls(e.into()))) {
            Ok(record) => {
                self.reached("presented");
                self.run_join_steps(record, JoinStep::Record, Some(tcp)).await
            }
            Err(e) => {
                drop(tcp);
                Ok(Outcome::failed(self.clean_up(Some(failure_of(&request))).await, e))
            }
        }
    }

    /// Runs the remaining steps of a join whose record is on the disk, after a restart or in a rebuild.
    pub(crate) async fn resume_join(&self, record: JoinRecord) -> Result<Outcome, Halt> {
        tracing::info!(member = %record.name, id = record.id, "resuming a join");
        self.run_join_steps(record, JoinStep::Reopen, None).await
    }

    /// Asks the cluster to admit this joiner.
    async fn be_admitted(&self, request: &InitRequest, server: &KeyPair) -> Result<JoinRecord, InitError> {
        let Some(token) = &request.token else {
            return Err(InitError::Token(crate::membership::join::token_encoding::EMPTY.to_owned()));
        };
        let Versions { schema_internal, schema_external, extensions, sqlite, modules } = versions(&self.state);
        let joiner = JoinRequest {
            name: request.name.clone(),
            address: request.address,
            certificate: server.certificate.pem.clone(),
            schema_internal_version: schema_internal,
            schema_external_version: schema_external,
            extensions,
            secret: token.secret.clone(),
        };
        let further = JoinerVersions {
            modules,
            serves_since: Some(serves_since(self.state.settings())),
            declared: SentDeclarations::of_process()?,
        };
        let joiner = Presented { request: joiner, further };
        let response = request_admission(token, &server.identity(), &joiner, sqlite).await?;
        Ok(JoinRecord {
            id: response.member_id,
            name: request.name.clone(),
            address: request.address,
            host: request.host.clone(),
            config: request.config.clone(),
            secret: token.secret.clone(),
            cluster_cert: response.cluster_cert,
            cluster_key: response.cluster_key,
            members: response.cluster_members,
            is_rebuild: false,
            is_agreed: false,
            failure_domain: request.failure_domain.unwrap_or(self.state.settings().failure_domain),
            role: request.role,
        })
    }

    /// Runs the steps of a join, starting at `first`, until the join has finished or the daemon stops.
    async fn run_join_steps(
        &self,
        record: JoinRecord,
        first: JoinStep,
        tcp: Option<TcpListener>,
    ) -> Result<Outcome, Halt> {
        let mut joining = Joining { core: self, record, tcp, node: None, cause: None };
        let mut step = first;
        while !step.is_final() {
            tracing::debug!(?step, member = %joining.record.name, "joining");
            let outcome = joining.run(step).await;
            if let Some(InitError::Lost(lost)) = joining.cause {
                return Err(lost.into());
            }
            if let (Some(done), StepOutcome::Done) = (step.done(), outcome) {
                self.reached(done);
            }
            let next = step.next(outcome);
            if next == JoinStep::Suspended && !self.changes.is_stopping() {
                // Only a leader can say that this node is not a member. Until one responds, the join is retried.
                tokio::time::sleep(RETRY_PAUSE).await;
                step = step.again();
            } else {
                step = next;
            }
        }
        match (step, joining.node.take()) {
            (JoinStep::Joined, Some(node)) => Ok(Outcome::done(Turn::Serve(node))),
            (JoinStep::NotJoined, _) => joining.roll_back().await,
            _ => Err(Halt::Stopping),
        }
    }

    /// Writes the join record. From here on the join continues after a restart.
    pub(crate) async fn write_record(&self, record: &JoinRecord) -> Result<(), InitError> {
        let path = self.state.dir().join_record();
        let json = serde_json::to_vec(record).map_err(|e| failed("write", &path)(e.into()))?;
        Ok(blocking("join record", move || write_file(&path, &json, MODE_SECRET)).await??)
    }
}

impl Joining<'_> {
    async fn run(&mut self, step: JoinStep) -> StepOutcome {
        let done = match step {
            JoinStep::Record => self.core.write_record(&self.record).await,
            JoinStep::Open | JoinStep::Reopen => self.open().await,
            JoinStep::Prepare => self.prepare().await,
            JoinStep::Confirm => self.confirm(false).await,
            JoinStep::Await => self.await_membership().await,
            JoinStep::Commit => self.commit().await,
            JoinStep::Withdraw => self.withdraw().await,
            JoinStep::Undo => {
                self.ask_to_be_dropped().await;
                Ok(())
            }
            JoinStep::Joined | JoinStep::NotJoined | JoinStep::Suspended => Ok(()),
        };
        match done {
            Ok(()) => StepOutcome::Done,
            Err(e) => {
                tracing::warn!(?step, error = %Chain(&e), "a step of the join failed");
                let outcome = match e {
                    InitError::Gone | InitError::NotTakenIn { .. } | InitError::Recovered => StepOutcome::Gone,
                    InitError::Hook(HookError::Stopped { .. }) => StepOutcome::Failed,
                    InitError::Hook(_) | InitError::Migration { .. } | InitError::Role(_) => StepOutcome::Rejected,
                    _ => StepOutcome::Failed,
                };
                // An error during the withdrawal must not replace the error that caused it, unless it ends the join.
                if step != JoinStep::Withdraw || outcome == StepOutcome::Gone {
                    self.cause = Some(e);
                }
                outcome
            }
        }
    }

    /// Opens the database and serves the cluster address, over which the leader sends the log.
    async fn open(&mut self) -> Result<(), InitError> {
        let record = &self.record;
        let tcp = match self.tcp.take() {
            Some(tcp) => tcp,
            None => {
                let address = self.core.state.settings().listens_on(record.address);
                listener::bind(address.socket_addr()).await.map_err(|source| InitError::Listen { address, source })?
            }
        };
        let cluster = KeyPair::parse(&record.cluster_cert, &record.cluster_key)?;
        let trusted = self.trusted()?;
        let (dir, pair, cache) = (self.core.state.dir().clone(), cluster.clone(), trusted.clone());
        let fresh = MemberConfig {
            host: record.host.clone(),
            servers: self.core.state.server_addresses().pre_init(),
            failure_domain: record.failure_domain,
            ..MemberConfig::new(record.id, record.name.clone(), record.address)
        };
        let config = blocking("cluster certificate", move || -> Result<MemberConfig, FileError> {
            install(&dir, CLUSTER, &SharedPair::own(pair), true)?;
            cache.store(&dir.truststore())?;
            // A member that is rebuilt keeps its operator's settings.
            let before = read_file(&dir.daemon_config())?;
            let before = before.and_then(|text| crate::yaml::from_str::<MemberConfig>(&text).ok());
            let Some(MemberConfig { host, servers, failure_domain, .. }) = before else { return Ok(fresh) };
            Ok(MemberConfig { host, servers, failure_domain, ..fresh })
        })
        .await??;
        let identity = MemberIdentity { config, is_member: false, trust: Trust::new(trusted), cluster };
        let node = self.core.open_node(identity).await?;
        if let Err(e) = self.core.serve(&node, tcp).await {
            // The next attempt opens the database again.
            node.system_db.internal().shutdown().await;
            return Err(e);
        }
        self.node = Some(node);
        Ok(())
    }

    /// Gets the log, sets the role before this joiner can get a vote, and runs `on_joining`.
    async fn prepare(&self) -> Result<(), InitError> {
        if self.record.is_agreed || self.record.is_rebuild {
            return Ok(());
        }
        self.confirm(true).await?;
        let node = self.node()?;
        // Asking again keeps the leader from dropping this joiner, and detects whether it has done so.
        let dropped = async {
            loop {
                tokio::time::sleep(RETRY_PAUSE).await;
                if let Err(e) = self.confirm(true).await {
                    return e;
                }
            }
        };
        let prepared = async {
            node.system_db.linearize().await?;
            self.wait_for_schema(&node).await?;
            if let Some(role) = self.record.role {
                node.set_role(self.record.name.clone(), role).await.map_err(|error| match error {
                    TransactionError::Database(error) => error.into(),
                    TransactionError::Rejected(rejected) => InitError::Role(rejected),
                })?;
            }
            self.core.run_hook(Some(&node), Event::OnJoining { config: self.record.config.clone() }).await
        };
        tokio::select! {
            prepared = prepared => prepared,
            error = dropped => Err(error),
        }
    }

    /// Waits until the database has the application's schema, which hooks need.
    async fn wait_for_schema(&self, node: &Node) -> Result<(), InitError> {
        node.upgrades.refresh().await?;
        if let Some(reason) = node.upgrades.migration_mismatch().await? {
            return Err(InitError::Migration { reason });
        }
        tokio::select! {
            () = self.core.changes.stopping() => Err(InitError::NotNow(LifecycleError::ShuttingDown)),
            // The database of a node that was removed meanwhile never becomes usable.
            () = tokio::time::sleep(AWAIT_TIMEOUT) => Err(InitError::StillJoining),
            () = node.upgrades.wait_for(Replica::CaughtUp) => Ok(()),
        }
    }

    /// Asks the members to confirm this joiner, or only to send it the log.
    async fn confirm(&self, as_learner: bool) -> Result<(), InitError> {
        let (node, claim) = (self.node()?, Claim { as_learner, ..self.claim() });
        let timeout = CONFIRM_TIMEOUT + self.core.state.settings().hook_timeout;
        tokio::select! {
            () = self.core.changes.stopping() => Err(InitError::NotNow(LifecycleError::ShuttingDown)),
            confirmed = request_confirmation(&self.record, &claim, &node, timeout) => confirmed,
            // This node may be the leader by now. No other member can confirm it then, but its own replica shows that
            // it is a member.
            () = until_member(&node) => Ok(()),
        }
    }

    /// Waits until this replica shows this node as a member.
    async fn await_membership(&self) -> Result<(), InitError> {
        let node = self.node()?;
        let (id, begun) = (self.record.id, Instant::now());
        let mut changes = node.system_db.applied_index_watch();
        loop {
            let is_member = match node.system_db.linearize().await {
                Ok(()) => {
                    let rows = node.system_db.read(Consistency::Local, members::all).await?;
                    // Without a row the leader is asked again, because it knows whether the row was dropped.
                    let own_row = rows.iter().find(|row| row.id == id).ok_or(InitError::StillJoining)?;
                    own_row.role.is_full()
                }
                Err(e) if is_transient(&e) => false,
                Err(e) => return Err(e.into()),
            };
            if is_member {
                return Ok(());
            }
            if self.core.changes.is_stopping() {
                return Err(InitError::NotNow(LifecycleError::ShuttingDown));
            }
            if begun.elapsed() > AWAIT_TIMEOUT {
                return Err(InitError::StillJoining);
            }
            // Check again after a change or a timeout.
            let _ = tokio::time::timeout(RETRY_PAUSE, changes.changed()).await;
        }
    }

    /// Completes the join. From here on the state directory is that of a member.
    async fn commit(&mut self) -> Result<(), InitError> {
        let node = self.node()?;
        if self.record.is_agreed || self.record.is_rebuild {
            node.upgrades.refresh().await?;
        } else {
            self.wait_for_schema(&node).await?;
            let event = Event::PostJoin { config: self.record.config.clone() };
            self.core.run_hook(Some(&node), event).await?;
            self.record.is_agreed = true;
            self.core.write_record(&self.record).await?;
        }
        // From here on the join cannot be undone.
        if !node.joins.spend_own_token().await? {
            // The leader is asked again, because it knows when this node no longer votes.
            return Err(InitError::StillJoining);
        }
        self.core.reached("token spent");
        node.config.store().await.map_err(InitError::Config)?;
        self.core.reached("stored");
        let dir = self.core.state.dir().clone();
        blocking("join record", move || {
            remove_file(&dir.join_record())?;
            sync_directory(dir.path())
        })
        .await??;
        self.core.install_shared_certificates(&node).await;
        tracing::info!(member = %node.name, id = node.id, "joined the cluster");
        if self.record.is_rebuild {
            tracing::info!("this member was rebuilt");
        }
        Ok(())
    }

    /// Asks the members in turn to remove this node, until one has done it. The cluster may need this node's log until
    /// then.
    async fn withdraw(&mut self) -> Result<(), InitError> {
        let (node, claim) = (self.node()?, self.claim());
        let path = format!("/core/internal/cluster/{}/drop", self.record.name);
        let timeout = WITHDRAW_TIMEOUT + self.core.state.settings().hook_timeout;
        while !self.core.changes.is_stopping() {
            if node.system_db.status().is_leader()
                && let Err(e) = node.system_db.internal().transfer_leadership_to(&Default::default()).await
            {
                // Only another leader can remove this node.
                tracing::warn!(error = %e, "cannot transfer leadership");
            }
            let mut calls = HedgedCalls::new(contacts::addresses(&self.record, &node));
            let ask = |address| contacts::post(&node, address, &path, timeout, &claim);
            while let Some((address, response)) = calls.next(ask).await {
                // This node deletes its log after this response, so it accepts the response only from a member of this
                // cluster.
                if response.is_ok() && node.trust_refresher.is_of_this_cluster(address).await {
                    return Ok(());
                }
                match response {
                    // The token is spent or revoked, so the join cannot be undone. It continues without the hook.
                    Err(e) if e.code() == Some(409) => {
                        tracing::warn!(error = %Chain(&e), "a hook rejected the join too late; already a member");
                        self.record.is_agreed = true;
                        return Err(InitError::StillJoining);
                    }
                    Ok(Empty {}) => {}
                    Err(e) => {
                        tracing::debug!(%address, error = %Chain(&e), "not removed yet");
                        contacts::check_recovery(&self.record, &node, address, &e).await?;
                    }
                }
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        Err(InitError::NotNow(LifecycleError::ShuttingDown))
    }

    /// Asks the members to drop this joiner, unless the cluster has done so already.
    async fn ask_to_be_dropped(&self) {
        let is_recovered = matches!(self.cause, Some(InitError::Recovered));
        let is_dropped = matches!(
            self.cause,
            Some(InitError::Gone | InitError::NotTakenIn { .. } | InitError::Hook(_) | InitError::Migration { .. })
        );
        if !is_dropped
            && !is_recovered
            && let Some(node) = &self.node
        {
            let path = format!("/core/internal/cluster/{}/drop", self.record.name);
            let claim = self.claim();
            let mut calls = HedgedCalls::new(contacts::addresses(&self.record, node));
            let ask = |address| contacts::post::<Empty>(node, address, &path, DROP_TIMEOUT, &claim);
            while let Some((_, Err(_))) = calls.next(ask).await {}
        }
    }

    /// Removes the join's local state.
    async fn roll_back(self) -> Result<Outcome, Halt> {
        let Joining { core, record: JoinRecord { name, address, config, is_rebuild, .. }, tcp, cause, .. } = self;
        // The pre-init listener may need the address.
        drop(tcp);
        // The corrupt database may be the last copy of some data.
        if is_rebuild {
            core.mark_removed_in_rebuild().await?;
        }
        // This log may have acknowledged writes that the recovered cluster lacks.
        if matches!(cause, Some(InitError::Recovered)) {
            core.mark_reset_keeping_database().await?;
        }
        let failure = Event::OnInitFailed { bootstrap: false, config, member: NewIdentity { name, address } };
        let next = core.undo_init((!is_rebuild).then_some(failure)).await?;
        Ok(Outcome::failed(next, cause.unwrap_or(InitError::Interrupted)))
    }

    fn claim(&self) -> Claim {
        Claim { member_id: self.record.id, secret: self.record.secret.clone(), as_learner: false }
    }

    fn node(&self) -> Result<Arc<Node>, InitError> {
        self.node.clone().ok_or(InitError::NotNow(LifecycleError::Starting))
    }

    /// The members from the admission, and this node.
    fn trusted(&self) -> Result<TrustSet, InitError> {
        let local = MemberLocal::new(
            self.record.name.clone(),
            self.record.address,
            self.core.state.server_certificate().current().certificate.pem,
        );
        let all = self.record.members.iter().cloned().chain([local]);
        all.map(|member| TrustedMember::new(member).map_err(|e| InitError::BadResponse { reason: e.to_string() }))
            .collect()
    }
}

/// Returns when the committed list of members shows this node as a full member.
async fn until_member(node: &Node) {
    loop {
        tokio::time::sleep(RETRY_PAUSE).await;
        if node.system_db.linearize().await.is_ok()
            && let Ok(rows) = node.system_db.read(Consistency::Local, members::all).await
            && rows.iter().any(|row| row.id == node.id && row.role.is_full())
        {
            return;
        }
    }
}
