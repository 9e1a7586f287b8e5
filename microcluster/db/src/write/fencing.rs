//! Fences: a precondition of writes that rejects them permanently once it is false.
//!
//! A job writes only as long as its member runs the jobs of the cluster. The member cannot check that beforehand,
//! because a write may wait while another member takes over. So the condition goes with the write.

use std::sync::Arc;

use crate::entry::{Body, CLOSED_FENCE, Error, Premise, Statement, Value, Write};

/// A condition that has to be true where a write runs.
#[derive(Clone, Debug)]
pub struct Fence {
    query: Arc<Premise>,
    /// The error of a rejected write.
    rejection: Arc<str>,
    /// A rejected write is a mistake in the application, and no conflict.
    is_prohibition: bool,
    /// Only for 0.2.0: the fence is logged as a part of its write, and is no precondition.
    is_logged: bool,
}

impl Fence {
    /// `condition` is an SQL expression about replicated tables. A rejected write fails with `rejection`.
    pub fn new(condition: &str, parameters: Vec<Value>, rejection: &str) -> Fence {
        let query = Premise::new(Statement { sql: format!("SELECT ({condition}) IS TRUE"), parameters }, 0);
        Fence { query, rejection: rejection.into(), is_prohibition: false, is_logged: false }
    }

    /// A fence that rejects every write with [`Error::Refused`]. Transactions that only read still work.
    pub fn prohibition(rejection: &str) -> Fence {
        Fence { is_prohibition: true, ..Fence::new("0", Vec::new(), rejection) }
    }

    pub(super) fn query(&self) -> Arc<Premise> {
        Arc::clone(&self.query)
    }

    pub(super) fn rejection(&self) -> Error {
        let message = self.rejection.to_string();
        if self.is_prohibition { Error::Refused { message } } else { Error::Fenced { message } }
    }
}

/// Only for 0.2.0: its leader cannot say which precondition was false. Until the cluster has left it, a fence is the
/// last statement of its write, and is recognised by its message.
impl Fence {
    pub(super) fn logged(self) -> Fence {
        Fence { is_logged: true, ..self }
    }

    pub(super) fn is_logged(&self) -> bool {
        self.is_logged
    }

    /// Adds a logged fence to a write. It comes last, because the place of a statement decides its random numbers.
    /// Returns whether it adds a result.
    pub(super) fn guard(&self, write: &mut Write) -> bool {
        if !self.is_logged {
            return false;
        }
        // Outside of triggers SQL has no RAISE. A wrong JSON path fails too, in a query that writes nothing.
        let Statement { sql, parameters } = self.query.query.clone();
        let sql = format!("SELECT json_type('{{}}', CASE WHEN ({sql}) THEN '$' ELSE '{CLOSED_FENCE}' END)");
        let guard = Statement { sql, parameters };
        // A restricted client may not read the condition's tables.
        if write.permissions.is_some() {
            write.epilogue = Some(Box::new(guard));
            return false;
        }
        write.body.expand();
        match &mut write.body {
            Body::Statements(all) => *all = all.iter().cloned().chain([guard]).collect(),
            Body::WithCounters(all) | Body::Parts { parts: all, .. } => all.push(guard),
            Body::Script(text) => {
                let parts = vec![Statement::new(std::mem::take(text)), guard];
                write.body = Body::Parts { parts, is_piece: false };
            }
            Body::Mark | Body::Restore(_) | Body::Rejected(_) | Body::Recorded(_) => return false,
        }
        true
    }

    /// The error of a write with this fence, as the caller sees it.
    pub(super) fn explain(&self, error: Error) -> Error {
        match error {
            Error::Sql { message } if self.is_logged && message.contains(CLOSED_FENCE) => self.rejection(),
            other => other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::harness::Cluster;
    use crate::support::internal_handle::AsInternal;
    use crate::{Consistency, Database, Level};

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
        for (level, member) in [(Level::EXACT_GUARDS, 1), (Level::EXACT_GUARDS, 2), (Level::FLOOR, 2)] {
            let cluster = Cluster::at_level(2, level).await;
            close_fence(cluster.db(member)).await;
            cluster.assert_verified().await;
        }
    }

    async fn close_fence(db: Database) {
        let schema =
            "CREATE TABLE t(id INTEGER PRIMARY KEY, a); CREATE TABLE part(generation); INSERT INTO part VALUES (1)";
        db.script(schema.to_owned()).await.unwrap();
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
        let read = fenced.begin().await.unwrap();
        read.query_row("SELECT count(*) FROM t", (), |_| Ok(())).await.unwrap();
        read.commit().await.unwrap();
        let written = fenced.begin().await.unwrap();
        written.execute("DELETE FROM t", ()).await.unwrap();
        is_rejected(written.commit().await);
        assert_eq!(count().await, 7);
        assert!(write(&db).await.iter().all(Result::is_ok), "other writes have no fence");
    }
}
