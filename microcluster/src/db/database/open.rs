//! Opens a member's database, makes it a cluster of one, and closes it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{DirBuilder, Permissions};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::{Config, SnapshotPolicy};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::schema::{KnownVersion, ModuleSchemas, Upgrade};
use super::{Database, Inner};
use crate::db::entry::{Error, NodeId, Peer, Raft, Scope};
use crate::db::log::{LogError, LogOptions, LogStore};
use crate::db::peer_calls::Service;
use crate::db::raft::network::restores::fetch_state;
use crate::db::raft::{
    Backlog, DirectReplication, Elections, Leadership, NetworkFactory, Options, Peers, Quorum, ReadIndex,
    RecoveryGeneration, SnapshotTransfers, Status, Timings, is_majority, log_retention, status,
};
use crate::db::state::{Level, Standing, StateMachine, damage, is_damage, state_file, watch_room};
use crate::db::write::{Closures, Forwarder, Sequencer};
use crate::error::chain;

/// Why a database could not be opened.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// The folder cannot be used.
    #[error("cannot use the database folder {dir}")]
    Folder {
        /// The folder.
        dir: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// The log cannot be read.
    #[error("cannot open the log in {dir}: {message}")]
    Log {
        /// The folder.
        dir: PathBuf,
        /// What is wrong, and where.
        message: String,
    },
    /// The state file cannot be read.
    #[error("cannot open the state in {dir}: {message}")]
    State {
        /// The folder.
        dir: PathBuf,
        /// What is wrong, and where.
        message: String,
    },
    /// Files of a member are damaged or missing. The member has to be rebuilt from the others.
    #[error("the database in {dir} is damaged: {message}")]
    Damaged {
        /// The folder.
        dir: PathBuf,
        /// What is wrong, and where.
        message: String,
    },
    /// Raft refused to start.
    #[error("cannot start Raft: {0}")]
    Raft(String),
}

impl Database {
    /// Opens the database of this member and starts Raft. With an empty folder, the node waits for
    /// [`Database::initialise`], or for the leader of a cluster to add it.
    ///
    /// # Errors
    /// [`OpenError`] names the file and the cause. Then nothing is changed.
    pub(crate) async fn open(options: Options) -> Result<Database, OpenError> {
        let Options { dir, node_id, is_member, connector, internal_schema, timings } = options;
        let folder = dir.clone();
        let (log, state_machine) = tokio::task::spawn_blocking(move || open_files(dir, node_id, is_member))
            .await
            .map_err(|error| OpenError::Raft(error.to_string()))??;
        let leadership = Arc::new(Leadership::default());
        let (shared, writer) = (Arc::clone(state_machine.shared()), Arc::clone(state_machine.writer()));
        log.follow(shared.applied.subscribe());
        let has_begun = state_machine.found().is_some() || log.ends().1.is_some();
        let generation = Arc::new(RecoveryGeneration::new(Arc::clone(&shared), has_begun));
        let peers = Arc::new(Peers::new(connector, Arc::clone(&generation)));
        let transfers = SnapshotTransfers::default();
        let replication = Arc::new(DirectReplication::default());
        let factory = NetworkFactory {
            peers: Arc::clone(&peers),
            replication: Arc::clone(&replication),
            dir: state_machine.dir().to_owned(),
            transfers: transfers.clone(),
            heartbeat: timings.heartbeat,
            visible: Arc::clone(&shared.visible),
        };
        let (tasks, cancelled) = (TaskTracker::new(), CancellationToken::new());
        let (asking, ended) = (Arc::clone(&peers), cancelled.clone());
        state_machine.fetch_with(Box::new(move |mut nodes, least, dir| {
            nodes.remove(&node_id);
            let (asking, ended) = (Arc::clone(&asking), ended.clone());
            Box::pin(async move {
                tokio::select! {
                    () = ended.cancelled() => None,
                    fetched = fetch_state(&asking, &nodes, least, dir) => Some(fetched),
                }
            })
        }));
        let lanes = Arc::clone(&replication);
        log.lead(node_id, Box::new(move |queued| lanes.send(queued)));
        let config = Arc::new(raft_config(&timings).map_err(OpenError::Raft)?);
        let raft = Raft::new(node_id, config, factory, log.clone(), state_machine)
            .await
            .map_err(|error| OpenError::Raft(error.to_string()))?;

        let (keeping, heartbeat, ended) = (Arc::clone(&replication), timings.heartbeat, cancelled.clone());
        let (own_log, metrics, led) = (log.clone(), raft.server_metrics(), Arc::clone(&leadership));
        tasks.spawn(async move {
            let may_replace = |members: &BTreeSet<NodeId>| {
                led.handing_over.load(Ordering::Acquire)
                    || is_majority(metrics.borrow().membership_config.membership().get_joint_config(), members)
            };
            tokio::select! {
                () = ended.cancelled() => {}
                () = keeping.send_heartbeats(heartbeat, &own_log, may_replace) => {}
            }
        });
        let now = Status::from_metrics(&raft.metrics().borrow(), timings.quorum(), &leadership.contact);
        let (status_sender, status) = watch::channel(now);
        tasks.spawn(status::watch_metrics(
            raft.clone(),
            status_sender,
            timings.quorum(),
            Arc::clone(&leadership),
            cancelled.clone(),
        ));
        let (sequencer, task) = Sequencer::new(
            raft.clone(),
            log.clone(),
            Arc::clone(&shared),
            Arc::clone(&leadership),
            status.clone(),
            cancelled.clone(),
        );
        tasks.spawn(task);
        let (read_index, task) = ReadIndex::new(
            Quorum {
                node_id,
                raft: raft.clone(),
                log: log.clone(),
                peers: Arc::clone(&peers),
                shared: Arc::clone(&shared),
            },
            Arc::clone(&leadership),
            cancelled.clone(),
        );
        tasks.spawn(task);
        let applied = shared.applied.subscribe();
        tasks.spawn(log_retention::run(raft.clone(), log.clone(), transfers.clone(), applied, cancelled.clone()));

        let (looking, ended, state_dir) = (Arc::clone(&shared), cancelled.clone(), folder.join("state"));
        tasks.spawn(async move {
            tokio::select! {
                () = ended.cancelled() => {}
                () = watch_room(&state_dir, &looking.room, looking.applied.subscribe()) => {}
            }
        });

        let (forwarder, task) = Forwarder::new(
            sequencer.clone(),
            read_index.clone(),
            Arc::clone(&peers),
            status.clone(),
            shared.room.subscribe(),
            timings.request,
            cancelled.clone(),
        );
        tasks.spawn(task);
        let elections = Arc::new(Elections::new(
            node_id,
            raft.clone(),
            log.clone(),
            Arc::clone(&peers),
            Arc::clone(&shared),
            Arc::clone(&leadership),
            &timings,
        ));
        let (standing, ended) = (Arc::clone(&elections), cancelled.clone());
        tasks.spawn(async move {
            tokio::select! {
                () = ended.cancelled() => {}
                () = standing.run() => {}
            }
        });
        let service = Arc::new(Service {
            node_id,
            dir: folder,
            raft: raft.clone(),
            log: log.clone(),
            replication,
            sequencer,
            read_index,
            shared: Arc::clone(&shared),
            leadership: Arc::clone(&leadership),
            generation,
            backlog: Backlog::new(timings.heartbeat),
            elections,
        });
        let closures = Closures::new(Arc::clone(&shared));
        let inner = Inner {
            raft,
            peers,
            timings,
            transfers,
            log,
            shared,
            leadership,
            writer,
            forwarder,
            closures,
            service,
            status,
            internal_schema,
            known_version: KnownVersion::default(),
            tasks,
            cancelled,
        };
        Ok(Database { inner: Arc::new(inner), scope: Scope::User, fence: None })
    }

    /// Makes this node a cluster of one. Returns when it leads and has the internal schema.
    ///
    /// # Errors
    /// [`Error::Refused`] if the node is already a member of a cluster.
    pub(crate) async fn initialise(&self, me: Peer) -> Result<(), Error> {
        use openraft::error::{InitializeError, RaftError};
        let members = BTreeMap::from([(self.inner.service.node_id, me)]);
        match self.inner.raft.initialize(members).await {
            Ok(()) => {}
            Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {
                return Err(Error::Refused { message: "the database is initialised already".to_owned() });
            }
            Err(error) => return Err(Error::Fatal(error.to_string())),
        }
        let internal = &self.inner.internal_schema;
        let to = Level { internal: internal.len() as u64, ..Level::default() };
        let (from, modules) = (Level::default(), &ModuleSchemas::new());
        self.upgrade(Upgrade { from, to, internal, external: &[], modules, unless: "false", first: "", finally: "" })
            .await
            .map(drop)
    }

    /// Stops Raft, ends all tasks and closes the files. Acknowledged writes are safe; open calls fail.
    pub(crate) async fn shutdown(&self) {
        self.inner.cancelled.cancel();
        if let Err(error) = self.inner.raft.shutdown().await {
            tracing::error!(%error, "Raft's task panicked");
        }
        self.inner.tasks.close();
        self.inner.tasks.wait().await;
        self.inner.peers.close();
        self.inner.writer.close().await;
        self.inner.log.close().await;
    }
}

/// The log and the state.
fn open_files(dir: PathBuf, node_id: NodeId, is_member: bool) -> Result<(LogStore, StateMachine), OpenError> {
    let folder = |source| OpenError::Folder { dir: dir.clone(), source };
    let damaged = |message| OpenError::Damaged { dir: dir.clone(), message };
    let state_dir = dir.join("state");
    // The database contains secrets, such as join tokens, so only the daemon's user may read it.
    DirBuilder::new().recursive(true).mode(0o700).create(&dir).map_err(folder)?;
    std::fs::set_permissions(&dir, Permissions::from_mode(0o700)).map_err(folder)?;
    DirBuilder::new().recursive(true).mode(0o700).create(&state_dir).map_err(folder)?;
    let log = LogStore::open(&dir.join("log"), LogOptions::default()).map_err(|error| match &error {
        LogError::Damaged { .. } => damaged(chain(&error)),
        _ => OpenError::Log { dir: dir.clone(), message: chain(&error) },
    })?;
    let state_machine = StateMachine::open(&state_dir).map_err(|error| match is_damage(&error) {
        true => damaged(chain(&error)),
        false => OpenError::State { dir: dir.clone(), message: chain(&error) },
    })?;
    if is_member {
        let snapshot = state_file::snapshot_index(&state_dir).map_err(folder)?;
        let (vote, (purged, last), applied) = (log.vote(), log.ends(), state_machine.found());
        Standing { vote, purged, last, applied, snapshot }.check().map_err(damaged)?;
    }
    // The damage is in the state alone. The vote in the log may be needed until the other members remove this one.
    if let Some(reason) = damage::condemned(&dir, node_id).map_err(folder)? {
        state_machine.shared().damage.send_replace(Some(reason));
    }
    Ok((log, state_machine))
}

fn raft_config(timings: &Timings) -> Result<Config, String> {
    let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    Config {
        cluster_name: "microcluster".to_owned(),
        heartbeat_interval: millis(timings.heartbeat),
        // The lease, and how long openraft waits for votes. As long as possible, because votes are synced first.
        election_timeout_min: millis(timings.election.1).saturating_sub(1),
        election_timeout_max: millis(timings.election.1),
        // `Elections` starts the elections.
        enable_elect: false,
        max_payload_entries: 64,
        // `log_retention` shortens the log by its bytes, not by its entries.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        ..Config::default()
    }
    .validate()
    .map_err(|error| error.to_string())
}
