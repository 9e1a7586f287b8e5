//! Finds the object that a statement drops, renames or deletes from.

use microcluster_client::sql::tokens::{statement_tokens, tokens, unquoted};

use super::Verb;

/// Bounds the memory for a long statement, whose name comes much earlier.
const TOKENS_MAX: usize = 10_000;

/// Builds a query for the tables whose rows a foreign key would delete or change with those of the table `?1`. NULL if
/// there is no such key. `?2` says whether the table's keys to itself count.
pub(crate) const CHILDREN: &str = r#"
    SELECT 'SELECT column1 FROM (VALUES ' || group_concat(test) || ') WHERE column1 NOT NULL' FROM (
        SELECT format('(CASE WHEN EXISTS (SELECT 1 FROM "%w" WHERE %s) AND EXISTS (SELECT 1 FROM "%w") THEN %Q END)',
            child.name, group_concat(format('"%w" IS NOT NULL', link."from"), ' AND '), parent.name, child.name) AS test
        FROM sqlite_schema parent, sqlite_schema child, pragma_foreign_key_list(child.name) link
        WHERE parent.type = 'table' AND parent.name = ?1 COLLATE NOCASE
            AND child.type = 'table' AND (?2 OR child.name <> parent.name)
            AND link."table" = ?1 COLLATE NOCASE AND link.on_delete NOT IN ('NO ACTION', 'RESTRICT')
        GROUP BY child.name, link.id)"#;

/// What a statement removes. Each variant starts with the name of the table or trigger, without schema and quotes.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Removal {
    Table(String),
    Trigger(String),
    Column(String),
    /// The table gets the second name.
    Name(String, String),
    /// `DELETE`, or a statement that replaces conflicting rows.
    Rows(String),
}

impl Removal {
    /// Parses the first statement of `sql`.
    pub fn of(sql: &str) -> Option<Removal> {
        let mut numbered = tokens(sql).skip_while(|(_, token)| *token == ";").enumerate();
        let end = numbered.find_map(|(number, (at, token))| (token == ";" || number == TOKENS_MAX).then_some(at));
        let mut all = statement_tokens(&sql[..end.unwrap_or(sql.len())]);
        // SQLite skips a vertical tab that follows other white space.
        all.retain(|token| *token != "\u{b}");
        if Verb::of(sql).changes_rows() {
            let forms: [&[&str]; 3] = [&["DELETE", "FROM"], &["REPLACE", "INTO"], &["UPDATE", "OR", "REPLACE"]];
            let rest = (0..all.len()).find_map(|at| forms.iter().find_map(|form| after(&all[at..], form)))?;
            return Some(Removal::Rows(object_name(rest)?.0));
        }
        if let Some(rest) = after(&all, &["DROP", "TABLE"]) {
            return unquoted(rest.last()?).map(Removal::Table);
        }
        if let Some(rest) = after(&all, &["DROP", "TRIGGER"]) {
            return unquoted(rest.last()?).map(Removal::Trigger);
        }
        let (table, rest) = object_name(after(&all, &["ALTER", "TABLE"])?)?;
        match after(rest, &["RENAME", "TO"]) {
            Some(new) => Some(Removal::Name(table, object_name(new)?.0)),
            None => after(rest, &["DROP"]).map(|_| Removal::Column(table)),
        }
    }
}

/// The tokens after `keywords`, if they start with these.
pub(crate) fn after<'a, 'b>(tokens: &'a [&'b str], keywords: &[&str]) -> Option<&'a [&'b str]> {
    let (start, rest) = tokens.split_at_checked(keywords.len())?;
    start.iter().zip(keywords).all(|(token, keyword)| token.eq_ignore_ascii_case(keyword)).then_some(rest)
}

/// The name with which the tokens start, and the tokens after it.
pub(crate) fn object_name<'a, 'b>(tokens: &'a [&'b str]) -> Option<(String, &'a [&'b str])> {
    match tokens {
        [_, ".", name, rest @ ..] | [name, rest @ ..] => Some((unquoted(name)?, rest)),
        [] => None,
    }
}

#[cfg(test)]
mod tests {
    use super::Removal::{self, *};

    #[test]
    fn finds_the_name_in_each_form() {
        let name = || "a\"b".to_owned();
        for (sql, expected) in [
            (r#"; /**/ drop table if exists main."a""b"; SELECT 1"#, Some(Table(name()))),
            (r#"DROP TRIGGER [a"b]"#, Some(Trigger(name()))),
            (r#"ALTER TABLE main.[a"b] RENAME TO 'c'"#, Some(Name(name(), "c".to_owned()))),
            (r#"ALTER TABLE [a"b] DROP c"#, Some(Column(name()))),
            (r#"WITH c AS (SELECT 1) DELETE FROM main.[a"b] WHERE 1"#, Some(Rows(name()))),
            (r#"INSERT OR REPLACE INTO [a"b] SELECT * FROM c"#, Some(Rows(name()))),
            (r#"UPDATE OR REPLACE [a"b] SET c = 1"#, Some(Rows(name()))),
            ("INSERT INTO a SELECT replace(b, 'DELETE FROM c', '') FROM d", None),
            ("CREATE TRIGGER a AFTER INSERT ON b BEGIN DELETE FROM c; END", None),
            ("ALTER TABLE a RENAME b TO c", None),
            ("DROP TABLE", None),
        ] {
            assert_eq!(Removal::of(sql), expected, "{sql}");
        }
    }
}
