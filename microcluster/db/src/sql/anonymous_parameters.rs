//! Compiles a statement with many named parameters in linear time.
//!
//! SQLite compares each name with all earlier ones. A name that appears once takes the next position, exactly as `?`
//! does, so SQLite gets a `?` in its place and generates the same program. The log keeps the original text.

use std::collections::HashMap;

use super::{Verb, tokens};

/// A shorter statement has too few names for their comparisons to matter.
const SQL_BYTES_MIN: usize = 4 << 10;

/// Calls `compile` with a text that is equivalent to `sql`, except that its parameters may have no names.
pub(crate) fn compile_anonymous<T>(sql: &str, compile: impl Fn(&str) -> rusqlite::Result<T>) -> rusqlite::Result<T> {
    match without_names(sql).map(|anonymous| compile(&anonymous)) {
        // Such an error quotes the text.
        None | Some(Err(rusqlite::Error::SqlInputError { .. })) => compile(sql),
        Some(compiled) => compiled,
    }
}

/// `None` if there is nothing to replace.
fn without_names(sql: &str) -> Option<String> {
    let may_have_names = sql.len() >= SQL_BYTES_MIN && [':', '@', '$'].into_iter().any(|prefix| sql.contains(prefix));
    if !may_have_names || Verb::of(sql) == Verb::Define {
        return None;
    }
    let (mut uses, mut candidates) = (HashMap::<&str, usize>::new(), Vec::new());
    // The text of a result column is also its name, so it must stay.
    let (mut depth, mut may_name_column) = (0_i64, true);
    for (at, token) in tokens(sql) {
        let is_any = |words: &[&str]| words.iter().any(|word| word.eq_ignore_ascii_case(token));
        match token.as_bytes() {
            b"(" => depth += 1,
            b")" => depth -= 1,
            [b':' | b'@' | b'$', name @ ..] if is_plain(name) => {
                *uses.entry(token).or_default() += 1;
                candidates.extend((!may_name_column).then_some((at, token)));
            }
            // SQLite may see another end of such a parameter.
            [b':' | b'@' | b'$' | b'#', ..] => return None,
            _ if is_any(&["SELECT", "RETURNING"]) => may_name_column = true,
            _ if depth == 0 && is_any(&["VALUES", "SET", "WHERE"]) => may_name_column = false,
            _ => {}
        }
    }
    let (mut anonymous, mut copied) = (String::new(), 0);
    for (at, name) in candidates.into_iter().filter(|(_, name)| uses.get(name) == Some(&1)) {
        anonymous.extend([&sql[copied..at], "?"]);
        // SQLite's limit on the length of a statement applies as before.
        anonymous.extend(std::iter::repeat_n(' ', name.len() - 1));
        copied = at + name.len();
    }
    (copied > 0).then(|| anonymous + &sql[copied..])
}

fn is_plain(name: &[u8]) -> bool {
    !name.is_empty() && name.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_')
}

#[cfg(test)]
mod tests {
    use rusqlite::types::Value;
    use rusqlite::{Connection, Statement};

    use crate::sql::prepare_one;

    fn connection() -> Connection {
        let connection = Connection::open_in_memory().unwrap();
        connection.execute_batch("CREATE TABLE t (a PRIMARY KEY, b)").unwrap();
        connection
    }

    /// Replaces `LIST` with 1,000 parameters.
    fn long(sql: &str) -> String {
        sql.replace("LIST", &(0..1_000).map(|number| format!("(:p{number})")).collect::<Vec<_>>().join(","))
    }

    /// The opcode and the first three operands of each instruction.
    fn program(explained: &mut Statement<'_>) -> Vec<(String, Value, Value, Value)> {
        let rows = explained.raw_query().mapped(|row| Ok((row.get(1)?, row.get(2)?, row.get(3)?, row.get(4)?)));
        rows.collect::<Result<_, _>>().unwrap()
    }

    #[test]
    fn sqlite_gets_only_the_names_that_matter_and_generates_the_same_program() {
        let connection = connection();
        for (sql, kept) in [
            ("INSERT INTO t (a) VALUES LIST", &[][..]),
            ("INSERT INTO t (a) VALUES (@twice), (?), LIST, (@twice), (':p1') RETURNING :r", &["@twice", ":r"]),
            ("UPDATE t SET b = $b WHERE a IN (LIST) OR a = ?1", &["?1"]),
            ("SELECT :c, count(*) FILTER (WHERE b = :d) FROM t WHERE a IN (LIST)", &[":c", ":d"]),
            ("DELETE FROM t WHERE a IN (LIST) AND b IN (SELECT \":e\" FROM (SELECT :e))", &[":e"]),
        ] {
            let text = long(sql);
            let (ours, plain) = (prepare_one(&connection, &text).unwrap(), connection.prepare(&text).unwrap());
            let names: Vec<_> = (1..=ours.parameter_count()).filter_map(|place| ours.parameter_name(place)).collect();
            assert_eq!(names, kept, "{sql}");
            assert_eq!(ours.parameter_count(), plain.parameter_count(), "{sql}");
            assert!(ours.column_names().eq(plain.column_names()), "{sql}");
            let explain = format!("EXPLAIN {text}");
            let expected = program(&mut connection.prepare(&explain).unwrap());
            assert_eq!(program(&mut prepare_one(&connection, &explain).unwrap()), expected, "{sql}");
        }
    }

    #[test]
    fn errors_are_those_of_the_original_text() {
        let connection = connection();
        for sql in [
            "INSERT INTO t (a) VALUES LIST :stray",
            "INSERT INTO t (a) VALUES LIST, ($::)",
            "INSERT INTO nowhere VALUES LIST",
            "SELECT 1 FROM t WHERE missing IN (LIST)",
        ] {
            let text = long(sql);
            let expected = connection.prepare(&text).map(drop).unwrap_err();
            assert_eq!(prepare_one(&connection, &text).map(drop).unwrap_err(), expected, "{sql}");
        }
    }
}
