//! The SDK splits SQL text into the same statements as SQLite.
#![allow(unsafe_code)]

use std::ptr;

use microcluster::client::sql::statements;
use microcluster::db::rusqlite::{Connection, ffi};
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::FileFailurePersistence;

/// The ends of the statements as SQLite finds them, up to the first that it cannot compile, and
/// whether it compiled all of the text. Empty statements are left out.
fn ends(connection: &Connection, text: &str) -> (Vec<usize>, bool) {
    let mut ends = Vec::new();
    let mut at = 0;
    while at < text.len() {
        let rest = &text.as_bytes()[at..];
        let (mut statement, mut tail) = (ptr::null_mut(), ptr::null());
        let length = i32::try_from(rest.len()).unwrap();
        // SAFETY: the connection is open, `rest` outlives the call, SQLite gets its length, and `tail` points into it.
        let (code, length) = unsafe {
            let begin = rest.as_ptr().cast();
            let code = ffi::sqlite3_prepare_v2(connection.handle(), begin, length, &mut statement, &mut tail);
            (code, if tail.is_null() { 0 } else { tail.offset_from(begin) })
        };
        if code != ffi::SQLITE_OK {
            return (ends, false);
        }
        at += usize::try_from(length).unwrap();
        if !statement.is_null() {
            // SAFETY: SQLite has made the statement above, and nothing uses it afterwards.
            unsafe { ffi::sqlite3_finalize(statement) };
            ends.push(at);
        }
    }
    (ends, true)
}

/// Compares both splits as far as SQLite can compile the text, and returns whether that was all of it.
fn compare(text: &str) -> Result<bool, TestCaseError> {
    let connection = Connection::open_in_memory().unwrap();
    connection.execute_batch("CREATE TABLE t (a, b)").unwrap();
    let (theirs, all) = ends(&connection, text);
    let ours: Vec<_> = statements(text).map(|statement| statement.offset + statement.text.len()).collect();
    prop_assert!(ours.starts_with(&theirs), "{:?}: {:?}, for SQLite {:?}", text, ours, theirs);
    prop_assert!(!all || ours.len() == theirs.len(), "{:?}: {:?}, for SQLite {:?}", text, ours, theirs);
    Ok(all)
}

fn blank() -> impl Strategy<Value = &'static str> {
    select(vec![
        " ",
        "\n",
        "\r\n",
        "\t",
        "/**/",
        "/* ; */",
        "/*/;'*/",
        "/***/",
        "-- ;'\n",
        "--\n",
        " \u{feff} ",
        " \u{feff}/*END;*/ ",
    ])
}

fn value() -> impl Strategy<Value = &'static str> {
    select(vec![
        "1",
        "';'",
        "'it'';s'",
        "x'3b'",
        "\";\"",
        "t.[a]",
        "`a`",
        "1.5e+3",
        "- -1",
        "1--;\n",
        "a->';'",
        "a/b",
        "a/*;*/*b",
        "$v(;)",
        ":a::b(;')",
        "@x",
        "?1",
        "CASE WHEN a THEN ';' END",
        "(SELECT 1 AS end)",
        "'\n'",
        "'é'",
    ])
}

fn statement() -> impl Strategy<Value = String> {
    let plain = (
        blank(),
        value(),
        select(vec![
            "SELECT@?@FROM@t",
            "INSERT INTO t SELECT 1,@? FROM t",
            "UPDATE t SET a =@?",
            "EXPLAIN@SELECT@?@FROM t",
            "DELETE FROM t WHERE@?",
            "CREATE@TABLE@trigger(begin, end)",
            "CREATE@VIEW trigger AS SELECT@1",
            "CREATE TEMP@TABLE x(a)",
            "REPLACE INTO t(a) SELECT ? FROM t",
        ]),
    )
        .prop_map(|(blank, value, form)| form.replace('@', blank).replace('?', value));
    let value = || value().prop_filter("triggers have no variables", |value| !value.contains(['$', ':', '@', '?']));
    let body = (
        blank(),
        value(),
        select(vec![
            "SELECT@?@FROM t",
            "UPDATE t SET a =@?",
            "DELETE FROM t@WHERE ?",
            "INSERT INTO t(a) SELECT CASE WHEN 1 THEN 2@END@FROM t",
        ]),
    )
        .prop_map(|(blank, value, form)| format!("{}{blank};{blank}", form.replace('@', blank).replace('?', value)));
    let head = select(vec![
        "CREATE@TRIGGER",
        "CREATE@TEMP@TRIGGER",
        "create temporary trigger if not exists",
        "EXPLAIN@CREATE TRIGGER",
        "EXPLAIN@QUERY PLAN@CREATE@TRIGGER",
    ]);
    let trigger = (head, blank(), proptest::collection::vec(body, 1..4)).prop_map(|(head, blank, body)| {
        format!("{}{blank}end{blank}AFTER INSERT ON t BEGIN{blank} {}END", head.replace('@', blank), body.concat())
    });
    prop_oneof![2 => plain, 1 => trigger]
}

/// The variable `FUZZ` multiplies the number of cases.
fn config() -> ProptestConfig {
    let usual = ProptestConfig::default();
    let times = std::env::var("FUZZ").ok().and_then(|times| times.parse().ok()).unwrap_or(1);
    let failures = FileFailurePersistence::Direct("proptest-regressions/sql_text.txt");
    ProptestConfig { cases: usual.cases.saturating_mul(times), failure_persistence: Some(Box::new(failures)), ..usual }
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn statements_end_where_sqlite_ends_them(
        parts in proptest::collection::vec((blank(), statement(), blank(), select(vec![";", ";;", "; ;\n"])), 1..6),
        last in any::<bool>(),
    ) {
        let chunks = parts.iter().map(|(before, text, behind, end)| [before, text.as_str(), behind, end].concat());
        let text: String = chunks.collect();
        let text = if last { text.trim_end_matches([';', ' ', '\n']) } else { &text };
        prop_assert!(compare(text)?, "SQLite cannot compile all of {:?}", text);
    }

    #[test]
    fn any_text_is_split_like_sqlite_does(tokens in proptest::collection::vec(prop_oneof![
        blank(),
        value(),
        select(vec![
            "SELECT ", " FROM t", ";", ";", ",", "CREATE TRIGGER x AFTER INSERT ON t BEGIN ", " END",
            "'", "\"", "/*", "-",
        ]),
    ], 0..20)) {
        compare(&tokens.concat())?;
    }
}
