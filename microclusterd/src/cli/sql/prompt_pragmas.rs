//! Pragmas that hold at the prompt. A new session repeats them, and so does each request to a daemon without sessions.

use microcluster_client::sql::statements;
use microcluster_client::{Client, SqlRequest, SqlResults};
use microcluster_db::internal::Pragma;

use super::classify::{Kind, Setting, kind};
use super::hints;

#[derive(Clone, Default, PartialEq)]
pub(super) struct Settings {
    /// The settings that differ from their defaults.
    changed: Vec<Setting>,
    /// Only sessions have this setting.
    is_query_only: bool,
}

/// An input between the statements that apply and reset the settings.
#[derive(Debug, PartialEq, Eq)]
struct Wrapped {
    sql: String,
    before: usize,
    after: usize,
}

impl Settings {
    /// Notes the pragmas of an input. Returns whether they change a setting.
    pub fn note(&mut self, input: &str) -> bool {
        let before = self.clone();
        for statement in statements(input) {
            if let Kind::Setting(setting) = kind(statement.text) {
                self.changed.retain(|held| held.name != setting.name);
                self.changed.extend((!setting.is_default()).then_some(setting));
            }
            let pragma = Pragma::parse(statement.text).filter(|pragma| pragma.name.eq_ignore_ascii_case("query_only"));
            self.is_query_only = pragma.and_then(|pragma| pragma.is_on()).unwrap_or(self.is_query_only);
        }
        *self != before
    }

    /// The statements that give a new session these settings.
    pub fn statements(&self) -> Vec<String> {
        let query_only = self.is_query_only.then_some(Setting { name: "query_only", is_on: true });
        self.changed.iter().chain(&query_only).map(Setting::to_string).collect()
    }

    /// Runs an input without a session, with the settings of this and earlier inputs.
    pub async fn run(&mut self, client: &Client, input: &str) -> anyhow::Result<SqlResults> {
        let Wrapped { sql, before, after } =
            self.wrap(input).unwrap_or_else(|| Wrapped { sql: input.to_owned(), before: 0, after: 0 });
        let mut results = client.sql(&SqlRequest::new(sql)).await.map_err(|error| hints::explain(error, input))?;
        if let Some(results) = &mut results.results {
            results.truncate(results.len().saturating_sub(after));
            results.drain(..before.min(results.len()));
        }
        Ok(results)
    }

    /// Notes the pragmas of an input, even if it then fails. `None` if the input can be sent as it is.
    fn wrap(&mut self, input: &str) -> Option<Wrapped> {
        let repeat = |setting: &Setting| match setting.name {
            // A table may be rebuilt by several inputs, which leave the keys violated in between.
            "foreign_keys" => "PRAGMA foreign_keys=unchecked;".to_owned(),
            _ => setting.to_string(),
        };
        let (start, before) = (self.changed.iter().map(repeat).collect::<String>(), self.changed.len());
        self.note(input);
        // The daemon rejects a request that leaves a setting changed without using it.
        let end: String = self.changed.iter().map(|held| Setting { is_on: !held.is_on, ..*held }.to_string()).collect();
        let after = self.changed.len();
        (before + after > 0).then(|| Wrapped { sql: format!("{start}{input}\n{end}"), before, after })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_holds_until_it_is_reset() {
        let mut settings = Settings::default();
        let wrapped = |sql: &str, before, after| Some(Wrapped { sql: sql.to_owned(), before, after });
        for (input, expected) in [
            ("SELECT 1;", None),
            ("pragma foreign_keys=0;", wrapped("pragma foreign_keys=0;\nPRAGMA foreign_keys=ON;", 0, 1)),
            ("DROP TABLE t;", wrapped("PRAGMA foreign_keys=unchecked;DROP TABLE t;\nPRAGMA foreign_keys=ON;", 1, 1)),
            ("PRAGMA foreign_keys=1;", wrapped("PRAGMA foreign_keys=unchecked;PRAGMA foreign_keys=1;\n", 1, 0)),
            ("DROP TABLE t;", None),
        ] {
            assert_eq!(settings.wrap(input), expected, "{input}");
        }
    }
}
