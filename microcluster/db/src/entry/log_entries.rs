//! Names entries of one cluster's log, for an operator who wants to skip them.

use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

use super::raft_types::LogId;

/// How many hexadecimal digits identify a cluster.
pub(crate) const CLUSTER_DIGITS: usize = 12;

/// Entries of one term in the Raft log of one cluster: `CLUSTER:TERM:INDEX` or `CLUSTER:TERM:FIRST-LAST`. The error
/// about an entry that cannot be applied names it in this form.
///
/// ```
/// # mod microcluster { pub use microcluster_db as db; }
/// let entries: microcluster::db::LogEntries = "3fa91c07b2de:4:1207-1300".parse()?;
/// # Ok::<(), microcluster::db::InvalidLogEntries>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogEntries {
    cluster: String,
    term: u64,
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
        LogEntries { cluster, term: log_id.leader_id.term, indexes: log_id.index..=log_id.index }
    }

    pub(crate) fn contains(&self, other: &LogEntries) -> bool {
        (&self.cluster, self.term) == (&other.cluster, other.term)
            && self.indexes.contains(other.indexes.start())
            && self.indexes.contains(other.indexes.end())
    }

    /// Whether any of these entries can be in a log after the entry `applied`, and up to the entry `last`.
    pub(crate) fn may_be_between(&self, applied: LogId, last: LogId) -> bool {
        (applied.leader_id.term..=last.leader_id.term).contains(&self.term)
            && (applied.index + 1).max(*self.indexes.start()) <= last.index.min(*self.indexes.end())
    }
}

impl FromStr for LogEntries {
    type Err = InvalidLogEntries;

    fn from_str(text: &str) -> Result<LogEntries, InvalidLogEntries> {
        let [cluster, term, indexes] = text.split(':').collect::<Vec<_>>()[..] else { return Err(InvalidLogEntries) };
        let (first, last) = indexes.split_once('-').unwrap_or((indexes, indexes));
        let number = |text: &str| text.parse::<u64>().map_err(|_| InvalidLogEntries);
        let (term, indexes) = (number(term)?, number(first)?..=number(last)?);
        let is_cluster = cluster.len() == CLUSTER_DIGITS && cluster.bytes().all(|byte| byte.is_ascii_hexdigit());
        if !is_cluster || indexes.is_empty() {
            return Err(InvalidLogEntries);
        }
        Ok(LogEntries { cluster: cluster.to_ascii_lowercase(), term, indexes })
    }
}

impl fmt::Display for LogEntries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (first, last) = (self.indexes.start(), self.indexes.end());
        write!(f, "{}:{}:{first}", self.cluster, self.term)?;
        if first == last { Ok(()) } else { write!(f, "-{last}") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_index_and_a_range_are_read_and_nothing_else() {
        for text in ["3fa91c07b2de:4:7", "3fa91c07b2de:4:7-9"] {
            assert_eq!(text.parse::<LogEntries>().unwrap().to_string(), text);
        }
        for rest in ["", ":4", ":4:", ":4:9-7", ":4:7-", ":4:-7", ":x:7", ":4:7:8", "0:4:7"] {
            assert_eq!(format!("3fa91c07b2de{rest}").parse::<LogEntries>(), Err(InvalidLogEntries), "{rest}");
        }
    }
}
