//! Lets a migration define a default or trigger with `'localtime'` if a later one removes it. A released migration
//! cannot be edited, and each new cluster runs it.
//!
//! Members reject a definition in which the modifier is an argument of a date function. That check is part of applying
//! the log, so it is the same in all versions, and it does not look into parentheses. A write that evaluates the
//! modifier is rejected either way.

use microcluster_client::sql::statements;
use microcluster_client::sql::tokens::{statement_tokens, unquoted};

use super::{SchemaUpdate, Update};
use crate::sql::{Removal, after, begins_with, contains, object_name, tokens};
use crate::support::internal_handle::{AsInternal, Internal};

const DATE_FUNCTIONS: [&str; 6] = ["date", "datetime", "julianday", "strftime", "time", "unixepoch"];

/// Prepares the SQL of a migration.
impl Internal<SchemaUpdate> {
    /// The SQL of a migration whose successors are unknown, with all its definitions admitted.
    pub fn admit_time_zones(sql: &str) -> String {
        admit(sql, |_, _| true)
    }
}

/// Admits the definitions that these migrations remove again. A function may remove any.
pub(super) fn admit_removed(mut migrations: Vec<SchemaUpdate>) -> Vec<SchemaUpdate> {
    for index in 0..migrations.len() {
        let (Some(text), later) = (migrations[index].internal().text(), &migrations[index + 1..]) else { continue };
        let admitted = admit(text, |definition, rest| {
            let texts: Option<Vec<&str>> =
                [Some(rest)].into_iter().chain(later.iter().map(|it| it.internal().text())).collect();
            texts.is_none_or(|texts| is_removed(definition, &texts))
        });
        migrations[index].update = Update::Sql(admitted.into());
    }
    migrations
}

/// Puts the modifiers of a definition into parentheses if `is_admitted` agrees, given the definition and the SQL after
/// it. The lines stay the same.
fn admit(sql: &str, is_admitted: impl Fn(&str, &str) -> bool) -> String {
    if !contains(sql, "localtime") && !contains(sql, "utc") {
        return sql.to_owned();
    }
    let (mut admitted, mut copied) = (String::new(), 0);
    for statement in statements(sql) {
        let starts: [&[&str]; 3] = [&["CREATE", "TABLE"], &["CREATE", "TRIGGER"], &["ALTER"]];
        let is_definition = starts.iter().any(|start| begins_with(statement.text, start));
        let found = if is_definition { modifiers(statement.text) } else { Vec::new() };
        if found.is_empty() || !is_admitted(statement.text, &sql[statement.offset + statement.text.len()..]) {
            continue;
        }
        for (at, modifier) in found {
            admitted.extend([&sql[copied..statement.offset + at], "(", modifier, ")"]);
            copied = statement.offset + at + modifier.len();
        }
    }
    admitted + &sql[copied..]
}

/// The arguments of date functions that convert time zones, each with its offset.
fn modifiers(sql: &str) -> Vec<(usize, &str)> {
    let all: Vec<_> = tokens(sql).collect();
    let is_any = |word: &str, known: &[&str]| known.iter().any(|known| known.eq_ignore_ascii_case(word));
    // For each open parenthesis, whether it belongs to a date function.
    let (mut calls, mut found) = (Vec::new(), Vec::new());
    for window in all.windows(3) {
        match *window {
            [(_, name), (_, "("), _] => calls.push(is_any(name, &DATE_FUNCTIONS)),
            [_, (_, ")"), _] => calls.truncate(calls.len().saturating_sub(1)),
            [(_, "(" | ","), argument, (_, ")" | ",")] if calls.last() == Some(&true) => {
                let is_modifier = unquoted(argument.1).is_some_and(|it| is_any(it.trim(), &["localtime", "utc"]));
                found.extend(is_modifier.then_some(argument));
            }
            _ => {}
        }
    }
    found
}

/// Whether a statement of `later` drops the defined trigger, its table, or a column of the defined table.
fn is_removed(definition: &str, later: &[&str]) -> bool {
    let Some((mut table, trigger)) = defined(definition) else { return false };
    let is = |name: &str, other: &str| name.eq_ignore_ascii_case(other);
    for statement in later.iter().flat_map(|text| statements(text)) {
        match (Removal::of(statement.text), &trigger) {
            (Some(Removal::Table(name)), _) | (Some(Removal::Column(name)), None) if is(&name, &table) => return true,
            (Some(Removal::Trigger(name)), Some(trigger)) if is(&name, trigger) => return true,
            (Some(Removal::Name(old, new)), _) if is(&old, &table) => table = new,
            _ => {}
        }
    }
    false
}

/// The table of a definition, and its name if it is a trigger.
pub(super) fn defined(definition: &str) -> Option<(String, Option<String>)> {
    let all = statement_tokens(definition);
    let start = all.get(2..)?;
    let (name, rest) = object_name(after(start, &["IF", "NOT", "EXISTS"]).unwrap_or(start))?;
    if after(&all, &["CREATE", "TRIGGER"]).is_none() {
        return Some((name, None));
    }
    let table = (0..rest.len()).find_map(|at| after(&rest[at..], &["ON"]))?;
    Some((object_name(table)?.0, Some(name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn admits_only_what_is_removed_later() {
        let table = "CREATE TABLE IF NOT EXISTS t (a DEFAULT (date(max(1, 2), 'LocalTime')), b CHECK (b IN ('utc')))";
        let trigger = "CREATE TRIGGER r AFTER INSERT ON main.t BEGIN SELECT time('now', 'LocalTime', '+1 day'); END";
        let column = "SELECT 1; ALTER TABLE t ADD c DEFAULT (date('now', 'LocalTime'))";
        for (definition, later, is_admitted) in [
            (table, "DROP TABLE T", true),
            (table, "ALTER TABLE t RENAME TO old; DROP TABLE old", true),
            (table, "ALTER TABLE t RENAME TO old; CREATE TABLE t (a); DROP TABLE t", false),
            (table, "ALTER TABLE t ADD c; DROP TABLE other", false),
            (column, "ALTER TABLE t DROP COLUMN c", true),
            (trigger, "DROP TRIGGER IF EXISTS r", true),
            (trigger, "DROP TABLE t", true),
            (trigger, "ALTER TABLE t DROP COLUMN c; DROP TRIGGER other", false),
            ("INSERT INTO t VALUES (date('now', 'LocalTime'))", "DROP TABLE t", false),
        ] {
            let expected = definition.replace("'LocalTime'", if is_admitted { "('LocalTime')" } else { "'LocalTime'" });
            let migrations = admit_removed(vec![definition.into(), later.into()]);
            assert_eq!(migrations[0].internal().text(), Some(expected.as_str()), "{later}");
        }
    }
}
