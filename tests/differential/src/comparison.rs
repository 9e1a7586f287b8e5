//! Runs a program on two clients in lockstep, and fails at the first difference that the handbook does not list.

use serde_json::Value;

use crate::client::{Client, changes_rows};
use crate::{exceptions, pragmas};

const COUNTERS: &str = "SELECT changes(), last_insert_rowid(), total_changes()";

/// Gives both clients the same counters after a listed difference.
const ALIGN: &str = "REPLACE INTO aligned (rowid) VALUES (3)";

/// The application's part of the schema.
pub const OBJECTS: &str = "SELECT type, name, sql FROM sqlite_schema WHERE name NOT GLOB 'sqlite_*' AND tbl_name NOT \
    GLOB 'core_*' AND tbl_name NOT GLOB 'microcluster_*' AND name NOT GLOB 'docs_*' ORDER BY name";

struct Comparison<'a, A, B> {
    name: &'a str,
    ours: A,
    reference: B,
    /// The calls that both have run, with their observations.
    agreed: Vec<(String, Value)>,
    /// How far our `total_changes()` is behind.
    omitted: i64,
    total: i64,
}

/// Compares each call, and then the whole database. Returns the calls on which both have agreed.
pub async fn compare(
    name: &str,
    program: &[String],
    ours: impl Client,
    reference: impl Client,
) -> Vec<(String, Value)> {
    let mut both = Comparison { name, ours, reference, agreed: Vec::new(), omitted: 0, total: 0 };
    let (mut is_autocommit, mut has_undone) = (true, false);
    both.call("CREATE TABLE aligned (a)").await;
    let without_effect = pragmas::without_effect();
    let mut drawn = without_effect.iter().cycle().skip(name.bytes().map(usize::from).sum());
    for (index, line) in program.iter().enumerate() {
        if index % 4 == 0 {
            both.ours.call(&format!("PRAGMA {}", drawn.next().unwrap())).await;
        }
        if !is_autocommit
            && (line.starts_with("batch")
                || line.starts_with("PRAGMA foreign_keys =") && exceptions::has("foreign keys"))
        {
            both.call("COMMIT").await;
            both.call("ROLLBACK").await;
        }
        if has_undone && changes_rows(line) && line.contains("last_insert_rowid") && exceptions::has("undone rows") {
            both.step(ALIGN).await;
        }
        is_autocommit = both.step(line).await["autocommit"] == true;
        has_undone = !is_autocommit && (has_undone || line.starts_with("ROLLBACK TO"));
    }
    for line in ["COMMIT", "ROLLBACK", "PRAGMA user_version"] {
        both.call(line).await;
    }
    for object in both.call(OBJECTS).await["rows"].as_array().unwrap().iter().filter(|it| it[0] == "table") {
        let sql = object[2].as_str().unwrap();
        if sql.contains("AUTOINCREMENT") {
            both.call(&format!("SELECT seq FROM sqlite_sequence WHERE name = ? <- [{}]", object[1])).await;
        }
        let rowid = if sql.contains("WITHOUT ROWID") { "" } else { "rowid, " };
        both.call(&format!("SELECT {rowid}* FROM {} NOT INDEXED", object[1])).await;
    }
    both.agreed
}

impl<A: Client, B: Client> Comparison<'_, A, B> {
    /// Compares a call and the counters after it.
    async fn step(&mut self, line: &str) -> Value {
        let observed = self.call(line).await;
        let (ours, theirs) = (counters(&mut self.ours).await, counters(&mut self.reference).await);
        let has_failed = observed.get("error").is_some();
        if ours[..2] != theirs[..2] {
            let is_undone = has_failed && (ours[0] == theirs[0] || line.starts_with("batch"));
            let is_definition = line.starts_with("DROP TABLE") || line.starts_with("CREATE VIRTUAL");
            let is_listed =
                is_undone && exceptions::has("undone rows") || is_definition && exceptions::has("schema changes");
            self.require(is_listed && line != ALIGN, COUNTERS, &ours, &theirs);
        }
        let omitted = theirs[2] - ours[2];
        let own = if changes_rows(line) && !has_failed { ours[0] } else { 0 };
        let has_own = line.starts_with("batch") || ours[2] == self.total + own;
        let is_listed = omitted > self.omitted && has_own && exceptions::has("`total_changes()`");
        self.require(omitted == self.omitted || is_listed, COUNTERS, &ours, &theirs);
        (self.omitted, self.total) = (omitted, ours[2]);
        if ours[..2] != theirs[..2] {
            Box::pin(self.step(ALIGN)).await;
        }
        observed
    }

    /// The reference skips a call that we reject with a listed error, so that call must have had no effect.
    async fn call(&mut self, line: &str) -> Value {
        let ours = self.ours.call(line).await;
        if !ours["error"].as_str().is_some_and(exceptions::allows_error) {
            let theirs = self.reference.call(line).await;
            self.require(ours == theirs, line, &format_args!("{ours}"), &format_args!("{theirs}"));
            self.agreed.push((line.to_owned(), theirs));
        }
        ours
    }

    fn require(&self, holds: bool, line: &str, ours: &dyn std::fmt::Debug, theirs: &dyn std::fmt::Debug) {
        if !holds {
            self.agreed.iter().for_each(|(line, it)| println!("{line} -- {}", it["error"].as_str().unwrap_or("ok")));
            panic!("{}: {line}\n     ours: {ours:?}\nreference: {theirs:?}", self.name);
        }
    }
}

async fn counters(client: &mut impl Client) -> [i64; 3] {
    let observed = client.call(COUNTERS).await;
    serde_json::from_value(observed["rows"][0].clone()).unwrap_or_else(|_| panic!("{observed}"))
}
