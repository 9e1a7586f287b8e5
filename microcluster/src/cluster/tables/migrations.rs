//! `core_cluster_migrations`: the checksums of the applied migrations. A migration is known by its position, so one
//! that has moved in a release's list would run twice, and the one in its place would never run.
//!
//! Each upgrade records its leader's list in its own log entry. A position keeps its earlier checksums too, so that a
//! migration is recognised with and without an edit.

use std::collections::{BTreeMap, BTreeSet};

use rusqlite::Connection;
use sha2::{Digest, Sha256};

use crate::db::{AsInternal, JournalReport, Level, ModuleSchemas, SchemaUpdate, level};

/// The checksum prefix of a function migration. The function's name follows, if it has one.
const FUNCTION: &str = "function:";

/// The checksums of this release's migrations by module. The application's own have the empty name. A migration has
/// none if its driver records it.
pub struct MigrationChecksums(BTreeMap<String, Vec<Option<String>>>);

/// The checksums of one list by the migration's number.
type Recorded = BTreeMap<u32, BTreeSet<String>>;

impl MigrationChecksums {
    pub fn new(application: &[SchemaUpdate], modules: &ModuleSchemas) -> Self {
        let modules = modules.iter().map(|(name, list)| (name.clone(), list.as_slice()));
        let lists = modules.chain([(String::new(), application)]);
        MigrationChecksums(lists.map(|(module, list)| (module, list.iter().map(checksum).collect())).collect())
    }

    /// The statement that records the migrations of a cluster at `level`, if there are any to record.
    pub fn record(&self, level: &Level) -> Option<String> {
        let quoted = |text: &str| format!("'{}'", text.replace('\'', "''"));
        let rows = self.0.iter().flat_map(|(module, list)| {
            (1..=version(level, module)).zip(list).filter_map(move |(number, checksum)| {
                Some(format!("({}, {number}, {})", quoted(module), quoted(checksum.as_ref()?)))
            })
        });
        let rows = rows.collect::<Vec<_>>().join(", ");
        (level.internal >= Level::MIGRATION_CHECKSUMS && !rows.is_empty())
            .then(|| format!("INSERT OR IGNORE INTO core_cluster_migrations (module, number, checksum) VALUES {rows}"))
    }

    /// The statements that replace the recorded checksums with those for restored tables at `level`.
    pub fn reset(&self, level: &Level) -> Vec<String> {
        let has_table = level.internal >= Level::MIGRATION_CHECKSUMS;
        let delete = has_table.then(|| "DELETE FROM core_cluster_migrations".to_owned());
        delete.into_iter().chain(self.record(level)).collect()
    }

    /// Adds an error for each list whose applied migrations have moved, and a warning for each edited migration.
    pub fn compare(&self, db: &Connection, report: &mut JournalReport) -> rusqlite::Result<()> {
        let level = level(db)?;
        if level.internal < Level::MIGRATION_CHECKSUMS {
            return Ok(());
        }
        let mut select = db.prepare("SELECT number, checksum FROM core_cluster_migrations WHERE module = ?1")?;
        for (module, list) in &self.0 {
            let mut recorded = Recorded::new();
            for row in select.query_map([module], |row| Ok((row.get(0)?, row.get(1)?)))? {
                let (number, checksum) = row?;
                recorded.entry(number).or_default().insert(checksum);
            }
            compare_list(module, list, &recorded, report);
        }
        Ok(())
    }
}

fn version(level: &Level, module: &str) -> u64 {
    if module.is_empty() { level.external } else { level.modules.version(module) }
}

/// Ignores indentation and line endings, which editors and Git change.
fn checksum(migration: &SchemaUpdate) -> Option<String> {
    let migration = migration.internal();
    if migration.has_journal() {
        return None;
    }
    let Some(text) = migration.text() else {
        return Some(format!("{FUNCTION}{}", migration.function_name().unwrap_or_default().escape_default()));
    };
    let words: Vec<&str> = text.trim_start_matches('\u{feff}').split_ascii_whitespace().collect();
    Some(Sha256::digest(words.join(" ")).iter().map(|byte| format!("{byte:02x}")).collect())
}

fn compare_list(module: &str, list: &[Option<String>], recorded: &Recorded, report: &mut JournalReport) {
    let listed: BTreeMap<u32, &String> = (1..).zip(list).filter_map(|(at, sum)| Some((at, sum.as_ref()?))).collect();
    let is_in_place = |number: &u32| {
        listed.get(number).zip(recorded.get(number)).is_some_and(|(checksum, known)| {
            // A function that was applied without a name may be given one later.
            known.contains(*checksum) || checksum.starts_with(FUNCTION) && known.iter().all(|sum| sum == FUNCTION)
        })
    };
    let owner = if module.is_empty() { String::new() } else { format!(" of the module {module}") };
    let (mut moves, mut advice) = (Vec::new(), "");
    for (number, known) in recorded.iter().filter(|(number, _)| !is_in_place(number)) {
        match listed.iter().find(|(other, checksum)| known.contains(**checksum) && !is_in_place(other)) {
            Some((other, checksum)) => {
                moves.push(format!("migration {number} is now number {other}"));
                if *checksum == FUNCTION {
                    advice = ". If that function is a new one, create it with SchemaUpdate::named_function";
                }
            }
            None if listed.contains_key(number) => report.warnings.push(format!(
                "migration {number}{owner} was edited after the cluster applied it, and does not run again; to \
                 change this cluster's schema, append a new migration"
            )),
            None => {}
        }
    }
    if !moves.is_empty() {
        report.errors.push(format!(
            "applied migrations{owner} have moved in this release's list: {}. No migration was run. Put them back in \
             their places, and append new migrations at the end{advice}",
            moves.join(", ")
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::tables::schema::INTERNAL;

    /// Each letter is a script, each digit a named function, and `?` a function without a name.
    fn checksums(list: &str) -> MigrationChecksums {
        let migration = |name: char| match name {
            '?' => SchemaUpdate::function(|_| Ok(())),
            '0'..='9' => SchemaUpdate::named_function(format!("it's {name}"), |_| Ok(())),
            _ => SchemaUpdate::sql(name),
        };
        MigrationChecksums::new(&list.chars().map(migration).collect::<Vec<_>>(), &ModuleSchemas::new())
    }

    fn compare(releases: &str, list: &str) -> JournalReport {
        let (db, internal) = (Connection::open_in_memory().unwrap(), Level::MIGRATION_CHECKSUMS);
        let versions = format!("CREATE TABLE core_schema AS SELECT 'internal' AS kind, {internal} AS version;");
        db.execute_batch(&(versions + &INTERNAL.concat())).unwrap();
        for release in releases.split(' ') {
            let level = Level { internal, external: release.len() as u64, ..Level::default() };
            db.execute_batch(&checksums(release).record(&level).unwrap()).unwrap();
        }
        let mut report = JournalReport::default();
        checksums(list).compare(&db, &mut report).unwrap();
        report
    }

    #[test]
    fn moved_migrations_are_rejected_with_their_numbers() {
        for (releases, list, moved) in [
            ("ab", "axb", "migration 2 is now number 3"),
            ("abc", "acd", "migration 3 is now number 2"),
            ("ab", "ba", "migration 1 is now number 2, migration 2 is now number 1"),
            ("a?", "ax?", "migration 2 is now number 3"),
            ("a1", "a21", "migration 2 is now number 3"),
            ("a? a1", "a21", "migration 2 is now number 3"),
            ("ab aB", "axB", "migration 2 is now number 3"),
        ] {
            let errors = compare(releases, list).errors.concat();
            assert!(errors.contains(&format!(": {moved}.")), "{releases} to {list}: {errors}");
        }
    }

    #[test]
    fn edits_only_warn_and_identical_scripts_are_no_move() {
        for (releases, list, edits) in [
            ("ab", "abc", 0),
            ("ab", "abab", 0),
            ("abb", "aBb", 1),
            ("ab", "ABc", 2),
            ("ab aBc", "aBc", 0),
            ("a?", "a1", 0),
            ("a?", "ax1", 1),
            ("abc", "ab", 0),
        ] {
            let report = compare(releases, list);
            assert_eq!((report.errors.len(), report.warnings.len()), (0, edits), "{releases} to {list}: {report:?}");
        }
    }

    #[test]
    fn the_checksum_ignores_layout() {
        assert_eq!(checksum(&"\u{feff}DROP\r\n\tTABLE a\r\n".into()), checksum(&"DROP TABLE a".into()));
        assert_ne!(checksum(&"DROP TABLE b".into()), checksum(&"DROP TABLE a".into()));
    }
}
