//! Reports to the current request whether a write may have been committed, so that its response does not invite a
//! repetition. Plain writes, closures and interactive transactions all report here.

pub(super) use microcluster_client::internal::Effect;

use super::task_scope::Requester;
use crate::entry::Error;

/// `outcome` is whether the write has committed a change, or its error.
pub(super) fn record_outcome(effect: Effect, outcome: Result<bool, &Error>) {
    match outcome {
        Ok(true) | Err(Error::OutcomeUnknown { .. } | Error::ResultLost | Error::ResultMismatch { .. }) => {}
        Ok(false) => effect.withdraw(),
        Err(_) => {
            Requester::note_failure();
            effect.withdraw();
        }
    }
}

#[cfg(test)]
mod tests {
    use microcluster_client::internal::CallScope;

    use crate::harness::Cluster;
    use crate::tests::virtual_time;

    #[test]
    fn only_a_write_that_may_have_changed_something_is_an_effect() {
        virtual_time::run(async || {
            let schema = "CREATE TABLE t (a UNIQUE); INSERT INTO t VALUES (1); CREATE TABLE log (a);
                CREATE TRIGGER divert BEFORE INSERT ON t WHEN NEW.a = 7
                BEGIN INSERT INTO log VALUES (7); SELECT RAISE(IGNORE); END";
            let cluster = Cluster::with_schema(2, schema).await;
            for (sql, is_effect) in [
                ("DELETE FROM t WHERE a = 2", false),
                ("INSERT OR IGNORE INTO t VALUES (1); SELECT 1; UPDATE t SET a = 0 WHERE false RETURNING a", false),
                ("INSERT INTO t VALUES (1)", false),
                ("DELETE FROM t WHERE a = 2; INSERT INTO log VALUES (2)", true),
                ("INSERT INTO t VALUES (7)", true),
                ("DROP TABLE IF EXISTS u; CREATE TABLE u (a)", true),
                ("ANALYZE", true),
            ] {
                for member in [1, 2] {
                    let (scope, db) = (CallScope::new(None), cluster.db(member));
                    drop(CallScope::enter(Some(scope.clone()), db.execute_batch(sql)).await);
                    assert_eq!(scope.is_misreported_by(503_u16.try_into().unwrap()), is_effect, "{sql} on {member}");
                }
            }
        });
    }
}
