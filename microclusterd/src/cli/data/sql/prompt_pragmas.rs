//! Pragmas that hold at the prompt. A new session repeats them.

use microcluster_client::sql::statements;
use microcluster_db::internal::Pragma;

use super::classify::{Setting, StatementClass, kind};

#[derive(Clone, Default, PartialEq)]
pub(super) struct PromptPragmas {
    /// The settings that differ from their defaults.
    changed: Vec<Setting>,
    is_query_only: bool,
}

impl PromptPragmas {
    /// Notes the pragmas of an input. Returns whether they change a setting.
    pub fn note(&mut self, input: &str) -> bool {
        let before = self.clone();
        for statement in statements(input) {
            if let StatementClass::Setting(setting) = kind(statement.text) {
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
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_holds_until_it_is_reset() {
        let mut settings = PromptPragmas::default();
        assert!(settings.note("pragma foreign_keys=0;") && !settings.note("DROP TABLE t;"));
        assert_eq!(settings.statements(), ["PRAGMA foreign_keys=OFF;"]);
        assert!(settings.note("PRAGMA foreign_keys=1;") && settings.statements().is_empty());
    }
}
