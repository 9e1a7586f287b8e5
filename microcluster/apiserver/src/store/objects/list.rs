//! Reads pages of objects at a single resource version.

use microcluster::MemoryReservation;
use microcluster::db::Consistency;
use microcluster::db::rusqlite::{self, Connection, named_params};

use super::{Freshness, LOST, Store, Stored, stored};
use crate::kind::selector::Selector;
use crate::wire::api_error::{ApiError, Result};
use crate::wire::{memory, offload};

/// The largest page: more objects, or more bytes, are read with further queries. Each list that is being sent keeps
/// one.
pub(super) const OBJECTS_MAX: usize = 500;
pub(crate) const BYTES_MAX: usize = 1 << 20;

/// The most objects that one read looks at. A selector can reject millions, which takes longer than a read may.
const SEEN_MAX: usize = 10_000;

/// Objects after this namespace and name come next.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Key {
    pub namespace: String,
    pub name: String,
}

/// Which objects a page has.
#[derive(Default)]
pub(crate) struct Query {
    pub resource: String,
    /// `None` for all namespaces, and an empty one for a kind without namespaces.
    pub namespace: Option<String>,
    pub selector: Selector,
    pub after: Option<Key>,
    /// The version to show; `None` for the present one.
    pub version: Option<u64>,
    pub limit: Option<usize>,
}

/// Objects in the order of their keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Page {
    /// The version of the whole list.
    pub version: u64,
    pub objects: Vec<Stored>,
    /// Whether there are objects after the last one.
    pub has_more: bool,
    /// How many objects come after the last one, without regard to selectors. Known where the limit of the query ends
    /// the page, and there are not many: a page costs the same, however many objects come after it.
    pub remaining: Option<u64>,
}

/// The most objects after a page that are counted.
pub(super) const COUNTED_MAX: usize = 1000;

/// The present objects.
const PRESENT: &str = "
    SELECT version, namespace, name, body FROM apiserver_objects
    WHERE resource = :resource AND version <= :version AND (namespace, name) > (:after_namespace, :after_name)
      AND (:name IS NULL OR name = :name)";
/// For older versions: what the first later change of each object has replaced.
const REPLACED: &str = "
    SELECT previous_version, namespace, name, previous FROM apiserver_changes
    WHERE version > :version AND resource = :resource AND previous_version <= :version
      AND (namespace, name) > (:after_namespace, :after_name) AND (:name IS NULL OR name = :name)";
/// Finds one object by its key. The conditions above alone read all objects of the kind.
const SINGLE: &str = "AND namespace = :after_namespace AND name = :name";

impl Query {
    /// The first page of the present objects that a selector accepts.
    pub fn new(resource: &str, namespace: Option<String>, selector: &Selector) -> Query {
        Query { resource: resource.into(), namespace, selector: selector.clone(), ..Query::default() }
    }
}

impl Page {
    /// The size of the objects.
    pub fn bytes(&self) -> usize {
        self.objects.iter().map(|object| object.body.len()).sum()
    }
}

impl Store {
    /// Reads objects and the version of the list.
    pub async fn list(&self, freshness: Freshness, query: Query) -> Result<Page> {
        let page = match self.computed(&query.resource) {
            Some(computed) => computed.objects.list(computed.state, &query).await?,
            None => self.stored(freshness, query).await?,
        };
        offload::announce(page.bytes()).await;
        // The objects are parsed one at a time.
        MemoryReservation::working_memory(2 * page.bytes())?;
        page.objects.iter().try_for_each(|object| memory::reserve_for_json(object.body.as_bytes()))?;
        Ok(page)
    }

    /// Reads until there is an object, or none is left.
    async fn stored(&self, freshness: Freshness, mut query: Query) -> Result<Page> {
        let mut consistency = self.reach(freshness).await?;
        loop {
            let read = self.database.read(consistency, move |connection| Ok((page(connection, &query)?, query)));
            let (part, same_query) = read.await?;
            let (page, rejected) = part.ok_or_else(|| ApiError::expired(None))?;
            let Some(rejected) = rejected else { return Ok(page) };
            query = Query { after: Some(rejected), version: Some(page.version), ..same_query };
            consistency = Consistency::Local;
        }
    }
}

/// A page, and the last object if the read has ended with none that the selectors accept. `None` if the history has
/// lost the version.
fn page(connection: &Connection, query: &Query) -> rusqlite::Result<Option<(Page, Option<Key>)>> {
    let newest: i64 = connection.query_row("SELECT max(version) FROM apiserver_changes", (), |row| row.get(0))?;
    let version = query.version.map_or(newest, |version| version as i64);
    if version < newest && version < connection.query_row(LOST, [&query.resource], |row| row.get(0))? {
        return Ok(None);
    }
    // Names are never empty, so this key is before all objects of the namespace.
    let start = || Key { namespace: query.namespace.clone().unwrap_or_default(), name: String::new() };
    let after = query.after.clone().unwrap_or_else(start);
    let single = if query.namespace.is_some() && query.selector.name.is_some() { SINGLE } else { "" };
    let replaced = if version < newest { format!("UNION ALL {REPLACED} {single}") } else { String::new() };
    let sql = format!("{PRESENT} {single} {replaced} ORDER BY 2, 3");
    let mut statement = connection.prepare_cached(&sql)?;
    let mut rows = statement.query(named_params! {
        ":resource": query.resource, ":version": version, ":name": query.selector.name,
        ":after_namespace": after.namespace, ":after_name": after.name,
    })?;
    let mut page = Page { version: version as u64, ..Page::default() };
    let (limit, mut bytes, mut seen) = (query.limit.unwrap_or(usize::MAX).min(OBJECTS_MAX), 0, 0);
    while let Some(row) = rows.next()? {
        let object = stored(row)?;
        if query.namespace.as_ref().is_some_and(|namespace| *namespace != object.namespace) {
            break;
        }
        seen += 1;
        if !query.selector.accepts(&object.body) {
            if seen < SEEN_MAX {
                continue;
            }
            if page.objects.is_empty() {
                return Ok(Some((page, Some(object.key()))));
            }
            page.has_more = true;
            break;
        }
        if page.objects.len() == limit || bytes > BYTES_MAX {
            page.has_more = true;
            break;
        }
        bytes += object.body.len();
        page.objects.push(object);
    }
    drop(rows);
    let is_at_limit = page.has_more && query.limit == Some(page.objects.len());
    if let (true, Some(last)) = (is_at_limit, page.objects.last()) {
        let rest = match query.namespace {
            Some(_) => "namespace = ?2 AND name > ?3",
            None => "(namespace, name) > (?2, ?3)",
        };
        let count =
            format!("SELECT count(*) FROM (SELECT 1 FROM apiserver_objects WHERE resource = ?1 AND {rest} LIMIT ?4)");
        let parameters = (&query.resource, &last.namespace, &last.name, COUNTED_MAX as i64 + 1);
        let remaining: i64 = connection.prepare_cached(&count)?.query_row(parameters, |row| row.get(0))?;
        // Objects that were deleted since the version of the list do not count.
        page.remaining = Some(remaining.max(1) as u64).filter(|remaining| *remaining <= COUNTED_MAX as u64);
    }
    Ok(Some((page, None)))
}
