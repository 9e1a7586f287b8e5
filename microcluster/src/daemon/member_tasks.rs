//! The running components of a member: its node, its cluster listener and its background tasks.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::net::TcpListener;
use tokio::sync::Notify;

use super::CoreShared;
use super::dns_refresh::follow_host;
use super::phases::advance_phases;
use super::second_cluster_guard::WatchingResolver;
use super::servers::reconcile_servers;
use super::upgrade_hook::watch_versions;
use crate::api::listener::Listener;
use crate::api::{Api, ListenerKind};
use crate::certificates::tls::{self, CertificateCell, ClusterResolver, KeyPair};
use crate::certificates::{install_certificates, rotate_member_certificate};
use crate::config::MemberConfig;
use crate::daemon::vacuum::vacuum_when_due;
use crate::db::{AsInternal, Consistency, Database, Internal, Options, RaftState, Timings};
use crate::membership::changes::{announce_address, maintain_machines, reconcile_membership};
use crate::membership::hooks::heartbeat::send_heartbeats;
use crate::membership::local::{LocalMember, Peers};
use crate::membership::member_config::publish_failure_domain;
use crate::membership::observation::liveness::{correct_clock_skew, probe_disk};
use crate::membership::observation::trust::{discover_peers, refresh_trust_store, removal_found};
use crate::membership::tables::schema;
use crate::membership::tables::versions::Versions;
use crate::membership::trust_store::Trust;
use crate::membership::upgrade::{Replica, UpgradeParts, coordinate_upgrades, serves_since};
use crate::module::NodeContext;
use crate::modules::feeds::Feeds;
use crate::node::{Node, NodeParts};
use crate::repair::divergence_check::{detect_divergence, follow_comparisons};
use crate::repair::rebuild::rebuild_when_permitted;
use crate::repair::recovery_counters::record_recovery_counters;
use crate::retries::{close_records, expire_records};
use crate::state::{InitError, Need, Order, State};
use crate::supervisor::Task;
use crate::support::runtimes::Runtimes;
use crate::tasks::Tasks;
use crate::users::refresh_users;

/// How long Raft's connections may take to close once the database is closed.
const TRANSPORTS_STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// The running parts of a member, or of a joiner that the others can reach.
pub(super) struct RunningMember {
    pub node: Arc<Node>,
    listener: Listener,
    tasks: Tasks,
}

/// The identity that a node needs to open its database.
pub(crate) struct MemberIdentity {
    pub config: MemberConfig,
    /// Whether the node was a member before, so that its database must exist.
    pub is_member: bool,
    pub trust: Trust,
    pub cluster: KeyPair,
}

impl RunningMember {
    /// Stops the requests, then the background tasks, then the database and Raft's connections.
    /// `last_work` runs just before the database closes.
    pub async fn stop(self, drain: Duration, last_work: impl Future<Output = ()>) {
        self.listener.close(drain).await;
        self.node.config.end().await;
        // No drain time is needed: the next leader or the next start finishes what the tasks leave half done.
        self.tasks.shutdown(Duration::ZERO).await;
        last_work.await;
        self.node.system_db.internal().shutdown().await;
        self.node.transports.shutdown(TRANSPORTS_STOP_TIMEOUT).await;
    }
}

/// The versions that the joiners and the members of a cluster must have in common.
pub(crate) fn versions(state: &State) -> Versions {
    Versions {
        schema_internal: schema::INTERNAL.len() as u64,
        schema_external: state.settings().schema_external_version,
        extensions: state.settings().extensions(),
        sqlite: state.settings().sqlite,
        modules: state.settings().modules.clone().into(),
    }
}

impl CoreShared {
    /// Opens the database of a node.
    pub(crate) async fn open_node(&self, identity: MemberIdentity) -> Result<Arc<Node>, InitError> {
        let MemberIdentity { config, is_member, trust, cluster } = identity;
        let state = &self.state;
        let identity = state.server_certificate().current().identity();
        let peers = Peers::new(&identity, trust.clone())?;
        let migrations = state.components().schema.iter().chain(state.components().module_schemas.values().flatten());
        let options = Options {
            dir: state.dir().database(),
            node_id: config.id,
            is_member,
            connector: Arc::new(peers.clone()),
            internal_schema: schema::INTERNAL.to_vec(),
            credential_tables: state.components().credential_tables.clone(),
            journals: migrations.filter_map(|migration| migration.internal().journal()).collect(),
            compares_clocks: true,
            timings: Timings { writes: state.settings().write_timeouts, ..Timings::default() },
            budgets: state.budgets().clone(),
            runtime: state.runtimes().raft,
            supervisor: state.supervisor(),
        };
        // Open it in its own task, because Raft keeps the span in which it is opened, and outlives the request that
        // opens it.
        let db = self.changes.detached("database", Internal::<Database>::open(options)).await??;
        peers.set_recovery_generation(db.internal().generation());
        let local = Arc::new(LocalMember {
            id: config.id,
            name: config.name.clone(),
            address: config.address,
            listens_on: state.settings().listens_on(config.address),
            versions: versions(state),
            dir: state.dir().clone(),
            system_db: db.internal().core(),
            trust,
            peers,
            cluster_certificate: CertificateCell::new(cluster),
            reconcile_due: Notify::new(),
            extra_response_time: state.settings().extra_response_time,
        });
        let feeds = state.built_in::<Feeds>();
        feeds.protect(&db);
        let application = UpgradeParts {
            app_db: db,
            triggers: feeds,
            serves_since: serves_since(state.settings()),
            external_schema: state.components().schema.clone(),
            module_schemas: state.components().module_schemas.clone(),
        };
        let parts = |hooks| NodeParts {
            local,
            config,
            role_flags: state.settings().role_flags,
            pending_timeout: state.settings().pending_timeout,
            application,
            server_certificate: state.server_certificate().clone(),
            hooks,
        };
        Ok(Arc::new_cyclic(|node| Node::new(parts(self.hooks.of_node(state, node.clone())))))
    }

    /// Serves the cluster address, and starts the background tasks.
    pub(crate) async fn serve(&self, node: &Arc<Node>, tcp: TcpListener) -> Result<(), InitError> {
        let member = self.state.server_certificate().clone();
        let (cluster, tickets) = (node.cluster_certificate.clone(), node.ticket_key.clone());
        let certificates = ClusterResolver { tickets, cluster, member, former: node.certificates.load_former().await };
        let resolver =
            WatchingResolver { certificates, trust: node.trust.clone(), previous: self.previous_cluster.clone() };
        let config = tls::server_config(resolver).map_err(|e| InitError::Tls(e.into()))?;
        // The task `certificates` reports a failure, and tries again.
        node.certificates.load_ca_settings().await.ok();
        let (ca, names) = (node.certificates.ca.clone(), node.listener_names());
        let config = config.overridden_by(move |server_name, local| ca.for_connection(&names, server_name, local));
        let api = Api::core(ListenerKind::Tls, &self.routes, &self.state, &self.requests);
        let listener = Listener::tls(tcp, config, ListenerKind::Tls, api);
        let tasks = Tasks::new("background tasks");
        self.servers.attach(node);
        self.spawn_node_tasks(&NodeContext { state: self.state.clone(), node: node.clone(), tasks: tasks.clone() });
        *self.running.lock().await = Some(RunningMember { node: node.clone(), listener, tasks });
        self.state.set_node(Some(node.clone()));
        Ok(())
    }

    /// The last step of a bootstrap, a join and a start.
    pub(super) async fn become_member(&self, node: &Arc<Node>) {
        node.certificates.back_up_own().await;
        self.servers.forget_pre_init().await;
        self.stop_pre_init().await;
        node.wake_reconciler();
    }

    fn spawn_node_tasks(&self, context: &NodeContext) {
        self.spawn_early_tasks(context);
        self.spawn_converted_tasks(context);
        self.spawn_member_tasks(context);
        for (need, task) in &self.state.components().system.node_tasks {
            let run = task.run.clone();
            context.spawn(task.name, *need, move |context, task| run(context, task));
        }
    }

    /// The tasks that lead to the conversion of an older cluster, or show its state.
    fn spawn_early_tasks(&self, context: &NodeContext) {
        let need = Need::Node(Replica::Open);
        context.spawn("trust store", need, |it, task| refresh_trust_store(it.node.trust_refresher.clone(), task));
        context.spawn("peer discovery", need, |it, _| discover_peers(it.node.trust_refresher.clone()));
        context.spawn("cluster time", need, |it, task| correct_clock_skew(it.node.liveness.clone(), task));
        context.spawn("users", need, |it, task| refresh_users(it.node.users.clone(), it.node.liveness.clone(), task));
        context.spawn("certificates", need, |it, task| install_certificates(it.node.certificates.clone(), task));
        let servers = self.servers.clone();
        context.spawn("servers", need, move |it, task| reconcile_servers(servers.clone(), it.node, task));
        context.spawn("disk probe", need, |it, task| async move {
            probe_disk(&it.node.system_db, it.state.settings().heartbeat_interval, &task).await;
        });
        context.spawn("upgrades", need, run_upgrades);
        context.spawn("phases", need, |it, task| advance_phases(it.state, it.node, task));
        context.spawn("database watch", need, |it, _| watch_database(it.node.system_db.clone(), it.state, it.tasks));
        context.spawn("quorum watch", need, |it, _| retry_after_outages(it.node.system_db.clone()));
    }

    /// The tasks that rely on the tables of the previous release, and that a joiner needs too.
    fn spawn_converted_tasks(&self, context: &NodeContext) {
        let need = Need::Node(Replica::Converted);
        context.spawn("certificate renewal", need, |it, task| {
            rotate_member_certificate(it.node.certificates.clone(), it.node.upgrades.clone(), task)
        });
        context.spawn("failure domain", need, |it, task| {
            publish_failure_domain(it.node.local.clone(), it.node.config.clone(), task)
        });
        context.spawn("membership", need, |it, task| reconcile_membership(it.node.membership.clone(), it.tasks, task));
        let Runtimes { app, control, .. } = self.state.runtimes();
        let heartbeats = self.state.supervisor().restarting("heartbeats", context, move |it, task| {
            let interval = it.state.settings().heartbeat_interval;
            let ships_log = it.state.settings().ships_log;
            send_heartbeats(it.node.hooks.clone(), interval, ships_log, it.tasks, app.clone(), task)
        });
        context.tasks.spawn_on(&control, "heartbeats", context.clone().run_when(need, heartbeats));
        context.spawn("verification", need, |it, task| {
            detect_divergence(
                it.node.local.clone(),
                it.node.upgrades.clone(),
                it.state.settings().verify_interval,
                task,
            )
        });
        context.spawn("operations", need, |it, task| close_records(it.state, it.node, task));
        context.spawn("operation expiry", need, |it, task| expire_records(it.state, it.node, task));
        context.spawn("vacuum", need, |it, task| vacuum_when_due(it.node.system_db.clone(), it.node.id, task));
        let counters = self.state.components().counters.clone();
        context.spawn("counters", need, move |it, task| {
            record_recovery_counters(it.node.system_db.clone(), it.node.upgrades.clone(), counters.clone(), task)
        });
    }

    /// The tasks that run only once a bootstrap or a join is complete.
    fn spawn_member_tasks(&self, context: &NodeContext) {
        let (member, converted) = (Need::Member(Replica::Open), Need::Member(Replica::Converted));
        context.spawn("address", member, |it, task| async move {
            let fatal = announce_address(it.node.announcer.clone(), task).await;
            it.state.report(Order::Fail(fatal)).await;
        });
        // Report a condemnation from before this point again, because only a member can start a rebuild.
        context.spawn("condemnation", member, |it, _| async move {
            let condemnation = it.node.system_db.internal().condemnation().borrow().clone();
            if let Some(reason) = condemnation {
                it.state.report(Order::Rebuild(reason)).await;
            }
        });
        context.spawn("rebuild turn", member, |it, _| rebuild_when_permitted(it.state, it.node));
        context.spawn("DNS name", member, |it, task| follow_host(it.state, it.node, task));
        context.spawn("removal detection", member, |it, _| async move {
            if removal_found(it.node.trust_refresher.clone()).await {
                it.state.report(Order::Leave(it.node.id)).await;
            }
        });
        let hooks = self.hooks.clone();
        context.spawn("late hooks", converted, move |it, task| {
            hooks.clone().deliver_missed_changes(it.state, it.node, task)
        });
        let hooks = self.hooks.clone();
        context
            .spawn("newer members", converted, move |it, task| watch_versions(hooks.clone(), it.state, it.node, task));
        context.spawn("machines", converted, |it, task| maintain_machines(it.node.membership.clone(), task));
        context.spawn("comparison results", converted, |it, task| follow_comparisons(it.node.local.clone(), task));
        context.spawn("index mismatches", converted, |it, task| it.node.source_check.clone().compare_mismatches(task));
        if !self.state.components().schema.is_empty() || !self.state.settings().modules.is_empty() {
            context.spawn("foreign keys", Need::Member(Replica::Upgraded), warn_of_dangling_foreign_keys);
        }
    }
}

impl NodeContext {
    /// Spawns a task that starts once the need is met, restarts after a panic, and stops with the node.
    fn spawn<F: Future<Output = ()> + Send + 'static>(
        &self,
        name: &str,
        need: Need,
        run: impl Fn(NodeContext, Arc<Task>) -> F + Send + 'static,
    ) {
        let supervised = self.state.supervisor().restarting(name, self, run);
        self.tasks.spawn_until_stop("supervisor", self.clone().run_when(need, supervised));
    }

    async fn run_when(self, need: Need, task: BoxFuture<'static, ()>) {
        match need {
            // A node's own tasks can use it in every state, also before the other members may.
            Need::Node(replica) => self.node.upgrades.wait_for(replica).await,
            // The tasks stop before the next node opens, so the member is their own node.
            _ => self.state.wait_for(need).await,
        }
        task.await;
    }
}

async fn warn_of_dangling_foreign_keys(NodeContext { node, .. }: NodeContext, task: Arc<Task>) {
    let sql = "SELECT child.name, key.\"table\" FROM sqlite_schema child, pragma_foreign_key_list(child.name) key
        WHERE child.type = 'table' AND lower(key.\"table\") NOT IN (SELECT lower(name) FROM sqlite_schema)";
    // This read fails only where the application's reads fail too.
    let keys: Vec<(String, String)> = node.system_db.query_as(Consistency::Local, sql, ()).await.unwrap_or_default();
    for (child, parent) in keys {
        task.warn(&format!(
            "a foreign key of {child:?} refers to {parent:?}, which does not exist, so inserts will fail; add a \
             migration that creates that table or corrects the key"
        ));
    }
}

/// Carries out upgrades, and tells the daemon if the cluster was upgraded past its version.
async fn run_upgrades(NodeContext { state, node, .. }: NodeContext, task: Arc<Task>) {
    if let Err(too_old) = coordinate_upgrades(node.upgrades.clone(), task).await {
        state.report(Order::StayBehind(too_old)).await;
    }
}

/// Retries the failing tasks whenever the quorum returns, so that their errors do not outlast its loss.
async fn retry_after_outages(db: Database) {
    let mut status = db.status_watch();
    while status.wait_for(|now| !now.has_quorum).await.is_ok() && status.wait_for(|now| now.has_quorum).await.is_ok() {
        db.internal().supervisor().retry_all();
    }
}

/// Triggers a rebuild if the database is condemned, and stops the daemon if the database fails.
async fn watch_database(db: Database, state: State, tasks: Tasks) {
    let (mut status, mut condemnation) = (db.status_watch(), db.internal().condemnation());
    let condemned = async {
        let reason = condemnation.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone());
        reason.unwrap_or_default()
    };
    let failed = async {
        status.wait_for(|status| status.state == RaftState::Shutdown).await.map(|_| ()).ok();
    };
    let mut failed = std::pin::pin!(failed);
    tokio::select! {
        // Check for corruption first, because it may have caused the failure.
        biased;
        () = tasks.stopping() => return,
        reason = condemned => {
            state.report(Order::Rebuild(reason)).await;
            // If the member cannot be rebuilt, the daemon still has to stop when the database does.
            tokio::select! {
                () = tasks.stopping() => return,
                () = &mut failed => {}
            }
        }
        // Without Raft, a corrupt member has no vote to keep.
        () = &mut failed => if let Some(reason) = db.internal().corruption().reason() {
            state.report(Order::Rebuild(reason)).await;
        }
    }
    if !tasks.is_stopping() {
        state.report(Order::DatabaseStopped(db.internal().stop_reason())).await;
    }
}
