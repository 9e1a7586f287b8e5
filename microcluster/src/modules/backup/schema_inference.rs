//! Compares a file that does not come from a cluster with the application's schema, and infers its version.
//!
//! It compares the names of columns, indexes, triggers and views with the schema after each migration. A file that
//! matches several versions is rejected. One that matches none counts as current if it has all current columns. If a
//! migration is a Rust function, no comparison is possible, and the operator must state the version.
//!
//! A file must also have the keys, `NOT NULL` constraints and defaults of an inferred version, because the application
//! relies on them. SQLite does not list `CHECK` constraints, so those are not compared.

use std::collections::BTreeSet;

use crate::db::rusqlite::{self, Connection};
use crate::db::{AsInternal, SchemaUpdate, created_tables};
use crate::modules::feeds::schema_alone;

/// How the operator or the application states a file's version.
const STATE_IT: &str = "state how many migrations it has, with --schema-version or the application's FileVersion";

/// The constraints of the ordinary tables. A primary key and a unique index both count as a key, and a column of the
/// primary key as `NOT NULL`. An `INTEGER PRIMARY KEY` is listed too, because it generates the IDs.
const CONSTRAINTS: &str = "
    WITH tables AS (SELECT lower(name) AS name FROM pragma_table_list WHERE schema = 'main' AND type = 'table')
    SELECT format('unique key %s (%s)', t.name, (
        SELECT group_concat(lower(ifnull(c.name, 'expression')), ', ' ORDER BY lower(c.name))
        FROM pragma_index_info(i.name) c))
    FROM tables t, pragma_index_list(t.name) i WHERE i.\"unique\"
    UNION SELECT format('INTEGER PRIMARY KEY %s.%s', t.name, lower(c.name)) FROM tables t, pragma_table_xinfo(t.name) c
    WHERE c.pk AND NOT EXISTS (SELECT 1 FROM pragma_index_list(t.name) WHERE origin = 'pk')
    UNION SELECT format('NOT NULL of %s.%s', t.name, lower(c.name)) FROM tables t, pragma_table_xinfo(t.name) c
    WHERE c.\"notnull\" OR c.pk
    UNION SELECT format('default of %s.%s', t.name, lower(c.name)) FROM tables t, pragma_table_xinfo(t.name) c
    WHERE upper(c.dflt_value) <> 'NULL'
    UNION SELECT format('foreign key %s.%s to %s', t.name, lower(k.\"from\"), lower(k.\"table\"))
    FROM tables t, pragma_foreign_key_list(t.name) k";

/// The names in a schema, in lower case.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Objects {
    /// Each as `table.column`.
    columns: BTreeSet<String>,
    /// Indexes, triggers, views and virtual tables, each as `type name`.
    others: BTreeSet<String>,
    /// See [`CONSTRAINTS`].
    constraints: BTreeSet<String>,
}

/// The schema after each number of migrations, starting with 0.
pub(super) struct Versions {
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
        Ok(Objects { columns: names(columns)?, others: names(others)?, constraints: names(CONSTRAINTS)? })
    }

    /// Whether the file has a module's tables. If only a cluster can run its migrations, the names in their SQL decide.
    pub fn has_module(&self, updates: &[SchemaUpdate]) -> Result<bool, String> {
        let versions = Versions::of(updates);
        let tables: Vec<_> =
            updates.iter().filter_map(|update| update.internal().text()).flat_map(created_tables).collect();
        let has = |name: &String| {
            let (column, other) = (format!("{name}."), format!(" {name}"));
            self.columns.iter().any(|own| own.starts_with(&column))
                || self.others.iter().any(|own| own.ends_with(&other))
        };
        match versions.at(versions.newest) {
            Some(schema) => self.has_tables_of(schema),
            None => Ok(tables.is_empty() || tables.iter().any(has)),
        }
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

impl Versions {
    pub fn of(updates: &[SchemaUpdate]) -> Versions {
        let mut schemas = vec![Objects::default()];
        if let Some(connection) = schema_alone(&[]) {
            schemas.extend(updates.iter().map_while(|update| {
                connection.execute_batch(update.internal().text()?).ok()?;
                Objects::of(&connection).ok()
            }));
        }
        Versions { schemas, newest: updates.len() as u64 }
    }

    /// Whether the file has the tables of the newest version. True if only a cluster can know them.
    fn has_newest(&self, file: &Objects) -> Result<bool, String> {
        self.at(self.newest).map_or(Ok(true), |schema| file.has_tables_of(schema))
    }

    /// Checks a stated version. The file may have more than that, because migrations can be idempotent.
    pub fn check(&self, file: &Objects, version: u64) -> Result<u64, String> {
        if version > self.newest {
            return Err(format!(
                "the file has schema version {version}, but the application has only {} migrations",
                self.newest
            ));
        }
        match self.at(version).and_then(|schema| schema.columns.difference(&file.columns).next()) {
            Some(column) => {
                Err(format!("the file has no column {column}, so it does not have schema version {version}"))
            }
            None => Ok(version),
        }
    }

    /// Finds the file's version, and checks that the file has its constraints. `current` is the cluster's version.
    pub fn infer(&self, file: &Objects, current: u64) -> Result<u64, String> {
        let version = self.fitting_version(file, current)?;
        match self.at(version).and_then(|schema| schema.constraints.difference(&file.constraints).next()) {
            Some(constraint) => Err(format!(
                "the file lacks the {constraint}, which the application relies on; load its rows into the \
                 application's tables with `microctl sql`, or accept its definitions with --schema-version {version}"
            )),
            None => Ok(version),
        }
    }

    /// Finds the one version whose objects the file has, ignoring objects that no migration creates.
    fn fitting_version(&self, file: &Objects, current: u64) -> Result<u64, String> {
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
        let mut fitting = self.versions_with(|schema| schema.columns == columns && schema.others == others);
        if fitting.is_empty() {
            fitting = self.versions_with(|schema| schema.columns == columns);
        }
        if fitting.is_empty() && has_newest? {
            let newest = self.at(self.newest).map(|schema| &schema.columns);
            fitting = self.versions_with(|schema| Some(&schema.columns) == newest);
        }
        match fitting[..] {
            [] => Err(no_tables()),
            [version] => Ok(version),
            [lowest, .., highest] => Err(ambiguous(lowest, highest)),
        }
    }

    /// Names the objects that the file lacks for its version.
    pub fn warnings(&self, file: &Objects, version: u64) -> Vec<String> {
        let Some(schema) = self.at(version) else { return Vec::new() };
        let missing = schema.others.difference(&file.others).chain(schema.constraints.difference(&file.constraints));
        missing.map(|name| format!("the file lacks the {name}, which schema version {version} has")).collect()
    }

    fn at(&self, version: u64) -> Option<&Objects> {
        self.schemas.get(usize::try_from(version).ok()?)
    }

    fn versions_with(&self, fits: impl Fn(&Objects) -> bool) -> Vec<u64> {
        (0_u64..).zip(&self.schemas).filter(|(_, schema)| fits(schema)).map(|(version, _)| version).collect()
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

    #[test]
    fn the_version_is_inferred_from_columns_and_indexes() {
        let versions = Versions::of(&SCHEMA.map(SchemaUpdate::from));
        assert_eq!(versions.infer(&at(0), 6), Err(no_tables()));
        assert_eq!(versions.infer(&at(1), 6), Err(ambiguous(1, 2)));
        assert_eq!(versions.infer(&at(3), 6), Ok(3));
        assert_eq!(versions.infer(&at(4), 6), Ok(4));
        assert_eq!(versions.infer(&at(5), 6), Err(ambiguous(5, 6)));
        let extended = Versions::of(&[SCHEMA[0], SCHEMA[3], SCHEMA[2], SCHEMA[5]].map(SchemaUpdate::from));
        assert_eq!(extended.infer(&at(3), 4), Err(ambiguous(3, 4)));
        let lacks = "the file has no column hosts.name, which the application needs".to_owned();
        assert_eq!(versions.infer(&file("CREATE TABLE Hosts (ZONE)"), 6), Err(lacks));
        assert_eq!(Versions::of(&[]).infer(&at(1), 0), Ok(0));
    }

    #[test]
    fn a_file_needs_the_constraints_of_an_inferred_version() {
        let table = "CREATE TABLE staff (id INTEGER PRIMARY KEY, name NOT NULL, role DEFAULT 'vet', \
                     boss REFERENCES staff, UNIQUE (name, boss))";
        let versions = Versions::of(&[table.into()]);
        for (dropped, lacking) in [
            (" PRIMARY KEY", "INTEGER PRIMARY KEY staff.id"),
            ("EGER", "INTEGER PRIMARY KEY staff.id"),
            (" NOT NULL", "NOT NULL of staff.name"),
            (" DEFAULT 'vet'", "default of staff.role"),
            (" REFERENCES staff", "foreign key staff.boss to staff"),
            (", UNIQUE (name, boss)", "unique key staff (boss, name)"),
        ] {
            let file = file(&table.replace(dropped, ""));
            let error = versions.infer(&file, 1).unwrap_err();
            assert!(error.starts_with(&format!("the file lacks the {lacking},")), "{error}");
            assert!(versions.warnings(&file, versions.check(&file, 1).unwrap())[0].contains(lacking));
        }
        let index = table.replace(", UNIQUE (name, boss))", "); CREATE UNIQUE INDEX own ON Staff (Boss, name)");
        assert_eq!(versions.infer(&file(&index), 1), Ok(1));
    }

    #[test]
    fn a_function_hides_the_versions_after_it() {
        let versions =
            Versions::of(&[SCHEMA[0].into(), SchemaUpdate::named_function("fill", |_| Ok(())), SCHEMA[2].into()]);
        assert_eq!(versions.infer(&at(1), 3), Err(ambiguous(1, 3)));
        assert_eq!(versions.check(&at(1), 2), Ok(2));
    }

    #[test]
    fn a_stated_version_is_checked() {
        let versions = Versions::of(&SCHEMA.map(SchemaUpdate::from));
        assert_eq!(
            versions.check(&at(6), 7),
            Err("the file has schema version 7, but the application has only 6 migrations".to_owned())
        );
        assert_eq!(
            versions.check(&at(2), 3),
            Err("the file has no column hosts.zone, so it does not have schema version 3".to_owned())
        );
        let warnings = versions.warnings(&at(4), versions.check(&at(4), 5).unwrap());
        assert_eq!(warnings, ["the file lacks the index by_zone, which schema version 5 has"]);
    }
}
