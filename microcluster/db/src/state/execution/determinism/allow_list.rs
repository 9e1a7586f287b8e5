//! The functions, collations, modules and tokenizers of SQLite that a write may use.
//!
//! `tests/platforms/compare` checks that each gives the same results on all released platforms. Run it before you add
//! a name, and after an update of SQLite.

/// The results of these depend only on their arguments and on the request.
#[rustfmt::skip]
pub(crate) const FUNCTIONS: &[&str] = &[
    // Scalar functions.
    "abs", "char", "coalesce", "concat", "concat_ws", "format", "glob", "hex", "if", "ifnull", "iif", "instr", "length",
    "like", "likelihood", "likely", "lower", "ltrim", "nullif", "octet_length", "printf", "quote", "replace", "round",
    "rtrim", "sign", "soundex", "substr", "substring", "subtype", "trim", "typeof", "unhex", "unicode", "unistr",
    "unistr_quote", "unlikely", "upper", "zeroblob",
    // The request provides the seed, the time and the earlier writes.
    "changes", "current_date", "current_time", "current_timestamp", "last_insert_rowid", "random", "randomblob",
    "date", "datetime", "julianday", "strftime", "time", "timediff", "unixepoch",
    // Aggregate and window functions.
    "avg", "count", "cume_dist", "dense_rank", "first_value", "group_concat", "lag", "last_value", "lead", "max", "min",
    "nth_value", "ntile", "percent_rank", "rank", "row_number", "string_agg", "sum", "total",
    // Replaced by `math`.
    "acos", "acosh", "asin", "asinh", "atan", "atan2", "atanh", "ceil", "ceiling", "cos", "cosh", "degrees", "exp",
    "floor", "ln", "log", "log10", "log2", "mod", "pi", "pow", "power", "radians", "sin", "sinh", "sqrt", "tan", "tanh",
    "trunc",
    // JSON.
    "->", "->>", "json", "json_array", "json_array_insert", "json_array_length", "json_error_position", "json_extract",
    "json_group_array", "json_group_object", "json_insert", "json_object", "json_patch", "json_pretty", "json_quote",
    "json_remove", "json_replace", "json_set", "json_type", "json_valid", "jsonb", "jsonb_array", "jsonb_array_insert",
    "jsonb_extract", "jsonb_group_array", "jsonb_group_object", "jsonb_insert", "jsonb_object", "jsonb_patch",
    "jsonb_remove", "jsonb_replace", "jsonb_set",
    // Full-text search.
    "highlight", "match", "snippet",
];

/// SQLite's other functions, by the reason for their rejection.
pub(crate) const EXCLUDED_FUNCTIONS: &[(&str, &[&str])] = &[
    (
        "the score, which is also the column rank, differs between members in its last bits; read it first, and pass \
         the result as a parameter",
        &["bm25"],
    ),
    (
        "its result differs between members",
        &[
            "fts3_tokenizer",
            "fts5",
            "fts5_locale",
            "fts5_source_id",
            "load_extension",
            "sqlite_compileoption_get",
            "sqlite_compileoption_used",
            "sqlite_source_id",
            "sqlite_version",
            "total_changes",
        ],
    ),
    (
        "it belongs to a feature of SQLite that writes do not support",
        &[
            "fts5_get_locale",
            "fts5_insttoken",
            "matchinfo",
            "offsets",
            "optimize",
            "rtreecheck",
            "rtreedepth",
            "rtreenode",
            "sqlite_log",
        ],
    ),
];

pub(crate) const COLLATIONS: &[&str] = &["binary", "nocase", "rtrim"];

/// The modules for `CREATE VIRTUAL TABLE`. They keep their content in tables, and reading them needs no right to write.
pub(crate) const TABLE_MODULES: &[&str] = &["fts5", "fts5vocab"];
/// The table-valued functions, apart from pragmas. SQLite registers each on its first use.
pub(crate) const FUNCTION_MODULES: &[&str] = &["json_each", "json_tree", "jsonb_each", "jsonb_tree"];
/// SQLite's other modules. `dbstat` reads this member's file; R*Tree compiles its writes at its first read; FTS3 and
/// FTS4 lose the index of a word if it exceeds the size limit of a value.
pub(crate) const EXCLUDED_MODULES: &[&str] =
    &["dbstat", "fts3", "fts3tokenize", "fts4", "fts4aux", "rtree", "rtree_i32"];

/// The tokenizers of FTS5.
pub(crate) const TOKENIZERS: &[&str] = &["ascii", "porter", "trigram", "unicode61"];
