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
        self.read_sql_blocking("", move |readers, operation| {
            readers.with_new(operation, |reader| Ok(subjects.iter().try_for_each(|subject| reader.review(subject))?))
        })
        .await
    }
}
