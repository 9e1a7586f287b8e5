//! Parses directives: statements that control SQLite instead of reading or writing rows. In a replicated database, all
//! statements of a request form one transaction, and a setting lasts only for its request.

use microcluster_client::sql::tokens::{statement_tokens, unquoted};

/// The value of `PRAGMA foreign_keys` for [`Directive::UncheckedKeys`]. SQLite and earlier versions read it as `OFF`.
pub(crate) const UNCHECKED: &str = "unchecked";

/// A `PRAGMA` statement.
#[derive(Debug, PartialEq, Eq)]
pub struct Pragma {
    /// Without the schema.
    pub name: String,
    /// The value or argument, without quotes.
    pub value: Option<String>,
}

impl Pragma {
    /// Parses one statement. `None` for any other statement, for several, and for invalid syntax.
    pub fn parse(sql: &str) -> Option<Pragma> {
        let all = statement_tokens(sql);
        let (name, rest) = match &all[..] {
            [keyword, ..] if !keyword.eq_ignore_ascii_case("PRAGMA") => return None,
            [_, _, ".", name, rest @ ..] | [_, name, rest @ ..] => (unquoted(name)?, rest),
            _ => return None,
        };
        let value = match rest {
            [] => return Some(Pragma { name, value: None }),
            ["=", "=", value @ ..] | ["=", value @ ..] | ["(", value @ .., ")"] => value,
            _ => return None,
        };
        let value = match value {
            [word] | ["+", word] | [word, ".", _] => unquoted(word)?,
            ["-", number] => format!("-{}", unquoted(number)?),
            _ => return None,
        };
        Some(Pragma { name, value: Some(value) })
    }

    /// The value as a switch; `None` if there is no value.
    pub fn is_on(&self) -> Option<bool> {
        self.value.as_deref().map(is_on)
    }

    /// Whether the cluster accepts the pragma without running anything for it.
    pub fn is_ignored(&self) -> bool {
        matches!(Directive::of_pragma(&self.name.to_ascii_lowercase(), self.value.as_deref()), Some(Directive::Nothing))
    }

    /// If the cluster ignores the pragma: a query for the row that SQLite returns for it, if any.
    pub(crate) fn response(&self) -> Option<String> {
        let (name, value) = (self.name.to_ascii_lowercase(), self.value.as_deref());
        let (column, least, most) = match (name.as_str(), Directive::of_pragma(&name, value)?) {
            (_, Directive::ReplacedBy(sql)) => return Some(sql.to_owned()),
            ("wal_checkpoint", _) => return Some("SELECT 0 AS busy, 0 AS log, 0 AS checkpointed".to_owned()),
            ("busy_timeout", _) => ("timeout", 0, i64::MAX),
            (name @ ("analysis_limit" | "soft_heap_limit" | "wal_autocheckpoint"), _) => (name, 0, i64::MAX),
            (name @ "journal_size_limit", _) => (name, -1, i64::MAX),
            // SQLite's default limits on 64-bit systems.
            (name @ "mmap_size", _) => (name, 0, 64 << 30),
            (name @ "threads", _) => (name, 0, 8),
            (name @ "secure_delete", _) => (name, 1, 1),
            _ => return None,
        };
        let number = match value?.split_once(['x', 'X']) {
            Some(("0", digits)) => i64::from_str_radix(digits, 16),
            _ => value?.parse(),
        };
        Some(format!("SELECT {} AS {column}", number.unwrap_or(0).clamp(least, most)))
    }

    /// If the pragma switches a setting that lasts until it is switched back: whether it restores the default.
    pub fn sets_default(&self) -> Option<bool> {
        match Directive::of_pragma(&self.name, self.value.as_deref())? {
            Directive::ForeignKeys(is_on) => Some(is_on),
            Directive::UncheckedKeys => Some(false),
            Directive::LegacyAlterTable(is_on) | Directive::IgnoreChecks(is_on) => Some(!is_on),
            _ => None,
        }
    }
}

/// What a directive asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Directive {
    Begin,
    Commit,
    /// `SAVEPOINT`, `RELEASE` or `ROLLBACK TO`.
    Savepoint,
    ForeignKeys(bool),
    /// Foreign keys are off, and as in SQLite the request may leave them violated.
    UncheckedKeys,
    IgnoreChecks(bool),
    DeferForeignKeys(bool),
    LegacyAlterTable(bool),
    WritableSchema(bool),
    /// The setting is in force already, or has no effect on a replicated database.
    Nothing,
    /// As `Nothing`, but a read gets the rows of this statement.
    ReplacedBy(&'static str),
}

/// A replicated database always uses the write-ahead log.
const JOURNAL_MODE: Directive = Directive::ReplacedBy("SELECT 'wal' AS journal_mode");

/// Settings that change results, and so can only be confirmed to be off.
const OFF_BY_DEFAULT: &[&str] =
    &["case_sensitive_like", "count_changes", "full_column_names", "query_only", "reverse_unordered_selects"];

impl Directive {
    /// Whether SQLite compiles later statements differently after this directive.
    pub fn changes_statements(self) -> bool {
        matches!(
            self,
            Directive::ForeignKeys(_)
                | Directive::UncheckedKeys
                | Directive::IgnoreChecks(_)
                | Directive::DeferForeignKeys(_)
                | Directive::LegacyAlterTable(_)
        )
    }

    /// The directive of a pragma; `None` if the authorizer decides whether the pragma is allowed.
    pub fn of_pragma(name: &str, value: Option<&str>) -> Option<Directive> {
        Some(match (name.to_ascii_lowercase().as_str(), value.map(is_on)) {
            ("foreign_keys", _) if value.is_some_and(|value| value.eq_ignore_ascii_case(UNCHECKED)) => {
                Directive::UncheckedKeys
            }
            ("ignore_check_constraints", Some(is_on)) => Directive::IgnoreChecks(is_on),
            // Reading connections would return 1.
            ("query_only", None) => Directive::ReplacedBy("SELECT 0 AS query_only"),
            // The authorizer restricts the schema's functions anyway, and the others limit one connection.
            ("trusted_schema" | "soft_heap_limit", Some(_)) => Directive::Nothing,
            (name, Some(false)) if OFF_BY_DEFAULT.contains(&name) => Directive::Nothing,
            ("short_column_names", Some(true)) => Directive::Nothing,
            _ => return Directive::of_older_pragma(name, value),
        })
    }

    /// Like [`Directive::of_pragma`], for the pragmas that version 0.1.4 knows.
    pub fn of_older_pragma(name: &str, value: Option<&str>) -> Option<Directive> {
        let name = name.to_ascii_lowercase();
        let Some(value) = value else {
            return match name.as_str() {
                "optimize" | "shrink_memory" | "wal_checkpoint" | "incremental_vacuum" => Some(Directive::Nothing),
                // For SQLite, `PRAGMA journal_mode` is a write even without a value.
                "journal_mode" => Some(JOURNAL_MODE),
                // Reading connections would return 1, because they have recursive triggers on to find all tables of
                // triggers.
                "recursive_triggers" => Some(Directive::ReplacedBy("SELECT 0 AS recursive_triggers")),
                _ => None,
            };
        };
        let is = |expected: &[&str]| expected.iter().any(|known| known.eq_ignore_ascii_case(value));
        Some(match name.as_str() {
            "foreign_keys" => Directive::ForeignKeys(is_on(value)),
            "defer_foreign_keys" => Directive::DeferForeignKeys(is_on(value)),
            "legacy_alter_table" => Directive::LegacyAlterTable(is_on(value)),
            "writable_schema" => Directive::WritableSchema(is_on(value)),
            "journal_mode" if is(&["wal"]) => JOURNAL_MODE,
            "locking_mode" if is(&["normal"]) => Directive::ReplacedBy("PRAGMA locking_mode"),
            "encoding" if is(&["utf-8", "utf8"]) => Directive::Nothing,
            "recursive_triggers" if !is_on(value) => Directive::Nothing,
            // These settings change the speed of one connection, how it writes its files, or the form of new files.
            "analysis_limit"
            | "auto_vacuum"
            | "automatic_index"
            | "busy_timeout"
            | "cache_size"
            | "cache_spill"
            | "cell_size_check"
            | "checkpoint_fullfsync"
            | "fullfsync"
            | "incremental_vacuum"
            | "journal_size_limit"
            | "mmap_size"
            | "optimize"
            | "page_size"
            | "read_uncommitted"
            | "secure_delete"
            | "synchronous"
            | "temp_store"
            | "threads"
            | "wal_autocheckpoint"
            | "wal_checkpoint" => Directive::Nothing,
            _ => return None,
        })
    }
}

/// Whether SQLite reads this value of a setting as true.
fn is_on(value: &str) -> bool {
    ["on", "yes", "true"].iter().any(|word| word.eq_ignore_ascii_case(value))
        || value.parse::<i64>().is_ok_and(|number| number != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_pragmas() {
        for (sql, is_on) in [
            ("pragma foreign_keys", None),
            ("PRAGMA main.\"foreign_keys\" = 'on';", Some(true)),
            ("PRAGMA foreign_keys(+0)", Some(false)),
        ] {
            let pragma = Pragma::parse(sql).map(|pragma| (pragma.is_on(), pragma.name));
            assert_eq!(pragma, Some((is_on, "foreign_keys".to_owned())), "{sql}");
        }
        for other in ["PRAGMA", "PRAGMA a = ", "PRAGMA a; PRAGMA b", "PRAGMA a = ?", "SELECT a"] {
            assert_eq!(Pragma::parse(other), None, "{other}");
        }
    }

    #[test]
    fn settings_that_change_results_are_not_directives() {
        for (name, value, expected) in [
            ("foreign_keys", Some("OFF"), Some(Directive::ForeignKeys(false))),
            ("Foreign_Keys", Some("1"), Some(Directive::ForeignKeys(true))),
            ("foreign_keys", None, None),
            ("journal_mode", Some("WAL"), Some(JOURNAL_MODE)),
            ("journal_mode", None, Some(JOURNAL_MODE)),
            ("journal_mode", Some("DELETE"), None),
            ("recursive_triggers", Some("on"), None),
            ("case_sensitive_like", Some("on"), None),
            ("ignore_check_constraints", Some("on"), Some(Directive::IgnoreChecks(true))),
            ("user_version", Some("3"), None),
        ] {
            assert_eq!(Directive::of_pragma(name, value), expected, "{name} {value:?}");
        }
    }
}
