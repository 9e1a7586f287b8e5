//! Fences: a condition on writes, which every member checks where it applies them.
//!
//! A job writes only as long as its member runs the jobs of the cluster. The member cannot check that itself, because a
//! write may wait while another member takes over. So the condition goes with the write, as its last statement.

use std::sync::Arc;

use crate::entry::{Body, CLOSED_FENCE, Error, Statement, Value, Write};

tokio::task_local! {
    static OF_TASK: Option<Fence>;
}

/// A condition that has to be true where a write is applied.
#[derive(Clone, Debug)]
pub struct Fence {
    guard: Arc<Statement>,
    /// The error of a rejected write.
    rejection: Arc<str>,
    /// A rejected write is a mistake in the application, and no conflict.
    is_prohibition: bool,
}

impl Fence {
    /// `condition` is an SQL expression about replicated tables. A rejected write fails with `rejection`.
    pub fn new(condition: &str, parameters: Vec<Value>, rejection: &str) -> Fence {
        // Outside of triggers SQL has no RAISE. A wrong JSON path fails too, in a query that writes nothing, and every
        // released member can apply it.
        let sql = format!("SELECT json_type('{{}}', CASE WHEN {condition} THEN '$' ELSE '{CLOSED_FENCE}' END)");
        Fence { guard: Arc::new(Statement { sql, parameters }), rejection: rejection.into(), is_prohibition: false }
    }

    /// A fence that rejects every write with [`Error::Refused`]. Transactions that only read still work.
    pub fn prohibition(rejection: &str) -> Fence {
        Fence { is_prohibition: true, ..Fence::new("0", Vec::new(), rejection) }
    }

    /// Runs `work`, whose writes to the application's tables have this fence unless their handle has its own.
    pub fn scope<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        OF_TASK.scope(Some(self), work)
    }

    /// Runs `work` without the fence of the current task.
    pub fn exempt<F: Future>(work: F) -> impl Future<Output = F::Output> {
        OF_TASK.scope(None, work)
    }

    pub(super) fn of_task() -> Option<Fence> {
        OF_TASK.try_with(Option::clone).ok().flatten()
    }

    /// Adds the condition to a write. It comes last, because the place of a statement decides its random numbers.
    /// Returns whether it adds a result.
    pub(super) fn guard(&self, write: &mut Write) -> bool {
        let guard = Statement::clone(&self.guard);
        // A restricted client may not read the condition's tables.
        if write.permissions.is_some() {
            write.epilogue = Some(Box::new(guard));
            return false;
        }
        match &mut write.body {
            Body::Statements(all) => *all = all.iter().cloned().chain([guard]).collect(),
            Body::WithCounters(all) | Body::Parts { parts: all, .. } => all.push(guard),
            Body::Script(text) => {
                let parts = vec![Statement::new(std::mem::take(text)), guard];
                write.body = Body::Parts { parts, is_piece: false };
            }
            Body::Mark | Body::Restore(_) | Body::Rejected(_) => return false,
        }
        true
    }

    pub(super) fn refused(&self, error: Error) -> Error {
        match error {
            Error::Sql { message } if message.contains(CLOSED_FENCE) => {
                let message = self.rejection.to_string();
                if self.is_prohibition { Error::Refused { message } } else { Error::Fenced { message } }
            }
            other => other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::harness::Cluster;
    use crate::support::internal_handle::AsInternal;
    use crate::{Consistency, Database};

    fn is_rejected<T: std::fmt::Debug>(result: Result<T, Error>) {
        match result.unwrap_err() {
            Error::Fenced { message } => assert_eq!(message, "it is closed"),
            other => panic!("{other:?}"),
        }
    }

    /// Writes in every way that a database has, and returns the results.
    async fn write(db: &Database) -> Vec<Result<u64, Error>> {
        let insert = || Statement::new("INSERT INTO t (a) VALUES (random())");
        let twice = db.batch(vec![insert(), insert()]).await.map(|results| results.len() as u64);
        let closure = db.local_transaction(|tx| {
            tx.execute("INSERT INTO t (a) VALUES (1)", ())?;
            // The next statement depends on the one before it.
            tx.execute("INSERT INTO t (a) VALUES (last_insert_rowid())", ())
        });
        let text = "INSERT INTO t (a) VALUES (2); INSERT INTO t (a) VALUES (3) -- a comment";
        vec![
            db.execute("INSERT INTO t (a) VALUES (0)", ()).await,
            twice,
            closure.await,
            db.sql(text, vec![], Consistency::Linearizable).await.map(|results| results.len() as u64),
        ]
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_closed_fence_rejects_every_kind_of_write() {
        let cluster = Cluster::new(1).await;
        let db = cluster.db(1);
        let schema =
            "CREATE TABLE t(id INTEGER PRIMARY KEY, a); CREATE TABLE part(generation); INSERT INTO part VALUES (1)";
        db.internal().script(schema.to_owned()).await.unwrap();
        let fence = Fence::new("(SELECT generation FROM part) = ?1", vec![1.into()], "it is closed");
        let fenced = db.internal().fenced(fence);
        let written: Vec<u64> = write(&fenced).await.into_iter().map(Result::unwrap).collect();
        assert_eq!(written, [1, 2, 1, 2], "the results are those of the caller's statements");
        let count = async || {
            let sql = "SELECT count(*) FROM t";
            db.query_row(Consistency::Linearizable, sql, (), |row| row.get::<_, i64>(0)).await.unwrap().unwrap()
        };
        assert_eq!(count().await, 7);
        db.execute("UPDATE part SET generation = 2", ()).await.unwrap();
        write(&fenced).await.into_iter().for_each(is_rejected);
        assert_eq!(count().await, 7, "nothing of a refused write stays");
        assert!(write(&db).await.iter().all(Result::is_ok), "other writes have no fence");
    }
}
