//! Enforces namespace quotas across all members without a lock.
//!
//! A request reads the usage and a counter in one snapshot, and computes the headroom left after its write. The write
//! succeeds only if the counter has grown by no more than that headroom, and adds its own usage to the counter. Writes
//! far from a limit therefore do not conflict, and no write exceeds a limit.

use microcluster::db::rusqlite::{self, Connection};
use microcluster::db::{Consistency, Statement};
use serde_json::Value;

use super::{Freshness, Place, Store};
use crate::wire::api_error::Result;

/// The kind of quotas.
pub(crate) const QUOTAS: &str = "resourcequotas";

/// A text that changes with the limits of the namespace `?2`, and not with the status of its quotas.
const LIMITS: &str = "SELECT ifnull(group_concat(uid || ifnull(body -> '$.spec', '')), '') FROM apiserver_objects \
                      WHERE resource = 'resourcequotas' AND namespace = ?2";
/// The counter of the kind `?1` in the namespace `?2`.
const COUNTER: &str = "SELECT ifnull(max(total), 0) FROM apiserver_charges WHERE resource = ?1 AND namespace = ?2";
const OBJECTS: &str = "FROM apiserver_objects WHERE resource = ?1 AND namespace = ?2";

/// What a write takes from the quotas of its namespace. The default is that of a namespace without quotas.
#[derive(Clone, Debug, Default)]
pub(crate) struct Charge {
    /// The limits that the request has checked.
    limits: String,
    /// The largest value of the counter with which the write is within all limits.
    counter_max: i64,
    /// The largest share that the write takes of a limit.
    share: i64,
}

/// The objects of a namespace at one moment.
pub(crate) struct Snapshot<'a> {
    connection: &'a Connection,
    namespace: &'a str,
}

impl Store {
    /// Whether this member knows of a quota in the namespace.
    pub async fn has_quotas(&self, namespace: &str) -> Result<bool> {
        let (consistency, sql) = (self.reach(Freshness::Own).await?, format!("SELECT 1 {OBJECTS} LIMIT 1"));
        Ok(self.database.query_row(consistency, &sql, [QUOTAS, namespace], |_| Ok(())).await?.is_some())
    }

    /// Looks at the newest objects of a namespace.
    pub async fn measure<T: Send + 'static>(
        &self,
        namespace: &str,
        look: impl FnOnce(&Snapshot<'_>) -> rusqlite::Result<T> + Send + 'static,
    ) -> Result<T> {
        let namespace = namespace.to_owned();
        let read = move |connection: &Connection| look(&Snapshot { connection, namespace: &namespace });
        Ok(self.database.read(Consistency::Linearizable, read).await?)
    }

    /// Drops the counters of namespaces without quotas. A new quota has another uid, so no write trusts an old value.
    pub async fn forget_charges(&self) -> Result<()> {
        let unused = "FROM apiserver_charges WHERE namespace NOT IN \
                      (SELECT namespace FROM apiserver_objects WHERE resource = 'resourcequotas')";
        if self.database.query_row(Consistency::Local, &format!("SELECT 1 {unused}"), (), |_| Ok(())).await?.is_some() {
            self.database.batch(vec![Statement::new(format!("DELETE {unused}"))]).await?;
        }
        Ok(())
    }
}

impl Snapshot<'_> {
    /// The number of objects of a kind.
    pub fn count(&self, resource: &str) -> rusqlite::Result<i64> {
        self.value(&format!("SELECT count(*) {OBJECTS}"), resource)
    }

    /// Visits the objects of a kind.
    pub fn each(&self, resource: &str, mut visit: impl FnMut(Value)) -> rusqlite::Result<()> {
        let mut statement = self.connection.prepare_cached(&format!("SELECT body {OBJECTS}"))?;
        let mut rows = statement.query([resource, self.namespace])?;
        while let Some(row) = rows.next()? {
            visit(serde_json::from_str(row.get_ref(0)?.as_str()?).unwrap_or_default());
        }
        Ok(())
    }

    /// The charge of a write that takes `share` of a limit at most, and leaves `space` of each at least.
    pub fn charge(&self, resource: &str, share: i64, space: i64) -> rusqlite::Result<Charge> {
        let counter_max = self.value::<i64>(COUNTER, resource)?.saturating_add(space);
        Ok(Charge { limits: self.value(LIMITS, resource)?, counter_max, share })
    }

    fn value<T: rusqlite::types::FromSql>(&self, sql: &str, resource: &str) -> rusqlite::Result<T> {
        self.connection.prepare_cached(sql)?.query_row([resource, self.namespace], |row| row.get(0))
    }
}

/// What a charge adds to the condition of a statement with the place in `?1` to `?3`. `next` is the next parameter.
pub(super) fn condition(charge: Option<&Charge>, next: usize) -> String {
    charge.map_or_else(String::new, |_| format!(" AND ({LIMITS}) = ?{next} AND ({COUNTER}) <= ?{}", next + 1))
}

/// The write with the parameters of [`condition`], and the statement that adds its share to the counter.
pub(super) fn charged(write: Statement, place: Place<'_>, charge: Option<Charge>) -> Vec<Statement> {
    let Some(Charge { limits, counter_max, share }) = charge else { return vec![write] };
    let mut statements = vec![write.bind(limits).bind(counter_max)];
    if share > 0 {
        let sql = "INSERT INTO apiserver_charges SELECT ?1, ?2, ?3 WHERE changes() = 1 \
                   ON CONFLICT DO UPDATE SET total = total + excluded.total";
        statements.push(Statement::new(sql).bind(place.resource).bind(place.namespace).bind(share));
    }
    statements
}
