//! Names entries of one cluster's log, for an operator who wants to skip them.

use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

use super::raft_types::LogId;

/// How many hexadecimal digits identify a cluster.
pub(crate) const CLUSTER_DIGITS: usize = 12;

/// Entries in the Raft log of one cluster: `CLUSTER:TERM:INDEX`. The term and the index can each be a range,
/// `FIRST-LAST`. The error about entries that cannot be applied names them in this form.
///
/// ```
/// # mod microcluster { pub use microcluster_db as db; }
/// let entries: microcluster::db::LogEntries = "3fa91c07b2de:4:1207-1300".parse()?;
/// # Ok::<(), microcluster::db::InvalidLogEntries>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogEntries {
    cluster: String,
    terms: RangeInclusive<u64>,
    indexes: RangeInclusive<u64>,
}

/// The text does not name [`LogEntries`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "expected CLUSTER:TERM:INDEX or CLUSTER:TERM:FIRST-LAST, such as 3fa91c07b2de:4:1207; copy it from the error about \
     the entry"
)]
#[non_exhaustive]
pub struct InvalidLogEntries;

impl LogEntries {
    pub(crate) fn one(cluster: String, log_id: LogId) -> LogEntries {
        let term = log_id.leader_id.term;
        LogEntries { cluster, terms: term..=term, indexes: log_id.index..=log_id.index }
    }

    /// Another entry of this cluster.
    pub(crate) fn in_same_cluster(&self, log_id: LogId) -> LogEntries {
        LogEntries::one(self.cluster.clone(), log_id)
    }

    /// Includes all entries up to a later one.
    pub(crate) fn extend_to(&mut self, last: LogId) {
        self.terms = *self.terms.start()..=last.leader_id.term;
        self.indexes = *self.indexes.start()..=last.index;
    }

    /// The first and the last index.
    pub(crate) fn index_range(&self) -> (u64, u64) {
        (*self.indexes.start(), *self.indexes.end())
    }

    pub(crate) fn contains(&self, other: &LogEntries) -> bool {
        let covers = |own: &RangeInclusive<u64>, other: &RangeInclusive<u64>| {
            own.contains(other.start()) && own.contains(other.end())
        };
        self.cluster == other.cluster && covers(&self.terms, &other.terms) && covers(&self.indexes, &other.indexes)
    }

    /// Whether any of these entries can be in a log after the entry `applied`, and up to the entry `last`.
    pub(crate) fn may_be_between(&self, applied: LogId, last: LogId) -> bool {
        let overlaps = |own: &RangeInclusive<u64>, from: u64, to: u64| from.max(*own.start()) <= to.min(*own.end());
        overlaps(&self.terms, applied.leader_id.term, last.leader_id.term)
            && overlaps(&self.indexes, applied.index + 1, last.index)
    }
}

impl FromStr for LogEntries {
    type Err = InvalidLogEntries;

    fn from_str(text: &str) -> Result<LogEntries, InvalidLogEntries> {
        let [cluster, terms, indexes] = text.split(':').collect::<Vec<_>>()[..] else { return Err(InvalidLogEntries) };
        if cluster.len() != CLUSTER_DIGITS || !cluster.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(InvalidLogEntries);
        }
        let (terms, indexes) = parse_range(terms).zip(parse_range(indexes)).ok_or(InvalidLogEntries)?;
        Ok(LogEntries { cluster: cluster.to_ascii_lowercase(), terms, indexes })
    }
}

impl fmt::Display for LogEntries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.cluster)?;
        for range in [&self.terms, &self.indexes] {
            write!(f, ":{}", range.start())?;
            if range.start() != range.end() {
                write!(f, "-{}", range.end())?;
            }
        }
        Ok(())
    }
}

/// Reads a number, or `FIRST-LAST`.
fn parse_range(text: &str) -> Option<RangeInclusive<u64>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    Some(first.parse().ok()?..=last.parse().ok()?).filter(|range| !range.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_index_and_a_range_are_read_and_nothing_else() {
        for text in ["3fa91c07b2de:4:7", "3fa91c07b2de:4:7-9", "3fa91c07b2de:4-6:7-9"] {
            assert_eq!(text.parse::<LogEntries>().unwrap().to_string(), text);
        }
        for rest in ["", ":4", ":4:", ":4:9-7", ":4:7-", ":4:-7", ":x:7", ":4:7:8", ":6-4:7", ":4-:7", "0:4:7"] {
            assert_eq!(format!("3fa91c07b2de{rest}").parse::<LogEntries>(), Err(InvalidLogEntries), "{rest}");
        }
    }
}
