//! Classifies a statement by the keyword that says what it does.

use super::tokens;

/// What a statement does, as far as its text tells.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verb {
    /// The text has no statement.
    None,
    /// `INSERT` or `REPLACE`.
    Insert,
    /// `UPDATE` or `DELETE`.
    Change,
    /// `CREATE`, `ALTER` or `DROP`.
    Define,
    /// `PRAGMA`.
    Pragma,
    /// A query, or any other statement.
    Other,
}

impl Verb {
    /// The verb of the first statement: its first word, or the first one after the tables of `WITH`.
    pub fn of(sql: &str) -> Verb {
        // Each write is classified several times, and most start like this.
        match sql.as_bytes().first_chunk::<7>() {
            Some(b"INSERT ") => return Verb::Insert,
            Some(b"UPDATE " | b"DELETE ") => return Verb::Change,
            _ => {}
        }
        let Some(word) = keyword(sql) else { return Verb::None };
        let verbs: [(&[&str], Verb); 4] = [
            (&["INSERT", "REPLACE"], Verb::Insert),
            (&["UPDATE", "DELETE"], Verb::Change),
            (&["CREATE", "ALTER", "DROP"], Verb::Define),
            (&["PRAGMA"], Verb::Pragma),
        ];
        verbs.into_iter().find(|(keywords, _)| is_any(word, keywords)).map_or(Verb::Other, |(_, verb)| verb)
    }

    /// Whether the first statement is a `DELETE` or a `DROP`.
    pub(crate) fn deletes(sql: &str) -> bool {
        keyword(sql).is_some_and(|word| is_any(word, &["DELETE", "DROP"]))
    }

    /// Whether the first statement is a query.
    pub(crate) fn is_query(sql: &str) -> bool {
        keyword(sql).is_some_and(|word| is_any(word, &["SELECT", "VALUES"]))
    }

    /// Whether the first statement is a query, a pragma or transaction control, none of which stores a row.
    pub(crate) fn stores_nothing(sql: &str) -> bool {
        let harmless = ["SELECT", "VALUES", "PRAGMA", "BEGIN", "COMMIT", "END", "SAVEPOINT", "RELEASE", "ROLLBACK"];
        keyword(sql).is_none_or(|word| is_any(word, &harmless))
    }

    /// Whether the statement inserts, updates or deletes rows.
    pub fn changes_rows(self) -> bool {
        matches!(self, Verb::Insert | Verb::Change)
    }

    /// Whether the statement is a write, so that a reader need not compile it to find out.
    pub fn writes(self) -> bool {
        self.changes_rows() || self == Verb::Define
    }
}

/// The keyword that decides the [`Verb`] of the first statement.
fn keyword(sql: &str) -> Option<&str> {
    // SQLite skips a vertical tab that follows other white space.
    let words = tokens(sql).map(|(_, token)| token).filter(|token| *token != "\u{b}");
    let mut words = words.skip_while(|token| *token == ";");
    let word = words.next()?;
    if !word.eq_ignore_ascii_case("WITH") {
        return Some(word);
    }
    // The verb follows the parenthesis that closes a table, where `AS` or a comma could follow instead.
    let (mut depth, mut follows_table) = (0_i64, false);
    let verb = words.find(|word| {
        let is_verb = follows_table && !is_any(word, &["AS", ","]);
        depth += i64::from(*word == "(") - i64::from(*word == ")");
        follows_table = depth == 0 && *word == ")";
        is_verb
    });
    Some(verb.unwrap_or_default())
}

fn is_any(word: &str, keywords: &[&str]) -> bool {
    keywords.iter().any(|keyword| keyword.eq_ignore_ascii_case(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_verb_follows_the_common_tables() {
        for (sql, expected) in [
            (" ; -- nothing", Verb::None),
            ("; replace into t values (1)", Verb::Insert),
            ("WITH replace(a) AS (SELECT (1)), b AS NOT MATERIALIZED (VALUES (2)) SELECT * FROM b", Verb::Other),
            ("WITH x AS (SELECT 1) \u{b}DELETE FROM t", Verb::Change),
            ("EXPLAIN DROP TABLE t", Verb::Other),
        ] {
            assert_eq!(Verb::of(sql), expected, "{sql}");
        }
    }
}
