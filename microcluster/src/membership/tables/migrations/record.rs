//! Reads and writes the migration record of a replica or a backup.

use std::collections::BTreeMap;

use rusqlite::Connection;

use super::lists::{FUNCTION, ListedMigration, MigrationLists, SQUASH, version};
use crate::db::{Level, level};
use crate::membership::tables::schema::has_table;

pub const TABLE: &str = "core_cluster_migrations";
/// Its rows hold for any record, so a restore leaves them.
const CODE_TABLE: &str = "core_cluster_migration_code";

/// The migration record of one database. The default is that of a file without one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MigrationRecord {
    /// By module and number.
    numbers: BTreeMap<(String, u64), Texts>,
    /// For the checksum of a text, that of its code. It lacks the texts that no release has had since
    /// [`Level::MIGRATION_CODES`].
    codes: BTreeMap<String, String>,
    /// False below [`Level::MIGRATION_RUNS`], where an edit may be in use without being recorded.
    pub(super) has_later_texts: bool,
}

/// The checksums at one number, and whether each has run. Version 0.1.15 recorded edits like runs, so several may claim
/// to have run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Texts(BTreeMap<String, bool>);

impl MigrationRecord {
    pub fn read(db: &Connection) -> rusqlite::Result<MigrationRecord> {
        let has_later_texts = level(db)?.internal >= Level::MIGRATION_RUNS;
        let mut record = MigrationRecord { has_later_texts, ..MigrationRecord::default() };
        if has_table(db, TABLE)? {
            let has_run = if has_later_texts { "has_run" } else { "true" };
            let mut select = db.prepare(&format!("SELECT module, number, checksum, {has_run} FROM {TABLE}"))?;
            for row in select.query_map([], |row| row.try_into())? {
                let (module, number, checksum, has_run): (String, u32, String, bool) = row?;
                record.numbers.entry((module, number.into())).or_default().0.insert(checksum, has_run);
            }
        }
        if has_table(db, CODE_TABLE)? {
            let mut select = db.prepare(&format!("SELECT checksum, code FROM {CODE_TABLE}"))?;
            record.codes = select.query_map([], |row| <(String, String)>::try_from(row))?.collect::<Result<_, _>>()?;
        }
        Ok(record)
    }

    /// The script that adds the release's migrations up to `level`, if this record lacks any.
    pub fn additions(&self, lists: &MigrationLists, level: &Level) -> Option<String> {
        let statements = [self.added_texts(lists, level), self.added_codes(lists, level)];
        statements.into_iter().flatten().reduce(|first, second| format!("{first};\n{second}"))
    }

    /// Whether the record has this migration's text at its number, or one that differs only in comments.
    pub(super) fn knows(&self, module: &str, listed: &ListedMigration) -> bool {
        let texts = self.at(module, listed.number());
        let has_code = |code: String| texts.0.keys().any(|checksum| self.codes.get(checksum) == Some(&code));
        texts.contains(&listed.checksum)
            || listed.code_checksum().is_some_and(has_code)
            || listed.checksums_with_fewer_comments().iter().any(|checksum| texts.contains(checksum))
    }

    fn added_codes(&self, lists: &MigrationLists, level: &Level) -> Option<String> {
        if level.internal < Level::MIGRATION_CODES {
            return None;
        }
        let missing = lists.0.values().flatten().filter(|listed| !self.codes.contains_key(&listed.checksum));
        // The checksum of a script needs no escaping.
        let row = |listed: &ListedMigration| Some(format!("('{}', '{}')", listed.checksum, listed.code_checksum()?));
        let rows: Vec<String> = missing.filter_map(row).collect();
        (!rows.is_empty()).then(|| format!("INSERT OR IGNORE INTO {CODE_TABLE} VALUES {}", rows.join(", ")))
    }

    /// A number without a record counts as run: either the same log entry runs it, or the tables are older than the
    /// record.
    fn added_texts(&self, lists: &MigrationLists, level: &Level) -> Option<String> {
        let mut added = MigrationRecord::default();
        for (module, list) in &lists.0 {
            for listed in list.iter().filter(|listed| listed.number() <= version(level, module)) {
                let texts = self.at(module, listed.number());
                if !texts.contains(&listed.checksum) {
                    let row = (listed.checksum.clone(), texts.adopts(listed));
                    added.numbers.insert((module.clone(), listed.number()), Texts([row].into()));
                }
            }
        }
        added.insertion()
    }

    /// Adds the edited texts that `cluster` has recorded for the same migrations, because a backup lacks the edits that
    /// were made after it. For squashed migrations it adds all texts, because only the cluster's record still has them.
    pub fn learn_from(&mut self, cluster: &MigrationRecord, lists: &MigrationLists) {
        for ((module, number), texts) in &mut self.numbers {
            let known = cluster.at(module, *number);
            let mut squashes = lists.0.get(module).into_iter().flatten().filter(|listed| listed.is_squash());
            if known.run().eq(texts.run()) || squashes.any(|squash| squash.numbers.contains(number)) {
                for checksum in known.0.keys() {
                    texts.0.entry(checksum.clone()).or_insert(false);
                }
            }
        }
    }

    /// Adds a text that has not run.
    pub(super) fn add_later_text(&mut self, module: &str, listed: &ListedMigration) {
        let texts = self.numbers.entry((module.to_owned(), listed.number())).or_default();
        texts.0.entry(listed.checksum.clone()).or_insert(false);
    }

    /// The statements that make this the record of a cluster whose restored tables are at `level`.
    pub fn installation(&self, lists: &MigrationLists, level: &Level) -> Vec<String> {
        let delete = Some(format!("DELETE FROM {TABLE}"));
        [delete, self.insertion(), self.added_texts(lists, level)].into_iter().flatten().collect()
    }

    pub(super) fn at(&self, module: &str, number: u64) -> &Texts {
        static NONE: Texts = Texts(BTreeMap::new());
        self.numbers.get(&(module.to_owned(), number)).unwrap_or(&NONE)
    }

    fn insertion(&self) -> Option<String> {
        let quoted = |text: &str| format!("'{}'", text.replace('\'', "''"));
        let mut rows = Vec::new();
        for ((module, number), texts) in &self.numbers {
            for (checksum, has_run) in &texts.0 {
                rows.push(format!("({}, {number}, {}, {has_run})", quoted(module), quoted(checksum)));
            }
        }
        (!rows.is_empty()).then(|| {
            format!("INSERT OR IGNORE INTO {TABLE} (module, number, checksum, has_run) VALUES {}", rows.join(", "))
        })
    }
}

impl Texts {
    pub fn contains(&self, checksum: &str) -> bool {
        self.0.contains_key(checksum)
    }

    pub fn has_run(&self, checksum: &str) -> bool {
        self.0.get(checksum) == Some(&true)
    }

    /// The checksums of ordinary migrations.
    pub fn single(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str).filter(|checksum| !checksum.starts_with(SQUASH))
    }

    /// The checksums of the squashes that end at this number.
    pub fn squashes(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str).filter(|checksum| checksum.starts_with(SQUASH))
    }

    /// The ordinary migrations that have run here.
    pub fn run(&self) -> impl Iterator<Item = &str> {
        self.single().filter(|checksum| self.has_run(checksum))
    }

    /// The checksums that have run, except those of the migration with this `checksum`. A named function counts as the
    /// same migration as an unnamed one that has run, because an application may add the name later.
    pub fn run_instead_of(&self, checksum: &str) -> impl Iterator<Item = &str> {
        let is_same = move |run: &str| {
            let are_functions = run.starts_with(FUNCTION) && checksum.starts_with(FUNCTION);
            run == checksum || are_functions && self.has_run(FUNCTION) && [run, checksum].contains(&FUNCTION)
        };
        self.run().filter(move |run| !is_same(run))
    }

    fn adopts(&self, listed: &ListedMigration) -> bool {
        if listed.is_squash() { self.0.is_empty() } else { self.run_instead_of(&listed.checksum).next().is_none() }
    }
}
