//! Reads the admission configuration objects, and reports which kinds have changed.

use microcluster::db::Consistency;
use microcluster::db::rusqlite::{self, Connection, Row};

use super::{Freshness, LAST_JUMP, Store, Stored, stored};
use crate::wire::api_error::Result;

/// The kinds in the list `?1`, which is JSON.
const OF_KINDS: &str = "FROM apiserver_objects WHERE resource IN (SELECT value FROM json_each(?1))";

impl Store {
    /// Whether there is a webhook, a bound policy or a quota.
    pub async fn has_admission_objects(&self) -> Result<bool> {
        let sql = "SELECT 1 FROM apiserver_objects WHERE resource IN ('resourcequotas', \
                   'mutatingadmissionpolicybindings.admissionregistration.k8s.io', \
                   'mutatingwebhookconfigurations.admissionregistration.k8s.io', \
                   'validatingadmissionpolicybindings.admissionregistration.k8s.io', \
                   'validatingwebhookconfigurations.admissionregistration.k8s.io') LIMIT 1";
        let consistency = self.reach(Freshness::Own).await?;
        Ok(self.database.query_row(consistency, sql, (), |_| Ok(())).await?.is_some())
    }

    /// The newest version and the number of the objects of some kinds, and the last jump. Each change alters one of the
    /// first two, and a restore the third.
    pub async fn stamp(&self, resources: &[&str]) -> Result<(i64, i64, i64)> {
        let consistency = self.reach(Freshness::Own).await?;
        let sql = format!("SELECT ifnull(max(version), 0), count(*), {LAST_JUMP} {OF_KINDS}");
        let list = serde_json::json!(resources).to_string();
        Ok(self.database.query_row(consistency, &sql, (list,), |row| row.try_into()).await?.unwrap_or_default())
    }

    /// All objects of some kinds, each with its kind, in the order of their names.
    pub async fn all_of(&self, resources: &[&str]) -> Result<Vec<(String, Stored)>> {
        let consistency = self.reach(Freshness::Own).await?;
        let sql = format!("SELECT version, namespace, name, body, resource {OF_KINDS} ORDER BY name");
        let list = serde_json::json!(resources).to_string();
        let read = |row: &Row<'_>| Ok((row.get(4)?, stored(row)?));
        Ok(self.database.query(consistency, &sql, (list,), read).await?)
    }

    /// The objects of a kind in these namespaces, each with its kind.
    pub async fn all_in(&self, resource: &str, namespaces: Vec<&str>) -> Result<Vec<(String, Stored)>> {
        let (consistency, list) = (self.reach(Freshness::Own).await?, serde_json::json!(namespaces).to_string());
        let sql = "SELECT version, namespace, name, body, resource FROM apiserver_objects \
                   WHERE resource = ?1 AND namespace IN (SELECT value FROM json_each(?2))";
        Ok(self.database.query(consistency, sql, [resource, &list], |row| Ok((row.get(4)?, stored(row)?))).await?)
    }

    /// The objects of a kind that contain a string, as of all acknowledged writes.
    pub async fn mentioning(&self, resource: &str, string: &str) -> Result<Vec<Stored>> {
        let sql = "SELECT version, namespace, name, body FROM apiserver_objects \
                   WHERE resource = ?1 AND instr(body, json_quote(?2)) > 0 ORDER BY namespace, name";
        Ok(self.database.query(Consistency::Linearizable, sql, [resource, string], stored).await?)
    }

    /// The objects of a kind that are being deleted, as this member has them.
    pub async fn deleting(&self, resource: &str) -> Result<Vec<Stored>> {
        let sql = "SELECT version, namespace, name, body FROM apiserver_objects WHERE resource = ?1 AND deleting = 1";
        Ok(self.database.query(Consistency::Local, sql, [resource], stored).await?)
    }

    /// The newest version, and the kinds and namespaces that have changed after a version. `None` in their place if the
    /// history has lost some of these changes.
    pub async fn changed_after(&self, version: i64) -> Result<(i64, Option<Vec<(String, String)>>)> {
        let read = move |connection: &Connection| {
            let sql = "SELECT (SELECT max(version) FROM apiserver_changes), max(version) FROM apiserver_changes_lost";
            let (newest, lost): (i64, Option<i64>) =
                connection.prepare_cached(sql)?.query_row((), |row| row.try_into())?;
            if version == 0 || lost.is_some_and(|lost| lost > version) {
                return Ok((newest, None));
            }
            let sql = "SELECT DISTINCT resource, iif(resource = 'namespaces', name, namespace) FROM apiserver_changes \
                       WHERE version > ?1 AND at NOT NULL";
            let mut statement = connection.prepare_cached(sql)?;
            let changed = statement.query_map([version], |row| row.try_into())?.collect::<rusqlite::Result<_>>()?;
            Ok((newest, Some(changed)))
        };
        Ok(self.database.read(Consistency::Local, read).await?)
    }
}
