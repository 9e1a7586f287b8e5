//! Recognises the statements that ORMs send most: those that work on the rows of one table, and on nothing else.

use microcluster_client::sql::tokens::{statement_tokens, tokens, unquoted};

/// The keywords of a condition. None of them can be a name without quotes.
const OPERATORS: &[&str] = &["AND", "OR", "NOT", "IN", "IS", "NULL", "BETWEEN"];
/// The reserved words that can follow a condition.
const CLAUSES: &[&str] = &["GROUP", "HAVING", "ORDER", "LIMIT", "RETURNING"];

/// A statement without a subquery, a join, an alias for its table or a conflict clause. Names are in lower case.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    /// `INSERT … VALUES`.
    Insert { table: String },
    /// `SELECT`, `UPDATE` or `DELETE`.
    Search {
        table: String,
        /// Its `WHERE` clause, in which each parameter has its number. It calls no function.
        condition: String,
        /// The highest of those numbers.
        parameters: usize,
        /// The names in the condition, which the caller must find among the columns: `WHERE` also accepts aliases.
        columns: Vec<String>,
        /// The names in the `SET` clause.
        assigned: Vec<String>,
    },
}

/// A token, and the number of parentheses around it.
#[derive(Clone, Copy)]
struct Token<'a> {
    text: &'a str,
    depth: usize,
}

impl Token<'_> {
    fn is(&self, word: &str) -> bool {
        self.text.eq_ignore_ascii_case(word)
    }

    fn is_any(&self, words: &[&str]) -> bool {
        words.iter().any(|word| self.is(word))
    }

    fn name(&self) -> Option<String> {
        unquoted(self.text).map(|name| name.to_ascii_lowercase())
    }

    fn is_parameter(&self) -> bool {
        self.text.starts_with(['?', ':', '@', '$'])
    }
}

fn nested(sql: &str) -> Vec<Token<'_>> {
    let mut depth = 0_usize;
    let token = |text| {
        depth = depth.saturating_sub(usize::from(text == ")"));
        let token = Token { text, depth };
        depth += usize::from(text == "(");
        token
    };
    statement_tokens(sql).into_iter().map(token).collect()
}

/// The position of the first of `words` outside of parentheses.
fn find(tokens: &[Token<'_>], words: &[&str]) -> Option<usize> {
    tokens.iter().position(|token| token.depth == 0 && token.is_any(words))
}

/// How many rows an `INSERT … VALUES` lists. `None` if a query yields the rows.
pub(crate) fn listed_rows(sql: &str) -> Option<u64> {
    let all = nested(sql);
    let has_query = find(&all, &["SELECT", "UNION", "INTERSECT", "EXCEPT"]).is_some();
    let values = find(&all, &["VALUES"]).filter(|_| all[0].is_any(&["INSERT", "REPLACE"]) && !has_query)?;
    let outer = all[values + 1..].iter().filter(|token| token.depth == 0);
    let rows = outer.take_while(|token| token.is_any(&["(", ")", ","])).filter(|token| token.is("("));
    // `DEFAULT VALUES` lists none.
    Some(rows.count().max(1) as u64)
}

impl Shape {
    /// `None` for any other statement. `sql` must be one statement that SQLite has compiled.
    pub fn of(sql: &str) -> Option<Shape> {
        let all = nested(sql);
        let (verb, rest) = all.split_first()?;
        let count = |word: &str| rest.iter().filter(|token| token.is(word)).count();
        // `IN` also takes the name of a table. `#` begins a parameter, but not for the tokenizer.
        let reads_more =
            rest.iter().any(|token| token.is_any(&["SELECT", "UNION", "INTERSECT", "EXCEPT", "CONFLICT", "#", ";"]))
                || rest.windows(2).any(|pair| pair[0].is("IN") && !pair[1].is("("));
        if reads_more || count("FROM") != usize::from(verb.is_any(&["SELECT", "DELETE"])) {
            return None;
        }
        if verb.is("INSERT") {
            let (table, _) = table(rest.split_first().filter(|(into, _)| into.is("INTO"))?.1)?;
            return Some(Shape::Insert { table });
        }
        let (table, assigned, clauses) = if verb.is("UPDATE") {
            let (table, rest) = table(rest)?;
            let (_, rest) = rest.split_first().filter(|(set, _)| set.is("SET"))?;
            let (assignments, clauses) = rest.split_at(find(rest, &["WHERE"])?);
            (table, assignments.iter().filter_map(Token::name).collect(), clauses)
        } else {
            let from = find(rest, &["FROM"]).filter(|_| verb.is_any(&["SELECT", "DELETE"]))?;
            let (table, clauses) = table(&rest[from + 1..])?;
            (table, Vec::new(), clauses)
        };
        let (_, rest) = clauses.split_first().filter(|(first, _)| first.is("WHERE"))?;
        let start = all.len() - rest.len();
        let end = start + find(rest, CLAUSES).unwrap_or(rest.len());
        let columns = columns(&all[start..end])?;
        let (condition, parameters) = numbered(sql, &all[..end], start)?;
        Some(Shape::Search { table, condition, parameters, columns, assigned })
    }
}

/// The table at the start of `tokens`, and what follows it.
fn table<'a, 'b>(tokens: &'a [Token<'b>]) -> Option<(String, &'a [Token<'b>])> {
    match tokens {
        [schema, dot, table, rest @ ..] if dot.is(".") => Some((table.name().filter(|_| is_main(schema))?, rest)),
        [table, rest @ ..] => Some((table.name()?, rest)),
        [] => None,
    }
}

fn is_main(schema: &Token<'_>) -> bool {
    schema.name().is_some_and(|name| name == "main")
}

/// The names in a condition. `None` if it has anything but names, values and comparisons.
fn columns(condition: &[Token<'_>]) -> Option<Vec<String>> {
    let mut names = Vec::new();
    for (index, token) in condition.iter().enumerate() {
        let next = condition.get(index + 1).map_or("", |next| next.text);
        let is_value =
            token.is_parameter() || token.text.starts_with(|first: char| first == '\'' || first.is_ascii_digit());
        let is_sign = token.is_any(&["(", ")", ",", ".", "=", "<", ">", "!", "+", "-"]);
        if !is_value && !is_sign && !token.is_any(OPERATORS) && next != "." {
            // `CURRENT_TIME` and its like are functions without parentheses.
            names.push(token.name().filter(|name| next != "(" && !name.starts_with("current_"))?);
        }
    }
    Some(names)
}

/// The text of `tokens[start..]`, with the number that SQLite gives to each parameter, and the highest of them.
fn numbered(sql: &str, tokens: &[Token<'_>], start: usize) -> Option<(String, usize)> {
    let offset = |token: &Token<'_>| token.text.as_ptr().addr() - sql.as_ptr().addr();
    let (mut text, mut copied) = (String::new(), offset(tokens.get(start)?));
    let (mut highest, mut used, mut names) = (0_usize, 0, Vec::new());
    for (index, token) in tokens.iter().enumerate().filter(|(_, token)| token.is_parameter()) {
        let number = match token.text.strip_prefix('?') {
            Some("") => highest + 1,
            Some(digits) => digits.parse().ok()?,
            None => names.iter().find(|(name, _)| *name == token.text).map_or(highest + 1, |(_, number)| *number),
        };
        highest = highest.max(number);
        names.push((token.text, number));
        if index >= start {
            text.extend([&sql[copied..offset(token)], "?", &number.to_string()]);
            (copied, used) = (offset(token) + token.text.len(), used.max(number));
        }
    }
    let last = tokens.last()?;
    Some((text + &sql[copied..offset(last) + last.text.len()], used))
}

/// The statement with a `?` in place of each parameter, number, string and blob, so that the statements of a dump are
/// all alike. The result need not be valid SQL.
pub(crate) fn without_values(sql: &str) -> String {
    let (mut text, mut copied, mut follows_value) = (String::with_capacity(sql.len()), 0, false);
    for (at, token) in tokens(sql) {
        let continues_value = follows_value && at == copied;
        follows_value = token.starts_with(|first: char| first.is_ascii_digit() || "'?:@$".contains(first))
            || token == "." && continues_value
            || token.eq_ignore_ascii_case("x") && sql[at + 1..].starts_with('\'');
        text.push_str(&sql[copied..at]);
        text.push_str(match (follows_value, continues_value) {
            (true, true) => "",
            (true, false) => "?",
            (false, _) => token,
        });
        copied = at + token.len();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_become_parameters() {
        let sql = "UPDATE t2 SET x = x'0a', \"1\" = 'it''s' || :a, n = -1.5e3 WHERE t2.x <= ?12 /* 7 */ AND $b;";
        assert_eq!(without_values(sql), "UPDATE t2 SET x = ?, \"1\" = ? || ?, n = -? WHERE t2.x <= ? /* 7 */ AND ?;");
    }

    #[test]
    fn the_conditions_of_orms_are_copied_with_their_parameters() {
        for (sql, expected, names) in [
            ("UPDATE T SET a = ?, b = :b WHERE id = ? AND c <= :b RETURNING *", "id = ?3 AND c <= ?2", "id c"),
            (
                "SELECT ?5 FROM `main`.`t` WHERE (`main`.`t`.`id` = ? AND 1=1) LIMIT ?",
                "(`main`.`t`.`id` = ?6 AND 1=1)",
                "id",
            ),
            (
                "DELETE FROM \"t\" WHERE \"t\".\"a\" IN (?, 'it''s ?', -1.5); -- end",
                "\"t\".\"a\" IN (?1, 'it''s ?', -1.5)",
                "a",
            ),
            ("SELECT sum(a) FILTER (WHERE b) AS c FROM t WHERE \"c\" GROUP BY d", "\"c\"", "c"),
        ] {
            let Some(Shape::Search { table, condition, columns, .. }) = Shape::of(sql) else { panic!("{sql}") };
            assert_eq!((&*table, &*condition, &*columns.join(" ")), ("t", expected, names));
        }
        assert_eq!(Shape::of("INSERT INTO main.[T] (a) VALUES (1)"), Some(Shape::Insert { table: "t".to_owned() }));
    }

    #[test]
    fn anything_else_has_no_shape() {
        for sql in [
            "SELECT a FROM t, u WHERE a = 1",
            "SELECT a FROM t x WHERE a = 1",
            "SELECT a FROM t NATURAL JOIN u WHERE a = 1",
            "SELECT a IN u FROM t WHERE a = 1",
            "SELECT a FROM t WHERE a = 1 UNION VALUES (2)",
            "SELECT a FROM t WHERE a = random()",
            "SELECT a FROM t WHERE a < current_time",
            "SELECT #a FROM t WHERE a = ?",
            "SELECT a FROM temp.t WHERE a = 1",
            "UPDATE OR IGNORE t SET a = 1 WHERE a = 2",
            "UPDATE t SET a = (SELECT 1) WHERE a = 2",
            "UPDATE t SET a = b FROM u WHERE a = 2",
            "WITH u AS (VALUES (1)) DELETE FROM t",
            "DELETE FROM t",
            "REPLACE INTO t VALUES (1)",
            "INSERT OR REPLACE INTO t VALUES (1)",
            "INSERT INTO t VALUES (1) ON CONFLICT DO NOTHING",
        ] {
            assert_eq!(Shape::of(sql), None, "{sql}");
        }
    }

    #[test]
    fn the_listed_rows_are_counted() {
        assert_eq!(listed_rows("INSERT INTO t (a, b) VALUES ((1), f(2)), (3, ',(') RETURNING (a), (b)"), Some(2));
        assert_eq!(listed_rows("INSERT INTO t DEFAULT VALUES"), Some(1));
        assert_eq!(listed_rows("UPDATE t SET a = (VALUES (1))"), None);
    }
}
