//! The driver. Its items have the names of those in sqlx's own SQLite driver.

mod connection;
mod error;
#[cfg(feature = "migrate")]
pub(crate) mod migration_sql;
mod options;
mod row;
mod statement;
mod temporary;
mod type_info;
pub mod types;
mod value;

use sqlx_core::database::Database;
use sqlx_core::executor::Executor;
use sqlx_core::pool::{Pool, PoolOptions};
use sqlx_core::transaction::Transaction;

pub use connection::{SqliteConnection, SqliteTransactionManager};
pub use error::SqliteError;
pub use options::{SqliteAutoVacuum, SqliteConnectOptions, SqliteJournalMode, SqliteLockingMode, SqliteSynchronous};
pub use row::{SqliteColumn, SqliteRow};
pub use statement::{SqliteArguments, SqliteArgumentsBuffer, SqliteStatement};
pub use type_info::SqliteTypeInfo;
pub use value::{SqliteValue, SqliteValueRef};

/// The cluster's replicated SQLite database.
#[derive(Debug)]
pub struct Sqlite;

/// A pool of connections, from [`cluster::pool`](crate::cluster::pool).
pub type SqlitePool = Pool<Sqlite>;

/// The settings of a [`SqlitePool`].
pub type SqlitePoolOptions = PoolOptions<Sqlite>;

/// A transaction or a savepoint. Dropping it rolls it back.
pub type SqliteTransaction<'c> = Transaction<'c, Sqlite>;

/// A pool or a connection.
pub trait SqliteExecutor<'c>: Executor<'c, Database = Sqlite> {}

impl<'c, T: Executor<'c, Database = Sqlite>> SqliteExecutor<'c> for T {}

impl Database for Sqlite {
    const NAME: &'static str = "SQLite";
    const URL_SCHEMES: &'static [&'static str] = &[];

    type Arguments = SqliteArguments;
    type ArgumentBuffer = SqliteArgumentsBuffer;
    type Column = SqliteColumn;
    type Connection = SqliteConnection;
    type QueryResult = SqliteQueryResult;
    type Row = SqliteRow;
    type Statement = SqliteStatement;
    type TransactionManager = SqliteTransactionManager;
    type TypeInfo = SqliteTypeInfo;
    type Value = SqliteValue;
    type ValueRef<'r> = SqliteValueRef<'r>;
}

// Enables `Query::persistent`. The daemon caches compiled statements for all connections.
impl sqlx_core::database::HasStatementCache for Sqlite {}

/// The result of `execute`. For a script, it covers all statements.
#[derive(Debug, Default)]
pub struct SqliteQueryResult {
    rows_affected: u64,
    last_insert_rowid: i64,
}

impl SqliteQueryResult {
    /// The number of rows that were inserted, updated or deleted.
    pub fn rows_affected(&self) -> u64 {
        self.rows_affected
    }

    /// The rowid of the row that this connection inserted last, or 0.
    pub fn last_insert_rowid(&self) -> i64 {
        self.last_insert_rowid
    }
}

impl Extend<SqliteQueryResult> for SqliteQueryResult {
    fn extend<T: IntoIterator<Item = SqliteQueryResult>>(&mut self, results: T) {
        for result in results {
            *self = SqliteQueryResult { rows_affected: self.rows_affected + result.rows_affected, ..result };
        }
    }
}
