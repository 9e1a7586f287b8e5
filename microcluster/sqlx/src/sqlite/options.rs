//! The settings of a connection, and the database that it uses.

mod file;

use std::borrow::Cow;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use log::LevelFilter;
use microcluster::LazyDatabase;
use microcluster::db::{Consistency, Database};
use microcluster_db::internal::SessionPool;
use sqlx_core::connection::{ConnectOptions, LogSettings};
use sqlx_core::{Error, Url};

use super::temporary::TemporaryCluster;
use super::{SqliteConnection, SqliteError};

pub use file::{SqliteAutoVacuum, SqliteJournalMode, SqliteLockingMode, SqliteSynchronous};

/// How long a statement waits for the daemon to start. The SDK waits equally long for a quorum.
const START_TIMEOUT: Duration = Duration::from_secs(10);

/// The settings of a connection. Create them with `from`:
///
/// - a [`LazyDatabase`] works for the whole life of the daemon;
/// - a [`Database`] keeps that handle's timeouts and permissions, but closes if the member leaves or is rebuilt.
///
/// Options from a URL or a file name get their database from [`cluster`](Self::cluster).
///
/// ```
/// # use microcluster_sqlx as sqlx;
/// use microcluster::db::Consistency;
/// use sqlx::sqlite::SqliteConnectOptions;
///
/// let daemon = microcluster::Daemon::builder("/var/lib/myapp");
/// let options = SqliteConnectOptions::from(daemon.lazy_database()).consistency(Consistency::Local);
/// let pool = sqlx::cluster::pool(options);
/// ```
#[derive(Debug, Clone)]
pub struct SqliteConnectOptions {
    source: DatabaseSource,
    filename: PathBuf,
    pragmas: Vec<(String, Cow<'static, str>)>,
    pub(super) consistency: Consistency,
    pub(super) is_deferred: bool,
    pub(super) log: LogSettings,
    pub(super) pool: Option<Arc<SessionPool>>,
}

#[derive(Clone)]
enum DatabaseSource {
    Daemon(LazyDatabase),
    Handle(Database),
    Temporary(TemporaryCluster),
    /// Cannot connect. If every file name meant the cluster, an application's two files would become one.
    File,
}

impl SqliteConnectOptions {
    fn of(source: DatabaseSource) -> Self {
        let consistency = Consistency::Linearizable;
        let (filename, pragmas, log) = (PathBuf::new(), Vec::new(), LogSettings::default());
        SqliteConnectOptions { source, filename, pragmas, consistency, is_deferred: false, log, pool: None }
    }

    pub(crate) fn in_pool(self, pool: Arc<SessionPool>) -> Self {
        SqliteConnectOptions { pool: Some(pool), ..self }
    }

    /// Connects to a daemon's database instead of the file. Pass its `Builder`, `State` or [`LazyDatabase`].
    #[must_use]
    pub fn cluster(mut self, daemon: impl Into<LazyDatabase>) -> Self {
        self.source = DatabaseSource::Daemon(daemon.into());
        self
    }

    /// Sets the consistency of reads. The default is [`Consistency::Linearizable`].
    #[must_use]
    pub fn consistency(mut self, consistency: Consistency) -> Self {
        self.consistency = consistency;
        self
    }

    /// Makes `begin` take the cluster's write lock only at the first write, as `BEGIN DEFERRED`. That write fails with
    /// `SQLITE_BUSY_SNAPSHOT` if the rows that the transaction has read have changed. By default, `begin` takes the
    /// lock immediately, and a transaction never fails because of contention.
    #[must_use]
    pub fn deferred_transactions(mut self, is_deferred: bool) -> Self {
        self.is_deferred = is_deferred;
        self
    }

    /// The daemon's current database.
    pub(super) async fn database(&self) -> Result<Database, Error> {
        match &self.source {
            DatabaseSource::Handle(database) => Ok(database.clone()),
            DatabaseSource::Temporary(cluster) => cluster.database().await,
            DatabaseSource::File => {
                let message = "the driver opens no file: get the pool from `sqlx::cluster::start` or \
                               `sqlx::cluster::pool`, or add `.cluster(&daemon)` to the options";
                Err(Error::Configuration(message.into()))
            }
            DatabaseSource::Daemon(daemon) => match daemon.get() {
                Ok(database) => Ok(database),
                // Boxed, so that the future of every statement stays small.
                Err(_) => Box::pin(wait_for_start(daemon)).await,
            },
        }
    }
}

async fn wait_for_start(daemon: &LazyDatabase) -> Result<Database, Error> {
    let database = tokio::time::timeout(START_TIMEOUT, daemon.wait()).await.unwrap_or_else(|_| daemon.get());
    database.map_err(|error| Error::Io(io::Error::new(io::ErrorKind::NotConnected, error)))
}

impl From<LazyDatabase> for SqliteConnectOptions {
    fn from(daemon: LazyDatabase) -> Self {
        SqliteConnectOptions::of(DatabaseSource::Daemon(daemon))
    }
}

impl From<Database> for SqliteConnectOptions {
    fn from(database: Database) -> Self {
        SqliteConnectOptions::of(DatabaseSource::Handle(database))
    }
}

impl fmt::Debug for DatabaseSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            DatabaseSource::Daemon(_) => "LazyDatabase",
            DatabaseSource::Handle(_) => "Database",
            DatabaseSource::Temporary(_) => "Temporary",
            DatabaseSource::File => "File",
        })
    }
}

impl ConnectOptions for SqliteConnectOptions {
    type Connection = SqliteConnection;

    fn from_url(url: &Url) -> Result<Self, Error> {
        url.as_str().parse()
    }

    fn to_url_lossy(&self) -> Url {
        #[allow(clippy::expect_used, reason = "a scheme alone is a valid URL")]
        Url::parse("microcluster:").expect("a constant URL")
    }

    async fn connect(&self) -> Result<SqliteConnection, Error> {
        let mut session = self.database().await?.session();
        for (name, value) in &self.pragmas {
            Box::pin(session.execute(&format!("PRAGMA {name} = {value}"), ())).await.map_err(SqliteError::wrap)?;
        }
        Ok(SqliteConnection::new(session, self.clone()))
    }

    fn log_statements(mut self, level: LevelFilter) -> Self {
        self.log.log_statements(level);
        self
    }

    fn log_slow_statements(mut self, level: LevelFilter, duration: Duration) -> Self {
        self.log.log_slow_statements(level, duration);
        self
    }
}
