//! A snapshot of the schema for the authorizer, which cannot run queries, and the access that permissions give to each
//! of its tables. All names are in lower case.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::LazyLock;

use rusqlite::Connection;

use super::{BOOKKEEPING_PREFIX, is_cluster_table};
use crate::entry::{Permissions, TableAccess};
use crate::sql::{contains, implicitly_joined, virtual_table_sources, words};

/// The changes of the feed `x` are in the table `feed_x`. The names of its other objects start with `feed_x:`.
pub(super) const FEED_PREFIX: &str = "feed_";
/// The end of the name of the table in which a feed notes replaced rows.
pub(super) const FEED_NOTES_SUFFIX: &str = ":replaced";
/// The suffixes of FTS5's shadow tables, each with the start of its columns.
pub(crate) const SHADOW_TABLES: [(&str, &str); 5] = [
    ("_data", "(id INTEGER PRIMARY KEY, block BLOB)"),
    ("_idx", "(segid, term, pgno,"),
    ("_content", "(id INTEGER PRIMARY KEY, c0"),
    ("_docsize", "(id INTEGER PRIMARY KEY, sz BLOB"),
    ("_config", "(k PRIMARY KEY, v)"),
];
const SCHEMA_TABLES: [&str; 4] = ["sqlite_master", "sqlite_schema", "sqlite_temp_master", "sqlite_temp_schema"];
const JSON_TABLES: [&str; 4] = ["json_each", "json_tree", "jsonb_each", "jsonb_tree"];

/// A row of `sqlite_schema`.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Object {
    pub kind: CatalogKind,
    pub name: String,
    /// The table or view that it is, or belongs to.
    pub table: String,
    pub sql: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum CatalogKind {
    Table,
    Virtual,
    View,
    Index,
    Trigger,
}

#[derive(Debug, Default)]
pub(super) struct Catalog {
    pub version: i64,
    pub objects: BTreeSet<Object>,
    /// The names of all tables and views.
    pub tables: HashSet<String>,
    /// Each foreign key's child and parent table.
    pub foreign_keys: Vec<(String, String)>,
    /// The full-text table of each shadow table.
    owners: HashMap<String, String>,
    /// The tables whose data a table exposes without the authorizer being asked: those of a feed, of an implicit join
    /// in a view, and of a virtual table, which caches its own statements. `None` if they are unknown.
    sources: HashMap<String, Option<Vec<String>>>,
    /// The tables of the implicit joins in each view and trigger.
    pub joined: HashMap<String, Vec<String>>,
}

impl Catalog {
    pub fn version(connection: &Connection) -> rusqlite::Result<i64> {
        // A cached statement bypasses the authorizer, so no client may be able to send the same text.
        static SQL: LazyLock<String> =
            LazyLock::new(|| format!("/*{:032x}*/PRAGMA schema_version", rand::random::<u128>()));
        connection.prepare_cached(&SQL)?.query_row([], |row| row.get(0))
    }

    pub fn load(connection: &Connection) -> rusqlite::Result<Catalog> {
        let mut catalog = Catalog { version: Catalog::version(connection)?, ..Catalog::default() };
        let sql = "SELECT type, rootpage IS 0, name, tbl_name, ifnull(sql, '') FROM sqlite_schema";
        let object = |row: &rusqlite::Row<'_>| {
            let text = |index| row.get_ref(index).map(|value| String::from_utf8_lossy(value.as_bytes().unwrap_or(&[])));
            let kind = match (&*text(0)?, row.get(1)?) {
                ("table", true) => CatalogKind::Virtual,
                ("table", false) => CatalogKind::Table,
                ("view", _) => CatalogKind::View,
                ("index", _) => CatalogKind::Index,
                _ => CatalogKind::Trigger,
            };
            let (name, table) = (text(2)?.to_ascii_lowercase(), text(3)?.to_ascii_lowercase());
            Ok(Object { kind, name, table, sql: text(4)?.into_owned() })
        };
        let objects: BTreeSet<Object> = connection.prepare(sql)?.query_map([], object)?.collect::<Result<_, _>>()?;
        catalog.tables = objects.iter().map(|object| object.table.clone()).collect();
        let virtual_tables: HashSet<&str> = objects
            .iter()
            .filter(|object| object.kind == CatalogKind::Virtual)
            .map(|object| object.name.as_str())
            .collect();
        for object in &objects {
            match object.kind {
                CatalogKind::Table => catalog.add_table(connection, object, &virtual_tables)?,
                CatalogKind::Virtual => {
                    let words = words(&object.sql);
                    let sources =
                        virtual_table_sources(&words).map(|names| names.into_iter().map(Into::into).collect());
                    catalog.sources.insert(object.name.clone(), sources);
                }
                CatalogKind::View | CatalogKind::Trigger => catalog.add_view_or_trigger(object),
                CatalogKind::Index => {}
            }
        }
        for table in virtual_tables {
            catalog.add_sources_behind_views(table, &objects);
        }
        catalog.objects = objects;
        Ok(catalog)
    }

    /// A virtual table that reads a view also exposes every table that the view may name.
    fn add_sources_behind_views(&mut self, table: &str, objects: &BTreeSet<Object>) {
        let Some(Some(mut sources)) = self.sources.get(table).cloned() else { return };
        let mut next = 0;
        while let Some(source) = sources.get(next) {
            let view = objects.iter().find(|object| object.kind == CatalogKind::View && object.name == *source);
            for word in view.iter().flat_map(|view| words(&view.sql)) {
                if self.is_table(&word.text) && !sources.contains(&word.text) {
                    sources.push(word.text);
                }
            }
            next += 1;
        }
        self.sources.insert(table.to_owned(), Some(sources));
    }

    fn add_table(&mut self, connection: &Connection, table: &Object, owners: &HashSet<&str>) -> rusqlite::Result<()> {
        if contains(&table.sql, "REFERENCES") {
            connection.pragma(None, "foreign_key_list", table.name.as_str(), |key| {
                self.foreign_keys.push((table.name.clone(), key.get::<_, String>(2)?.to_ascii_lowercase()));
                Ok(())
            })?;
        }
        // SQLite itself goes by the name alone, and would take `orders_content` for a part of any index `orders`.
        for (suffix, columns) in SHADOW_TABLES {
            if let Some(owner) = table.name.strip_suffix(suffix).filter(|owner| owners.contains(owner))
                && table.sql.contains(columns)
            {
                self.owners.insert(table.name.clone(), owner.to_owned());
            }
        }
        // A feed without triggers was removed, and its changes may be of any table.
        if let Some(feed) = feed_of(&table.name) {
            self.sources.entry(feed.to_owned()).or_insert(None);
        }
        Ok(())
    }

    fn add_view_or_trigger(&mut self, object: &Object) {
        if let Some(feed) = feed_of(&object.name) {
            self.sources.entry(feed.to_owned()).or_default().get_or_insert_default().push(object.table.clone());
        } else if may_join_implicitly(&object.sql) {
            let words = words(&object.sql);
            let tables = implicitly_joined(&words).into_iter().filter(|name| self.is_table(name));
            let tables: Vec<String> = tables.map(Into::into).collect();
            self.joined.entry(object.name.clone()).or_default().extend(tables.iter().cloned());
            if object.kind == CatalogKind::View {
                self.sources.insert(object.name.clone(), Some(tables));
            }
        }
    }

    /// Whether `name` can be a table or view, as opposed to a common table expression.
    pub fn is_table(&self, name: &str) -> bool {
        self.tables.contains(name) || is_of_sqlite(name)
    }

    /// Whether `table` holds the changes of a feed.
    pub fn is_feed(&self, table: &str) -> bool {
        table.starts_with(FEED_PREFIX) && self.tables.contains(&format!("{table}{FEED_NOTES_SUFFIX}"))
    }

    /// The tables that the virtual table `table` reads.
    pub fn sources(&self, table: &str) -> &[String] {
        self.sources.get(table).and_then(Option::as_deref).unwrap_or_default()
    }

    /// What `permissions` allow with `table`, which need not exist.
    pub fn access(&self, permissions: &Permissions, table: &str) -> TableAccess {
        let (mut pending, mut seen) = (vec![table], HashSet::new());
        while let Some(next) = pending.pop() {
            if self.own_access(permissions, next) == TableAccess::None {
                return TableAccess::None;
            }
            match self.sources.get(self.owner(next)) {
                Some(Some(sources)) => {
                    pending.extend(sources.iter().map(String::as_str).filter(|new| seen.insert(*new)))
                }
                Some(None) => return TableAccess::None,
                None => {}
            }
        }
        self.own_access(permissions, table)
    }

    fn own_access(&self, permissions: &Permissions, table: &str) -> TableAccess {
        let owner = self.owner(table);
        if is_schema_table(table) || JSON_TABLES.contains(&table) || table.starts_with("pragma_") {
            TableAccess::Read
        } else if is_reserved(permissions, table) || is_reserved(permissions, owner) {
            TableAccess::None
        } else if self.is_feed(table) {
            permissions.granted(table).min(TableAccess::Read)
        } else {
            permissions.granted(owner).min(permissions.limit(owner))
        }
    }

    /// The full-text table that `table` is a part of, or else `table`.
    pub fn owner<'a>(&'a self, table: &'a str) -> &'a str {
        self.owners.get(table).map_or(table, String::as_str)
    }
}

/// Whether no grant covers this name, which is in lower case.
pub fn is_reserved(permissions: &Permissions, name: &str) -> bool {
    is_cluster_table(name)
        || name.starts_with(BOOKKEEPING_PREFIX)
        || is_of_sqlite(name)
        || feed_of(name).is_some()
        || permissions.is_private(name)
}

/// Whether `permissions` allow to change the schema of all the application's tables.
pub(crate) fn covers_whole_schema(permissions: &Permissions) -> bool {
    // Only the pattern `*` matches the empty name.
    permissions.granted("") == TableAccess::Schema
}

/// The names of the tables and views that `permissions` allow to read, and those of the others that a grant could
/// cover. Both omit the tables of feeds.
pub(crate) fn readable_tables(
    connection: &Connection,
    permissions: Option<&Permissions>,
) -> rusqlite::Result<(HashSet<String>, BTreeSet<String>)> {
    let catalog = Catalog::load(connection)?;
    let (mut readable, mut withheld) = (HashSet::new(), BTreeSet::new());
    for table in catalog.tables.iter().filter(|table| !catalog.is_feed(feed_of(table).unwrap_or(table))) {
        match permissions.filter(|permissions| catalog.access(permissions, table) < TableAccess::Read) {
            None => readable.insert(table.clone()),
            Some(permissions) if is_reserved(permissions, table) => continue,
            Some(_) => withheld.insert(catalog.owner(table).to_owned()),
        };
    }
    Ok((readable, withheld))
}

/// The table with the changes of the feed to which this trigger or table of notes belongs.
pub(crate) fn feed_of(name: &str) -> Option<&str> {
    name.split_once(':').map(|(feed, _)| feed).filter(|feed| feed.starts_with(FEED_PREFIX))
}

pub(super) fn is_schema_table(table: &str) -> bool {
    SCHEMA_TABLES.contains(&table)
}

pub(super) fn may_join_implicitly(sql: &str) -> bool {
    contains(sql, "USING") || contains(sql, "NATURAL")
}

/// The schema, the counters, the statistics and the views of the file.
fn is_of_sqlite(name: &str) -> bool {
    name.starts_with("sqlite_") || name == "dbstat"
}
