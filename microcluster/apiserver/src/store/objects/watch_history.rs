//! Change streams for watches. One task per member reads each change once and shares it among all watches.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Weak};

use microcluster::axum::http::StatusCode;
use microcluster::changes::{Columns, FollowError, Follower, History, Kept};
use microcluster::db::Consistency;
use microcluster::db::rusqlite::{self, Connection, Row};
use parking_lot::Mutex;

use super::event_view::{EventView, ViewKey, Views};
use super::{LOST, Store};
use crate::kind::crd::{DEFINITIONS, Kind};
use crate::wire::api_error::{ApiError, Result};
use crate::wire::nesting_limit::readable;

/// One change of an object. All watches of a member share it.
#[derive(Debug)]
pub(crate) struct ObjectEvent {
    pub version: u64,
    pub resource: String,
    pub namespace: String,
    pub name: String,
    /// `None` for a deleted object.
    pub body: Option<String>,
    /// `None` for a new object.
    pub previous: Option<String>,
    /// The resource version of a stored previous object.
    pub previous_version: Option<u64>,
    /// The changed object is a definition, and describes its kind in another way than before.
    redefines: bool,
    views: Views,
}

/// The history of all kinds.
#[derive(Clone, Debug)]
pub(crate) struct ObjectHistory {
    /// The daemon runs it; see [`microcluster::Module::history`].
    pub recent: History<ObjectEvent>,
    loaded: Loaded,
}

pub(crate) fn history(kept: Kept) -> ObjectHistory {
    let carried = &["resource", "namespace", "name", "body", "previous_version", "previous"];
    let columns = Columns { table: "apiserver_changes", number: "version", time: "at", carried };
    let topics = |ObjectEvent { resource, namespace, name, .. }: &ObjectEvent| {
        vec![
            topic(resource, None, None),
            topic(resource, Some(namespace), None),
            topic(resource, Some(namespace), Some(name)),
        ]
    };
    ObjectHistory {
        recent: History::new(columns, kept, ObjectEvent::read).with_topics(topics),
        loaded: Loaded::default(),
    }
}

/// The topic of the changes of a kind, of a kind in a namespace, or of one object. Watches sleep through all others.
pub(crate) fn topic(resource: &str, namespace: Option<&str>, name: Option<&str>) -> String {
    match (namespace, name) {
        (Some(namespace), Some(name)) => format!("{resource}/{namespace}/{name}"),
        (Some(namespace), None) => format!("{resource}/{namespace}"),
        (None, _) => resource.to_owned(),
    }
}

/// Follows the changes with one of these [topics](topic), from the newest version on this member.
pub(crate) async fn follow_topics(
    store: &Store,
    history: &History<ObjectEvent>,
    topics: Vec<String>,
) -> Result<Follower<ObjectEvent>> {
    let version = store.version().await? as i64;
    history.follow_topics(&store.database, Some(version), topics).await.map_err(rejected)
}

impl ObjectEvent {
    pub(super) fn read(row: &Row<'_>) -> rusqlite::Result<ObjectEvent> {
        let version: i64 = row.get("version")?;
        let resource: String = row.get("resource")?;
        let text = |column: &str| -> rusqlite::Result<Option<String>> {
            Ok(row.get::<_, Option<String>>(column)?.map(readable))
        };
        let (body, previous) = (text("body")?, text("previous")?);
        let redefines = resource == DEFINITIONS && previous.is_some() && spec(&body) != spec(&previous);
        Ok(ObjectEvent {
            version: version as u64,
            resource,
            namespace: row.get("namespace")?,
            name: row.get("name")?,
            body,
            previous,
            previous_version: row.get::<_, Option<i64>>("previous_version")?.map(|version| version as u64),
            redefines,
            views: Views::default(),
        })
    }

    /// A change of an object that the application serves.
    pub fn computed(
        version: u64,
        resource: &str,
        (namespace, name): &(String, String),
        body: Option<String>,
        previous: Option<String>,
    ) -> ObjectEvent {
        let (resource, namespace, name) = (resource.to_owned(), namespace.clone(), name.clone());
        ObjectEvent {
            version,
            resource,
            namespace,
            name,
            body,
            previous,
            previous_version: None,
            redefines: false,
            views: Views::default(),
        }
    }

    /// About how much memory the change takes, without its views.
    pub fn bytes(&self) -> u64 {
        [&self.body, &self.previous].into_iter().flatten().map(|body| body.len() as u64).sum()
    }

    /// What the watches of an API version share of this change.
    pub fn view(&self, key: &ViewKey) -> Arc<EventView> {
        self.views.of(key)
    }
}

fn spec(definition: &Option<String>) -> Option<serde_json::Value> {
    let definition: serde_json::Value = serde_json::from_str(definition.as_ref()?).ok()?;
    definition.get("spec").cloned()
}

/// Follows the changes of one kind, as long as its definition stays the same.
pub(crate) struct StoredChanges {
    store: Store,
    history: ObjectHistory,
    kind: Arc<Kind>,
    scope: Scope,
    /// Replaces the follower while its changes are not in memory.
    backlog: Option<Backlog>,
    follower: Follower<ObjectEvent>,
}

impl StoredChanges {
    /// The changes after a version: of the whole kind, or only those in a namespace or of one object in it. Fails if
    /// the history has lost some of them.
    pub async fn after(
        store: Store,
        history: ObjectHistory,
        kind: Arc<Kind>,
        (namespace, name): (Option<&str>, Option<&str>),
        version: u64,
    ) -> Result<StoredChanges> {
        let scope = (kind.resource.clone(), namespace.map(Into::into), name.map(Into::into));
        let follower = follow(&store, &history.recent, &scope, version as i64).await?;
        Ok(StoredChanges { store, history, kind, scope, backlog: None, follower })
    }

    /// The next change. `None` if the kind is described in another way from now on, or is gone, or if this member
    /// cannot continue: the client can, from its last version. Dropping the future loses nothing.
    pub async fn next(&mut self) -> Option<Result<Arc<ObjectEvent>>> {
        loop {
            let change = match self.step().await {
                Ok(Some(change)) => change,
                Ok(None) => continue,
                Err(failure) => return (failure.code == StatusCode::GONE).then_some(Err(failure)),
            };
            if change.resource == self.kind.resource {
                return Some(Ok(change));
            }
            if change.redefines && change.name == self.kind.resource && change.version > self.kind.defined_at {
                return None;
            }
        }
    }

    /// The next change of the kind or of its definition. `None` after a switch between the follower and a backlog.
    async fn step(&mut self) -> Result<Option<Arc<ObjectEvent>>> {
        let Some(backlog) = &mut self.backlog else {
            let change = self.follower.next_in_memory().await.map_err(rejected)?;
            let backlog = || Backlog::after(self.follower.number(), self.scope.clone(), self.history.loaded.clone());
            self.backlog = change.is_none().then(backlog);
            return Ok(change);
        };
        let change = backlog.next(&self.store).await?;
        if change.is_none() {
            self.follower = Box::pin(follow(&self.store, &self.history.recent, &self.scope, backlog.position)).await?;
            self.backlog = None;
        }
        Ok(change)
    }

    /// The version up to which the caller has all changes.
    pub fn version(&self) -> u64 {
        self.backlog.as_ref().map_or_else(|| self.follower.number(), |backlog| backlog.position) as u64
    }
}

async fn follow(
    store: &Store,
    history: &History<ObjectEvent>,
    (resource, namespace, name): &Scope,
    version: i64,
) -> Result<Follower<ObjectEvent>> {
    let definition = topic(DEFINITIONS, Some(""), Some(resource));
    let topics = [topic(resource, namespace.as_deref(), name.as_deref()), definition];
    let mut after = version;
    loop {
        // No list has version 1, because the definition of its kind was a later write.
        if version <= 1 || version < store.lost(resource).await? {
            return Err(ApiError::expired(None));
        }
        match history.follow_topics(&store.database, Some(after), &topics).await {
            // Only changes of other kinds are gone, unless the history was shortened since the line above.
            Err(FollowError::TooLate { oldest, .. }) => after = oldest - 1,
            followed => return followed.map_err(rejected),
        }
    }
}

fn rejected(error: FollowError) -> ApiError {
    match error {
        FollowError::Database(error) => error.into(),
        _ => ApiError::expired(None),
    }
}

// The changes that a watch has missed, once they have left the member's memory. The shared history would read those
// of all kinds for each such watch, so one tenant's bulk writes would keep the others from catching up.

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
