//! The application's source code, and the changes that its developers make from one release to the next.

use std::collections::{BTreeMap, BTreeSet};

use cluster_tests::evolving::{Function, Migration, Release, shop};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, IteratorRandom};

/// Ends migration 1. Every other migration adds a row to `runs`, whose rowid is then the number at which it has run.
const RUNS: &str = "CREATE TABLE runs (text TEXT NOT NULL); INSERT INTO runs VALUES ('tables')";
/// The function of an index. Only images from before the first release lack it.
pub const INDEXED: &str = "indexed_key";

/// The IDs in the warnings of `status`, by the migration's number.
pub type Warnings = BTreeMap<usize, Vec<String>>;

#[derive(Clone, Debug, Default)]
pub struct Source {
    pub version: u32,
    pub functions: BTreeMap<String, Function>,
    /// The migrations after the first.
    pub entries: Vec<Entry>,
    pub serves_older_schemas: bool,
    /// Whether this release has changed its list in a way that a cluster may reject.
    pub may_be_rejected: bool,
    /// Whether its last migration fails.
    pub is_broken: bool,
    /// Whether it is from before the function [`INDEXED`].
    pub predates_index: bool,
    /// The migrations that others have replaced, until a merge brings them back.
    pub branch: Vec<Entry>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Entry {
    /// The rows that it adds to `runs`; several if it squashes migrations.
    pub texts: Vec<String>,
    /// The numbers at which its present text is accepted.
    pub accepted_numbers: BTreeSet<usize>,
    accepted_changes: Vec<String>,
}

impl Source {
    pub fn first() -> Source {
        let functions = ["f0", "g0"].map(|name| (name.to_owned(), Function::default())).into();
        Source { functions, entries: ["l0", "m0"].map(|text| Entry::new(text.to_owned())).into(), ..Source::default() }
    }

    /// Draws the next release. Also returns the names of its changes.
    pub fn next(&self, version: u32, warnings: &Warnings, random: &mut StdRng) -> (Source, Vec<&'static str>) {
        let serves_older_schemas = random.random_bool(0.8);
        let mut next = Source { version, serves_older_schemas, may_be_rejected: false, ..self.clone() };
        let mut changes = Vec::from_iter(next.change_functions(random));
        if random.random_bool(0.3) && !warnings.is_empty() {
            next.accept(warnings);
            changes.push("accept changed migrations");
        } else if let Some(change) = next.rewrite_migrations(random) {
            next.may_be_rejected = true;
            changes.push(change);
        }
        if random.random_bool(0.6) {
            next.entries.push(Entry::new(format!("m{version}")));
            changes.push("append a migration");
        }
        if !next.may_be_rejected && random.random_bool(0.12) {
            next.is_broken = true;
            changes.push("append a failing migration");
        }
        (next, changes)
    }

    /// Each number from 2 on, with its row in `runs` and its entry.
    pub fn numbered(&self) -> impl Iterator<Item = (usize, (&String, &Entry))> {
        (2..).zip(self.entries.iter().flat_map(|entry| entry.texts.iter().map(move |text| (text, entry))))
    }

    pub fn lacks(&self, function: &str) -> bool {
        !self.functions.contains_key(function)
    }

    /// Whether the operator may have to withdraw it.
    pub fn is_doubtful(&self) -> bool {
        self.may_be_rejected || self.is_broken
    }

    /// Whether both are the same build.
    pub fn is(&self, other: &Source) -> bool {
        (self.version, self.predates_index) == (other.version, other.predates_index)
    }

    pub fn release(&self) -> Release {
        let mut migrations = Release::of(&[&format!("{}; {RUNS}", shop::SCHEMA)]).migrations;
        migrations.extend(self.entries.iter().map(|entry| Migration {
            sql: format!("INSERT INTO runs VALUES ('{}')", entry.texts.join("'), ('")),
            span: entry.texts.len() as u64,
            accepted_changes: entry.accepted_changes.clone(),
        }));
        migrations.extend(Release::of(&[shop::UNREPEATABLE_WRITE]).migrations.into_iter().filter(|_| self.is_broken));
        let mut functions = self.functions.clone();
        functions.extend((!self.predates_index).then(|| (INDEXED.to_owned(), Function::default())));
        let Source { version, serves_older_schemas, .. } = *self;
        Release { version, functions, migrations, serves_older_schemas }
    }

    fn change_functions(&mut self, random: &mut StdRng) -> Option<&'static str> {
        let name = self.functions.keys().choose(random)?.clone();
        match random.random_range(0..7) {
            0..3 if self.functions.len() > 1 => self.functions.remove(&name).map(|_| "drop a function"),
            0..5 => {
                self.functions.insert(format!("f{}", self.version), Function::default());
                Some("add a function")
            }
            5 => {
                self.functions.get_mut(&name)?.wording = self.version;
                Some("reword a function")
            }
            _ => None,
        }
    }

    fn rewrite_migrations(&mut self, random: &mut StdRng) -> Option<&'static str> {
        let singles: Vec<usize> = (0..self.entries.len()).filter(|at| self.entries[*at].texts.len() == 1).collect();
        let (at, other) = (*singles.choose(random)?, *singles.choose(random)?);
        let new = Entry::new(format!("n{}", self.version));
        Some(match random.random_range(0..12) {
            0..2 => {
                self.entries[at].texts[0].push_str(&format!(" edit {}", self.version));
                self.entries[at].accepted_numbers.clear();
                "edit a migration"
            }
            2..4 => {
                self.branch.push(std::mem::replace(&mut self.entries[at], new));
                "replace a migration"
            }
            4 => {
                self.entries.insert(at, new);
                "insert a migration"
            }
            5 if at != other => {
                self.entries.swap(at, other);
                "swap migrations"
            }
            6 if at > 0 => {
                let texts = self.entries.drain(..=at).flat_map(|entry| entry.texts).collect();
                self.entries.insert(0, Entry { texts, ..Entry::default() });
                "squash migrations"
            }
            7..10 => {
                self.entries.push(self.branch.pop()?);
                "merge a replaced migration"
            }
            _ => return None,
        })
    }

    fn accept(&mut self, warnings: &Warnings) {
        let mut first = 2;
        for entry in &mut self.entries {
            for (number, ids) in warnings.range(first..first + entry.texts.len()) {
                entry.accepted_numbers.insert(*number);
                entry.accepted_changes.extend_from_slice(ids);
            }
            first += entry.texts.len();
        }
    }
}

impl Entry {
    fn new(text: String) -> Entry {
        Entry { texts: vec![text], ..Entry::default() }
    }
}
