//! The task that reviews the application's SQL.

use std::sync::Arc;
use std::time::Duration;

use microcluster_client::Backoff;

use super::Database;
use crate::entry::{Error, Parameters, Statement};
use crate::state::Subject;
use crate::support::internal_handle::Internal;
use crate::support::supervisor::{RetryPolicy, Task};

const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(600));

impl Database {
    /// A statement of the application, which is queued for its review.
    pub(super) fn statement(&self, sql: &str, parameters: impl Parameters) -> Result<Statement, Error> {
        // A restricted handle runs a client's SQL, whose strings must stay out of the log.
        if self.caller.permissions.is_none() {
            self.inner.shared.readers.reviews.note_statement(self.caller.scope, sql);
        }
        Statement::with(sql, parameters)
    }
}

impl Internal<Database> {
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

    use super::*;
    use crate::Permissions;
    use crate::harness::Cluster;
    use crate::support::internal_handle::AsInternal;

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
