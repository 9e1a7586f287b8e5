//! The tables that a restricted client may use, indexed so that a request does not have to visit every grant.

use std::collections::BTreeSet;
use std::sync::Arc;

use microcluster_client::{SqlPermissions, TablePattern};
use serde::{Deserialize, Serialize, Serializer};
use sha2::{Digest, Sha256};

use super::error::Error;

/// What a client may do with a table. Each level includes the lower ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum TableAccess {
    None,
    Read,
    Write,
    Schema,
}

/// The tables that a restricted client may use. All patterns are in lower case, and may end with `*`. Clones share the
/// grants.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(from = "Encoded<String>")]
pub struct Permissions {
    grants: Arc<Grants>,
    /// See [`Permissions::protect`].
    protected: Vec<String>,
    /// An SQL comment that identifies these permissions.
    tag: String,
}

#[derive(Debug, PartialEq)]
struct Grants {
    /// Sorted by [`sort_key`].
    patterns: Vec<(String, TableAccess)>,
    /// The lengths of the patterns that end with `*`, without it.
    prefix_lengths: BTreeSet<usize>,
    is_read_only: bool,
    /// The tables of modules, which no grant covers.
    private: Vec<String>,
}

/// The form in which members send permissions to the leader.
#[derive(Serialize, Deserialize)]
struct Encoded<S> {
    /// In any order. An entry with [`TableAccess::None`] names a protected table.
    granted: Vec<(S, TableAccess)>,
    private: Vec<S>,
    tag: S,
}

#[allow(missing_docs)]
impl Permissions {
    /// Sorts and hashes all patterns, so callers keep the result for later requests.
    pub fn new(permissions: &SqlPermissions, private: Vec<String>) -> Permissions {
        let lists = [
            (&permissions.read, TableAccess::Read),
            (&permissions.write, TableAccess::Write),
            (&permissions.schema, TableAccess::Schema),
        ];
        let lower = |pattern: &TablePattern| pattern.as_str().to_ascii_lowercase();
        let granted: Vec<_> = lists
            .into_iter()
            .flat_map(|(patterns, access)| patterns.iter().map(move |pattern| (lower(pattern), access)))
            .collect();
        let tag = tag("", entries(&granted, &private));
        Encoded { granted, private, tag }.into()
    }

    /// Makes `tables`, whose names are in lower case, read-only unless a grant has their whole name.
    #[must_use]
    pub fn protect<'a>(mut self, tables: impl Iterator<Item = &'a String>) -> Permissions {
        self.protected.extend(tables.cloned());
        if !self.protected.is_empty() {
            self.tag = tag(&self.tag, entries(&[], &self.protected));
        }
        self
    }

    /// The highest access that `table`, a name in lower case, can have. It is limited only if the table is protected.
    pub fn limit(&self, table: &str) -> TableAccess {
        if !self.protected.iter().any(|protected| protected == table) {
            return TableAccess::Schema;
        }
        self.grants.find(sort_key(table)).iter().map(|(_, access)| *access).fold(TableAccess::Read, TableAccess::max)
    }

    /// The highest access that a grant gives to `table`, a name in lower case.
    pub fn granted(&self, table: &str) -> TableAccess {
        self.granted_by(table, "")
    }

    /// Like [`Permissions::granted`], but counts only the patterns that start with `prefix`.
    pub fn granted_by(&self, table: &str, prefix: &str) -> TableAccess {
        let stems = self.grants.prefix_lengths.range(..=table.len()).filter_map(|length| table.get(..*length));
        let keys = stems.map(|stem| (stem, true)).chain([(table, false)]);
        let matching = keys.flat_map(|key| self.grants.find(key)).filter(|(pattern, _)| pattern.starts_with(prefix));
        matching.map(|(_, access)| *access).max().unwrap_or(TableAccess::None)
    }

    /// Whether `table`, a name in lower case, belongs to a module.
    pub fn is_private(&self, table: &str) -> bool {
        self.grants.private.iter().any(|pattern| matches(pattern, table))
    }

    /// Whether no table may be written.
    pub fn is_read_only(&self) -> bool {
        self.grants.is_read_only
    }

    /// The error for a write of a client that [may only read](Permissions::is_read_only).
    pub fn read_only() -> Error {
        Error::Forbidden { message: "permission denied: your SQL permissions are read-only".to_owned() }
    }

    /// The text under which a connection caches `sql`. SQLite calls the authorizer only when it compiles a statement,
    /// so clients with different permissions must not share one.
    pub fn tagged(&self, sql: &str) -> String {
        format!("{}{sql}", self.tag)
    }
}

impl Grants {
    /// The patterns with this [`sort_key`].
    fn find(&self, key: (&str, bool)) -> &[(String, TableAccess)] {
        let rest = &self.patterns[self.patterns.partition_point(|(pattern, _)| sort_key(pattern) < key)..];
        &rest[..rest.iter().take_while(|(pattern, _)| sort_key(pattern) == key).count()]
    }
}

impl From<Encoded<String>> for Permissions {
    fn from(Encoded { granted: mut patterns, private, tag }: Encoded<String>) -> Permissions {
        let protected = patterns.extract_if(.., |(_, access)| *access == TableAccess::None);
        let protected = protected.map(|(table, _)| table).collect();
        patterns.sort_by(|(left, _), (right, _)| sort_key(left).cmp(&sort_key(right)));
        let prefix_lengths =
            patterns.iter().filter_map(|(pattern, _)| pattern.strip_suffix('*')).map(str::len).collect();
        let is_read_only = patterns.iter().all(|(_, access)| *access < TableAccess::Write);
        Permissions { grants: Arc::new(Grants { patterns, prefix_lengths, is_read_only, private }), protected, tag }
    }
}

impl Serialize for Permissions {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let granted = entries(&self.grants.patterns, &self.protected).collect();
        let private = self.grants.private.iter().map(String::as_str).collect();
        Encoded { granted, private, tag: self.tag.as_str() }.serialize(serializer)
    }
}

/// `granted`, followed by `others` with [`TableAccess::None`].
fn entries<'a>(
    granted: &'a [(String, TableAccess)],
    others: &'a [String],
) -> impl Iterator<Item = (&'a str, TableAccess)> {
    let granted = granted.iter().map(|(pattern, access)| (pattern.as_str(), *access));
    granted.chain(others.iter().map(|pattern| (pattern.as_str(), TableAccess::None)))
}

/// The tag of the permissions that add `entries` to those with the tag `base`.
fn tag<'a>(base: &str, entries: impl Iterator<Item = (&'a str, TableAccess)>) -> String {
    let mut digest = Sha256::new();
    digest.update(base.as_bytes());
    for (pattern, access) in entries {
        digest.update(pattern.as_bytes());
        digest.update([0, access as u8]);
    }
    let digest = digest.finalize();
    format!("/*{:032x}*/", u128::from_be_bytes(std::array::from_fn(|index| digest[index])))
}

/// A pattern without its `*`, and whether it had one.
fn sort_key(pattern: &str) -> (&str, bool) {
    pattern.strip_suffix('*').map_or((pattern, false), |stem| (stem, true))
}

fn matches(pattern: &str, table: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == table, |prefix| table.starts_with(prefix))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_index_agrees_with_a_scan_of_the_encoded_patterns() {
        let patterns = ["b", "ab*", "*", "ab", "a*", "é*"];
        let levels = [TableAccess::None, TableAccess::Read, TableAccess::Write, TableAccess::Schema];
        for choice in 0..1_usize << (2 * patterns.len()) {
            let level = |index: usize| levels[(choice >> (2 * index)) & 3];
            let mut granted: Vec<_> = patterns.iter().enumerate().map(|(index, it)| (*it, level(index))).collect();
            granted.push(("ab", TableAccess::Read));
            // As 0.1.13 encodes them: unsorted.
            let encoded = postcard::to_vec(&(&granted, vec!["module_*"], "/*tag*/")).unwrap();
            let permissions: Permissions = postcard::from_bytes(&encoded).unwrap();
            for table in ["", "a", "ab", "abc", "a*", "b", "bb", "éa"] {
                let scanned = granted.iter().filter(|(pattern, _)| matches(pattern, table)).map(|(_, access)| *access);
                assert_eq!(Some(permissions.granted(table)), scanned.max(), "{table} in {granted:?}");
            }
            let again = postcard::to_vec(&permissions).unwrap();
            assert_eq!(postcard::from_bytes::<Permissions>(&again).unwrap(), permissions);
        }
    }

    #[test]
    fn protecting_a_table_changes_the_tag_and_copies_no_grants() {
        let granted = SqlPermissions::default().schema([TablePattern::all()]).write(["Named".parse().unwrap()]);
        let plain = Permissions::new(&granted, Vec::new());
        let protected = plain.clone().protect(["journal".to_owned(), "named".to_owned()].iter());
        assert!(Arc::ptr_eq(&plain.grants, &protected.grants));
        assert_ne!(plain.tag, protected.tag);
        let limits = ["journal", "named", "other"].map(|table| protected.limit(table));
        assert_eq!(limits, [TableAccess::Read, TableAccess::Write, TableAccess::Schema]);
    }
}
