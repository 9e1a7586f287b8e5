//! Plans the statements that create or recreate a feed's missing tables and triggers.

use std::collections::HashSet;

use rusqlite::Connection;

use super::schema_index::SchemaIndex;
use super::table::{FeedTable, TableError, literal};
use super::triggers::{Form, Names, Trigger};
use crate::db::identifier;

/// The table of the changes of a feed, as SQL.
pub(super) fn changes_table(feed: &str) -> String {
    let name = identifier(&Names::new(feed).changes);
    format!(
        "CREATE TABLE IF NOT EXISTS {name} (number INTEGER PRIMARY KEY, at INTEGER, kind TEXT, table_name TEXT, \
         key TEXT, row TEXT) STRICT"
    )
}

/// Fails unless each feed can follow its tables.
pub(super) fn check_tables(connection: &Connection, feeds: &[(String, Vec<String>)]) -> Result<(), String> {
    let index = SchemaIndex::read(connection).map_err(TableError::from);
    for (feed, tables) in feeds {
        for table in tables {
            let read = index.as_ref().map_err(TableError::clone).and_then(|index| FeedTable::read(index, table));
            read.map_err(|source| cannot_follow(feed, table, &source))?;
        }
    }
    Ok(())
}

/// The statements that a database lacks, as one text; `None` if it lacks nothing. `schema` is how many schema updates
/// of the application and its modules the cluster has applied.
///
/// Members of two releases can run at the same time. So a member leaves triggers alone that a newer release made, and
/// removes the triggers of tables that left the feed only after a schema update.
pub(super) fn plan(
    index: &SchemaIndex<'_>,
    feed: &str,
    tables: &[String],
    schema: u64,
    form: Form,
) -> Result<Option<String>, String> {
    let names = Names::new(feed);
    let objects = index.objects_of([&names.changes, &names.notes], &names.prefix);
    let wanted = Stamp { schema, form: form as u64 };
    let (mut steps, mut known) = (Vec::new(), Vec::new());
    let mut expected = HashSet::new();
    let (mut keys, mut is_new_to_feed) = (1, false);
    for name in tables {
        let table = FeedTable::read(index, name).map_err(|source| cannot_follow(feed, name, &source))?;
        keys = keys.max(table.key.len());
        let triggers = names.triggers(&table, form, &wanted.to_string());
        is_new_to_feed |= !triggers.iter().any(|trigger| objects.contains_key(&trigger.name));
        let is_outdated = |trigger: &Trigger| {
            objects.get(&trigger.name).is_none_or(|text| *text != trigger.sql && Stamp::of(text) <= wanted)
        };
        // The triggers of a table are replaced together, because they depend on each other and on their order.
        let are_outdated = triggers.iter().any(is_outdated);
        for trigger in triggers {
            if are_outdated {
                steps.push(format!("DROP TRIGGER IF EXISTS {}", identifier(&trigger.name)));
                steps.push(trigger.sql);
            }
            expected.insert(trigger.name);
        }
        known.push(table.name);
    }
    let is_left = |(name, text): &(&String, &String)| !expected.contains(*name) && Stamp::of(text) < wanted;
    let triggers = objects.iter().filter(|(name, _)| **name != names.changes && **name != names.notes);
    steps.extend(triggers.filter(is_left).map(|(name, _)| format!("DROP TRIGGER {}", identifier(name))));

    let columns: String = (1..=keys).map(|number| format!(", k{number}")).collect();
    let notes = format!("CREATE TABLE {} (table_name TEXT NOT NULL, key TEXT{columns})", identifier(&names.notes));
    let notes_found = objects.get(&names.notes);
    if steps.is_empty() && objects.contains_key(&names.changes) && notes_found.is_some() {
        return Ok(None);
    }
    let mut text = vec![changes_table(feed)];
    if notes_found.is_none_or(|existing| existing.len() < notes.len()) {
        text.push(format!("DROP TABLE IF EXISTS {}", identifier(&names.notes)));
        text.push(notes);
    }
    text.push(guard(index.connection, &names, &known).map_err(|e| cannot_follow(feed, &names.changes, &e.into()))?);
    text.append(&mut steps);
    let changes = identifier(&names.changes);
    // A row without a time is no change. It keeps the number, and followers from before it are told to read again.
    text.push(if notes_found.is_some() && is_new_to_feed {
        format!("INSERT INTO {changes} (number) SELECT ifnull(max(number), 0) + 1 FROM {changes}")
    } else {
        format!("INSERT INTO {changes} (number) SELECT 0 WHERE NOT EXISTS (SELECT 1 FROM {changes})")
    });
    Ok(Some(text.join(";\n")))
}

/// The statements that disable the feeds that are no longer in `feeds`; `None` if there are none. Their recorded
/// changes remain. As with a table that leaves its feed, this takes effect only after a schema migration.
pub(super) fn end_others(connection: &Connection, feeds: &[&str], schema: u64) -> rusqlite::Result<Option<String>> {
    let sql = "SELECT name, sql FROM sqlite_schema WHERE type = 'trigger' AND name GLOB 'feed_*:*:*'";
    let mut statement = connection.prepare(sql)?;
    let triggers = statement.query_map([], |row| Ok((row.get::<_, String>(0)?, row.get::<_, String>(1)?)))?;
    let mut steps = Vec::new();
    for trigger in triggers {
        let (name, text) = trigger?;
        let feed = name.strip_prefix("feed_").and_then(|rest| rest.split(':').next());
        let is_over = feed.is_some_and(|feed| !feeds.contains(&feed));
        // A trigger of the application has no stamp.
        if is_over && text.contains("/* schema ") && Stamp::of(&text).schema < schema {
            steps.push(format!("DROP TRIGGER IF EXISTS {}", identifier(&name)));
        }
    }
    Ok((!steps.is_empty()).then(|| steps.join(";\n")))
}

/// A statement that fails, and with it the text, if the schema is another one than the triggers were written for.
fn guard(connection: &Connection, names: &Names, tables: &[String]) -> rusqlite::Result<String> {
    let tables: Vec<String> = tables.iter().map(|table| literal(table)).collect();
    let schema = format!(
        "SELECT ifnull(group_concat(sql, char(10) ORDER BY type, name), '') FROM sqlite_schema WHERE tbl_name IN ({})",
        tables.join(", ")
    );
    let now: String = connection.query_row(&schema, [], |row| row.get(0))?;
    Ok(format!(
        "INSERT INTO {} (table_name) SELECT NULL WHERE ({schema}) <> {}",
        identifier(&names.notes),
        literal(&now)
    ))
}

/// Which release made a trigger: the number of its schema updates, and the form of its triggers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Stamp {
    schema: u64,
    form: u64,
}

impl std::fmt::Display for Stamp {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "/* schema {}, form {} */", self.schema, self.form)
    }
}

impl Stamp {
    fn of(sql: &str) -> Stamp {
        let number = |word: &str| {
            let rest = sql.split_once("/* schema ")?.1.split_once(" */")?.0;
            format!("schema {rest}").split(", ").find_map(|part| part.strip_prefix(word)?.parse().ok())
        };
        Stamp { schema: number("schema ").unwrap_or(0), form: number("form ").unwrap_or(0) }
    }
}

fn cannot_follow(feed: &str, table: &str, reason: &TableError) -> String {
    format!("the feed {feed} cannot follow the table {table}: {reason}")
}
