//! The running components of a member: its node, its cluster listener and its background tasks.

use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::sync::{Notify, mpsc};

use super::dns_refresh::follow_host;
use super::rebuild_turn::rebuild_in_turn;
use super::second_cluster_guard::WatchingResolver;
use super::servers::reconcile_servers;
use super::upgrade_hook::watch_versions;
use super::{CoreShared, TaskMessage};
use crate::api::{Api, ListenerKind};
use crate::backup::{Restores, run_backup_schedule};
use crate::changes::{Feeds, Histories};
use crate::cluster::divergence_check::detect_divergence;
use crate::cluster::{
    LocalMember, Node, NodeParts, Peers, Versions, announce_address, coordinate_upgrades, correct_clock_skew,
    discover_peers, install_certificates, maintain_feeds, publish_failure_domain, reconcile_membership,
    record_recovery_counters, refresh_trust_store, refresh_users, removal_found, rotate_member_certificate,
    run_event_log, schema, send_heartbeats, serves_since, track_registrations, vacuum_when_due,
};
use crate::config::MemberConfig;
use crate::db::{AsInternal, Internal};
use crate::db::{Database, Options, RaftState, Timings};
use crate::jobs::run_jobs;
use crate::listener::Listener;
use crate::oidc::Issuers;
use crate::presence::Memory;
use crate::runtimes::Runtimes;
use crate::state::{InitError, State};
use crate::tasks::Tasks;
use crate::tls::{self, CertificateCell, ClusterResolver, KeyPair};
use crate::trust_store::Trust;

/// How long Raft's connections may take to end once the database is closed.
const TRANSPORTS_STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// The running parts of a member, or of a joiner that the others can reach.
pub(super) struct Running {
    pub node: Arc<Node>,
    listener: Listener,
    tasks: Tasks,
}

/// What a node needs to know of itself to open its database.
pub(super) struct Identity {
    pub config: MemberConfig,
    /// Whether the node was a member before, so that its database must exist.
    pub is_member: bool,
    pub trust: Trust,
    pub cluster: KeyPair,
}

impl Running {
    /// Stops the requests, then the background tasks, then the database and Raft's connections.
    /// `last_work` runs just before the database closes.
    pub async fn stop(self, drain: Duration, last_work: impl Future<Output = ()>) {
        self.listener.close(drain).await;
        self.node.config.end().await;
        // Without a drain time: the next leader or the next start finishes what the tasks leave half done.
        self.tasks.shutdown(Duration::ZERO).await;
        last_work.await;
        self.node.system_db.internal().shutdown().await;
        self.node.transports.shutdown(TRANSPORTS_STOP_TIMEOUT).await;
    }
}

/// The versions that the joiners and the members of a cluster must have in common.
pub(super) fn versions(state: &State) -> Versions {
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
    pub(super) async fn open_node(&self, identity: Identity) -> Result<Arc<Node>, InitError> {
        let Identity { config, is_member, trust, cluster } = identity;
        let state = &self.state;
        let identity = state.server_certificate().current().identity();
        let peers = Peers::new(&identity, trust.clone())?;
        let options = Options {
            dir: state.dir().database(),
            node_id: config.id,
            is_member,
            connector: Arc::new(peers.clone()),
            internal_schema: schema::INTERNAL.to_vec(),
            timings: Timings { writes: self.application.write_timeouts, ..Timings::default() },
            budgets: state.budgets().clone(),
            runtime: state.runtimes().raft,
        };
        // In a task of its own, because Raft keeps the span in which it is opened, and outlives the request that opens
        // it.
        let db = self.changes.detached("database", Internal::<Database>::open(options)).await??;
        peers.set_recovery_generation(db.internal().generation());
        let feeds = Feeds::new(&self.application.feeds);
        feeds.protect(&db);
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
        let parts = |hooks| NodeParts {
            local,
            config,
            serves_since: serves_since(state.settings()),
            role_flags: state.settings().role_flags,
            pending_timeout: state.settings().pending_timeout,
            external_schema: self.application.schema.clone(),
            feeds: Arc::new(feeds),
            module_schemas: self.application.module_schemas.clone(),
            app_db: db,
            server_certificate: state.server_certificate().clone(),
            hooks,
        };
        Ok(Arc::new_cyclic(|node| Node::new(parts(self.application.hooks.of_node(state, node.clone())))))
    }

    /// Serves the cluster address, and starts the background tasks.
    pub(super) async fn serve(&self, node: &Arc<Node>, tcp: TcpListener) -> Result<(), InitError> {
        let member = self.state.server_certificate().clone();
        let (cluster, tickets) = (node.cluster_certificate.clone(), node.fleet.ticket_key.clone());
        let certificates = ClusterResolver { tickets, cluster, member, former: node.certificates.load_former().await };
        let resolver =
            WatchingResolver { certificates, trust: node.trust.clone(), previous: self.previous_cluster.clone() };
        let config = tls::server_config(resolver).map_err(|e| InitError::Tls(e.into()))?;
        let api = Api::core(ListenerKind::Tls, &self.application.routes, &self.state, &self.requests);
        let listener = Listener::tls(tcp, config, ListenerKind::Tls, api);
        let tasks = Tasks::new("keepers");
        let settings = self.state.settings();
        let (interval, verify_interval) = (settings.heartbeat_interval, settings.verify_interval);
        tasks.spawn_until_stop("trust", refresh_trust_store(node.trust_refresher.clone()));
        tasks.spawn_until_stop("search for members", discover_peers(node.trust_refresher.clone()));
        tasks.spawn("time", correct_clock_skew(node.liveness.clone(), tasks.clone()));
        tasks.spawn_until_stop("users", refresh_users(node.users.clone(), node.liveness.clone()));
        if let Some(issuers) = self.state.shared::<Issuers>() {
            let state = self.state.clone();
            tasks.spawn_until_stop("issuers", async move { issuers.refresh_keys(state.state_dir()).await });
        }
        tasks.spawn("tickets and machines", track_registrations(node.fleet.clone(), tasks.clone()));
        tasks.spawn_until_stop("certificates", install_certificates(node.certificates.clone()));
        let own_certificate = rotate_member_certificate(node.certificates.clone(), node.upgrades.clone());
        tasks.spawn_until_stop("own certificate", own_certificate);
        self.servers.attach(node);
        tasks.spawn("servers", reconcile_servers(self.servers.clone(), node.clone(), tasks.clone()));
        tasks.spawn("own row", publish_failure_domain(node.local.clone(), node.config.clone(), tasks.clone()));
        tasks.spawn("reconciler", reconcile_membership(node.membership.clone(), tasks.clone()));
        let Runtimes { app, control, .. } = self.state.runtimes();
        let heartbeat = send_heartbeats(node.hooks.clone(), interval, tasks.clone(), app);
        tasks.spawn_on(&control, "heartbeat", heartbeat);
        let verification = detect_divergence(node.local.clone(), node.upgrades.clone(), verify_interval, tasks.clone());
        tasks.spawn("verification", verification);
        tasks.spawn("upgrade", report_if_too_old(node.clone(), self.control.clone(), tasks.clone()));
        if !self.application.jobs.is_empty() {
            let (jobs, state) = (self.application.jobs.clone(), self.state.clone());
            tasks.spawn("jobs", run_jobs(jobs, state, node.clone(), tasks.clone()));
        }
        if let Some(heartbeats) = self.state.shared::<Memory>() {
            tasks.spawn_until_stop("presence", heartbeats.track_uptime(node.system_db.clone()));
        }
        tasks.spawn_until_stop("feeds", maintain_feeds(node.upgrades.clone()));
        tasks.spawn_until_stop("events", run_event_log(node.events.clone()));
        tasks.spawn("size of the database", vacuum_when_due(node.system_db.clone(), node.id, tasks.clone()));
        let mut counters = self.state.shared::<Restores>().map_or_else(Vec::new, |restores| restores.counters());
        counters.extend(node.feeds.counters().into_iter().chain([node.events.history.counter()]));
        tasks.spawn_until_stop(
            "counters",
            record_recovery_counters(node.system_db.clone(), node.upgrades.clone(), counters),
        );
        tasks.spawn_until_stop("histories", run_histories(self.application.histories.clone(), node.clone()));
        tasks.spawn("database watch", watch_database(node.system_db.clone(), self.control.clone(), tasks.clone()));
        *self.running.lock().await = Some(Running { node: node.clone(), listener, tasks });
        Ok(())
    }

    /// Starts the tasks that run only once a bootstrap or a join is complete.
    pub(super) async fn watch_membership(&self, node: &Arc<Node>) {
        if let Some(running) = &*self.running.lock().await {
            let (kept, control) =
                (announce_address(node.announcer.clone(), running.tasks.clone()), self.control.clone());
            running.tasks.spawn("address", async move {
                if let Err(fatal) = kept.await {
                    control.send(TaskMessage::Fatal(fatal)).await.ok();
                }
            });
            let (hooks, state) = (self.application.hooks.clone(), self.state.clone());
            running.tasks.spawn_until_stop("hooks", hooks.clone().deliver_missed_changes(state.clone(), node.clone()));
            running.tasks.spawn_until_stop("newer members", watch_versions(hooks, state, node.clone()));
            // Not earlier, because a bootstrap that is rolled back must not have claimed an S3 prefix.
            running.tasks.spawn_until_stop("backups", run_backup_schedule(self.state.clone(), node.clone()));
            if let Some(restores) = self.state.shared::<Restores>() {
                let checked = restores.check_declarations(node.clone());
                running.tasks.spawn_until_stop("declarations", async { drop(checked.await) });
            }
            let rebuild = rebuild_in_turn(self.state.clone(), node.clone(), self.control.clone());
            running.tasks.spawn_until_stop("rebuild", rebuild);
            running.tasks.spawn_until_stop("index mismatches", node.source_check.clone().compare_mismatches());
            running.tasks.spawn_until_stop("DNS name", follow_host(self.state.clone(), node.clone()));
            let (keeper, control, tasks) = (node.trust_refresher.clone(), self.control.clone(), running.tasks.clone());
            running.tasks.spawn("membership", async move {
                if removal_found(keeper, tasks).await {
                    control.send(TaskMessage::Removed).await.ok();
                }
            });
        }
    }

    /// Stops the running parts of a member, if there are any.
    pub(super) async fn stop_member(&self, drain: Duration) {
        let running = self.running.lock().await.take();
        if let Some(running) = running {
            running.stop(drain, async {}).await;
        }
    }
}

/// Reads the histories for the followers on this member, and shortens them while it leads.
async fn run_histories(histories: Histories, node: Arc<Node>) {
    if histories.is_empty() {
        return;
    }
    node.upgrades.wait_until_serving().await;
    if let Err(error) = histories.run(&node.app_db).await {
        tracing::debug!(%error, "the histories are closed");
    }
}

/// Carries out upgrades, and tells the daemon if the cluster was upgraded past its version.
async fn report_if_too_old(node: Arc<Node>, control: mpsc::Sender<TaskMessage>, tasks: Tasks) {
    if let Err(too_old) = coordinate_upgrades(node.upgrades.clone(), tasks).await {
        control.send(TaskMessage::TooOld(too_old)).await.ok();
    }
}

/// Has the member rebuilt if its database is condemned, and stops the daemon if the database fails.
async fn watch_database(db: Database, control: mpsc::Sender<TaskMessage>, tasks: Tasks) {
    let (mut status, mut corruption) = (db.status_watch(), db.internal().corruption());
    let corrupt = async {
        let reason = corruption.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone());
        reason.unwrap_or_default()
    };
    let failed = async {
        status.wait_for(|status| status.state == RaftState::Shutdown).await.map(|_| ()).ok();
    };
    let mut failed = std::pin::pin!(failed);
    tokio::select! {
        // Damage first, because it can be the reason for the failure.
        biased;
        () = tasks.stopping() => return,
        reason = corrupt => {
            control.send(TaskMessage::Rebuild(reason)).await.ok();
            // If the member cannot be rebuilt, the daemon still has to stop when the database does.
            tokio::select! {
                () = tasks.stopping() => return,
                () = &mut failed => {}
            }
        }
        // Without Raft, a damaged member has no vote to keep.
        () = &mut failed => if let Some(reason) = db.internal().damage().reason() {
            control.send(TaskMessage::Rebuild(reason)).await.ok();
        }
    }
    if !tasks.is_stopping() {
        control.send(TaskMessage::DatabaseStopped(db.internal().stop_reason())).await.ok();
    }
}
