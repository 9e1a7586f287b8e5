//! Opens a member's database, bootstraps a single-member cluster, and shuts the database down.

use std::fs::{DirBuilder, File, Permissions};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use futures_util::future::BoxFuture;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::divergence::watch_divergence;
use super::file_watch::watch_files;
use super::migrations::{ModuleSchemas, Upgrade};
use super::{Database, Inner, ReplicaCheck};
use crate::entry::{Error, NodeId, Peer};
use crate::log::{LogError, LogOptions, LogStore};
use crate::raft::{Consensus, Options, Start};
use crate::rpc_server::Service;
use crate::state::activity::SHUTDOWN_GRACE;
use crate::state::disk::condemnation;
use crate::state::{
    Budgets, Level, ReadScheduler, Standing, StateMachine, WriterError, means_corruption, state_file, watch_space,
};
use crate::support::errors::chain;
use crate::support::internal_handle::Internal;
use crate::support::opaque::Opaque;
use crate::support::own_tasks::OwnTasks;
use crate::support::state_files;
use crate::support::supervisor::Supervisor;
use crate::support::tasks::{blocking, run_on};
use crate::write::{Forwarder, Sequencer, Transactions, WriteContext};

/// Why a database could not be opened.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// The database directory is not usable.
    #[error("cannot use the database directory {dir}")]
    Folder {
        /// The database directory.
        dir: PathBuf,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// The Raft log cannot be read.
    #[error("cannot open the Raft log in {dir}: {message}")]
    Log {
        /// The database directory.
        dir: PathBuf,
        /// The cause and its location.
        message: String,
    },
    /// The SQLite state file cannot be read.
    #[error("cannot open the state file in {dir}: {message}")]
    State {
        /// The database directory.
        dir: PathBuf,
        /// The cause and its location.
        message: String,
    },
    /// Database files are corrupt or missing. The member must be rebuilt from its peers.
    #[error("the database in {dir} is corrupt: {message}")]
    Damaged {
        /// The database directory.
        dir: PathBuf,
        /// The cause and its location.
        message: String,
    },
    /// Raft failed to start.
    #[error("cannot start Raft: {0}")]
    Raft(String),
    /// The operating system has failed the read of a page of the state file.
    #[error("cannot open the state file in {dir}: {message}")]
    Unreadable {
        /// The database directory.
        dir: PathBuf,
        /// The cause.
        message: String,
    },
}

impl Database {
    async fn start(options: Options) -> Result<Database, OpenError> {
        let Options { dir, node_id, is_member, connector, timings, budgets, runtime, supervisor, .. } = options;
        let folder = dir.clone();
        let (log, state_machine) = blocking("open", move || open_files(dir, node_id, is_member, budgets))
            .await
            .map_err(|error| OpenError::Raft(error.to_string()))??;
        let (shared, writer) = (Arc::clone(state_machine.shared()), Arc::clone(state_machine.writer()));
        shared.clock.set_compared(!options.compares_clocks);
        let (tasks, cancelled) = (TaskTracker::new(), CancellationToken::new());
        let own_tasks = OwnTasks::new(tasks.clone(), runtime.clone(), supervisor.clone());
        let start = Start { node_id, log: log.clone(), state_machine, connector, timings: timings.clone() };
        log.set_starting(true);
        let started = run_on(&runtime, {
            let (tasks, cancelled) = (own_tasks.clone(), cancelled.clone());
            async move { Consensus::start(start, &tasks, &cancelled).await }
        });
        let started = started.await.unwrap_or_else(|| Err("the daemon is shutting down".to_owned()));
        let consensus = started.map_err(OpenError::Raft)?;
        log.set_starting(false);

        let (sequencer, task) =
            Sequencer::new(Arc::clone(&consensus), Arc::clone(&shared), Arc::clone(&writer), cancelled.clone());
        own_tasks.spawn_critical("sequencer", task);
        let forwarder = Forwarder::new(
            sequencer.clone(),
            Arc::clone(&consensus.peers),
            consensus.status_watch.clone(),
            Arc::clone(&shared),
            timings.request,
            own_tasks.clone(),
            cancelled.clone(),
        );
        let context = (folder.join(state_files::STATE), Arc::clone(&shared));
        let watch_space = supervisor.restarting("disk space", &context, |(dir, shared), task| async move {
            watch_space(&dir, &shared, &task).await
        });
        tasks.spawn(cancelled.clone().run_until_cancelled_owned(watch_space));
        let files = (log.clone(), Arc::clone(&shared), Arc::clone(&writer));
        let watch_files = supervisor
            .restarting("database files", &files, |(log, shared, writer), task| watch_files(log, shared, writer, task));
        tasks.spawn(cancelled.clone().run_until_cancelled_owned(watch_files));
        let replica_check = ReplicaCheck::new(Arc::clone(&shared), log.clone(), cancelled.clone());
        // A restart would lose the request, and leave a suspect replica unchecked.
        own_tasks.spawn_critical("replica check", Arc::clone(&replica_check).check_on_request());
        own_tasks.spawn_restarting("WAL size", &cancelled, &files, |(_, shared, writer), _| async move {
            writer.shrink_idle_wal(&shared).await;
        });
        own_tasks.spawn_restarting("log space", &cancelled, &files, |(log, _, writer), _| async move {
            loop {
                log.needs_space().await;
                writer.free_space().await;
            }
        });

        let service = Arc::new(Service {
            node_id,
            dir: folder,
            consensus: Arc::clone(&consensus),
            log: log.clone(),
            sequencer,
            shared: Arc::clone(&shared),
        });
        let context = (Arc::clone(&service), Arc::clone(&writer));
        own_tasks.spawn_restarting("divergence", &cancelled, &context, |(service, writer), _| async move {
            watch_divergence(&service, &writer).await;
        });
        let transactions =
            Transactions::start(Arc::clone(&shared), Arc::clone(&forwarder), own_tasks.clone(), cancelled.clone());
        own_tasks.spawn_restarting("slow writes", &cancelled, &shared.activity, |activity, task| async move {
            activity.watch(&task).await;
        });
        let caller = WriteContext::application(timings.writes);
        shared.readers.follow(Arc::clone(&shared.tables));
        let inner = Inner {
            consensus,
            timings,
            log,
            shared,
            writer,
            forwarder,
            transactions,
            service,
            internal_schema: options.internal_schema,
            replica_check,
            reads: ReadScheduler::default(),
            streams: ReadScheduler::of_streams(),
            schema_check: OnceLock::new(),
            credential_tables: options.credential_tables,
            open_transactions: Arc::default(),
            journals: options.journals,
            tasks,
            own_tasks,
            cancelled,
        };
        Ok(Database { inner: Arc::new(Opaque::new(inner)), caller, on_stall: None })
    }
}

/// Opens and closes the database.
impl Internal<Database> {
    /// Opens the database of this member and starts Raft. With an empty folder, the node waits for
    /// `Internal::initialise`, or for the leader of a cluster to add it.
    ///
    /// # Errors
    /// [`OpenError`] names the file and the cause. Then nothing is changed.
    pub fn open(options: Options) -> BoxFuture<'static, Result<Database, OpenError>> {
        // Boxed, so that openraft is instantiated in this crate instead of in every caller's.
        Box::pin(Database::start(options))
    }

    /// Makes this node a cluster of one. Returns when it leads and has the internal schema.
    ///
    /// # Errors
    /// [`Error::Refused`] if the node is already a member of a cluster.
    pub async fn initialise(&self, me: Peer) -> Result<(), Error> {
        self.inner.consensus.initialise(me).await?;
        let internal = &self.inner.internal_schema;
        let to = Level { internal: internal.len() as u64, ..Level::default() };
        let (from, modules) = (Level::default(), &ModuleSchemas::new());
        self.upgrade(Upgrade { internal, ..Upgrade::new(from, to, modules) }).await.map(drop)
    }

    /// The supervisor that the database was opened with.
    pub fn supervisor(&self) -> &Supervisor {
        &self.inner.own_tasks.supervisor
    }

    /// Stops Raft, ends all tasks and closes the files. Acknowledged writes are safe; open calls fail.
    pub async fn shutdown(&self) {
        self.inner.cancelled.cancel();
        self.inner.log.stop_waiting();
        let mut closed = std::pin::pin!(async {
            self.inner.consensus.shutdown().await;
            self.inner.tasks.close();
            self.inner.tasks.wait().await;
            self.inner.consensus.peers.close();
            self.inner.writer.close().await;
        });
        if tokio::time::timeout(SHUTDOWN_GRACE, &mut closed).await.is_err() {
            self.inner.shared.activity.close();
            closed.await;
        }
        self.inner.log.close().await;
    }
}

/// The log and the state.
fn open_files(
    dir: PathBuf,
    node_id: NodeId,
    is_member: bool,
    budgets: Budgets,
) -> Result<(LogStore, StateMachine), OpenError> {
    let folder = |source| OpenError::Folder { dir: dir.clone(), source };
    let corrupt = |message| OpenError::Damaged { dir: dir.clone(), message };
    let state_dir = dir.join(state_files::STATE);
    // The database contains secrets, such as join tokens, so only the daemon's user may read it.
    DirBuilder::new().recursive(true).mode(0o700).create(&dir).map_err(folder)?;
    std::fs::set_permissions(&dir, Permissions::from_mode(0o700)).map_err(folder)?;
    DirBuilder::new().recursive(true).mode(0o700).create(&state_dir).map_err(folder)?;
    // A joiner votes before any other write syncs this name. Without the folder, a power cut would take its log.
    File::open(dir.join("..")).and_then(|parent| parent.sync_all()).map_err(folder)?;
    let log = LogStore::open(&dir.join(state_files::LOG), LogOptions::default()).map_err(|error| match &error {
        LogError::Corrupt { .. } => corrupt(chain(&error)),
        _ => OpenError::Log { dir: dir.clone(), message: chain(&error) },
    })?;
    let disk = log.disk();
    let state_machine = StateMachine::open(&state_dir, budgets, Arc::clone(disk)).map_err(|error| {
        let message = disk.failed_sync().map_or_else(|| disk.explain(&error), str::to_owned);
        match error {
            // Its rebuild has started.
            WriterError::Unreadable(_) if matches!(condemnation::condemned(&dir, node_id), Ok(Some(_))) => {
                corrupt(message)
            }
            WriterError::Unreadable(_) => OpenError::Unreadable { dir: dir.clone(), message },
            _ if means_corruption(&error) => corrupt(message),
            _ => OpenError::State { dir: dir.clone(), message },
        }
    })?;
    state_machine.shared().node_id.get_or_init(|| node_id);
    state_machine.shared().log.get_or_init(|| log.reader());
    if let Some(last) = log.ends().1 {
        state_machine.shared().inherited.end_at(last);
    }
    if is_member {
        let snapshot = state_file::snapshot_index(&state_dir).map_err(folder)?;
        let (vote, (purged, last), applied) = (log.vote(), log.ends(), state_machine.applied_at_start());
        Standing { vote, purged, last, applied, snapshot }.check().map_err(corrupt)?;
    }
    // Open a condemned database too. Only its state is corrupt, and the other members may need its vote until they have
    // removed it.
    if let Some(reason) = condemnation::condemned(&dir, node_id).map_err(folder)? {
        state_machine.shared().condemnation.send_replace(Some(reason));
    }
    Ok((log, state_machine))
}
