//! Recognises SQLite's own collations and full-text search by their results. An extension can replace them under the
//! same names, and SQLite's API neither lists that nor returns the implementation.

use std::cmp::Ordering;

use rusqlite::{Connection, Result};

use super::allow_list::{COLLATIONS, TABLE_MODULES, TOKENIZERS};
use crate::entry::is_local_fault;

/// FTS5's functions, which SQLite lists like an application's.
pub(super) const FUNCTIONS: &[&str] = &["highlight", "match", "snippet"];

/// Strings on which collations disagree, apart from single ASCII characters: by case, accents, normalisation, numbers,
/// punctuation, white space, length, and the order of UTF-16.
#[rustfmt::skip]
const STRINGS: &[&str] = &[
    "", "ab", "AB", "aB", "a b", "a-b", " a", "a ", "a  ", "a\t", "ss", "ae", "ch", "a2", "a10", "a02", "10", "1.0",
    "-1", "ä", "Ä", "é", "É", "e\u{301}", "ß", "ı", "İ", "σ", "ς", "Σ", "я", "Я", "東", "\u{ff21}", "😀",
];

const TEXT: &str = "The Élan of 2 running_dogs, 東京";
/// What each tokenizer makes of [`TEXT`].
const TERMS: &[(&str, &str)] = &[
    ("ascii", "the Élan of 2 running dogs 東京"),
    ("porter", "the elan of 2 run dog 東京"),
    (
        "trigram",
        "the he  e é  él éla lan an  n o  of of  f 2  2  2 r  ru run unn nni nin ing ng_ g_d _do dog ogs gs, s,  \
         , 東  東京",
    ),
    ("unicode61", "the elan of 2 running dogs 東京"),
];

/// The names that [`are_given`] can check.
pub(super) fn names() -> impl Iterator<Item = &'static str> {
    [COLLATIONS, TABLE_MODULES, TOKENIZERS, FUNCTIONS].into_iter().flatten().copied()
}

/// Whether `name` gives the results of SQLite's own. Except for a collation, `connection` must be to an empty database.
pub(super) fn are_given(connection: &Connection, name: &str) -> Result<bool> {
    if COLLATIONS.contains(&name) {
        return compares_as_known(connection, name);
    }
    connection.execute_batch("BEGIN")?;
    let searched = searches_as_known(connection, name);
    connection.execute_batch("ROLLBACK")?;
    match searched {
        // A replacement need not accept the same SQL.
        Err(error) if !is_local_fault(&error) => Ok(false),
        searched => searched,
    }
}

/// Whether SQLite rounds times as the released binaries do. It does not if the C compiler has fused a multiplication
/// and an addition.
pub(super) fn rounds_as_released(connection: &Connection) -> Result<bool> {
    let sql = "SELECT time(?1, 'unixepoch', 'subsec') = '12:21:13.822'";
    connection.query_row(sql, [1_800_015_673.821_484_3], |row| row.get(0))
}

fn compares_as_known(connection: &Connection, collation: &str) -> Result<bool> {
    let characters = (' '..='~').map(String::from);
    let key = |text: &str| match collation {
        "nocase" => text.to_ascii_lowercase(),
        "rtrim" => text.trim_end_matches(' ').to_owned(),
        _ => text.to_owned(),
    };
    let strings = characters.chain(STRINGS.iter().map(|text| (*text).to_owned()));
    let mut sorted: Vec<(String, String)> = strings.map(|text| (key(&text), text)).collect();
    sorted.sort();
    let mut compare =
        connection.prepare(&format!("SELECT (?1 > ?2 COLLATE {collation}) - (?1 < ?2 COLLATE {collation})"))?;
    for ((left_key, left), (right_key, right)) in sorted.iter().zip(&sorted[1..]) {
        let order: Ordering = compare.query_row((left, right), |row| row.get::<_, i64>(0))?.cmp(&0);
        if order != left_key.cmp(right_key) {
            return Ok(false);
        }
    }
    Ok(true)
}

fn searches_as_known(connection: &Connection, name: &str) -> Result<bool> {
    // Without an option, FTS5 uses its own `unicode61`, also if another tokenizer has taken that name.
    let (option, terms) = match TERMS.iter().find(|(tokenizer, _)| *tokenizer == name) {
        Some((_, terms)) => (format!(", tokenize = {name}"), *terms),
        None => (String::new(), TERMS[3].1),
    };
    connection
        .execute_batch(&format!("CREATE VIRTUAL TABLE f USING fts5(a{option}); INSERT INTO f VALUES ('{TEXT}')"))?;
    let text = |sql: &str| {
        let mut statement = connection.prepare(sql)?;
        let values = statement.query_map([], |row| row.get(0))?.collect::<Result<Vec<String>>>()?;
        Ok::<_, rusqlite::Error>(values.join(" "))
    };
    // Outside a full-text query, FTS5's functions fail.
    let fails = |sql: &str| match connection.query_row(sql, [], |_| Ok(())) {
        Err(error) if is_local_fault(&error) => Err(error),
        result => Ok(result.is_err()),
    };
    Ok(match name {
        "fts5" => text("SELECT c0 FROM f_content")? == TEXT && text("SELECT a FROM f('elan')")? == TEXT,
        "match" => fails("SELECT match('a', 'a')")?,
        "highlight" => {
            text("SELECT highlight(f, 0, '[', ']') FROM f('elan')")? == TEXT.replace("Élan", "[Élan]")
                && fails("SELECT highlight('a', 'a', 'a', 'a')")?
        }
        "snippet" => {
            text("SELECT snippet(f, 0, '[', ']', '…', 2) FROM f('the')")? == "[The] Élan…"
                && fails("SELECT snippet('a', 'a', 'a', 'a', 'a', 1)")?
        }
        _ => {
            connection.execute_batch("CREATE VIRTUAL TABLE v USING fts5vocab(f, instance)")?;
            text("SELECT term FROM v ORDER BY offset")? == terms
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sqlite_gives_all_answers() {
        let connection = Connection::open_in_memory().unwrap();
        let failed: Vec<_> = names().filter(|name| !are_given(&connection, name).unwrap()).collect();
        assert_eq!(failed, [""; 0]);
        assert!(rounds_as_released(&connection).unwrap());
    }
}
