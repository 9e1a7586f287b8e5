//! Validates the schema changes of a restricted client.
//!
//! SQLite resolves the names in a view, a trigger, a virtual table or a foreign key only when a statement uses it, and
//! that statement may be an admin's or the application's. So each such object must work with its author's permissions
//! at the end of the author's transaction. It must not name a missing table either, which a module could create later.

use rusqlite::Connection;

use super::catalog::{Catalog, CatalogKind, FEED_PREFIX, Object, SHADOW_TABLES, covers_whole_schema, is_reserved};
use super::denial::{Denial, require};
use crate::entry::{Permissions, TableAccess};
use crate::sql::{identifier, words};

/// Compiles a statement, with or without the client's restriction.
type Compile<'a> = &'a dyn Fn(&str, bool) -> Result<(), String>;

pub(super) struct DdlChange<'a> {
    pub permissions: &'a Permissions,
    pub before: &'a Catalog,
    pub after: &'a Catalog,
}

impl DdlChange<'_> {
    pub fn check(&self, connection: &Connection, compile: Compile<'_>) -> Result<(), Denial> {
        let DdlChange { permissions, before, after } = *self;
        // Renaming a table or a column also rewrites the objects that use it.
        for object in before.objects.difference(&after.objects) {
            require(before, permissions, &object.table, TableAccess::Schema)?;
        }
        for object in after.objects.difference(&before.objects).filter(|object| object.name != "sqlite_sequence") {
            require(after, permissions, &object.table, TableAccess::Schema)?;
            self.check_name(object)?;
            for (_, parent) in after.foreign_keys.iter().filter(|(child, _)| *child == object.name) {
                // The key can block or cascade from the writes of others to the parent.
                let is_new = !before.foreign_keys.contains(&(object.name.clone(), parent.clone()));
                if is_new {
                    require(after, permissions, parent, TableAccess::Write)
                        .map_err(|denial| format!("{denial} (referenced by {})", object.name))?;
                }
            }
            let mut sources = after.sources(&object.name).iter().filter(|_| object.kind == CatalogKind::Virtual);
            if let Some(source) = sources.find(|source| !after.tables.contains(*source)) {
                return Err(format!("permission denied: {} reads {source}, which is not a table", object.name));
            }
            self.uses(connection, object).iter().try_for_each(|sql| compile(sql, true)).map_err(|reason| {
                format!("{} must work with your permissions at the end of the transaction: {reason}", object.name)
            })?;
        }
        let dropped: Vec<&String> = before.tables.difference(&after.tables).collect();
        let kept = after.objects.intersection(&before.objects).filter(|_| !dropped.is_empty());
        for object in kept.filter(|object| !matches!(object.kind, CatalogKind::Table | CatalogKind::Index)) {
            if let Some(word) = words(&object.sql).iter().find(|word| dropped.contains(&&word.text))
                && self.uses(connection, object).iter().any(|sql| compile(sql, false).is_err())
            {
                let (name, table) = (&object.name, &word.text);
                return Err(format!("permission denied: {name} still uses {table}; drop both in one transaction"));
            }
        }
        Ok(())
    }

    /// Rejects a new name that the cluster, a module or a feed may need.
    fn check_name(&self, object: &Object) -> Result<(), Denial> {
        let name = object.name.as_str();
        let is_known = self.before.objects.iter().any(|known| known.kind == object.kind && known.name == name);
        // SQLite names the indexes of constraints itself.
        if is_known || object.sql.is_empty() {
            return Ok(());
        }
        if is_reserved(self.permissions, name) {
            return Err(format!("permission denied: the name {name} is reserved"));
        }
        // Tools name an index after its table, which may be `feed`. Unlike a table, it cannot receive a feed's changes.
        let is_exempt =
            matches!(object.kind, CatalogKind::Index | CatalogKind::Trigger) && covers_whole_schema(self.permissions);
        if name.starts_with(FEED_PREFIX)
            && !is_exempt
            && self.permissions.granted_by(&object.table, FEED_PREFIX) < TableAccess::Schema
        {
            return Err(format!(
                "permission denied for {name}: feeds use the prefix {FEED_PREFIX}, so the grant must spell it out"
            ));
        }
        // SQLite makes every table with such a name read-only.
        let shadows = SHADOW_TABLES.iter().map(|(suffix, _)| format!("{name}{suffix}"));
        shadows
            .filter(|table| object.kind == CatalogKind::Virtual && self.after.tables.contains(table))
            .try_for_each(|table| require(self.after, self.permissions, &table, TableAccess::Schema))
    }

    /// Statements that make SQLite resolve all names in `object`.
    fn uses(&self, connection: &Connection, object: &Object) -> Vec<String> {
        let select = |table: &String| format!("SELECT * FROM {}", identifier(table));
        match object.kind {
            CatalogKind::View => vec![select(&object.name)],
            CatalogKind::Virtual => self.after.sources(&object.name).iter().map(select).collect(),
            CatalogKind::Trigger => vec![firing(connection, object)],
            CatalogKind::Table | CatalogKind::Index => Vec::new(),
        }
    }
}

/// A statement that fires `trigger`, or that does not compile if nothing can.
fn firing(connection: &Connection, trigger: &Object) -> String {
    let (table, words) = (identifier(&trigger.table), words(&trigger.sql));
    let event = words.iter().position(|word| word.is("insert") || word.is("delete") || word.is("update"));
    let column = match &words[event.unwrap_or(words.len())..] {
        [event, ..] if event.is("insert") => return format!("INSERT INTO {table} DEFAULT VALUES"),
        [event, ..] if event.is("delete") => return format!("DELETE FROM {table}"),
        [_, of, column, ..] if of.is("of") => Ok(column.text.clone()),
        _ => connection.query_row(&format!("PRAGMA table_info({table})"), [], |first| first.get(1)),
    };
    match column {
        Ok(column) => format!("UPDATE {table} SET {} = NULL", identifier(&column)),
        Err(_) => format!("UPDATE {table}"),
    }
}
