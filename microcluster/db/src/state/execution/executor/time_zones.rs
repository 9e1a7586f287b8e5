//! Rejects writes and definitions that use the local time zone, which differs between members.

use super::Stop;
use crate::sql::{Tokens, begins_with, tokens};
use crate::state::execution::determinism::{DATE_FUNCTIONS, Environment, is_local};

/// Checks a statement before it runs.
pub(super) fn check_definition(sql: &str) -> Result<(), Stop> {
    if names_time_zone(sql) {
        return Err(Stop::refused(
            "the modifiers 'localtime' and 'utc' are not allowed in a table or a trigger: time zones differ \
             between members; store UTC, as CURRENT_TIMESTAMP is, and convert it when you read it",
        ));
    }
    Ok(())
}

/// Checks the statement that has just run.
pub(super) fn check_write(environment: &Environment) -> Result<(), Stop> {
    if environment.is_zone_read() {
        return Err(Stop::refused(
            "the modifiers 'localtime' and 'utc' are not allowed in a write: time zones differ between members; \
             store UTC, as CURRENT_TIMESTAMP is, and convert it when you read it",
        ));
    }
    Ok(())
}

/// Whether a statement defines a table or a trigger that converts time zones. Every row that uses it would be rejected.
pub(crate) fn names_time_zone(sql: &str) -> bool {
    let may = begins_with(sql, &["CREATE", "TABLE"])
        || begins_with(sql, &["CREATE", "TRIGGER"])
        || begins_with(sql, &["ALTER"]);
    let mut tokens = tokens(sql);
    while may && let Some((_, token)) = tokens.next() {
        let is_called = DATE_FUNCTIONS.iter().any(|name| name.eq_ignore_ascii_case(token));
        if is_called && has_local_argument(tokens.clone()) {
            return true;
        }
    }
    false
}

/// Whether one of the following arguments is 'localtime' or 'utc'.
fn has_local_argument(tokens: Tokens<'_>) -> bool {
    let mut depth = 0;
    for (_, token) in tokens {
        match token {
            "(" => depth += 1,
            ")" => depth -= 1,
            _ if depth == 1 && is_local(token.trim_matches(['\'', '"']).trim()) => return true,
            _ => {}
        }
        if depth == 0 {
            break;
        }
    }
    false
}
