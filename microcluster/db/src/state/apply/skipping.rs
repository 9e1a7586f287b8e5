//! Drops the writes that this binary cannot repeat from a copy of the state.
//!
//! The replay continues after every such write, so that one error can name them all. Its result may be used only if an
//! operator has named their entries.
//!
//! The value of `--skip-entry` names the cluster, the term and the index, so a forgotten option affects no other entry.
//! The term and the index can be ranges. On a member that has diverged, `cluster edit` needs no option: it warns of the
//! writes that fail, and drops them. On the only member of a cluster, a skip is a recovery, after which the uploads to
//! S3 continue with a full backup.

use data_encoding::HEXLOWER;
use microcluster_client::SkippedWrite;
use rusqlite::{Connection, OptionalExtension};
use sha2::{Digest, Sha256};

use crate::entry::{CLUSTER_DIGITS, LogEntries, LogId};
use crate::sql::tokens;
use crate::state::execution::determinism::{declared_names, unknown_name};
use crate::state::unrepeatable_writes::UnrepeatableWrites;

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
    /// `None` for all entries.
    allowed: Option<Vec<LogEntries>>,
    /// All dropped writes, whether they were allowed or not.
    dropped: Option<UnrepeatableWrites>,
    has_forbidden: bool,
    pub skipped: Vec<SkippedWrite>,
}

impl Skipping {
    pub fn within(allowed: &[LogEntries]) -> Skipping {
        Skipping { allowed: Some(allowed.to_vec()), ..Skipping::default() }
    }

    pub fn everywhere() -> Skipping {
        Skipping::default()
    }

    /// All dropped writes, if any of them is outside the allowed entries.
    pub fn into_forbidden(self) -> Option<UnrepeatableWrites> {
        self.dropped.filter(|_| self.has_forbidden)
    }

    /// Records a dropped write. `entry` and `log_id` name the same entry.
    pub(super) fn skip(&mut self, entry: LogEntries, log_id: LogId, statement: String, cause: String) {
        // The cluster's identity can change within the log. A range has the one of its first write.
        let in_range = self.dropped.as_ref().map(|dropped| dropped.entries.in_same_cluster(log_id));
        let allows = |allowed: &LogEntries| allowed.contains(&entry) || in_range.iter().any(|it| allowed.contains(it));
        self.has_forbidden |= self.allowed.as_ref().is_some_and(|allowed| !allowed.iter().any(allows));
        match &mut self.dropped {
            Some(dropped) => dropped.add(log_id),
            None => self.dropped = Some(first_unrepeatable(entry, statement.clone(), cause.clone())),
        }
        self.note(log_id.index, statement, cause);
    }

    fn note(&mut self, index: u64, statement: String, cause: String) {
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

/// Describes the first write that this binary cannot repeat.
pub(super) fn first_unrepeatable(entry: LogEntries, statement: String, cause: String) -> UnrepeatableWrites {
    let lacks_functions = unknown_name(&cause).is_some() && declared_names().is_empty();
    UnrepeatableWrites::one(entry, statement, cause, lacks_functions)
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
    Ok(HEXLOWER.encode(&digest[..CLUSTER_DIGITS / 2]))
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
    fn one_option_covers_writes_of_several_terms_and_identities() {
        let replay = |allowed: &[LogEntries]| {
            let mut skipping = Skipping::within(allowed);
            for (cluster, term, index) in [("a", 2, 7), ("a", 2, 7), ("b", 4, 9)] {
                let log_id = LogId::new(crate::entry::LeaderId { term, node_id: 1 }, index);
                let entry = LogEntries::one(cluster.repeat(CLUSTER_DIGITS), log_id);
                skipping.skip(entry, log_id, String::new(), String::new());
            }
            skipping.into_forbidden()
        };
        let [first, last] = ["aaaaaaaaaaaa:2:7", "bbbbbbbbbbbb:4:9"].map(|text| text.parse::<LogEntries>().unwrap());
        let all = replay(std::slice::from_ref(&first)).unwrap();
        assert!(all.to_string().contains("`--skip-entry aaaaaaaaaaaa:2-4:7-9` to drop these 3 writes"), "{all}");
        assert!(replay(&[all.entries]).is_none());
        assert!(replay(&[first, last]).is_none());
    }

    #[test]
    fn the_list_is_bounded_and_counts_every_write() {
        let mut skipping = Skipping::default();
        (0..200).for_each(|index| skipping.note(index, format!("statement {}", index % 100), String::new()));
        let counts: Vec<u64> = skipping.skipped.iter().map(|write| write.count).collect();
        assert_eq!(counts, [vec![2; LISTED_MAX], vec![100]].concat());
    }
}
