//! Finds the names of tables and functions in SQL text, where SQLite's authorizer does not report them.

use super::{begins_with, tokens};

/// A token in lower case and without quotes.
#[derive(Debug)]
pub(crate) struct Word {
    pub text: String,
    is_quoted: bool,
}

impl Word {
    /// Whether this is the keyword or punctuation mark `bare`.
    pub fn is(&self, bare: &str) -> bool {
        self.bare() == bare
    }

    fn bare(&self) -> &str {
        if self.is_quoted { "" } else { &self.text }
    }
}

pub(crate) fn words(sql: &str) -> Vec<Word> {
    let mut words: Vec<Word> = Vec::new();
    let mut quote_ended_at = None;
    // SQLite skips a vertical tab that follows other white space.
    for (at, token) in tokens(sql).filter(|(_, token)| *token != "\u{b}") {
        let quote = token.chars().next().filter(|first| matches!(first, '\'' | '"' | '`' | '['));
        let text = if quote.is_some() { token.get(1..token.len() - 1).unwrap_or_default() } else { token };
        match (quote, words.last_mut()) {
            // A doubled quote.
            (Some(quote), Some(word)) if quote != '[' && quote_ended_at == Some((at, quote)) => {
                word.text.push(quote);
                word.text.push_str(&text.to_ascii_lowercase());
            }
            _ => words.push(Word { text: text.to_ascii_lowercase(), is_quoted: quote.is_some() }),
        }
        quote_ended_at = quote.map(|quote| (at + token.len(), quote));
    }
    words
}

/// Whether `sql` contains `part` in any case.
pub(crate) fn contains(sql: &str, part: &str) -> bool {
    let (sql, part) = (sql.as_bytes(), part.as_bytes());
    let Some(first) = part.first() else { return true };
    memchr::memchr2_iter(first.to_ascii_lowercase(), first.to_ascii_uppercase(), sql)
        .any(|at| sql.get(at..at + part.len()).is_some_and(|found| found.eq_ignore_ascii_case(part)))
}

/// Whether a statement asks for the last write before it. After `RETURNING`, it asks for its own.
pub(crate) fn names_last_write(sql: &str) -> bool {
    if begins_with(sql, &["CREATE"]) || begins_with(sql, &["ALTER"]) {
        // A default or a check asks when a row is written.
        return false;
    }
    let mut words = tokens(sql).map(|(_, token)| token).take_while(|word| !word.eq_ignore_ascii_case("RETURNING"));
    words.any(|word| ["last_insert_rowid", "changes"].iter().any(|name| name.eq_ignore_ascii_case(word)))
}

/// If there is a `NATURAL` join or one with `USING`: all names that may be tables of a `FROM` clause. SQLite does not
/// ask the authorizer about the columns that such a join compares.
pub(crate) fn implicitly_joined(words: &[Word]) -> Vec<&str> {
    let has_join = words.iter().any(|word| word.is("using") || word.is("natural"));
    if has_join { listed_tables(words) } else { Vec::new() }
}

/// All names that may be tables of a `FROM` clause, with their schemas, and the first word of each subquery there.
pub(crate) fn listed_tables(words: &[Word]) -> Vec<&str> {
    let mut names = Vec::new();
    // Whether the position is in a list of tables, and the same for the enclosing parentheses.
    let (mut in_list, mut outer) = (false, Vec::new());
    let (mut expects_table, mut follows_table) = (false, false);
    for word in words {
        let is_table = expects_table && !word.is("(");
        if is_table {
            names.push(word.text.as_str());
        }
        expects_table = match word.bare() {
            "from" | "join" => {
                in_list = true;
                true
            }
            // No name can be one of these keywords without quotes.
            "select" | "values" | "where" | "group" | "having" | "order" | "limit" | ";" => {
                in_list = false;
                false
            }
            "(" => {
                outer.push(std::mem::replace(&mut in_list, expects_table));
                expects_table
            }
            ")" => {
                in_list = outer.pop().unwrap_or_default();
                false
            }
            "," => in_list,
            "." => follows_table,
            _ => false,
        };
        follows_table = is_table;
    }
    names
}

/// All names that may be tables whose rows a statement uses: the [`listed_tables`], and those after `IN`.
pub(crate) fn used_tables(words: &[Word]) -> Vec<&str> {
    let after_in = (0..words.len()).filter_map(|at| match &words[at..] {
        [keyword, rest @ ..] if keyword.is("in") => first_name(rest).filter(|name| *name != "("),
        _ => None,
    });
    listed_tables(words).into_iter().chain(after_in).collect()
}

/// The table that an `INSERT`, `UPDATE` or `DELETE` names as its target.
pub(crate) fn written_table(words: &[Word]) -> Option<&str> {
    (0..words.len()).find_map(|at| match &words[at..] {
        [update, or, _, rest @ ..] if update.is("update") && or.is("or") => first_name(rest),
        [delete, _, rest @ ..] if delete.is("delete") => first_name(rest),
        [keyword, rest @ ..] if keyword.is("update") || keyword.is("into") => first_name(rest),
        _ => None,
    })
}

/// The name with which the words start, without its schema.
fn first_name(words: &[Word]) -> Option<&str> {
    match words {
        [_, dot, name, ..] if dot.is(".") => Some(&name.text),
        words => words.first().map(|name| name.text.as_str()),
    }
}

/// The tables that the virtual table with this definition reads: the external content of `fts5`, or the index of
/// `fts5vocab`. `None` if the definition is not understood.
pub(crate) fn virtual_table_sources(words: &[Word]) -> Option<Vec<&str>> {
    let using = words.iter().position(|word| word.is("using"))?;
    match &words[using + 1..] {
        [module, arguments @ ..] if module.text == "fts5" => {
            // FTS5 accepts any prefix of an option's name.
            let is_content = |option: &&[Word]| "content".starts_with(&option[0].text) && option[1].is("=");
            let contents = arguments.windows(3).filter(is_content).map(|option| option[2].text.as_str());
            Some(contents.filter(|table| !table.is_empty()).collect())
        }
        [module, _, index, comma, _, end] if module.text == "fts5vocab" && comma.is(",") && end.is(")") => {
            Some(vec![&index.text])
        }
        _ => None,
    }
}

/// The names that a script gives to tables and views, in lower case.
pub fn created_tables(sql: &str) -> Vec<String> {
    let mut words = words(sql);
    words.retain(|word| !["virtual", "if", "not", "exists"].contains(&word.bare()));
    let creates =
        |words: &&[Word]| matches!((words[0].bare(), words[1].bare()), ("create", "table" | "view") | ("rename", "to"));
    words.windows(3).filter(creates).map(|words| words[2].text.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tables_of_implicit_joins_are_found() {
        for (sql, expected) in [
            ("SELECT x FROM a JOIN b ON a.x = b.x", &[][..]),
            ("SELECT x, y FROM a JOIN \"B\"\"c\" USING (x, z) WHERE f(p, q) ORDER BY r, s", &["a", "b\"c"]),
            ("SELECT 1 FROM (a, main.'b') NATURAL JOIN \u{b}[c] ON (d, e), f", &["a", "main", "b", "c", "f"]),
            ("SELECT 1 FROM (SELECT x, y FROM a WHERE 1), b USING (x)", &["select", "a", "b"]),
        ] {
            assert_eq!(implicitly_joined(&words(sql)), expected, "{sql}");
        }
    }

    #[test]
    fn the_sources_of_virtual_tables_are_found() {
        for (arguments, expected) in [
            ("fts5(content, b)", Some(vec![])),
            ("fts5(a, content = '')", Some(vec![])),
            ("'FTS5'(a, c=T, content_rowid=id)", Some(vec!["t"])),
            ("fts5vocab('docs', row)", Some(vec!["docs"])),
            ("fts5vocab(two words, row)", None),
        ] {
            let words = words(&format!("CREATE VIRTUAL TABLE v USING {arguments}"));
            assert_eq!(virtual_table_sources(&words), expected, "{arguments}");
        }
    }

    #[test]
    fn created_and_renamed_tables_are_found() {
        let sql = "CREATE TABLE IF NOT EXISTS A (x); CREATE INDEX i ON a (x); ALTER TABLE a RENAME TO \"b\";
                   CREATE VIRTUAL TABLE c USING fts5(x); CREATE VIEW d AS SELECT 1";
        assert_eq!(created_tables(sql), ["a", "b", "c", "d"]);
    }
}
