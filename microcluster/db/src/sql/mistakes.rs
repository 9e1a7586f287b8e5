//! Finds the mistakes that SQLite accepts with another meaning than their author's.
//!
//! Only new statements are checked. SQLite's own switch for double-quoted strings would also break stored views and
//! triggers, so the check compiles the statement again with quotes that can only enclose a name.

use rusqlite::{Connection, ErrorCode};

use super::{Script, Verb, begins_with, tokens};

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
    let Some(strict) = with_backticks(sql) else { return Ok(None) };
    let cause = match Script::new(&strict).next(connection) {
        Ok(_) => return Ok(None),
        Err(rusqlite::Error::SqlInputError { msg, .. }) => msg,
        Err(error) if error.sqlite_error_code() == Some(ErrorCode::Unknown) => error.to_string(),
        Err(error) => return Err(error),
    };
    Ok(Some(format!(
        "{cause:.200}; double quotes are for names, so correct the name, or put a string in single quotes"
    )))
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

/// The statement with backticks around each double-quoted word that SQLite could read as a string. `None` if it has no
/// such word, like most statements of an ORM or a dump.
fn with_backticks(sql: &str) -> Option<String> {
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
                let name = statement.get(at + 1..end - 1)?.replace("\"\"", "\"").replace('`', "``");
                strict.extend([&statement[copied..at], " `", &name, "` "]);
                copied = end;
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
