//! The pragmas that SQL may use, apart from [directives](crate::sql::Directive).

use super::{Mode, Rules, is_in};
use crate::state::execution::replay::Rejection;

/// Reading pragmas that reveal only the schema and the settings, so restricted clients may use them.
pub(super) const PUBLIC_PRAGMAS: &[&str] = &[
    "application_id",
    "auto_vacuum",
    "busy_timeout",
    "cache_size",
    "collation_list",
    "compile_options",
    "data_version",
    "defer_foreign_keys",
    "encoding",
    "foreign_key_list",
    "foreign_keys",
    "function_list",
    "index_info",
    "index_list",
    "index_xinfo",
    "legacy_alter_table",
    "locking_mode",
    "module_list",
    "page_size",
    "pragma_list",
    "schema_version",
    "synchronous",
    "table_info",
    "table_list",
    "table_xinfo",
    "temp_store",
    "user_version",
];
/// The other pragmas that only read.
const ADMIN_PRAGMAS: &[&str] = &[
    "database_list",
    "foreign_key_check",
    "freelist_count",
    "integrity_check",
    "journal_mode",
    "page_count",
    "quick_check",
    "writable_schema",
];
/// Pragmas that set the application's own numbers in the file. These writes are replicated.
pub(super) const WRITTEN_PRAGMAS: &[&str] = &["application_id", "user_version"];
/// Reading pragmas whose value is an argument, not a setting.
const PRAGMAS_WITH_ARGUMENT: &[&str] = &[
    "foreign_key_check",
    "foreign_key_list",
    "index_info",
    "index_list",
    "index_xinfo",
    "integrity_check",
    "quick_check",
    "table_info",
    "table_list",
    "table_xinfo",
];
/// Reading pragmas with the same result on every member, so they are allowed in a write.
const SAME_PRAGMAS: &[&str] = &[
    // FTS5 uses it internally. `Executor::run_one` rejects it in requests.
    "data_version",
    "application_id",
    "encoding",
    "foreign_key_check",
    "foreign_key_list",
    "foreign_keys",
    "index_info",
    "index_list",
    "index_xinfo",
    "table_info",
    "table_xinfo",
    "user_version",
];
/// Settings that have the same value on every writing connection, so they too may be read in a write.
const SAME_SETTINGS: &[&str] = &[
    "automatic_index",
    "defer_foreign_keys",
    "ignore_check_constraints",
    "legacy_alter_table",
    "locking_mode",
    "read_uncommitted",
    "reverse_unordered_selects",
    "trusted_schema",
];
/// Settings that tune one connection.
const LOCAL_SETTINGS: &[&str] = &[
    "analysis_limit",
    "cache_spill",
    "cell_size_check",
    "checkpoint_fullfsync",
    "fullfsync",
    "journal_size_limit",
    "mmap_size",
    "secure_delete",
    "threads",
    "wal_autocheckpoint",
];

/// Whether the pragma only reports a setting of the connection.
pub(super) fn reads_setting(name: &str, value: Option<&str>) -> bool {
    value.is_none() && (is_in(SAME_SETTINGS, name) || is_in(LOCAL_SETTINGS, name))
}

/// Why a pragma is not allowed, if it is not.
pub(super) fn rejection(name: &str, value: Option<&str>, mode: Mode, rules: Rules) -> Option<String> {
    let is_listed = match mode {
        Mode::Write(_) => is_in(SAME_PRAGMAS, name) || rules >= Rules::Savepoints && is_in(SAME_SETTINGS, name),
        _ => is_in(PUBLIC_PRAGMAS, name) || is_in(ADMIN_PRAGMAS, name) || reads_setting(name, value),
    };
    let is_allowed = is_listed && (value.is_none() || is_in(PRAGMAS_WITH_ARGUMENT, name));
    let wording = if matches!(mode, Mode::Write(_)) { rules } else { Rules::SecureRandom };
    (!is_allowed).then(|| format!("PRAGMA {name} {}", wording.worded(Rejection::Pragma)))
}
