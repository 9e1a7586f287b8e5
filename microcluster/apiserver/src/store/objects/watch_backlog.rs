//! The changes that a watch has missed, once they have left the member's memory. The shared history would read those
//! of all kinds for each such watch, so one tenant's bulk writes would keep the others from catching up.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Weak};

use microcluster::db::Consistency;
use microcluster::db::rusqlite::{self, Connection, Row};
use parking_lot::Mutex;

use super::{LOST, ObjectEvent, Store};
use crate::kind::crd::DEFINITIONS;
use crate::wire::api_error::{ApiError, Result};

/// About how many bytes of changes a watch keeps.
const PAGE_BYTES: u64 = 256 << 10;

/// The kind, and the namespace and name if the watch has them.
pub(super) type Scope = (String, Option<String>, Option<String>);

/// The changes that a member's backlogs hold, by version. Watches that lag together share them, and so their
/// conversions. Otherwise each would call the webhook for each change, and they would never catch up.
#[derive(Clone, Debug, Default)]
pub(super) struct Loaded(Arc<Mutex<HashMap<i64, Weak<ObjectEvent>>>>);

pub(super) struct Backlog {
    scope: Scope,
    loaded: Loaded,
    /// The version up to which the watch has all changes.
    pub position: i64,
    page: Page,
}

#[derive(Default)]
struct Page {
    changes: VecDeque<Arc<ObjectEvent>>,
    /// The newest version of any kind, if the page has all changes up to there.
    end: Option<i64>,
}

impl Backlog {
    pub fn after(position: i64, scope: Scope, loaded: Loaded) -> Backlog {
        Backlog { scope, loaded, position, page: Page::default() }
    }

    /// The next change in the scope or of its kind's definition. Dropping the future loses nothing.
    pub async fn next(&mut self, store: &Store) -> Result<Option<Arc<ObjectEvent>>> {
        if self.page.changes.is_empty() && self.page.end.is_none() {
            let (scope, loaded, after) = (self.scope.clone(), self.loaded.clone(), self.position);
            let page =
                store.database.read(Consistency::Local, move |connection| loaded.page(connection, &scope, after));
            self.page = page.await?.ok_or_else(|| ApiError::expired(None))?;
        }
        let change = self.page.changes.pop_front();
        self.position = change.as_ref().map(|change| change.version as i64).or(self.page.end).unwrap_or(self.position);
        Ok(change)
    }
}

impl Loaded {
    /// `None` if the history has lost changes of the kind.
    fn page(&self, connection: &Connection, scope: &Scope, after: i64) -> rusqlite::Result<Option<Page>> {
        let (resource, namespace, name) = scope;
        if after < connection.query_row(LOST, [resource], |row| row.get(0))? {
            return Ok(None);
        }
        self.0.lock().retain(|_, change| change.strong_count() > 0);
        let newest: i64 = connection.query_row("SELECT max(version) FROM apiserver_changes", [], |row| row.get(0))?;
        let mut statement = connection.prepare_cached(
            "SELECT * FROM apiserver_changes WHERE version > ?1 AND (resource = ?5 AND name = ?2 \
             OR resource = ?2 AND namespace = ifnull(?3, namespace) AND name = ifnull(?4, name)) ORDER BY version",
        )?;
        let mut rows = statement.query((after, resource, namespace, name, DEFINITIONS))?;
        let (mut changes, mut bytes) = (VecDeque::new(), 0);
        while let Some(row) = rows.next()? {
            let change = self.change(row)?;
            bytes += change.bytes();
            changes.push_back(change);
            if bytes >= PAGE_BYTES {
                return Ok(Some(Page { changes, end: None }));
            }
        }
        Ok(Some(Page { changes, end: Some(newest.max(after)) }))
    }

    fn change(&self, row: &Row<'_>) -> rusqlite::Result<Arc<ObjectEvent>> {
        let (version, mut loaded) = (row.get("version")?, self.0.lock());
        if let Some(change) = loaded.get(&version).and_then(Weak::upgrade) {
            return Ok(change);
        }
        let change = Arc::new(ObjectEvent::read(row)?);
        loaded.insert(version, Arc::downgrade(&change));
        Ok(change)
    }
}
