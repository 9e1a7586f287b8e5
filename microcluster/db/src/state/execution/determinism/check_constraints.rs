//! Supports CHECK constraints that depend on the current time, such as `CHECK (born <= date('now'))`.
//!
//! SQLite rejects every row of such a table, because it marks its date functions as deterministic. Clusters below
//! [`Rules::WorkLimits`] accept the rows, so later ones must too. SQLite does allow a function without that mark in a
//! CHECK. This module therefore registers `julianday()` without it, and substitutes it for the current time in each
//! CHECK.
//!
//! [`Rules::WorkLimits`]: crate::state::Rules::WorkLimits

use std::borrow::Cow;

use rusqlite::config::DbConfig;
use rusqlite::functions::FunctionFlags;
use rusqlite::{Connection, Result};

use super::{DATE_FUNCTIONS, clock};
use crate::sql::tokens;

/// A token and its offset.
type Token<'a> = (usize, &'a str);

/// Adds the function that [`with_clock_in_checks`] writes.
pub(super) fn install(connection: &Connection) -> Result<()> {
    let flags = FunctionFlags::SQLITE_UTF8 | FunctionFlags::SQLITE_INNOCUOUS;
    connection.create_scalar_function(c"julianday", 0, flags, |_| Ok(clock::julian_day()))
}

/// Writes `julianday()` in place of the present time in the checks of tables.
pub(crate) fn with_clock_in_checks(sql: &str) -> Cow<'_, str> {
    const CHECK: &str = "CHECK";
    let mut ends = memchr::memchr2_iter(b'K', b'k', sql.as_bytes());
    if !ends.any(|end| end >= 4 && sql.as_bytes()[end - 4..=end].eq_ignore_ascii_case(CHECK.as_bytes())) {
        return Cow::Borrowed(sql);
    }
    let mut edits = Vec::new();
    let mut rest = tokens(sql);
    while let Some((_, token)) = rest.next() {
        if token.eq_ignore_ascii_case(CHECK) {
            let condition = in_parentheses(rest.clone());
            for (index, (_, name)) in condition.iter().enumerate() {
                if DATE_FUNCTIONS.iter().any(|function| function.eq_ignore_ascii_case(name)) {
                    let arguments = in_parentheses(condition[index + 1..].iter().copied());
                    edits.extend(edits_in_call(&name.to_ascii_lowercase(), &arguments));
                }
            }
        }
    }
    if edits.is_empty() {
        return Cow::Borrowed(sql);
    }
    edits.sort_unstable();
    let (mut text, mut copied) = (String::with_capacity(sql.len() + 32), 0);
    for (begin, end, new) in edits {
        text.push_str(&sql[copied..begin]);
        text.push_str(new);
        copied = end;
    }
    text.push_str(&sql[copied..]);
    Cow::Owned(text)
}

/// The tokens from an opening parenthesis to its end; empty if the next token is none.
fn in_parentheses<'a>(tokens: impl Iterator<Item = Token<'a>>) -> Vec<Token<'a>> {
    let mut depth = 0;
    let mut group = Vec::new();
    for (at, token) in tokens {
        depth += i32::from(token == "(") - i32::from(token == ")");
        if depth <= 0 && group.is_empty() {
            break;
        }
        group.push((at, token));
        if depth == 0 {
            break;
        }
    }
    group
}

/// What to write in place of the present time in a call of a date function: ranges of the text, and their new text.
fn edits_in_call(name: &str, arguments: &[Token<'_>]) -> Vec<(usize, usize, &'static str)> {
    let is_format = name == "strftime";
    let mut edits = Vec::new();
    let mut depth = 0;
    for (index, (at, token)) in arguments.iter().enumerate() {
        depth += i32::from(*token == "(") - i32::from(*token == ")");
        let is_whole = depth == 1
            && index > 0
            && ["(", ","].contains(&arguments[index - 1].1)
            && arguments.get(index + 1).is_some_and(|(_, next)| [",", ")"].contains(next));
        let literal = token.trim_matches(['\'', '"']).to_ascii_lowercase();
        let is_time = index == if is_format { 3 } else { 1 };
        match literal.as_str() {
            "now" if is_whole => edits.push((*at, at + token.len(), "julianday()")),
            "subsec" | "subsecond" if is_whole && is_time => edits.push((*at, *at, "julianday(), ")),
            _ => {}
        }
    }
    match arguments {
        [_, (end, _)] if !is_format && name != "julianday" => edits.push((*end, *end, "julianday()")),
        [_, _, (end, _)] if is_format => edits.push((*end, *end, ", julianday()")),
        _ => {}
    }
    edits
}

/// Does the same for the tables that exist, in the transaction of the caller. Returns whether the schema has changed.
pub(crate) fn add_clock_to_checks(connection: &Connection) -> Result<bool> {
    let mut tables =
        connection.prepare("SELECT rowid, sql FROM sqlite_schema WHERE type = 'table' AND sql LIKE '%check%'")?;
    let definitions = tables.query_map((), |row| Ok((row.get(0)?, row.get(1)?)))?;
    let definitions = definitions.collect::<Result<Vec<(i64, String)>>>()?;
    let mended = definitions.iter().filter_map(|(id, sql)| match with_clock_in_checks(sql) {
        Cow::Borrowed(_) => None,
        Cow::Owned(sql) => Some((id, sql)),
    });
    let mended: Vec<_> = mended.collect();
    if mended.is_empty() {
        return Ok(false);
    }
    let is_defensive = connection.db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE)?;
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, false)?;
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_WRITABLE_SCHEMA, true)?;
    let update = "UPDATE sqlite_schema SET sql = ?2 WHERE rowid = ?1";
    let written = mended.iter().try_for_each(|row| connection.execute(update, (row.0, &row.1)).map(drop));
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_WRITABLE_SCHEMA, false)?;
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, is_defensive)?;
    written.map(|()| true)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn the_present_time_is_replaced_in_checks_alone() {
        for (condition, expected) in [
            ("born <= date('now')", "born <= date(julianday())"),
            ("a > 0 AND (at < datetime( \"NOW\" , '-1 day'))", "a > 0 AND (at < datetime( julianday() , '-1 day'))"),
            ("at <= unixepoch()", "at <= unixepoch(julianday())"),
            ("at <= unixepoch('subsec')", "at <= unixepoch(julianday(), 'subsec')"),
            ("at <= strftime('%Y')", "at <= strftime('%Y', julianday())"),
            ("at <= strftime('%Y', 'now')", "at <= strftime('%Y', julianday())"),
            ("date(max(at, datetime('now'))) > at", "date(max(at, datetime(julianday()))) > at"),
            ("at <= julianday()", "at <= julianday()"),
            ("state IN ('now', 'later') AND date(at) > ''", "state IN ('now', 'later') AND date(at) > ''"),
        ] {
            let table = |condition| format!("CREATE TABLE t(at DEFAULT (date('now')), check(x), CHECK ({condition}))");
            assert_eq!(with_clock_in_checks(&table(condition)), table(expected));
        }
        assert_matches!(with_clock_in_checks("SELECT date('now'), 'check'"), Cow::Borrowed(_));
    }

    #[test]
    fn unbalanced_text_is_left_to_sqlite() {
        for sql in ["CHECK", "CHECK (", "CHECK )", "CHECK (date", "CHECK (date(", "CHECK (date('now'", "check (date(,)"]
        {
            with_clock_in_checks(sql);
        }
    }
}
