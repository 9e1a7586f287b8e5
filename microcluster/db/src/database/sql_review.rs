//! The task that reviews the application's SQL.

use std::sync::Arc;
use std::time::Duration;

use microcluster_client::Backoff;
use microcluster_client::sql::statements;

use super::Database;
use crate::entry::{Error, Parameters, Statement};
use crate::state::{Subject, WatchingJob};
use crate::support::internal_handle::Internal;
use crate::support::supervisor::{RetryPolicy, Task};

const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(600));

impl Database {
    /// A statement of the application, which is queued for its review.
    pub(super) fn statement(&self, sql: &str, parameters: impl Parameters) -> Result<Statement, Error> {
        // A restricted handle runs a client's SQL, whose strings must stay out of the log.
        if self.caller.permissions.is_none() {
            self.inner.shared.readers.reviews.note_statement(self.caller.scope, sql, self.caller.job());
        }
        Statement::with(sql, parameters)
    }

    /// Queues the statements of these texts for their review, if they come from a member job or a cache. Scripts,
    /// batches and sessions also run the SQL of clients.
    pub(super) fn note_reads_of_job<'a>(&self, texts: impl IntoIterator<Item = &'a str>) {
        let Some(job) = self.caller.job() else { return };
        let reviews = &self.inner.shared.readers.reviews;
        for statement in texts.into_iter().flat_map(statements) {
            reviews.note_statement(self.caller.scope, statement.text, Some(Arc::clone(&job)));
        }
    }
}

impl Internal<Database> {
    /// Returns a handle whose reads are compared with the tables that `job` watches, on any task.
    pub fn for_job(&self, job: Arc<WatchingJob>) -> Database {
        let mut database = self.0.clone();
        database.caller.job = Some(job);
        database
    }

    /// Logs probable mistakes in the application's schema, statements and watches, until it is dropped.
    pub async fn review_sql(&self, has_migrations: bool, task: &Task) {
        // A review fails only where the application's reads fail too.
        task.set_policy(RetryPolicy::reported_elsewhere(BACKOFF));
        let queue = &self.inner.shared.readers.reviews;
        if has_migrations {
            queue.push(Subject::ForeignKeys);
        }
        loop {
            let subjects: Arc<[Subject]> = queue.take().await.into();
            while task.note(self.review(Arc::clone(&subjects)).await).is_none() {
                task.retry_due().await;
            }
        }
    }

    async fn review(&self, subjects: Arc<[Subject]>) -> Result<(), Error> {
        self.read_sql_blocking("", move |readers, work_unit| {
            readers.with_new(work_unit, |reader| Ok(subjects.iter().try_for_each(|subject| reader.review(subject))?))
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use microcluster_client::SqlPermissions;
    use rusqlite::TransactionBehavior::Immediate;

    use super::*;
    use crate::Consistency::Local;
    use crate::Permissions;
    use crate::harness::Cluster;
    use crate::support::internal_handle::AsInternal;

    #[tokio::test]
    async fn each_way_to_read_is_attributed_to_its_job() {
        let ways = ["query", "closure", "locked", "begin", "script", "batch", "raw", "session", "batched", "spawned"];
        let schema: String = ways.iter().map(|way| format!("CREATE TABLE t_{way} (a);")).collect();
        let cluster = Cluster::with_schema(1, &schema).await;
        let db = cluster.db(1);
        let job = Arc::new(WatchingJob { kind: "cache", name: "c".into(), tables: vec!["other".to_owned()] });
        let raw = |connection: &rusqlite::Connection| connection.prepare_cached("SELECT a FROM t_raw")?.exists([]);
        db.read(Local, raw).await.unwrap();
        let reads = async {
            db.query_as::<i64>(Local, "SELECT a FROM t_query", ()).await.unwrap();
            db.local_transaction(|tx| tx.query_as::<i64>("SELECT a FROM t_closure", ())).await.unwrap();
            db.transaction_with_behavior(Immediate, |tx| tx.query_as::<i64>("SELECT a FROM t_locked", ()))
                .await
                .unwrap();
            let transaction = db.begin().await.unwrap();
            transaction.query_as::<i64>("SELECT a FROM t_begin", ()).await.unwrap();
            transaction.commit().await.unwrap();
            db.sql("SELECT 1; SELECT a FROM t_script", Vec::new(), Local).await.unwrap();
            db.batch(vec![Statement::new("SELECT a FROM t_batch")]).await.unwrap();
            db.read(Local, raw).await.unwrap();
            db.session().execute("SELECT a FROM t_session", ()).await.unwrap();
            db.session().batch(vec![Statement::new("SELECT a FROM t_batched")]).await.unwrap();
        };
        WatchingJob::scope(Some(Arc::clone(&job)), reads).await;
        db.internal().for_job(job).query_as::<i64>(Local, "SELECT a FROM t_spawned", ()).await.unwrap();

        let subjects = db.inner.shared.readers.reviews.take().await;
        let is_noted = |way: &str| {
            subjects.iter().any(|subject| match subject {
                Subject::Statement(text, Some(_)) | Subject::ReadTable(text, _) => text.ends_with(&format!("t_{way}")),
                _ => false,
            })
        };
        assert_eq!(ways.into_iter().filter(|way| !is_noted(way)).collect::<Vec<_>>(), [""; 0]);
    }

    #[tokio::test]
    async fn a_clients_statements_are_not_reviewed() {
        let cluster = Cluster::with_schema(1, "CREATE TABLE t (a)").await;
        let (db, permissions) = (cluster.db(1), SqlPermissions::default().write(["t".parse().unwrap()]));
        let client = db.internal().restricted(Permissions::new(&permissions, Vec::new()));
        let (private, own) = (r#"DELETE FROM t WHERE a = "private""#, r#"DELETE FROM t WHERE a = "own""#);
        client.execute(private, ()).await.unwrap();
        client.local_transaction(move |tx| tx.execute(private, ())).await.unwrap();
        db.local_transaction(move |tx| tx.execute(own, ())).await.unwrap();
        let subjects = db.inner.shared.readers.reviews.take().await;
        assert!(matches!(&subjects[..], [Subject::Statement(sql, None)] if sql == own), "{subjects:?}");
    }
}
