//! Finds the mistakes that SQLite accepts with another meaning than their author's.
//!
//! Only new statements are checked. SQLite's own switch for double-quoted strings would also break stored views and
//! triggers, so the check compiles the statement again with quotes that can only enclose a name.

use rusqlite::{Connection, ErrorCode, ffi};

use super::{Script, Verb, begins_with, tokens, words, written_table};

/// The statement after which a request or transaction counts as a migration of a driver. An applied migration cannot be
/// edited, so it may have mistakes. All versions ignore this pragma.
pub const MIGRATION_MARKER: &str = "PRAGMA optimize = 'migration'";

/// The words after which a name is no expression.
const BEFORE_NAME: [&str; 6] = [".", "AS", "FROM", "INTO", "JOIN", "UPDATE"];

/// The error message for a statement that has compiled on `connection`, if it has a mistake.
pub(crate) fn mistake(connection: &Connection, sql: &str) -> rusqlite::Result<Option<String>> {
    if let Some(name) = name_with_space(sql) {
        return Ok(Some(format!(
            "the name {name:?} contains a space that is not ASCII, such as a no-break space; replace it with an \
             ordinary space, or quote the name"
        )));
    }
    let advice = "double quotes are for names, so correct the name, or put a string in single quotes";
    Ok(missing_column(connection, sql, |_| true)?.map(|cause| format!("{cause:.200}; {advice}")))
}

/// Fails if a query that has compiled on `connection` has a mistake. The statement cache remembers a success.
///
/// # Errors
/// With the message for the mistake, as for invalid SQL.
pub fn check_query(connection: &Connection, sql: &str) -> rusqlite::Result<()> {
    if with_backticks(sql, |_| true).is_none_or(|strict| connection.prepare_cached(&strict).is_ok()) {
        return Ok(());
    }
    let invalid = |message| rusqlite::Error::SqliteFailure(ffi::Error::new(ffi::SQLITE_ERROR), Some(message));
    mistake(connection, sql)?.map(invalid).map_or(Ok(()), Err)
}

/// The columns that an `INSERT … SELECT` may fill, and whose double-quoted names it reads as strings. Each comes
/// after its table.
pub(crate) fn targets_read_as_strings(connection: &Connection, sql: &str) -> rusqlite::Result<Vec<(String, String)>> {
    if !tokens(sql).any(|(_, token)| is_any(token, &["SELECT"])) || missing_column(connection, sql, |_| true)?.is_none()
    {
        return Ok(Vec::new());
    }
    let (words, mut found) = (words(sql), Vec::new());
    let Some(table) = written_table(&words) else { return Ok(found) };
    let mut columns = connection.prepare("SELECT name FROM pragma_table_info(?1)")?;
    for column in columns.query_map([table], |row| row.get(0))?.collect::<rusqlite::Result<Vec<String>>>()? {
        if missing_column(connection, sql, |name| name.eq_ignore_ascii_case(&column))?.is_some() {
            found.push((table.to_owned(), column));
        }
    }
    Ok(found)
}

/// SQLite's message if one of the double-quoted words that `is_checked` selects names no column.
fn missing_column(
    connection: &Connection,
    sql: &str,
    is_checked: impl Fn(&str) -> bool,
) -> rusqlite::Result<Option<String>> {
    let Some(strict) = with_backticks(sql, is_checked) else { return Ok(None) };
    match Script::new(&strict).next(connection) {
        Ok(_) => Ok(None),
        Err(rusqlite::Error::SqlInputError { msg, .. }) => Ok(Some(msg)),
        Err(error) if error.sqlite_error_code() == Some(ErrorCode::Unknown) => Ok(Some(error.to_string())),
        Err(error) => Err(error),
    }
}

/// A quick test that is true for each statement with a [`mistake`].
pub(crate) fn may_have_mistake(sql: &str) -> bool {
    sql.contains('"') || !sql.is_ascii()
}

/// To SQLite, every character beyond ASCII is a letter, so such a space joins the name of a column with its type.
fn name_with_space(sql: &str) -> Option<&str> {
    let is_joined = |token: &&str| !token.starts_with(['\'', '"', '`', '[']) && token.contains(is_foreign_space);
    let gives_names = Verb::of(sql) == Verb::Define && !Verb::deletes(sql);
    gives_names.then(|| tokens(sql).map(|(_, token)| token).find(is_joined)).flatten()
}

fn is_foreign_space(character: char) -> bool {
    character.is_whitespace() && !character.is_ascii()
}

/// The statement with backticks around each checked, double-quoted word that SQLite could read as a string. `None` if
/// it has no such word, like most statements of an ORM or a dump.
fn with_backticks(sql: &str, is_checked: impl Fn(&str) -> bool) -> Option<String> {
    let statement = &sql[tokens(sql).find(|(_, token)| *token != ";")?.0..];
    // Expressions start at one of these words. A view or a trigger is compiled only when it is used.
    let start: &[&str] = match Verb::of(statement) {
        Verb::Insert if !begins_with(statement, &["WITH"]) => &["VALUES", "SELECT", "RETURNING"],
        Verb::Define if is_table_definition(statement) => &["SELECT", "VALUES"],
        Verb::Insert | Verb::Change | Verb::Other => &["WITH", "SELECT", "VALUES", "UPDATE", "DELETE"],
        Verb::Define | Verb::Pragma | Verb::None => return None,
    };
    let mut all = tokens(statement).skip_while(|(_, token)| !is_any(token, start)).peekable();
    let (mut strict, mut copied, mut previous) = (String::new(), 0, ["", ""]);
    while let Some((at, token)) = all.next() {
        if token.starts_with('"') {
            let mut end = at + token.len();
            // A doubled quote splits a name into two tokens.
            while let Some((_, rest)) = all.next_if(|(next, rest)| *next == end && rest.starts_with('"')) {
                end += rest.len();
            }
            let follows_keyword = is_any(previous[1], &BEFORE_NAME) && !is_any(previous[0], &["DISTINCT"]);
            if !follows_keyword && all.peek().is_none_or(|(_, next)| *next != ".") {
                let name = statement.get(at + 1..end - 1)?.replace("\"\"", "\"");
                if is_checked(&name) {
                    strict.extend([&statement[copied..at], " `", &name.replace('`', "``"), "` "]);
                    copied = end;
                }
            }
        }
        previous = [previous[1], token];
    }
    (copied > 0).then(|| strict + &statement[copied..])
}

fn is_table_definition(sql: &str) -> bool {
    begins_with(sql, &["CREATE"]) && tokens(sql).take(3).any(|(_, token)| is_any(token, &["TABLE"]))
}

fn is_any(token: &str, words: &[&str]) -> bool {
    words.iter().any(|word| word.eq_ignore_ascii_case(token))
}
