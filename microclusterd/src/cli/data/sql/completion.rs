//! Reads names for Tab completion, and completes the names of tables at the prompt.

use std::time::Duration;

use microcluster_client::sql::tokens::identifier;
use microcluster_client::{Client, Consistency, SqlRequest};
use rustyline::completion::{Completer, extract_word};
use tokio::runtime::Handle;

use super::is_system_table;
use crate::escape;

/// How long Tab waits for the daemon.
const TIMEOUT: Duration = Duration::from_secs(1);
const TABLES: &str = "SELECT name FROM sqlite_master WHERE type IN ('table', 'view') ORDER BY name";

/// The names that a query selects from the member's own replica, which needs no quorum. An error yields none.
pub(crate) async fn local_names(client: &Client, query: &str) -> Vec<String> {
    let request = SqlRequest::new(query).with_consistency(Consistency::Local);
    let Ok(Ok(results)) = tokio::time::timeout(TIMEOUT, client.sql(&request)).await else { return Vec::new() };
    let values = results.untagged().into_iter().filter_map(|result| result.rows).flatten().flatten();
    // Line editors write the names to the terminal unescaped.
    values.filter_map(|value| value.as_str().filter(|name| escape::line(name) == *name).map(str::to_owned)).collect()
}

/// Completes committed tables. The editor must run on a blocking thread of the runtime.
pub(super) struct TableNames(pub Client);

impl Completer for TableNames {
    type Candidate = String;

    fn complete(&self, line: &str, at: usize, _: &rustyline::Context<'_>) -> rustyline::Result<(usize, Vec<String>)> {
        Ok(candidates(&line[..at], Handle::current().block_on(local_names(&self.0, TABLES))))
    }
}

impl rustyline::Helper for TableNames {}
impl rustyline::highlight::Highlighter for TableNames {}
impl rustyline::validate::Validator for TableNames {}
impl rustyline::hint::Hinter for TableNames {
    type Hint = String;
}

/// Where the last word of `typed` starts, and the tables that can replace it. System tables are the last resort.
fn candidates(typed: &str, mut tables: Vec<String>) -> (usize, Vec<String>) {
    let (start, word) = extract_word(typed, typed.len(), None, |c| !is_word_part(c) && c != '"');
    let prefix = word.trim_start_matches('"').to_ascii_lowercase();
    // At the start of a line, a tab is indentation.
    tables.retain(|name| name.to_ascii_lowercase().starts_with(&prefix) && !typed.trim().is_empty());
    if !tables.iter().all(|name| is_system_table(name)) {
        tables.retain(|name| !is_system_table(name));
    }
    let needs_quotes =
        |name: &str| word.starts_with('"') || name.starts_with(char::is_numeric) || !name.chars().all(is_word_part);
    (start, tables.into_iter().map(|name| if needs_quotes(&name) { identifier(&name) } else { name }).collect())
}

fn is_word_part(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_word_is_completed() {
        let tables = ["Customers", "core_schema", "order lines", "orders"].map(String::from);
        for (typed, start, expected) in [
            ("SELECT * FROM ord", 14, &["\"order lines\"", "orders"][..]),
            ("SELECT 'é',c", 12, &["Customers"]),
            (".schema co", 8, &["core_schema"]),
            ("FROM \"CU", 5, &["\"Customers\""]),
            ("FROM ", 5, &["Customers", "\"order lines\"", "orders"]),
            ("FROM x", 5, &[]),
            ("  ", 2, &[]),
        ] {
            let (at, names) = candidates(typed, tables.to_vec());
            assert!(at == start && names == expected, "{typed}: {at} {names:?}");
        }
    }
}
