//! Finds objects that an earlier release stored in another API version.

use microcluster::db::Consistency;

use super::owner_references::found;
use super::{Found, Key, Store};
use crate::wire::api_error::Result;

/// The most objects that are read at once.
const OBJECTS_MAX: u32 = 100;

impl Store {
    /// The next objects of a kind that are not stored in this version. `api_version` has the group too.
    pub async fn in_other_version(&self, resource: &str, api_version: &str, after: &Key) -> Result<Vec<Found>> {
        let sql = "SELECT version, namespace, name, body, resource, deleting FROM apiserver_objects \
                   WHERE resource = ?1 AND (namespace, name) > (?2, ?3) AND substr(body, 1, length(?4)) <> ?4 \
                   ORDER BY namespace, name LIMIT ?5";
        let beginning = format!(r#"{{"apiVersion":"{api_version}","#);
        let parameters = (resource, after.namespace.as_str(), after.name.as_str(), beginning, OBJECTS_MAX);
        Ok(self.database.query(Consistency::Local, sql, parameters, found).await?)
    }
}
