//! The checksums of this release's migrations.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256};

use crate::db::{AsInternal, Level, ModuleSchemas, SchemaUpdate, tokens};

/// The checksum prefix of a function migration. The function's name follows, if it has one.
pub(super) const FUNCTION: &str = "function:";
/// The checksum prefix of a migration that squashes others. It is recorded at the last of their numbers.
pub(super) const SQUASH: &str = "squash:";
/// The number of hexadecimal digits in the ID of a change.
const CHANGE_ID_LENGTH: usize = 12;
/// The longest comment at the top of a script that is recognised as added.
const HEADER_LINES_MAX: usize = 200;

/// This release's migrations by module. The application's own have the empty name.
pub struct MigrationLists(pub(super) BTreeMap<String, Vec<ListedMigration>>);

/// A migration of this release. Those that a driver records are not listed.
pub(super) struct ListedMigration {
    /// Several if it squashes others.
    pub numbers: RangeInclusive<u64>,
    pub checksum: String,
    migration: SchemaUpdate,
}

impl MigrationLists {
    pub fn new(application: &[SchemaUpdate], modules: &ModuleSchemas) -> Self {
        let modules = modules.iter().map(|(name, list)| (name.clone(), list.as_slice()));
        let listed =
            |list: &[SchemaUpdate]| (1..).zip(list).filter_map(|(at, it)| ListedMigration::new(at, it)).collect();
        let lists = modules.chain([(String::new(), application)]);
        MigrationLists(lists.map(|(module, list)| (module, listed(list))).collect())
    }

    /// The checksums of the scripts after `level` without their comments, by `MODULE/NUMBER`.
    pub fn pending(&self, level: &Level) -> BTreeMap<String, String> {
        let all = self.0.iter().flat_map(|(module, list)| list.iter().map(move |listed| (module, listed)));
        all.filter(|(module, listed)| listed.number() > version(level, module) && !listed.is_squash())
            .filter_map(|(module, listed)| Some((format!("{module}/{}", listed.number()), listed.code_checksum()?)))
            .collect()
    }

    /// Whether these migrations can stop at `level`, which they cannot within a squashed range.
    pub fn can_reach(&self, level: &Level) -> bool {
        !self.0.iter().any(|(module, list)| list.iter().any(|listed| listed.is_split_by(version(level, module))))
    }
}

impl ListedMigration {
    fn new(number: u64, update: &SchemaUpdate) -> Option<ListedMigration> {
        let migration = update.internal();
        if migration.has_journal() || migration.is_placeholder() {
            return None;
        }
        let checksum = match migration.text() {
            Some(text) => text_checksum(text),
            None => format!("{FUNCTION}{}", migration.function_name().unwrap_or_default().escape_default()),
        };
        Some(ListedMigration {
            numbers: number + 1 - migration.span()..=number,
            checksum: if migration.span() > 1 { format!("{SQUASH}{checksum}") } else { checksum },
            migration: update.clone(),
        })
    }

    /// The schema version after this migration.
    pub fn number(&self) -> u64 {
        *self.numbers.end()
    }

    pub fn is_squash(&self) -> bool {
        self.checksum.starts_with(SQUASH)
    }

    /// Whether tables at `version` have only some of the migrations that this one squashes.
    pub fn is_split_by(&self, version: u64) -> bool {
        self.numbers.contains(&version) && version < self.number()
    }

    /// The ID of the change from `earlier` to this migration. It depends on both texts, so that an acceptance does not
    /// cover the next edit.
    pub fn change_id(&self, earlier: &str) -> String {
        let mut id = sha256(&format!("{earlier}\n{}", self.checksum));
        id.truncate(CHANGE_ID_LENGTH);
        id
    }

    /// That ID, unless the application accepts the change.
    pub fn unaccepted_change(&self, earlier: &str) -> Option<String> {
        Some(self.change_id(earlier)).filter(|id| !self.migration.internal().accepted_changes().contains(id))
    }

    /// The checksum of this script's tokens, which no comment affects. `None` for a function.
    pub fn code_checksum(&self) -> Option<String> {
        let tokens: Vec<&str> = tokens(self.migration.internal().text()?).map(|(_, token)| token).collect();
        Some(text_checksum(&tokens.join(" ")))
    }

    /// The checksums that this script may have had before comments were added: without the lines of its header comment,
    /// and without any comments.
    pub fn checksums_with_fewer_comments(&self) -> Vec<String> {
        let Some(text) = self.migration.internal().text() else { return Vec::new() };
        let (mut bare, mut end) = (String::new(), 0);
        for (at, token) in tokens(text) {
            bare.extend([if at > end { " " } else { "" }, token]);
            end = at + token.len();
        }
        let header = &text[..tokens(text).next().map_or(0, |(at, _)| at)];
        let lines = header.match_indices('\n').take(HEADER_LINES_MAX).map(|(at, _)| &text[at..]);
        let prefix = if self.is_squash() { SQUASH } else { "" };
        lines.chain([bare.as_str()]).map(|text| format!("{prefix}{}", text_checksum(text))).collect()
    }
}

pub(super) fn version(level: &Level, module: &str) -> u64 {
    if module.is_empty() { level.external } else { level.modules.version(module) }
}

/// Ignores indentation and line endings, which editors and Git change.
fn text_checksum(text: &str) -> String {
    sha256(&text.trim_start_matches('\u{feff}').split_ascii_whitespace().collect::<Vec<_>>().join(" "))
}

fn sha256(text: &str) -> String {
    HEXLOWER.encode(&Sha256::digest(text))
}
