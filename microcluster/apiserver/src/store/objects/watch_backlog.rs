//! The changes that a resuming watch has missed, if they may have left the member's memory. The shared history would
//! read those of all kinds for each such watch, so one tenant's bulk writes would keep the others from catching up.

use std::collections::VecDeque;
use std::sync::Arc;

use microcluster::db::Consistency;
use microcluster::db::rusqlite::{self, Connection};

use super::{LOST, ObjectEvent, Store};
use crate::kind::crd::DEFINITIONS;
use crate::wire::api_error::{ApiError, Result};

/// Half of what the history keeps in memory. Up to there, watches share its changes and their views.
const SHARED_CHANGES: i64 = 2_048;
const SHARED_BYTES: i64 = 4 << 20;
/// About how many bytes of changes a watch keeps.
const PAGE_BYTES: u64 = 256 << 10;

pub(super) struct Backlog {
    /// The kind, and the namespace and name if the watch has them.
    place: (String, Option<String>, Option<String>),
    /// The version up to which the watch has all changes.
    pub position: i64,
    pub end: i64,
    page: VecDeque<Arc<ObjectEvent>>,
}

impl Backlog {
    /// `None` if the changes after `version` are few, or if the version is none of this server's.
    pub async fn after(
        store: &Store,
        resource: &str,
        (namespace, name): (Option<&str>, Option<&str>),
        version: u64,
    ) -> Result<Option<Backlog>> {
        let sql = "SELECT count(*), (SELECT max(version) FROM apiserver_changes) FROM ( \
                       SELECT ifnull(octet_length(body), 0) + ifnull(octet_length(previous), 0) AS bytes \
                       FROM apiserver_changes WHERE version > ?1 LIMIT ?2) \
                   HAVING ?1 > 1 AND (count(*) = ?2 OR sum(bytes) > ?3)";
        let (position, place) = (version as i64, (resource.into(), namespace.map(Into::into), name.map(Into::into)));
        let limits = (position, SHARED_CHANGES, SHARED_BYTES);
        let end = store.database.query_row(Consistency::Local, sql, limits, |row| row.get(1)).await?;
        Ok(end.map(|end| Backlog { place, position, end, page: VecDeque::new() }))
    }

    /// The next change of the place or of its kind's definition. Dropping the future loses nothing.
    pub async fn next(&mut self, store: &Store) -> Result<Option<Arc<ObjectEvent>>> {
        if self.page.is_empty() {
            let (place, range) = (self.place.clone(), (self.position, self.end));
            let page = store.database.read(Consistency::Local, move |connection| page(connection, &place, range));
            self.page = page.await?.ok_or_else(|| ApiError::expired(None))?;
        }
        Ok(self.page.pop_front().inspect(|change| self.position = change.version as i64))
    }
}

/// `None` if the history has lost changes of the range.
fn page(
    connection: &Connection,
    (resource, namespace, name): &(String, Option<String>, Option<String>),
    (after, end): (i64, i64),
) -> rusqlite::Result<Option<VecDeque<Arc<ObjectEvent>>>> {
    if after < connection.query_row(LOST, [resource], |row| row.get(0))? {
        return Ok(None);
    }
    let mut statement = connection.prepare_cached(
        "SELECT * FROM apiserver_changes WHERE version > ?1 AND version <= ?2 AND (resource = ?6 AND name = ?3 \
         OR resource = ?3 AND namespace = ifnull(?4, namespace) AND name = ifnull(?5, name)) ORDER BY version",
    )?;
    let (mut rows, mut page, mut bytes) =
        (statement.query((after, end, resource, namespace, name, DEFINITIONS))?, VecDeque::new(), 0);
    while bytes < PAGE_BYTES
        && let Some(row) = rows.next()?
    {
        let change = ObjectEvent::read(row)?;
        bytes += change.bytes();
        page.push_back(Arc::new(change));
    }
    Ok(Some(page))
}
