//! Reads the cluster IPs and node ports allocated to services.

use std::collections::HashSet;

use microcluster::db::Consistency;
use microcluster::db::rusqlite::Row;

use super::Store;
use crate::wire::api_error::Result;

/// No other service has the address or a port of the one at the place `?1`, `?2`, `?3` with the body `?5`.
pub(super) const ADDRESSES_FREE: &str = "NOT EXISTS (
    SELECT 1 FROM apiserver_objects AS other
    WHERE other.resource = ?1 AND (other.namespace, other.name) <> (?2, ?3) AND (
      other.body ->> '$.spec.clusterIP' = nullif(?5 ->> '$.spec.clusterIP', 'None')
      OR EXISTS (
        SELECT 1 FROM json_each(json_insert(ifnull(other.body -> '$.spec.ports', '[]'), '$[#]',
          json_object('nodePort', other.body ->> '$.spec.healthCheckNodePort')))
        WHERE value ->> 'nodePort' IN (
          SELECT value ->> 'nodePort' FROM json_each(?5, '$.spec.ports')
          UNION ALL SELECT ?5 ->> '$.spec.healthCheckNodePort'))))";

impl Store {
    /// The addresses and the ports on nodes of all services but one.
    pub async fn service_addresses(&self, namespace: &str, except: &str) -> Result<(HashSet<String>, HashSet<u64>)> {
        let sql = "SELECT nullif(body ->> '$.spec.clusterIP', 'None'), port.value ->> 'nodePort', \
                   body ->> '$.spec.healthCheckNodePort' \
                   FROM apiserver_objects LEFT JOIN json_each(body, '$.spec.ports') AS port \
                   WHERE resource = 'services' AND (namespace, name) <> (?1, ?2)";
        let read = |row: &Row<'_>| Ok((row.get::<_, Option<String>>(0)?, [row.get::<_, Option<i64>>(1)?, row.get(2)?]));
        let rows = self.database.query(Consistency::Linearizable, sql, [namespace, except], read).await?;
        let ports = rows.iter().flat_map(|(_, ports)| *ports).filter_map(|port| u64::try_from(port?).ok()).collect();
        Ok((rows.into_iter().filter_map(|(address, _)| address).collect(), ports))
    }
}
