//! Starts the daemon. The state directory determines whether it is a member, a joiner or uninitialised.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use microcluster_client::Address;
use tokio::net::TcpListener;
use tokio::sync::{Mutex, mpsc, oneshot};

use super::application_parts::ApplicationParts;
use super::bootstrap_guard::PreviousCluster;
use super::certificates::load_or_make_server;
use super::member::Identity;
use super::rebuild::CorruptMember;
use super::servers::{Servers, check_plain_http, keep_certificates};
use super::{
    Application, COMMANDS_MAX, Core, CoreShared, Handle, StartError, auto_init, dns_refresh, identity_check,
    registration,
};
use crate::api::{Api, Description, ListenerKind};
use crate::audit::AuditLog;
use crate::backup::{Backups, Restores};
use crate::changes::Feeds;
use crate::cluster::join::JoinRecord;
use crate::cluster::{ModuleTables, Peers, Standing};
use crate::config::{MemberConfig, Settings};
use crate::db;
use crate::error::Chain;
use crate::extension::{self, Described};
use crate::health::Health;
use crate::hooks::Runner;
use crate::jobs::{self, Job, Progress};
use crate::listener::{self, Listener, Proxies, group_id, raise_files_max};
use crate::memory_release::give_back_after_work;
use crate::presence::Memory;
use crate::recovery::{self, ImportError, RegenerateError};
use crate::runtimes::Runtimes;
use crate::state::{InitError, Lifecycle, Measurements, State, machine_name};
use crate::state_dir::{FileError, StateDir, read_file};
use crate::tasks::{Tasks, blocking};
use crate::tls::{self, CertificateCell, KeyPair};
use crate::trust_store::{Trust, TrustSet};
use crate::yaml;

/// What this daemon is, by its state directory.
enum Stored {
    Nothing,
    Joiner(Box<JoinRecord>),
    Member(Box<StoredMember>),
}

/// What the state directory of a member holds.
pub(super) struct StoredMember {
    pub config: MemberConfig,
    pub cluster: KeyPair,
    pub trusted: TrustSet,
}

/// Starts a daemon, and returns when it is up.
pub(super) async fn start(application: Application) -> Result<Handle, StartError> {
    raise_files_max();
    application.check_lists()?;
    auto_init::cluster_address(&application.settings.unattended)?;
    let application = application.with_modules()?;
    jobs::check(&application.jobs).map_err(StartError::invalid)?;
    Feeds::check(&application.feeds, &application.all_updates()).map_err(StartError::invalid)?;
    let Application { settings, mut values, mut checks, jobs, credentials, module_schemas, .. } = application;
    values.insert(Arc::new(ModuleTables::new(settings.modules.keys(), &module_schemas, &credentials.tables)));
    values.insert(Arc::new(Restores::new(application.counters, credentials)));
    let no_threads = |source| StartError::File { action: "start", path: "threads".into(), source };
    let (runtimes, threads) = Runtimes::start().map_err(no_threads)?;
    values.insert(Arc::new(runtimes));
    values.insert(Arc::new(Backups::default()));
    values.insert(Arc::new(Progress::default()));
    let presence_groups = jobs.iter().filter_map(Job::presence_group).map(str::to_owned);
    values.insert(Arc::new(Memory::new(presence_groups)));
    values.insert(Arc::new(Proxies::parse(&settings.proxies).map_err(StartError::invalid)?));
    let previous_cluster = Arc::new(PreviousCluster::default());
    checks.extend(settings.unattended.may_bootstrap().then(|| previous_cluster.clone().check()));
    values.insert(Arc::new(Health::new(checks).map_err(StartError::invalid)?));
    values.insert(Arc::new(Measurements(application.measurements)));
    let described = extension::check(&application.servers, application.pre_init_listen.as_deref());
    let described = described.map_err(StartError::invalid)?;
    let settings = complete_settings(settings, &described, application.listen.as_deref())?;
    let health = application.health_listen.map(|text| parse_listen(&text, "for health checks")).transpose()?;
    let path = settings.state_dir.clone();
    let (dir, server, stored) = blocking("state directory", move || load(&path)).await??;
    let group = socket_group_id(&settings)?;
    let (commands_in, commands) = mpsc::channel(COMMANDS_MAX);
    let (control, internal) = mpsc::channel(COMMANDS_MAX);
    let Described { core: routes, roots, additional, .. } = described;
    values.insert(Arc::new(Description::new(&routes)));
    let audit = application.audit_log.map(open_audit_log).transpose()?;
    let state = State::new(settings, values, roots, dir, CertificateCell::new(server), commands_in, audit);
    let health = match health.map(|address| address.socket_addr()) {
        Some(address) => Some(listener::bind(address).await.map_err(|source| StartError::Listen { address, source })?),
        None => None,
    };
    let requests = Tasks::new("requests");
    let socket = state.dir().control_socket();
    let api = Api::core(ListenerKind::Unix, &routes, &state, &requests);
    let control_socket =
        Listener::unix(socket.clone(), group, api).map_err(|source| StartError::Socket { path: socket, source })?;
    let health = health.map(|tcp| Listener::plain(tcp, Api::of([], &state, &Tasks::new("health checks"))));
    let shared = Arc::new(CoreShared {
        state: state.clone(),
        servers: Arc::new(Servers::new(additional, state.clone())),
        requests,
        changes: Tasks::new("bootstrap, join, reset or rebuild"),
        running: Mutex::new(None),
        pre_init: Mutex::new(None),
        is_rebuilding: AtomicBool::new(false),
        previous_cluster,
        application: ApplicationParts {
            routes,
            hooks: Runner::new(application.hooks, state.settings().hook_timeout),
            restart_hooks: application.restart_hooks,
            failure_domain: application.failure_domain,
            jobs,
            schema: application.schema,
            feeds: application.feeds,
            histories: application.histories,
            module_schemas,
            import: application.import,
            write_timeouts: application.write_timeouts,
        },
        control: control.clone(),
    });
    application.slot.fill(&state);
    let (done, wait) = oneshot::channel();
    let core = Core { shared: shared.clone(), commands, internal, control_socket, health, _threads: threads };
    if let Err(e) = shared.begin(stored).await {
        core.stop().await;
        return Err(e);
    }
    shared.begin_on_start();
    shared.begin_background_tasks();
    // The only task without an owner: it owns everything else, and the handle waits for it.
    tokio::spawn(core.run(done));
    Ok(Handle { control, state, done: wait })
}

fn open_audit_log(path: PathBuf) -> Result<AuditLog, StartError> {
    AuditLog::open(&path).map_err(|source| StartError::File { action: "open the audit log", path, source })
}

/// Adds the parsed addresses and the servers to the settings, and checks the number of voters.
fn complete_settings(
    mut settings: Settings,
    described: &Described,
    listen: Option<&str>,
) -> Result<Settings, StartError> {
    settings.pre_init_listen = described.pre_init;
    settings.listen = listen.map(|text| parse_listen(text, "as a member")).transpose()?;
    settings.servers = described.additional.iter().map(|server| (server.name.clone(), server.address)).collect();
    for server in &described.additional {
        let checked = server.address.map_or(Ok(()), |address| check_plain_http(server, address, &settings));
        checked.map_err(StartError::invalid)?;
    }
    let voters = settings.role_flags.counts().voters;
    if voters.is_multiple_of(2) {
        return Err(StartError::Voters { voters });
    }
    Ok(settings)
}

/// Parses an address that the daemon is to listen on.
fn parse_listen(text: &str, purpose: &str) -> Result<Address, StartError> {
    let unusable =
        |reason: &dyn Display| StartError::invalid(format!("it cannot listen on {text:?} {purpose}: {reason}"));
    let address = text.parse::<Address>().map_err(|e| unusable(&e))?;
    if address.port() == 0 {
        return Err(unusable(&"the other members need a fixed port, not port 0"));
    }
    Ok(address)
}

fn socket_group_id(settings: &Settings) -> Result<Option<u32>, StartError> {
    let id = |group: &String| {
        group_id(group).map_err(|e| StartError::Group { group: group.clone(), reason: Chain(&e).to_string() })
    };
    settings.socket_group.as_ref().map(id).transpose()
}

impl CoreShared {
    /// Becomes what the state directory says.
    async fn begin(self: &Arc<Self>, stored: Stored) -> Result<(), StartError> {
        match stored {
            Stored::Nothing => {
                registration::check(&self.state).await?;
                self.open_pre_init().await?;
                self.servers.open_each_pre_init().await;
                // Boxed, because a bootstrap or a join would make the future of the start much larger.
                if !Box::pin(self.auto_init()).await? {
                    self.state.set_lifecycle(Lifecycle::Uninitialised);
                    tracing::info!("waiting to be initialised; bootstrap or join a cluster with `microctl init`");
                    return Ok(());
                }
            }
            Stored::Joiner(record) => {
                self.state.set_lifecycle(Lifecycle::Initialising(None));
                let shared = self.clone();
                self.changes.spawn("join", async move { shared.resume_join(*record).await });
            }
            Stored::Member(mut stored) => {
                identity_check::check_not_running(&self.state, &stored).await?;
                dns_refresh::resolve_at_start(&self.state, &mut stored.config).await?;
                self.be_member(*stored, None).await?;
            }
        }
        self.note_auto_init().await
    }

    /// Starts the member that the state directory holds. `tcp` listens on its address, if it does already.
    pub(super) async fn be_member(
        self: &Arc<Self>,
        stored: StoredMember,
        tcp: Option<TcpListener>,
    ) -> Result<(), StartError> {
        let StoredMember { config, cluster, trusted } = stored;
        let MemberConfig { id, name, address, servers: config_servers, .. } = config.clone();
        let others = trusted.iter().filter(|member| member.name != name).map(|member| member.address).collect();
        let certificate = self.state.server_certificate().current().identity();
        let trust = Trust::new(trusted);
        let peers = Peers::new(&certificate, trust.clone()).map_err(|e| StartError::Tls { reason: e.to_string() })?;
        // For the case that the member cannot listen, or its database is corrupt.
        let corrupt = CorruptMember { id, name, address, peers, cluster: cluster.fingerprint(), others, node: None };
        let socket = self.state.settings().listens_on(address).socket_addr();
        let tcp = match tcp {
            Some(tcp) => tcp,
            None => match listener::bind(socket).await {
                Ok(tcp) => tcp,
                Err(source) => return self.cannot_listen(&corrupt, socket, source).await,
            },
        };
        let identity = Identity { config, is_member: true, trust, cluster };
        let path = self.state.dir().database();
        let failed = |e| match e {
            InitError::Open(source) => StartError::Database { path: path.clone(), source },
            other => StartError::Tls { reason: other.to_string() },
        };
        let node = match self.open_node(identity).await {
            Err(InitError::Open(e @ db::OpenError::Damaged { .. })) if !corrupt.others.is_empty() => {
                tracing::error!(error = %e, "rebuilding this member from the others");
                drop(tcp);
                self.state.set_lifecycle(Lifecycle::Initialising(None));
                let shared = self.clone();
                self.changes.spawn("rebuild", async move { shared.rebuild(corrupt).await });
                return Ok(());
            }
            opened => opened.map_err(failed)?,
        };
        if let Ok(Standing::TooOld(too_old)) = node.upgrades.refresh().await {
            node.system_db.shutdown().await;
            if !too_old.is_left_behind {
                return Err(StartError::TooOld { reason: too_old.to_string() });
            }
            self.wait_for_new_version(&node, &too_old);
            return Ok(());
        }
        // A database that cannot be read is rebuilt anyway.
        node.upgrades.distrust_entries_of_old_version().await.ok();
        // Before the first request. The task `users` logs a failure, and tries again.
        node.users.refresh().await.ok();
        self.serve(&node, tcp).await.map_err(failed)?;
        let moved = config_servers.into_iter().map(|(name, server)| (name, server.address)).collect();
        self.servers.open_each(&moved).await;
        self.become_member(&node).await;
        tracing::info!(member = %node.name, address = %node.address, listens_on = %socket, "started as a member");
        Ok(())
    }

    /// Starts the tasks that run until the daemon stops.
    fn begin_background_tasks(&self) {
        self.changes.spawn_until_stop("unattended join", registration::keep_member(self.state.clone()));
        self.changes.spawn("server certificates", keep_certificates(self.servers.clone()));
        self.changes.spawn_until_stop("memory", give_back_after_work());
    }
}

/// Reads the state directory, and finishes or removes what a crash has left half done.
fn load(path: &Path) -> Result<(StateDir, KeyPair, Stored), StartError> {
    let dir = StateDir::open(path)?;
    if dir.is_resetting() {
        tracing::info!("finishing an interrupted reset");
        dir.reset()?;
    }
    recovery::finish(&dir)?;
    tls::finish_installs(&dir)?;
    recovery::regenerate_missing_files(&dir).map_err(|e| match e {
        RegenerateError::File(e) => e.into(),
        other => StartError::Content { path: dir.daemon_config(), reason: other.to_string() },
    })?;
    let archive = dir.recovery_archive();
    recovery::take(&dir).map_err(|e| match e {
        ImportError::File(e) | ImportError::Unfinished(e) => e.into(),
        other => StartError::Content { path: archive, reason: other.to_string() },
    })?;
    let stored = find(&dir)?;
    let server = match &stored {
        Stored::Member(member) => identity_check::load_certificate(&dir, member)?,
        // Not generated again, because the other members know this one by its certificate.
        Stored::Joiner(_) => load_required(&dir, "server")?,
        Stored::Nothing => load_or_make_server(&dir, &machine_name())?,
    };
    match stored {
        Stored::Nothing => remove_interrupted_bootstrap(&dir)?,
        Stored::Joiner(_) => {}
        Stored::Member(_) => {
            if let Err(e) = dir.copy_daemon_config() {
                tracing::warn!(error = %Chain(&e), "cannot copy daemon.yaml into the database directory");
            }
        }
    }
    Ok((dir, server, stored))
}

fn load_required(dir: &StateDir, name: &str) -> Result<KeyPair, StartError> {
    let path = dir.key_pair(name).certificate;
    tls::load(dir, name)?.ok_or_else(|| StartError::Content { path, reason: "it and its key are missing".into() })
}

/// Removes the files of a bootstrap that a crash interrupted. Its caller was not told that it succeeded.
fn remove_interrupted_bootstrap(dir: &StateDir) -> Result<(), FileError> {
    // Clients of the Go daemon make this folder. This fails unless the folder is there and empty.
    std::fs::remove_dir(dir.database()).ok();
    let cluster = dir.key_pair("cluster");
    if dir.database().exists() || cluster.certificate.exists() || cluster.key.exists() {
        tracing::warn!(
            place = %dir.kept_database().display(),
            "cleaning up after an interrupted bootstrap; its database, if any, is kept"
        );
        dir.mark_reset_keeping_database()?;
        dir.reset()?;
    }
    Ok(())
}

/// Reads from the directory whether this is a member, a joiner, or neither.
fn find(dir: &StateDir) -> Result<Stored, StartError> {
    let record_path = dir.join_record();
    let record = read_file(&record_path)?.map(|text| serde_json::from_str::<JoinRecord>(&text)).transpose();
    let record = record.map_err(|e| StartError::Content { path: record_path, reason: e.to_string() })?;
    let path = dir.daemon_config();
    if let Some(text) = read_file(&path)? {
        let config =
            yaml::from_str::<MemberConfig>(&text).map_err(|e| StartError::Content { path, reason: e.to_string() })?;
        // With another id, this member is being rebuilt. Otherwise the join was complete, and only its record was left.
        if let Some(record) = record.filter(|record| record.id != config.id) {
            return Ok(Stored::Joiner(Box::new(record)));
        }
        let cluster = load_required(dir, "cluster")?;
        let trusted = TrustSet::load(&dir.truststore())?;
        return Ok(Stored::Member(Box::new(StoredMember { config, cluster, trusted })));
    }
    Ok(record.map_or(Stored::Nothing, |record| Stored::Joiner(Box::new(record))))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::fuzz::{PAIR, almost, cases};
    use crate::state_dir::{MODE_PUBLIC, write_file};
    use crate::tls::{Generate, SharedPair};

    fn record() -> JoinRecord {
        JoinRecord {
            id: 2,
            name: "c2".parse().unwrap(),
            address: "127.0.0.1:9002".parse().unwrap(),
            host: None,
            config: Default::default(),
            secret: "s".into(),
            cluster_cert: "c".into(),
            cluster_key: "k".into(),
            members: vec![],
            is_rebuild: false,
            is_agreed: false,
            failure_domain: 0,
        }
    }

    #[test]
    fn the_directory_says_what_the_daemon_is() {
        let parent = tempfile::tempdir().unwrap();
        let load_as = |expected: &str| {
            let (dir, _, stored) = load(parent.path()).unwrap();
            let name = match stored {
                Stored::Nothing => "nothing",
                Stored::Joiner(_) => "joiner",
                Stored::Member(_) => "member",
            };
            assert_eq!(name, expected);
            dir
        };
        let dir = load_as("nothing");
        let pair = KeyPair::generate(&Generate { name: "x", addresses: &[] }).unwrap();
        tls::install(&dir, "cluster", &SharedPair::own(pair.clone()), true).unwrap();
        std::fs::create_dir(dir.database()).unwrap();
        drop(dir);
        let dir = load_as("nothing");
        assert!(!dir.database().exists(), "the rest of a bootstrap is removed");
        write_file(&dir.join_record(), &serde_json::to_vec(&record()).unwrap(), MODE_PUBLIC).unwrap();
        std::fs::create_dir(dir.database()).unwrap();
        drop(dir);
        let dir = load_as("joiner");
        assert!(dir.database().exists(), "a joiner goes on with its log");
        tls::install(&dir, "cluster", &SharedPair::own(pair.clone()), true).unwrap();
        let config = MemberConfig::new(2, "c2".parse().unwrap(), "127.0.0.1:9002".parse().unwrap());
        let text = yaml::to_string(&config).unwrap();
        write_file(&dir.daemon_config(), text.as_bytes(), MODE_PUBLIC).unwrap();
        drop(dir);
        let dir = load_as("member");
        write_file(&dir.daemon_config(), b"id: x", MODE_PUBLIC).unwrap();
        drop(dir);
        let rejected = load(parent.path()).map(|_| ()).unwrap_err();
        assert!(matches!(rejected, StartError::Content { .. }), "{rejected}");
    }

    #[test]
    fn an_interrupted_reset_is_finished() {
        let parent = tempfile::tempdir().unwrap();
        let (dir, first, _) = load(parent.path()).unwrap();
        write_file(&dir.path().join("resetting"), b"", MODE_PUBLIC).unwrap();
        write_file(&dir.daemon_config(), b"id: 1", MODE_PUBLIC).unwrap();
        drop(dir);
        let (dir, second, stored) = load(parent.path()).unwrap();
        assert!(matches!(stored, Stored::Nothing));
        assert!(!dir.daemon_config().exists());
        assert_eq!(first.fingerprint(), second.fingerprint(), "the identity stays");
    }

    /// The files of a member's directory, by name.
    fn whole_member() -> [(&'static str, Vec<u8>); 6] {
        static MADE: std::sync::LazyLock<[(&str, Vec<u8>); 6]> = std::sync::LazyLock::new(|| {
            let [certificate, key] = [PAIR[0], PAIR[1]].map(str::to_owned);
            let config = MemberConfig::new(2, "c2".parse().unwrap(), "127.0.0.1:9002".parse().unwrap());
            let pending =
                serde_json::json!({"certificate": certificate, "key": key, "authority": "", "is_shared": false});
            [
                ("daemon.yaml", yaml::to_string(&config).unwrap().into_bytes()),
                ("joining.json", serde_json::to_vec(&record()).unwrap()),
                ("server.crt", certificate.clone().into()),
                ("server.key", key.clone().into()),
                ("cluster.crt", certificate.into()),
                ("cluster.pair", pending.to_string().into()),
            ]
        });
        MADE.clone()
    }

    proptest! {
        #![proptest_config(cases(150))]

        /// Whatever a file contains, the daemon starts, or names the file that it cannot use and quotes no key.
        #[test]
        fn any_file_is_used_or_named(
            (name, content) in (0_usize..6).prop_flat_map(|which| {
                let (name, content) = whole_member()[which].clone();
                let anything = proptest::collection::vec(any::<u8>(), 0..200);
                (Just(name), prop_oneof![3 => almost(Just(content)), 1 => anything])
            }),
        ) {
            let parent = tempfile::tempdir().unwrap();
            for (file, content) in whole_member() {
                std::fs::write(parent.path().join(file), content).unwrap();
            }
            std::fs::write(parent.path().join(name), content).unwrap();
            if let Err(e) = load(parent.path()) {
                let (message, stem) = (Chain(&e).to_string(), name.split('.').next().unwrap());
                prop_assert!(message.contains(stem), "{} for {}", message, name);
                let key = String::from_utf8(whole_member()[3].1.clone()).unwrap();
                prop_assert!(!message.contains(&key.lines().nth(1).unwrap()[..20]), "{}", message);
            }
        }

        #[test]
        fn configurations_and_join_records_round_trip(
            id in any::<u64>(), failure_domain in any::<u64>(),
            secret in any::<String>(), certificate in any::<String>(),
            settings in proptest::collection::btree_map(any::<String>(), any::<String>(), 0..4),
            address in any::<(std::net::IpAddr, u16)>(),
        ) {
            let address = std::net::SocketAddr::from(address).into();
            let mut config = MemberConfig::new(id, "c2".parse().unwrap(), address);
            config.failure_domain = failure_domain;
            config.servers.insert("metrics".parse().unwrap(), microcluster_client::ServerConfig { address });
            let yaml = yaml::to_string(&config).unwrap();
            prop_assert_eq!(yaml::from_str::<MemberConfig>(&yaml).unwrap(), config);
            let record = JoinRecord {
                id,
                config: settings.into_iter().collect(),
                secret: secret.into(),
                cluster_cert: certificate.clone(),
                members: vec![microcluster_client::MemberLocal { name: "c1".parse().unwrap(), address, certificate }],
                ..record()
            };
            let json = serde_json::to_string(&record).unwrap();
            prop_assert_eq!(serde_json::from_str::<JoinRecord>(&json).unwrap(), record);
        }
    }
}
