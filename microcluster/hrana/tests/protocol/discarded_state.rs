//! Transactions and pragmas that end with their stream.

use serde_json::{Value, json};

use super::{Driver, atomic, codes, execute, patient, result, scalar, start, step_codes, token};

#[tokio::test]
async fn state_takes_effect_or_its_statement_fails() {
    let cluster = start(1, patient(), |builder| builder).await;
    let driver = Driver::owner(&cluster).await;
    a_statement_that_its_pipeline_discards_fails(&driver).await;
    a_rename_after_a_later_close_fails(&driver, &Driver::new(&cluster, 0, &token(&cluster, "bob").await)).await;
    foreign_keys_are_turned_off_only_for_a_statement(&driver).await;
}

async fn foreign_keys_are_turned_off_only_for_a_statement(driver: &Driver) {
    let (new, close) = (&Value::Null, json!({"type": "close"}));
    let (off, replace) = ("PRAGMA foreign_keys=OFF", "REPLACE INTO teams VALUES (1)");
    let setup = [
        "CREATE TABLE teams (id INTEGER PRIMARY KEY)",
        "CREATE TABLE players (team REFERENCES teams ON DELETE CASCADE)",
        "INSERT INTO teams VALUES (1), (2)",
        "INSERT INTO players VALUES (1), (2)",
    ];
    assert_eq!(codes(&driver.run(new, &setup).await), ["ok"; 4]);
    let script = |sql: String| json!({"type": "sequence", "sql": sql});
    let batch = |all: &[&str]| {
        let steps: Value = all.iter().map(|sql| json!({"stmt": {"sql": sql}})).collect();
        json!({"type": "batch", "batch": {"steps": steps}})
    };
    let store = json!({"type": "store_sql", "sql_id": 1, "sql": replace});
    for requests in [
        json!([execute(off), close]),
        // Go's driver closes the stream later.
        json!([execute(off)]),
        json!([execute(off), execute("PRAGMA defer_foreign_keys=ON"), {"type": "get_autocommit"}]),
        json!([script(format!("SELECT 1; {off}; -- done"))]),
        json!([batch(&["SELECT 1", off])]),
    ] {
        let response = driver.send(new, requests).await.to_string();
        assert!(response.contains("OFF may have no effect") && response.contains("/foreign-keys-off/"), "{response}");
    }
    for requests in [
        json!([execute(off), execute(replace), close]),
        json!([execute(off), store, {"type": "execute", "stmt": {"sql_id": 1}}]),
        json!([script(format!("{off}; {replace}")), close]),
        json!([script(format!("{off}; PRAGMA foreign_keys=ON")), close]),
        json!([batch(&[off]), batch(&[replace])]),
        json!([batch(&[off, "BEGIN", replace, "COMMIT"]), close]),
        json!([execute("BEGIN"), execute(off)]),
    ] {
        let response = driver.send(new, requests).await;
        assert!(response["status"] == 200 && !response.to_string().contains("\"code\""), "{response}");
    }
    let body = json!({"requests": [execute(off), close]});
    assert_eq!(codes(&driver.call("/foreign-keys-off/v2/pipeline", body).await), ["ok"; 2]);

    // No member remembers a pragma, so later deletions cascade as usual.
    let response = driver.run(new, &["DELETE FROM teams WHERE id = 2", "SELECT group_concat(team) FROM players"]).await;
    assert_eq!(scalar(&response, 1), "1", "{response}");
}

async fn a_statement_that_its_pipeline_discards_fails(driver: &Driver) {
    let (new, close) = (&Value::Null, json!({"type": "close"}));
    for sql in ["SAVEPOINT a;", "BEGIN", "BEGIN IMMEDIATE", "PRAGMA legacy_alter_table=ON", "PRAGMA query_only=1"] {
        // As Python's driver sends it.
        let batch = json!({"type": "batch", "batch": {"steps": [{"stmt": {"sql": sql}}]}});
        let response = driver.send(new, json!([batch, {"type": "get_autocommit"}, close])).await;
        assert_eq!(step_codes(result(&response, 0)), ["SQLITE_ERROR"], "{sql}");
        assert_eq!(response["results"][1]["response"]["is_autocommit"], true);

        let script = json!({"type": "sequence", "sql": format!("PRAGMA defer_foreign_keys=ON; {sql}")});
        assert_eq!(codes(&driver.send(new, json!([script, close])).await), ["SQLITE_ERROR", "ok"], "{sql}");
        assert_eq!(codes(&driver.call("/v1/execute", execute(sql)).await), ["400 SQLITE_ERROR"], "{sql}");
        assert_eq!(codes(&driver.send(new, json!([execute(sql), execute("SELECT 1"), close])).await), ["ok"; 3]);
    }
    for sql in ["foreign_keys=ON", "legacy_alter_table=OFF", "defer_foreign_keys=ON"] {
        assert_eq!(codes(&driver.send(new, json!([execute(&format!("PRAGMA {sql}")), close])).await), ["ok"; 2]);
    }
}

/// Go's driver closes a stream when it takes the connection from its pool again.
async fn a_rename_after_a_later_close_fails(driver: &Driver, other: &Driver) {
    let (new, legacy) = (&Value::Null, "PRAGMA legacy_alter_table=ON");
    let tables = ["CREATE TABLE users (id INTEGER PRIMARY KEY)", "CREATE TABLE posts (author REFERENCES users)"];
    let (rename, back) = ("ALTER TABLE users RENAME TO old", "ALTER TABLE old RENAME TO users");
    let response = driver.run(new, &[tables[0], tables[1], legacy]).await;
    driver.send(&response["baton"], json!([{"type": "close"}])).await;
    let response = driver.send(new, json!([execute(rename), atomic(&[rename])])).await;
    assert_eq!(codes(&response), ["SQLITE_AUTH", "ok"], "{response}");
    assert_eq!(step_codes(result(&response, 1)), ["ok", "SQLITE_AUTH", "skipped", "ok"]);
    assert_eq!(codes(&driver.run(new, &["ALTER TABLE posts RENAME TO notes"]).await), ["ok"]);
    assert_eq!(codes(&other.run(new, &[rename, back]).await), ["ok"; 2]);

    let parent = "SELECT \"table\" FROM pragma_foreign_key_list('notes')";
    let response = driver.run(new, &["BEGIN", "PRAGMA foreign_keys=OFF", legacy, rename, parent, "ROLLBACK"]).await;
    assert_eq!(scalar(&response, 4), "users", "{response}");
    assert_eq!(scalar(&driver.run(new, &[rename, parent]).await, 1), "old");
}
