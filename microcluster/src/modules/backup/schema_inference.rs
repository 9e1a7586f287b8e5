//! Infers the schema version of a file that does not come from a cluster.
//!
//! It compares the file's columns with the schema after each migration. A file that matches several versions is
//! rejected, unless the migrations between them only create or drop indexes, views and triggers. One that matches none
//! counts as current if it has all current columns. If a migration is a Rust function, no comparison is possible, and
//! the operator must state the version.

use std::collections::BTreeSet;

use microcluster_client::sql::statements;
use microcluster_client::sql::tokens::begins_with;

use crate::db::rusqlite::{self, Connection};
use crate::db::{AsInternal, SchemaUpdate, created_tables};
use crate::membership::tables::empty_schema::schema_alone;

/// How the operator or the application states a file's version.
const STATE_IT: &str = "state how many migrations it has, with --schema-version or the application's FileVersion";

/// Whose definitions the restored tables get.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Definitions {
    /// The application's, from its migrations.
    Migrated,
    /// The file's, because the operator accepts them.
    Accepted,
    /// The file's, because the application has created them. So its indexes also tell its version.
    Original,
}

/// The names in a schema, in lower case.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Objects {
    /// Each as `table.column`.
    columns: BTreeSet<String>,
    /// Indexes, triggers, views and virtual tables, each as `type name`.
    others: BTreeSet<String>,
}

/// The schema after each number of migrations, starting with 0.
pub(super) struct Versions<'a> {
    updates: &'a [SchemaUpdate],
    /// Stops before the first migration that only a cluster can run.
    schemas: Vec<Objects>,
    newest: u64,
}

impl Objects {
    pub fn of(connection: &Connection) -> rusqlite::Result<Objects> {
        let names = |sql| -> rusqlite::Result<BTreeSet<String>> {
            connection.prepare_cached(sql)?.query_map([], |row| row.get(0))?.collect()
        };
        let columns = "SELECT lower(t.name || '.' || c.name) FROM pragma_table_list t, pragma_table_xinfo(t.name) c
                       WHERE t.schema = 'main' AND t.type = 'table' AND t.name NOT LIKE 'sqlite\\_%' ESCAPE '\\'";
        let others = "SELECT lower(type || ' ' || name) FROM sqlite_schema
                      WHERE sql NOT NULL AND (type <> 'table' OR rootpage = 0)";
        Ok(Objects { columns: names(columns)?, others: names(others)? })
    }

    /// Whether the file has a module's tables. If only a cluster can run its migrations, the names in their SQL decide.
    pub fn has_module(&self, updates: &[SchemaUpdate]) -> Result<bool, String> {
        let versions = Versions::of(updates, &[]);
        versions
            .at(versions.newest)
            .map_or_else(|| Ok(self.has_any_table(updates)), |schema| self.has_tables_of(schema))
    }

    /// Whether the file has a table or view that these migrations name, or they name none.
    pub fn has_any_table(&self, updates: &[SchemaUpdate]) -> bool {
        let has = |name: &String| {
            let (column, other) = (format!("{name}."), format!(" {name}"));
            self.columns.iter().any(|own| own.starts_with(&column))
                || self.others.iter().any(|own| own.ends_with(&other))
        };
        let tables = named_tables(updates);
        tables.is_empty() || tables.iter().any(has)
    }

    /// Whether the file has the tables of a schema: either all their columns or none.
    fn has_tables_of(&self, schema: &Objects) -> Result<bool, String> {
        match schema.columns.difference(&self.columns).next() {
            None => Ok(true),
            Some(_) if schema.columns.is_disjoint(&self.columns) => Ok(false),
            Some(column) => Err(format!("the file has no column {column}, which the application needs")),
        }
    }
}

/// The tables and views that the SQL of these migrations creates, in lower case.
pub(super) fn named_tables(updates: &[SchemaUpdate]) -> BTreeSet<String> {
    updates.iter().filter_map(|update| update.internal().text()).flat_map(created_tables).collect()
}

impl<'a> Versions<'a> {
    /// `feeds` are the tables of the feeds. A migration may create one, but no dump has it.
    pub fn of(updates: &'a [SchemaUpdate], feeds: &[String]) -> Versions<'a> {
        let mut schemas = vec![Objects::default()];
        if let Some(connection) = schema_alone(&[]) {
            schemas.extend(updates.iter().map_while(|update| {
                connection.execute_batch(update.internal().text()?).ok()?;
                let mut objects = Objects::of(&connection).ok()?;
                let is_of_feed = |column: &str| {
                    column.split_once('.').is_some_and(|(table, _)| feeds.iter().any(|feed| feed == table))
                };
                objects.columns.retain(|column| !is_of_feed(column));
                Some(objects)
            }));
        }
        Versions { updates, schemas, newest: updates.len() as u64 }
    }

    /// The indexes, views and triggers of all versions, each as `type name`.
    pub fn others(&self) -> BTreeSet<String> {
        self.schemas.iter().flat_map(|schema| schema.others.iter().cloned()).collect()
    }

    /// Whether the file has the tables of the newest version. True if only a cluster can know them.
    fn has_newest(&self, file: &Objects) -> Result<bool, String> {
        self.at(self.newest).map_or(Ok(true), |schema| file.has_tables_of(schema))
    }

    /// Checks a stated or recorded version. The file may have more than that, because migrations can be idempotent.
    pub fn check(&self, file: &Objects, version: u64, definitions: Definitions) -> Result<u64, String> {
        if version > self.newest {
            return Err(format!(
                "the file has schema version {version}, but the application has only {} migrations",
                self.newest
            ));
        }
        match self.at(version).and_then(|schema| schema.columns.difference(&file.columns).next()) {
            Some(column) if definitions != Definitions::Accepted => {
                Err(format!("the file has no column {column}, so it does not have schema version {version}"))
            }
            _ => Ok(version),
        }
    }

    /// Finds the file's version, ignoring objects that no migration creates. `current` is the cluster's version.
    pub fn infer(&self, file: &Objects, current: u64, definitions: Definitions) -> Result<u64, String> {
        let has_newest = self.has_newest(file);
        if self.at(self.newest).is_none() {
            // The file may also be at the last version that is known here.
            let lowest = self.schemas.len() as u64 - 1;
            return if current <= lowest { Ok(current) } else { Err(ambiguous(lowest, current)) };
        }
        let known = |names: fn(&Objects) -> &BTreeSet<String>| -> BTreeSet<String> {
            let is_known = |name: &&String| self.schemas.iter().any(|schema| names(schema).contains(*name));
            names(file).iter().filter(is_known).cloned().collect()
        };
        let (columns, others) = (known(|schema| &schema.columns), known(|schema| &schema.others));
        if columns.is_empty() && has_newest != Ok(true) {
            return Err(no_tables());
        }
        let mut fitting = self.versions_with(|schema| schema.columns == columns);
        if fitting.is_empty() && has_newest? {
            let newest = self.at(self.newest).map(|schema| &schema.columns);
            fitting = self.versions_with(|schema| Some(&schema.columns) == newest);
        }
        let has_same_others = |version: &u64| self.at(*version).is_some_and(|schema| schema.others == others);
        if definitions == Definitions::Original && fitting.iter().any(has_same_others) {
            fitting.retain(has_same_others);
        }
        match fitting[..] {
            [] => Err(no_tables()),
            [version] => Ok(version),
            [lowest, .., highest] if !self.leave_rows_alone(lowest, highest) => Err(ambiguous(lowest, highest)),
            [.., highest] if definitions == Definitions::Migrated => Ok(highest),
            [lowest, .., highest] => {
                fitting.iter().copied().rfind(has_same_others).ok_or_else(|| ambiguous(lowest, highest))
            }
        }
    }

    /// Whether the migrations between two versions only create or drop indexes, views and triggers.
    fn leave_rows_alone(&self, lowest: u64, highest: u64) -> bool {
        let is_harmless = |sql: &str| {
            let mut starts = ["CREATE", "DROP"]
                .into_iter()
                .flat_map(|verb| ["INDEX", "UNIQUE", "VIEW", "TRIGGER"].map(|kind| [verb, kind]));
            starts.any(|start| begins_with(sql, &start))
        };
        let mut between = (1_u64..).zip(self.updates).filter(|(version, _)| (lowest + 1..=highest).contains(version));
        between.all(|(_, update)| {
            update.internal().text().is_some_and(|text| statements(text).all(|it| is_harmless(it.text)))
        })
    }

    fn at(&self, version: u64) -> Option<&Objects> {
        self.schemas.get(usize::try_from(version).ok()?)
    }

    fn versions_with(&self, fits: impl Fn(&Objects) -> bool) -> Vec<u64> {
        // No file has a version in the middle of a squash.
        let exist = std::iter::once(true).chain(self.updates.iter().map(|update| !update.internal().is_placeholder()));
        let versions = (0_u64..).zip(self.schemas.iter().zip(exist));
        versions.filter(|(_, (schema, exists))| *exists && fits(schema)).map(|(version, _)| version).collect()
    }
}

fn ambiguous(lowest: u64, highest: u64) -> String {
    format!("the file could have any schema version from {lowest} to {highest}; {STATE_IT}")
}

fn no_tables() -> String {
    "the file has none of the tables that the application needs".to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SCHEMA: [&str; 6] = [
        "CREATE TABLE hosts (name, old)",
        "UPDATE hosts SET name = lower(name)",
        "ALTER TABLE hosts ADD COLUMN zone",
        "ALTER TABLE hosts DROP COLUMN old",
        "CREATE INDEX by_zone ON hosts (zone)",
        "UPDATE hosts SET zone = 'east'",
    ];

    fn file(sql: &str) -> Objects {
        let connection = Connection::open_in_memory().unwrap();
        connection.execute_batch(&format!("CREATE TABLE unrelated (a); {sql}")).unwrap();
        Objects::of(&connection).unwrap()
    }

    fn at(version: usize) -> Objects {
        file(&SCHEMA[..version].join(";"))
    }

    fn infer(schema: &[&str], file: &Objects, definitions: Definitions) -> Result<u64, String> {
        let updates: Vec<SchemaUpdate> = schema.iter().map(|sql| SchemaUpdate::sql(*sql)).collect();
        Versions::of(&updates, &[]).infer(file, schema.len() as u64, definitions)
    }

    #[test]
    fn the_version_is_inferred_from_columns() {
        let foreign = |file: &Objects| infer(&SCHEMA, file, Definitions::Migrated);
        assert_eq!(foreign(&at(0)), Err(no_tables()));
        assert_eq!(foreign(&at(1)), Err(ambiguous(1, 2)));
        assert_eq!(foreign(&at(3)), Ok(3));
        // An export of version 6 without its index would look the same.
        assert_eq!(foreign(&at(4)), Err(ambiguous(4, 6)));
        let lacks = "the file has no column hosts.name, which the application needs".to_owned();
        assert_eq!(foreign(&file("CREATE TABLE Hosts (ZONE)")), Err(lacks));
        let extended = [SCHEMA[0], SCHEMA[3], SCHEMA[2], SCHEMA[5]];
        assert_eq!(infer(&extended, &at(3), Definitions::Migrated), Err(ambiguous(3, 4)));
        assert_eq!(infer(&[], &at(1), Definitions::Migrated), Ok(0));
    }

    #[test]
    fn indexes_decide_only_for_a_file_that_keeps_its_definitions() {
        assert_eq!(infer(&SCHEMA[..5], &at(4), Definitions::Migrated), Ok(5));
        assert_eq!(infer(&SCHEMA[..5], &at(4), Definitions::Accepted), Ok(4));
        assert_eq!(infer(&SCHEMA, &at(4), Definitions::Accepted), Err(ambiguous(4, 6)));
        assert_eq!(infer(&SCHEMA, &at(4), Definitions::Original), Ok(4));
        assert_eq!(infer(&SCHEMA, &at(5), Definitions::Original), Err(ambiguous(5, 6)));
    }

    #[test]
    fn a_function_hides_the_versions_after_it() {
        let updates = [SCHEMA[0].into(), SchemaUpdate::named_function("fill", |_| Ok(())), SCHEMA[2].into()];
        let versions = Versions::of(&updates, &[]);
        assert_eq!(versions.infer(&at(1), 3, Definitions::Migrated), Err(ambiguous(1, 3)));
        assert_eq!(versions.check(&at(1), 2, Definitions::Migrated), Ok(2));
    }

    #[test]
    fn a_stated_version_is_checked() {
        let updates = SCHEMA.map(SchemaUpdate::from);
        let versions = Versions::of(&updates, &[]);
        assert_eq!(
            versions.check(&at(6), 7, Definitions::Accepted),
            Err("the file has schema version 7, but the application has only 6 migrations".to_owned())
        );
        assert_eq!(
            versions.check(&at(2), 3, Definitions::Migrated),
            Err("the file has no column hosts.zone, so it does not have schema version 3".to_owned())
        );
        assert_eq!(versions.check(&at(2), 3, Definitions::Accepted), Ok(3));
    }
}
