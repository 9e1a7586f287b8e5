//! Pragmas that hold at the prompt. The daemon keeps a setting only for one request, so each request repeats them.

use microcluster_client::sql::statements;
use microcluster_client::{Client, SqlRequest};

use super::classify::{Kind, Setting, kind};
use super::{Form, hints, print_results};

/// The settings that differ from their defaults.
#[derive(Default)]
pub(super) struct Settings(Vec<Setting>);

/// An input between the statements that apply and reset the settings.
#[derive(Debug, PartialEq, Eq)]
struct Wrapped {
    sql: String,
    before: usize,
    after: usize,
}

impl Settings {
    /// Like [`super::run`], with the settings of this and earlier inputs.
    pub async fn run(&mut self, client: &Client, input: &str, form: Form) -> anyhow::Result<()> {
        let Some(Wrapped { sql, before, after }) = self.wrap(input) else {
            return super::run(client, input, form).await;
        };
        let mut results = client.sql(&SqlRequest::new(sql)).await.map_err(|error| hints::explain(error, input))?;
        if let Some(results) = &mut results.results {
            results.truncate(results.len().saturating_sub(after));
            results.drain(..before.min(results.len()));
        }
        print_results(&results, form)
    }

    /// Notes the pragmas of an input, even if it then fails. `None` if the input can be sent as it is.
    fn wrap(&mut self, input: &str) -> Option<Wrapped> {
        if input.starts_with('.') {
            return None;
        }
        let repeat = |setting: &Setting| match setting.name {
            // A table may be rebuilt by several inputs, which leave the keys violated in between.
            "foreign_keys" => "PRAGMA foreign_keys=unchecked;".to_owned(),
            _ => setting.to_string(),
        };
        let (start, before) = (self.0.iter().map(repeat).collect::<String>(), self.0.len());
        for statement in statements(input) {
            if let Kind::Setting(setting) = kind(statement.text) {
                self.0.retain(|held| held.name != setting.name);
                self.0.extend((!setting.is_default()).then_some(setting));
            }
        }
        // The daemon rejects a request that leaves a setting changed without using it.
        let end: String = self.0.iter().map(|held| Setting { is_on: !held.is_on, ..*held }.to_string()).collect();
        let after = self.0.len();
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
            (".tables", None),
            ("DROP TABLE t;", wrapped("PRAGMA foreign_keys=unchecked;DROP TABLE t;\nPRAGMA foreign_keys=ON;", 1, 1)),
            ("PRAGMA foreign_keys=1;", wrapped("PRAGMA foreign_keys=unchecked;PRAGMA foreign_keys=1;\n", 1, 0)),
            ("DROP TABLE t;", None),
        ] {
            assert_eq!(settings.wrap(input), expected, "{input}");
        }
    }
}
