//! The handbook's table of pragmas.

use serde_json::Value;

use crate::client::Client;
use crate::plain_sqlite;

const PAGE: &str = include_str!("../../../doc/sql.md");

const EFFECTS: [&str; 5] = ["holds", "replicated", "reports", "ignored", "rejected"];

/// The pragmas with this effect, each as `name` or `name=value`.
pub fn listed(effect: &str) -> Vec<&'static str> {
    let row = PAGE.lines().find_map(|line| line.strip_prefix(&format!("| {effect} | "))).unwrap();
    row.split('`').skip(1).step_by(2).collect()
}

/// The pragmas that must change nothing for later statements.
pub fn without_effect() -> Vec<&'static str> {
    [listed("ignored"), listed("rejected")].concat()
}

fn name(pragma: &str) -> &str {
    pragma.split('=').next().unwrap()
}

/// Checks that the table has all of SQLite's pragmas, and that each has its effect, also in a transaction.
pub async fn check(mut ours: impl Client) {
    let all: Vec<_> = EFFECTS.into_iter().flat_map(listed).map(name).collect();
    let mut sqlite = plain_sqlite::open();
    for row in sqlite.call("PRAGMA pragma_list").await["rows"].as_array().unwrap() {
        assert!(all.contains(&row[0].as_str().unwrap()), "the table lacks {row}");
    }
    for begin in ["SELECT 1", "BEGIN", "BEGIN IMMEDIATE"] {
        assert_eq!(ours.call(begin).await["error"], Value::Null);
        for effect in EFFECTS {
            for pragma in listed(effect) {
                let (set, read) = (format!("PRAGMA {pragma}"), format!("PRAGMA {}", name(pragma)));
                let before = ours.call(&read).await["rows"][0][0].clone();
                let error = ours.call(&set).await["error"].clone();
                match effect {
                    "rejected" => assert!(error.to_string().contains(name(pragma)), "{begin}; {set}: {error}"),
                    _ => assert_eq!(error, Value::Null, "{begin}; {set}"),
                }
                if matches!(effect, "holds" | "replicated") {
                    sqlite.call(&set).await;
                    let after = ours.call(&read).await["rows"].clone();
                    assert_eq!(after, sqlite.call(&read).await["rows"], "{begin}; {set}");
                    assert_ne!(after[0][0], before, "{begin}; {set}");
                    ours.call(&format!("{read} = {before}")).await;
                    sqlite.call(&format!("{read} = {before}")).await;
                }
            }
        }
        ours.call("ROLLBACK").await;
    }
    // SQLite ignores this pragma in a transaction, so none may leave it behind.
    for (initial, end) in [(1, "ROLLBACK"), (1, "COMMIT"), (0, "COMMIT"), (0, "ROLLBACK")] {
        let [first, second] = [initial, 1 - initial].map(|value| format!("PRAGMA foreign_keys = {value}"));
        for sql in [first.as_str(), "BEGIN IMMEDIATE", second.as_str(), end] {
            assert_eq!(ours.call(sql).await["error"], Value::Null, "{sql}");
        }
        assert_eq!(ours.call("PRAGMA foreign_keys").await["rows"][0][0], initial, "{end}");
    }
}
