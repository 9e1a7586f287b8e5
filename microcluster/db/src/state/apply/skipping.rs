//! Drops the writes that this binary cannot repeat, within the entries that an operator has named.

use microcluster_client::SkippedWrite;
use rusqlite::{Connection, OptionalExtension};
use sha2::{Digest, Sha256};

use crate::entry::{CLUSTER_DIGITS, LogEntries};
use crate::sql::tokens;

/// The most distinct statements and causes that are listed. Further skipped writes are only counted.
const LISTED_MAX: usize = 50;
const STATEMENT_CHARS_MAX: usize = 500;
/// The queries for a value that identifies a cluster, each with its table. The most stable value comes first. The
/// others are needed because a cluster has an ID only after its first backup.
const IDENTITIES: [(&str, &str); 3] = [
    ("core_cluster_settings", "SELECT value FROM core_cluster_settings WHERE name = 'backup_id'"),
    ("core_certificates", "SELECT certificate FROM core_certificates WHERE name = 'cluster'"),
    ("core_cluster_members", "SELECT certificate FROM core_cluster_members ORDER BY id"),
];

/// The entries in which failing writes may be dropped, and the writes that were.
#[derive(Debug, Default)]
pub(crate) struct Skipping {
    allowed: Vec<LogEntries>,
    pub skipped: Vec<SkippedWrite>,
}

impl Skipping {
    pub fn within(allowed: &[LogEntries]) -> Skipping {
        Skipping { allowed: allowed.to_vec(), skipped: Vec::new() }
    }

    pub(super) fn is_off(&self) -> bool {
        self.allowed.is_empty()
    }

    pub(super) fn allows(&self, entry: &LogEntries) -> bool {
        self.allowed.iter().any(|allowed| allowed.contains(entry))
    }

    pub(super) fn note(&mut self, index: u64, statement: String, cause: String) {
        let position = |statement: &str, cause: &str| {
            self.skipped.iter().position(|known| known.statement == statement && known.cause == cause)
        };
        let (statement, cause) = match position(&statement, &cause) {
            None if self.skipped.len() >= LISTED_MAX => ("further statements".to_owned(), "not listed".to_owned()),
            _ => (statement, cause),
        };
        let position = position(&statement, &cause).unwrap_or(self.skipped.len());
        if position == self.skipped.len() {
            let mut first = SkippedWrite::default();
            (first.first_index, first.statement, first.cause) = (index, statement, cause);
            self.skipped.push(first);
        }
        self.skipped[position].last_index = index;
        self.skipped[position].count += 1;
    }
}

/// Identifies the cluster of a state, so that an option which is left in a shared configuration affects no other one.
pub(super) fn cluster_of(connection: &Connection) -> rusqlite::Result<String> {
    let mut identity = None::<String>;
    for (table, query) in IDENTITIES {
        let exists = "SELECT EXISTS (SELECT 1 FROM sqlite_schema WHERE name = ?1)";
        if identity.is_none() && connection.query_row(exists, [table], |row| row.get(0))? {
            identity = connection.query_row(query, [], |row| row.get(0)).optional()?;
        }
    }
    let digest = Sha256::digest(identity.unwrap_or_default());
    Ok(digest.iter().take(CLUSTER_DIGITS / 2).map(|byte| format!("{byte:02x}")).collect())
}

/// The start of a statement on one line, without its comments, and with `?` for each literal.
pub(super) fn without_values(sql: &str) -> String {
    let (mut text, mut end, mut follows_value) = (String::new(), 0, false);
    for (at, token) in tokens(sql) {
        let is_adjacent = at == std::mem::replace(&mut end, at + token.len());
        let is_value = token.starts_with(|c: char| c.is_ascii_digit() || c == '\'');
        // A fraction, or the rest of a string after a doubled quote.
        if is_adjacent && follows_value && (is_value || token == ".") {
            continue;
        }
        if !is_adjacent && !text.is_empty() {
            text.push(' ');
        }
        text.push_str(if is_value { "?" } else { token });
        follows_value = is_value;
        if let Some((cut, _)) = text.char_indices().nth(STATEMENT_CHARS_MAX) {
            return format!("{}…", &text[..cut]);
        }
    }
    text.trim_end_matches(';').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_statement_is_shown_without_its_values() {
        let sql = "-- key\n UPDATE t2 SET a='it''s', b = x'00ff', c = -12.5e3\n WHERE n IN (?1, 0x1f, :name);";
        assert_eq!(without_values(sql), "UPDATE t2 SET a=?, b = x?, c = -? WHERE n IN (?1, ?, :name)");
        assert_eq!(without_values(&"é ".repeat(9999)).chars().count(), STATEMENT_CHARS_MAX + 1);
    }

    #[test]
    fn the_list_is_bounded_and_counts_every_write() {
        let mut skipping = Skipping::default();
        (0..200).for_each(|index| skipping.note(index, format!("statement {}", index % 100), String::new()));
        let counts: Vec<u64> = skipping.skipped.iter().map(|write| write.count).collect();
        assert_eq!(counts, [vec![2; LISTED_MAX], vec![100]].concat());
    }
}
