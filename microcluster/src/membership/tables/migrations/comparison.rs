//! Compares a release's migrations with the record of a cluster or a backup.

use std::collections::BTreeMap;

use super::lists::{FUNCTION, ListedMigration, MigrationLists, version};
use super::record::{MigrationRecord, Texts};
use crate::db::Level;

/// How a release differs from a record.
#[derive(Debug, Default)]
pub struct Comparison {
    pub conflicts: Vec<Conflict>,
    /// One for each edited or replaced migration that is tolerated, but that the application has not accepted.
    pub warnings: Vec<String>,
}

/// A difference with which the release would repeat or skip migrations. `owner` names the module, if any.
#[derive(Debug, thiserror::Error)]
pub enum Conflict {
    #[error("applied migrations{owner} have moved in this release's list: {moves}")]
    Moved { owner: String, moves: String, has_unnamed_function: bool },
    #[error("this release squashes migrations {first} to {last}{owner}, but only those up to {version} are applied")]
    PartlySquashed { owner: String, first: u64, last: u64, version: u64 },
    #[error(
        "the last applied migrations{owner}, {} and {last}, both differ in this release. If its list was shortened, \
         new migrations have taken their numbers and would be skipped",
        .last - 1
    )]
    Shortened { owner: String, last: u64, acceptance: String },
    #[error("the cluster has applied another text as {edited}{owner}, so this release's text would never run")]
    Edited { owner: String, edited: String, acceptance: String },
}

/// One list, and the record of tables that have its first `version` migrations.
struct Pair<'a> {
    module: &'a str,
    list: &'a [ListedMigration],
    record: &'a MigrationRecord,
    version: u64,
}

impl Comparison {
    /// `level` is that of the tables which `record` describes.
    pub fn new(lists: &MigrationLists, record: &MigrationRecord, level: &Level) -> Comparison {
        let mut comparison = Comparison::default();
        for (module, list) in &lists.0 {
            let pair = Pair { module, list, record, version: version(level, module) };
            match pair.moved().or_else(|| pair.partly_squashed()).or_else(|| pair.shortened()) {
                Some(conflict) => comparison.conflicts.push(conflict),
                None => comparison.warnings.extend((1..=pair.version).filter_map(|number| pair.warning(number))),
            }
        }
        comparison
    }

    /// As [`Comparison::new`], for a release that is about to serve a cluster. An edit that is new to the cluster is a
    /// conflict too. A recorded one is not, because the cluster has already run with it or was restored with it.
    pub fn for_serving(lists: &MigrationLists, record: &MigrationRecord, level: &Level) -> Comparison {
        let mut comparison = Comparison::new(lists, record, level);
        if comparison.conflicts.is_empty() && record.has_later_texts {
            let pairs =
                lists.0.iter().map(|(module, list)| Pair { module, list, record, version: version(level, module) });
            comparison.conflicts.extend(pairs.filter_map(|pair| pair.edited()));
        }
        comparison
    }
}

impl Conflict {
    /// What to do about a release that has this conflict with its cluster.
    pub fn remedy(&self) -> String {
        match self {
            Conflict::Moved { has_unnamed_function, .. } => {
                let if_new = match has_unnamed_function {
                    true => "If that function is a new one, create it with SchemaUpdate::named_function",
                    false => "If one is meant to run at its new number, give it a comment or another name",
                };
                format!("Put them back in their places, and append new migrations at the end. {if_new}")
            }
            Conflict::PartlySquashed { last, .. } => {
                format!("First upgrade to a release that has the separate migrations up to {last}")
            }
            Conflict::Shortened { last, acceptance, .. } => format!(
                "Keep the numbers with SchemaUpdate::squashes. If both were only edited, add {acceptance} to migration \
                 {last}"
            ),
            Conflict::Edited { acceptance, .. } => format!(
                "Restore the old text, and append the change as a new migration. To keep the new text, append what \
                 this cluster lacks, and add {acceptance}"
            ),
        }
    }
}

impl Pair<'_> {
    fn moved(&self) -> Option<Conflict> {
        let unrecorded = self.list.iter().rev().filter(|listed| !self.is_recorded(listed));
        let unrecorded: BTreeMap<&str, u64> = unrecorded.map(|it| (it.checksum.as_str(), it.number())).collect();
        let (mut moves, mut has_unnamed_function) = (Vec::new(), false);
        for number in 1..=self.version {
            let (texts, listed) = (self.texts(number), self.listed(number).map_or("", |listed| &listed.checksum));
            // A text counts as moved only if its number now has another one. Otherwise a release may append the same
            // text again.
            let is_displaced = texts.run_instead_of(listed).next().is_some();
            let displaced = texts.single().filter(|checksum| is_displaced && *checksum != listed);
            let displaced = displaced.filter(|checksum| *checksum != FUNCTION || self.can_trace_function(number));
            let mut found = displaced.chain(texts.squashes()).filter_map(|it| unrecorded.get_key_value(it));
            if let Some((checksum, other)) = found.next() {
                moves.push(format!("migration {number} is now number {other}"));
                has_unnamed_function |= *checksum == FUNCTION;
            }
        }
        (!moves.is_empty()).then(|| Conflict::Moved {
            owner: self.owner(),
            moves: moves.join(", "),
            has_unnamed_function,
        })
    }

    /// Whether a new unnamed function may be the one that has run at `number`. Usually it may, because all unnamed
    /// functions have the same checksum. Within a squash, only one case is suspect: a new squash counts too many
    /// migrations, and the function that follows it is its own last migration.
    fn can_trace_function(&self, number: u64) -> bool {
        let Some(squash) = self.listed(number).filter(|listed| listed.is_squash()) else { return true };
        number == squash.number()
            && !self.is_recorded(squash)
            && self.listed(number + 1).is_some_and(|next| next.checksum == FUNCTION)
    }

    fn partly_squashed(&self) -> Option<Conflict> {
        let squash = self.listed(self.version).filter(|listed| listed.is_split_by(self.version))?;
        let (first, last) = squash.numbers.clone().into_inner();
        Some(Conflict::PartlySquashed { owner: self.owner(), first, last, version: self.version })
    }

    /// Detects a list in which several migrations were merged into one without a squash. Such a list is too short for
    /// its cluster at first. Once it has grown again, the sign is that every text from the merged one on is new,
    /// because a known text would be detected as moved.
    fn shortened(&self) -> Option<Conflict> {
        let last = self.listed(self.version).filter(|last| !last.is_squash())?;
        let previous = self.listed(self.version - 1)?;
        let acceptance = self.missing_acceptance(self.version)?;
        let is_changed = previous.is_squash() || self.missing_acceptance(previous.number()).is_some();
        let is_new = |listed: &ListedMigration| !self.record.knows(self.module, listed);
        (self.record.has_later_texts && is_changed && is_new(last) && is_new(previous)).then(|| Conflict::Shortened {
            owner: self.owner(),
            last: self.version,
            acceptance,
        })
    }

    fn edited(&self) -> Option<Conflict> {
        let (mut edited, mut acceptances) = (Vec::new(), Vec::new());
        for listed in self.list.iter().filter(|listed| listed.number() <= self.version) {
            let number = listed.number();
            // The first squash of some migrations is not an edit of them.
            let is_new_squash = listed.is_squash() && self.texts(number).squashes().next().is_none();
            if let Some(acceptance) = self.missing_acceptance(number)
                && !is_new_squash
                && !self.record.knows(self.module, listed)
            {
                edited.push(format!("migration {number}"));
                acceptances.push(format!("{acceptance} to migration {number}"));
            }
        }
        (!edited.is_empty()).then(|| Conflict::Edited {
            owner: self.owner(),
            edited: edited.join(" and "),
            acceptance: acceptances.join(" and "),
        })
    }

    fn warning(&self, number: u64) -> Option<String> {
        let acceptance = self.missing_acceptance(number)?;
        let target = if self.listed(number)?.is_squash() { "the one that squashes it" } else { "the changed one" };
        Some(format!(
            "migration {number}{} was edited or replaced after the cluster applied it, and the new text does not run; \
             append what this cluster lacks as a new migration, and add {acceptance} to {target}",
            self.owner()
        ))
    }

    /// The calls with which the application would accept the changes at this number, if it lacks any.
    fn missing_acceptance(&self, number: u64) -> Option<String> {
        let (listed, texts) = (self.listed(number)?, self.texts(number));
        let mut earlier: Vec<&str> = texts.run_instead_of(&listed.checksum).collect();
        if listed.is_squash() {
            // A squash needs no acceptance for the texts that it replaces, unless releases have disagreed about them.
            if texts.single().all(|checksum| texts.run_instead_of(checksum).next().is_none()) {
                earlier.clear();
            }
            if !texts.has_run(&listed.checksum) && (number == listed.number() || texts.squashes().count() > 1) {
                earlier.extend(texts.squashes().filter(|checksum| *checksum != listed.checksum));
            }
        }
        let changes = earlier.into_iter().filter_map(|earlier| listed.unaccepted_change(earlier));
        let calls: String = changes.map(|id| format!(".accept_change(\"{id}\")")).collect();
        (!calls.is_empty()).then(|| format!("`{calls}`"))
    }

    fn is_recorded(&self, listed: &ListedMigration) -> bool {
        self.texts(listed.number()).contains(&listed.checksum)
    }

    fn listed(&self, number: u64) -> Option<&ListedMigration> {
        let index = self.list.partition_point(|listed| listed.number() < number);
        self.list.get(index).filter(|listed| listed.numbers.contains(&number))
    }

    fn texts(&self, number: u64) -> &Texts {
        self.record.at(self.module, number)
    }

    fn owner(&self) -> String {
        if self.module.is_empty() { String::new() } else { format!(" of the module {}", self.module) }
    }
}
