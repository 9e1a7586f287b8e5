//! Starts the daemon. Validates its configuration, opens its listeners, and starts the member if there is one.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use microcluster_client::Address;
use microcluster_db::internal::support::malloc_arenas;
use tokio::net::TcpListener;
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use super::crash_recovery::{Stored, load};
use super::identity_check::StoredMember;
use super::member_loop::FirstTurn;
use super::member_tasks::MemberIdentity;
use super::previous_daemon::lock_state_dir;
use super::second_cluster_guard::PreviousCluster;
use super::servers::{Servers, check_plain_http, reload_certificates};
use super::shutdown_delay::stop_on_request;
use super::turn::{Change, MemberContacts, Turn};
use super::unusable_files::with_remedy;
use super::{COMMANDS_MAX, Core, CoreShared, Handle, StartError, dns_refresh, identity_check, settings_check};
use crate::api::extension::{self, Described};
use crate::api::listener::{self, Listener, Proxies, group_id, raise_files_max};
use crate::api::{Api, ListenerKind};
use crate::application::Application;
use crate::certificates::tls::CertificateCell;
use crate::components::Components;
use crate::config::{MemberConfig, Settings};
use crate::db;
use crate::db::AsInternal;
use crate::error::Chain;
use crate::hooks::Runner;
use crate::membership::hooks::calls::HookError;
use crate::membership::local::Peers;
use crate::membership::trust_store::Trust;
use crate::membership::upgrade::Standing;
use crate::modules::fleet::unattended;
use crate::node::Node;
use crate::readiness::{Health, release_clients_while_unready};
use crate::repair::recovery;
use crate::state::{Command, InitError, State, incident_metrics};
use crate::supervisor::Supervisor;
use crate::support::audit::AuditLog;
use crate::support::memory_release::release_free_memory;
use crate::support::runtimes::Runtimes;
use crate::tasks::{Tasks, blocking};

/// How long a page must stay unreadable at startup to count as corrupt.
const READ_RETRY_PAUSE: Duration = Duration::from_secs(2);

/// Starts a daemon, and returns when it is up. After a failure or an `interrupt`, it waits for the daemon to stop.
pub(super) async fn start(application: Application, interrupt: CancellationToken) -> Result<Handle, StartError> {
    let assembled = interrupt.run_until_cancelled(Box::pin(assemble(application))).await;
    let (core, stored, commands) = assembled.ok_or(StartError::Stopped)??;
    let (shared, (sender, first_turn)) = (core.shared.clone(), oneshot::channel());
    // The only task without an owner: it owns everything else, and the handle waits for it.
    let done = tokio::spawn(core.run(first_turn));
    // Stops the daemon if the start fails or is cancelled.
    let stop_on_drop = shared.state.stopping().clone().drop_guard();
    let outcome = interrupt.run_until_cancelled(Box::pin(shared.begin(stored, FirstTurn { sender, commands }))).await;
    if let Err(e) = outcome.unwrap_or(Err(StartError::Stopped)) {
        drop(stop_on_drop);
        done.await.ok();
        return Err(e);
    }
    incident_metrics::record_start(&shared.state).await;
    shared.begin_on_start();
    shared.begin_background_tasks();
    stop_on_drop.disarm();
    Ok(Handle { reload: shared.reload.clone(), state: shared.state.clone(), done })
}

/// Validates the configuration, loads the state directory, and opens the listeners that need no membership.
async fn assemble(mut application: Application) -> Result<(Core, Stored, mpsc::Receiver<Command>), StartError> {
    raise_files_max();
    if cfg!(panic = "abort") {
        tracing::warn!(
            "this binary was built with panic = \"abort\", so a panic in a handler or a transaction's closure, or a \
             statement that exceeds its memory budget, can crash the daemon; build it with panic = \"unwind\""
        );
    }
    db::check_hooks().map_err(StartError::invalid)?;
    settings_check::validate(&mut application.settings)?;
    application.validate().map_err(StartError::invalid)?;
    let Application { settings, root, .. } = &mut application;
    let (mut checks, mut pem_files) = (root.checks.clone(), root.pem_files.clone());
    let no_threads = |source| StartError::File { action: "start", path: "threads".into(), source };
    let supervisor = Supervisor::default();
    let (runtimes, threads) = Runtimes::start(&supervisor).map_err(no_threads)?;
    let proxies = Arc::new(Proxies::new(settings.proxies.clone()));
    let previous_cluster = Arc::new(PreviousCluster::default());
    checks.extend(settings.unattended.may_bootstrap().then(|| previous_cluster.clone().check()));
    let readiness = Health::new(checks).map_err(StartError::invalid)?;
    let described = extension::check(&root.servers, settings.pre_init_listen).map_err(StartError::invalid)?;
    add_servers(settings, &described)?;
    let fallbacks =
        described.additional.iter().filter(|server| server.pre_init && !server.dedicated && !server.without_tls);
    let pre_init_listeners: Vec<Address> =
        fallbacks.filter_map(|server| server.address).chain(settings.pre_init_listen).collect();
    let dir = lock_state_dir(settings).await.map_err(with_remedy)?;
    let named_pairs = described.additional.iter().flat_map(|server| &server.named);
    pem_files.extend(named_pairs.map(|pair| pair.certificate.clone()));
    let checked = dir.clone();
    settings
        .rejected
        .extend(blocking("PEM files", move || crate::certificates::pem_files::rejections(&checked, pem_files)).await?);
    let (dir, server, stored) =
        blocking("state directory", move || load(dir, &pre_init_listeners).map_err(with_remedy)).await??;
    settings.rejected.extend(malloc_arenas::rejection());
    let loaded = dir.clone();
    settings.rejected.extend(blocking("daemon.yaml", move || super::crash_recovery::config_mistake(&loaded)).await?);
    check_rejected(settings, &stored)?;
    if matches!(stored, Stored::Member(_)) && !settings.skipped_entries.is_empty() {
        let (dir, entries) = (dir.clone(), settings.skipped_entries.clone());
        let path = dir.database();
        let skipped = blocking("skipped entries", move || recovery::skip_at_start(&dir, &entries)).await?;
        skipped.map_err(|error| StartError::Content { path, reason: Chain(&error).to_string() })?;
    }
    let group = socket_group_id(settings)?;
    let (commands_in, commands) = mpsc::channel(COMMANDS_MAX);
    let components = Components::new(&application, &described, supervisor, runtimes, proxies.clone(), readiness);
    let Described { core: routes, roots, additional, .. } = described;
    let settings = application.settings;
    let audit = settings.audit_log.clone().map(open_audit_log).transpose()?;
    let state = State::new(settings, components, roots, dir, CertificateCell::new(server), commands_in, audit);
    let loading = state.clone();
    blocking("servers.yaml", move || loading.server_addresses().load()).await?.map_err(|e| with_remedy(e.into()))?;
    state.load_rebuild_count().await;
    let health = match state.settings().health_listen.map(|address| address.socket_addr()) {
        Some(address) => Some(listener::bind(address).await.map_err(|source| StartError::Listen { address, source })?),
        None => None,
    };
    let requests = Tasks::new("requests");
    let socket = state.dir().control_socket();
    let api = Api::core(ListenerKind::Unix, &routes, &state, &requests);
    let control_socket =
        Listener::unix(socket.clone(), group, api).map_err(|source| StartError::Socket { path: socket, source })?;
    let health = health.map(|tcp| Listener::health(tcp, proxies, Api::of([], &state, &Tasks::new("health checks"))));
    let shared = Arc::new(CoreShared {
        state: state.clone(),
        servers: Arc::new(Servers::new(additional, state.clone())),
        requests,
        changes: Tasks::new("bootstrap, join, reset or rebuild"),
        running: Mutex::new(None),
        pre_init: Mutex::default(),
        previous_cluster,
        routes,
        hooks: Runner::new(application.root.hooks, state.settings().hook_timeout),
        reload: Arc::default(),
    });
    application.slot.fill(&state);
    Ok((Core { shared, control_socket, health, _threads: threads }, stored, commands))
}

/// Only a daemon without a cluster fails over a rejected setting, so that an unattended upgrade causes no outage.
fn check_rejected(settings: &Settings, stored: &Stored) -> Result<(), StartError> {
    if matches!(stored, Stored::Nothing) && !settings.rejected.is_empty() {
        return Err(StartError::Setting { reason: settings.rejected.join(". Also: ") });
    }
    for reason in &settings.rejected {
        tracing::error!(reason, "starting without a rejected setting");
    }
    Ok(())
}

fn open_audit_log(path: PathBuf) -> Result<AuditLog, StartError> {
    AuditLog::open(&path).map_err(|source| StartError::File { action: "open the audit log", path, source })
}

/// Adds the servers' addresses and mistakes to the settings.
fn add_servers(settings: &mut Settings, described: &Described) -> Result<(), StartError> {
    settings.servers = described.additional.iter().map(|server| (server.name.clone(), server.address)).collect();
    // A rejected setting may be the permission for plain HTTP. A member then starts, and leaves that server closed.
    for server in described.additional.iter().filter(|_| settings.rejected.is_empty()) {
        let checked = server.address.map_or(Ok(()), |address| check_plain_http(server, address, settings));
        checked.map_err(StartError::invalid)?;
    }
    settings.rejected.extend(described.rejected.iter().cloned());
    Ok(())
}

fn socket_group_id(settings: &Settings) -> Result<Option<u32>, StartError> {
    let id = |group: &String| group_id(group).map_err(|reason| StartError::Group { group: group.clone(), reason });
    settings.socket_group.as_ref().map(id).transpose()
}

impl CoreShared {
    /// Starts the member loop with the turn that the state directory calls for.
    async fn begin(self: &Arc<Self>, stored: Stored, first_turn: FirstTurn) -> Result<(), StartError> {
        Box::pin(self.pre_start()).await?;
        let has_cluster = !matches!(stored, Stored::Nothing);
        let turn = match stored {
            Stored::Nothing => {
                unattended::check(&self.state).await?;
                self.open_pre_init().await?;
                self.servers.open_each_pre_init().await;
                match self.auto_init_request().await? {
                    Some(request) => return self.auto_init(request, first_turn).await,
                    None => Turn::Wait,
                }
            }
            Stored::Joiner(record) => Turn::Change(Change::Join(record)),
            Stored::Member(mut stored) => {
                identity_check::check_not_running(&self.state, &stored).await?;
                dns_refresh::resolve_at_start(&self.state, &mut stored.config).await?;
                self.start_member(*stored, None).await?
            }
        };
        first_turn.begin(turn).await.map_err(|_| StartError::Stopped)?;
        if has_cluster { self.note_auto_init().await } else { Ok(()) }
    }

    async fn pre_start(&self) -> Result<(), StartError> {
        let reason = match self.hooks.pre_start(&self.state).await {
            Ok(()) => return Ok(()),
            Err(HookError::Failed { hook, error }) => format!("the hook {hook} failed: {}", Chain(&error)),
            Err(other) => other.to_string(),
        };
        Err(StartError::Hook { reason })
    }

    /// Starts the member that the state directory holds, or finds that it cannot serve. `tcp` is its listener, if that
    /// is already open.
    pub(crate) async fn start_member(
        &self,
        stored: StoredMember,
        tcp: Option<TcpListener>,
    ) -> Result<Turn, StartError> {
        let StoredMember { config, cluster, trusted } = stored;
        let MemberConfig { id, name, address, servers: config_servers, .. } = config.clone();
        let others = trusted.iter().filter(|member| member.name != name).map(|member| member.address).collect();
        let certificate = self.state.server_certificate().current().identity();
        let trust = Trust::new(trusted);
        let peers = Peers::new(&certificate, trust.clone()).map_err(|e| StartError::Tls { reason: e.to_string() })?;
        // Needed if the member cannot listen, or its database is corrupt.
        let contacts = MemberContacts { id, name, address, peers, cluster: cluster.fingerprint(), others, node: None };
        let socket = self.state.settings().listens_on(address).socket_addr();
        let tcp = match tcp {
            Some(tcp) => tcp,
            None => match listener::bind(socket).await {
                Ok(tcp) => tcp,
                Err(source) => return self.cannot_listen(&contacts, socket, source).await,
            },
        };
        let identity = || MemberIdentity {
            config: config.clone(),
            is_member: true,
            trust: trust.clone(),
            cluster: cluster.clone(),
        };
        let path = self.state.dir().database();
        let failed = |e| match e {
            InitError::Open(source) => StartError::Database { path: path.clone(), source },
            InitError::Lost(lost) => lost.into(),
            other => StartError::Tls { reason: other.to_string() },
        };
        let node = match self.open_stored(identity, &contacts).await {
            Err(InitError::Open(e @ db::OpenError::Damaged { .. })) if !contacts.others.is_empty() => {
                tracing::error!(error = %e, "rebuilding this member from the others");
                return Ok(Turn::Change(Change::Rebuild(Box::new(contacts), e.to_string())));
            }
            Err(InitError::Open(db::OpenError::Damaged { dir, message })) => {
                let state_dir = self.state.dir().clone();
                let way_out = blocking("way out", move || recovery::way_out(&state_dir)).await?;
                let message = format!("{message}. No other member can rebuild it; {way_out}");
                return Err(failed(InitError::Open(db::OpenError::Damaged { dir, message })));
            }
            opened => opened.map_err(failed)?,
        };
        let standing = node.upgrades.refresh().await;
        if let Ok(Standing::Mismatch(reason)) = standing {
            node.system_db.internal().shutdown().await;
            return Err(StartError::Migration { reason });
        }
        if let Ok(Standing::TooOld(too_old)) = standing {
            // Squashed migrations make a new release look old.
            let mismatch = node.upgrades.migration_mismatch().await.ok().flatten();
            node.system_db.internal().shutdown().await;
            if !too_old.is_left_behind {
                let reason = mismatch.map_or_else(|| too_old.to_string(), |mismatch| format!("{too_old} ({mismatch})"));
                return Err(StartError::TooOld { reason });
            }
            return Ok(self.stay_behind(&node, &too_old));
        }
        // A database that cannot be read is rebuilt anyway.
        node.upgrades.distrust_entries_of_old_version().await.ok();
        // Load the users before the first request. The task `users` logs a failure, and tries again.
        node.users.refresh().await.ok();
        self.serve(&node, tcp).await.map_err(failed)?;
        let moved = config_servers.into_iter().map(|(name, server)| (name, server.address)).collect();
        self.servers.open_each(&moved).await;
        tracing::info!(member = %node.name, address = %node.address, listens_on = %socket, "started as a member");
        Ok(Turn::Serve(node))
    }

    /// Opens the member's database. A page that stays unreadable counts as damage if the rebuild can start now.
    /// Otherwise the start fails, because all members may share a transient fault.
    async fn open_stored(
        &self,
        identity: impl Fn() -> MemberIdentity,
        member: &MemberContacts,
    ) -> Result<Arc<Node>, InitError> {
        let mut has_waited = false;
        let (dir, message) = loop {
            match self.open_node(identity()).await {
                Err(InitError::Open(db::OpenError::Unreadable { dir, message })) if has_waited => break (dir, message),
                Err(InitError::Open(db::OpenError::Unreadable { .. })) => tokio::time::sleep(READ_RETRY_PAUSE).await,
                opened => return opened,
            }
            has_waited = true;
        };
        if !member.has_permit(&self.state).await {
            return Err(InitError::Open(db::OpenError::State { dir, message }));
        }
        // Write a marker, because the page may be readable at the next start, when this id is no longer valid.
        let (path, id, reason) = (dir.clone(), member.id, message.clone());
        Err(InitError::Open(match blocking("marker", move || db::condemn_for_corruption(&path, id, &reason)).await? {
            Ok(()) => db::OpenError::Damaged { dir, message },
            Err(source) => db::OpenError::Folder { dir, source },
        }))
    }

    /// Starts the tasks that run until the daemon stops.
    fn begin_background_tasks(self: &Arc<Self>) {
        self.retry_own_removal();
        let (supervisor, tasks, state) = (self.state.supervisor(), &self.changes, &self.state);
        supervisor.spawn(tasks, "stop request", state, |state, _| stop_on_request(state));
        supervisor.spawn(tasks, "reload", self, |shared, _| shared.reload_on_request());
        supervisor.spawn(tasks, "client release", state, release_clients_while_unready);
        supervisor.spawn(tasks, "server certificates", &self.servers, reload_certificates);
        supervisor.spawn(tasks, "incidents", state, |state, _| incident_metrics::count_incidents(state));
        supervisor.spawn(tasks, "memory", &state.budgets().memory, release_free_memory);
        for task in &state.components().system.daemon_tasks {
            let run = task.run.clone();
            supervisor.spawn(tasks, task.name, state, move |state, task| run(state, task));
        }
    }
}
