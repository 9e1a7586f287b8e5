//! `Migrator::run` on a connection. It migrates immediately, whichever release the other members run.

use std::time::{Duration, Instant};

use futures_util::future::{BoxFuture, ok};
use microcluster::client::sql::statements;
use microcluster::db::{Consistency, SchemaUpdate, TransactionControl};
use microcluster_db::internal::{AsInternal, Internal, MIGRATION_MARKER, Pragma};
use sqlx_core::Error;
use sqlx_core::connection::Connection;
use sqlx_core::executor::Executor;
use sqlx_core::migrate::{AppliedMigration, Migrate, MigrateDatabase, MigrateError, Migration};
use sqlx_core::query_as::query_as;
use sqlx_core::query_scalar::query_scalar;
use sqlx_core::sql_str::AssertSqlSafe;

use super::SqliteConnection;
use crate::sqlite::{Sqlite, SqliteError, migration_sql};

/// The SDK's default for its own migrations.
const TIMEOUT: Duration = Duration::from_mins(10);

type Step<'e, T> = BoxFuture<'e, Result<T, MigrateError>>;

impl SqliteConnection {
    /// Runs a migration atomically with the statement that records it.
    async fn migrate(&mut self, record: String, migration: &Migration) -> Result<Duration, Error> {
        let started = Instant::now();
        let has_foreign_keys = self.is_on("foreign_keys").await?;
        if !self.session.is_autocommit() {
            let mut savepoint = self.begin().await?;
            let sql = Internal::<SchemaUpdate>::admit_time_zones(migration.sql.as_str());
            savepoint.execute(MIGRATION_MARKER).await?;
            savepoint.execute(AssertSqlSafe(record + &sql)).await?;
            return savepoint.commit().await.map(|()| started.elapsed());
        }
        // One request, because the other members' writes would cut a transaction short.
        let mut script = format!("{MIGRATION_MARKER}; ");
        for name in ["legacy_alter_table", "ignore_check_constraints", "query_only"] {
            if self.is_on(name).await? {
                script += &format!("PRAGMA {name} = ON; ");
            }
        }
        let body = Internal::<SchemaUpdate>::admit_time_zones(&migration_sql::body(migration, has_foreign_keys));
        // The empty transaction lets a migration end with a pragma.
        script += &format!("{record}{body}\n; BEGIN; COMMIT");
        let database = self.options.database().await?.with_timeout(TIMEOUT);
        database.sql(&script, Vec::new(), Consistency::Linearizable).await.map_err(SqliteError::wrap)?;
        Ok(started.elapsed())
    }

    /// The value of a pragma for a migration. Applications also set it on the pool before they migrate.
    async fn is_on(&mut self, pragma: &str) -> Result<bool, Error> {
        let is_on: bool = query_scalar(AssertSqlSafe(format!("PRAGMA {pragma}"))).fetch_one(&mut *self).await?;
        Ok(is_on != self.session.lacks(pragma))
    }

    /// Applies the pragmas that a migration sets outside a transaction, because the next one may rely on them.
    async fn keep_pragmas(&mut self, migration: &Migration) -> Result<(), Error> {
        let mut is_in_transaction = !migration.no_tx;
        for statement in statements(migration.sql.as_str()) {
            match TransactionControl::parse(statement.text) {
                Some(TransactionControl::Begin | TransactionControl::BeginImmediate) => is_in_transaction = true,
                Some(TransactionControl::Commit) => is_in_transaction = false,
                _ => {}
            }
            if !is_in_transaction && Pragma::parse(statement.text).is_some_and(|set| set.sets_default().is_some()) {
                // Past the pool, whose other connections do not rely on it.
                self.session.execute_script(statement.text, Vec::new()).await.map_err(SqliteError::wrap)?;
            }
        }
        Ok(())
    }
}

impl Migrate for SqliteConnection {
    fn create_schema_if_not_exists<'e>(&'e mut self, schema: &'e str) -> Step<'e, ()> {
        let unsupported = || MigrateError::CreateSchemasNotSupported(schema.to_owned());
        Box::pin(async move { if schema == "main" { Ok(()) } else { Err(unsupported()) } })
    }

    fn ensure_migrations_table<'e>(&'e mut self, table: &'e str) -> Step<'e, ()> {
        Box::pin(async move { Ok(self.execute(AssertSqlSafe(migration_sql::create_table(table))).await.map(drop)?) })
    }

    fn dirty_version<'e>(&'e mut self, table: &'e str) -> Step<'e, Option<i64>> {
        let sql = AssertSqlSafe(format!("SELECT min(version) FROM {table} WHERE NOT success"));
        Box::pin(async move { Ok(query_scalar(sql).fetch_one(self).await?) })
    }

    fn list_applied_migrations<'e>(&'e mut self, table: &'e str) -> Step<'e, Vec<AppliedMigration>> {
        let sql = AssertSqlSafe(format!("SELECT version, checksum FROM {table} ORDER BY version"));
        let applied = |(version, checksum): (i64, Vec<u8>)| AppliedMigration { version, checksum: checksum.into() };
        Box::pin(async move { Ok(query_as(sql).fetch_all(self).await?.into_iter().map(applied).collect()) })
    }

    /// The table's primary key keeps two members from applying the same migration.
    fn lock(&mut self) -> Step<'_, ()> {
        Box::pin(ok(()))
    }

    fn unlock(&mut self) -> Step<'_, ()> {
        Box::pin(ok(()))
    }

    fn apply<'e>(&'e mut self, table: &'e str, migration: &'e Migration) -> Step<'e, Duration> {
        Box::pin(async move {
            let version = migration.version;
            let elapsed = match self.migrate(migration_sql::record(table, migration), migration).await {
                Ok(elapsed) => elapsed,
                Err(error) => {
                    let applied = self.list_applied_migrations(table).await.unwrap_or_default();
                    match applied.iter().find(|applied| applied.version == version) {
                        // Another member was faster.
                        Some(applied) if applied.checksum == migration.checksum => Duration::ZERO,
                        Some(_) => return Err(MigrateError::VersionMismatch(version)),
                        None => return Err(MigrateError::ExecuteMigration(error, version)),
                    }
                }
            };
            self.keep_pragmas(migration).await?;
            Ok(elapsed)
        })
    }

    fn revert<'e>(&'e mut self, table: &'e str, migration: &'e Migration) -> Step<'e, Duration> {
        Box::pin(async move {
            let version = migration.version;
            if self.options.database().await?.internal().is_journal(migration_sql::table_name(table)) {
                let message = "the migrations of `cluster::schema` cannot be undone, because their number is the \
                               cluster's schema version: add a migration that reverts the change";
                return Err(MigrateError::ExecuteMigration(Error::InvalidArgument(message.to_owned()), version));
            }
            let reverted = self.migrate(format!("DELETE FROM {table} WHERE version = {version}; "), migration).await;
            let elapsed = reverted.map_err(|error| MigrateError::ExecuteMigration(error, version))?;
            self.keep_pragmas(migration).await?;
            Ok(elapsed)
        })
    }

    fn skip<'e>(&'e mut self, table: &'e str, migration: &'e Migration) -> Step<'e, ()> {
        let sql = AssertSqlSafe(migration_sql::record(table, migration));
        Box::pin(async move { Ok(self.execute(sql).await.map(drop)?) })
    }
}

/// The database exists as long as its cluster does.
impl MigrateDatabase for Sqlite {
    async fn create_database(_url: &str) -> Result<(), Error> {
        Ok(())
    }

    async fn database_exists(_url: &str) -> Result<bool, Error> {
        Ok(true)
    }

    async fn drop_database(_url: &str) -> Result<(), Error> {
        Err(Error::Configuration("the replicated database cannot be dropped: use `microctl reset`".into()))
    }
}
