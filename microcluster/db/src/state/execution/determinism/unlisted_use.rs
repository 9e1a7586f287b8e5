//! Decides whether a write uses a function, collation, module or tokenizer that is neither on the allow-list nor
//! declared by the application.
//!
//! Write connections keep what auto-extensions have registered, because entries of 0.1.6 and earlier need it. So the
//! first run of a write is checked instead, and its SQL is not logged if the check fails.
//!
//! | the name is in | it is found by |
//! |---|---|
//! | the statement | the authorizer; the text for collations and tokenizers |
//! | a new definition | the text, so nothing undeclared enters the schema |
//! | a stored default, view or trigger | the authorizer |
//! | a stored CHECK constraint | the text of the table |
//!
//! A stored schema may keep using what the process has registered, except functions that lack `SQLITE_DETERMINISTIC`.
//! SQLite itself requires that flag in an index and in a generated column.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use rusqlite::{Connection, OptionalExtension, Result};

use super::allow_list::{COLLATIONS, TOKENIZERS};
use super::inventory::{Inventory, Origin, exclusion};
use super::registrations::{is_declared, is_only_for_reads};
use super::{Suspects, known_answers, mentions};
use crate::entry::AccessedTables;
use crate::sql::{Word, contains, implicitly_joined, words};

/// How SQLite's messages say that it lacks a name. It has no code for that.
const UNKNOWN: &[&str] = &[
    "no such function: ",
    "unknown function: ",
    "wrong number of arguments to function ",
    "no such collation sequence: ",
    "no such module: ",
    "no such tokenizer: ",
    "no such table: ",
];

/// The check for the statements of one connection.
pub(crate) struct UnlistedUse {
    inventory: Inventory,
    /// For each name whose known answers were checked, whether it is replaced.
    replaced: RefCell<BTreeMap<String, bool>>,
    /// The tables whose CHECK constraints writes may evaluate, as far as they were checked.
    checked_tables: RefCell<BTreeSet<String>>,
}

impl UnlistedUse {
    /// Call it on a new connection, before it gets this crate's functions.
    pub fn new(connection: &Connection) -> Result<UnlistedUse> {
        let inventory = Inventory::of(connection)?;
        Ok(UnlistedUse { inventory, replaced: RefCell::default(), checked_tables: RefCell::default() })
    }

    pub fn forget_schema(&self) {
        self.checked_tables.take();
    }

    /// Why the statement `sql`, which SQLite has just compiled, must not be logged.
    pub fn rejection(
        &self,
        connection: &Connection,
        sql: &str,
        suspects: &Suspects,
        tables: &AccessedTables,
    ) -> Result<Option<String>> {
        if self.inventory.is_binary_replaced && !is_declared("binary") {
            return Ok(Some(undeclared("the replaced collation BINARY", "binary")));
        }
        let is_unlisted = |name: &String| self.inventory.functions.contains_key(name);
        let is_module = |table: &String| self.inventory.modules.keys().any(|name| name.eq_ignore_ascii_case(table));
        // Most statements need not be tokenized.
        let needs_text = tables.schema
            || suspects.functions.iter().any(is_unlisted)
            || tables.tables().any(is_module)
            || ["collate", "using", "natural"].iter().any(|keyword| contains(sql, keyword));
        let words = if needs_text { words(sql) } else { Vec::new() };
        let checks: [&dyn Fn() -> Result<Option<String>>; 5] = [
            &|| self.in_functions(&words, suspects),
            &|| self.in_modules(connection, &words, tables),
            &|| self.in_collations_and_tokenizers(&words),
            &|| in_scores(connection, &words, suspects),
            &|| self.in_stored_checks(connection, tables),
        ];
        checks.iter().find_map(|check| check().transpose()).transpose()
    }

    fn in_functions(&self, words: &[Word], suspects: &Suspects) -> Result<Option<String>> {
        for name in &suspects.functions {
            let is_rejected = match self.inventory.functions.get(name) {
                Some(origin) => !is_usable_by_schema(name, *origin) || mentions::calls(words, name),
                None => known_answers::FUNCTIONS.contains(&&**name) && self.is_replaced(name)?,
            };
            if is_rejected && !is_declared(name) {
                return Ok(Some(rejected_function(name)));
            }
        }
        let mut functions = self.inventory.functions.iter();
        let defined = functions.find(|(name, origin)| {
            is_definition(words) && is_kept_out_of_schema(name, **origin) && mentions::calls(words, name)
        });
        Ok(defined.map(|(name, _)| rejected_function(name)))
    }

    fn in_modules(&self, connection: &Connection, words: &[Word], tables: &AccessedTables) -> Result<Option<String>> {
        if words.is_empty() {
            return Ok(None);
        }
        let has_query = is_definition(words) && words.iter().any(|word| word.is("view") || word.is("trigger"));
        // SQLite does not report a table if only a join with `USING` or `NATURAL` reads it.
        let joined = implicitly_joined(words);
        for (name, origin) in &self.inventory.modules {
            let is_used = tables.tables().any(|table| table.eq_ignore_ascii_case(name));
            let is_named = words.iter().any(|word| word.text == *name);
            let is_rejected = is_used && (is_named || !is_usable_by_schema(name, *origin))
                || is_named && has_query && is_kept_out_of_schema(name, *origin)
                || joined.contains(&&**name);
            // A table hides the module of the same name.
            if is_rejected && !is_declared(name) && stored(connection, name)?.is_none() {
                return Ok(Some(undeclared(&format!("the table-valued function {name}"), name)));
            }
        }
        Ok(None)
    }

    fn in_collations_and_tokenizers(&self, words: &[Word]) -> Result<Option<String>> {
        // A view may sort by a collation for reads, because a write that uses the view fails in its first run.
        let is_view = is_definition(words) && words.iter().take(3).any(|word| word.is("view"));
        let collations = mentions::collations(words).filter(|name| !(is_view && is_only_for_reads(name)));
        let (module, tokenizers) = mentions::virtual_table(words);
        let all = (collations.map(|name| ("collation", name, COLLATIONS.contains(&name))))
            // The authorizer has rejected other modules.
            .chain(module.map(|name| ("module", name, true)))
            .chain(tokenizers.iter().map(|name| ("tokenizer", &**name, TOKENIZERS.contains(&&**name))));
        for (kind, name, is_listed) in all {
            if !is_declared(name) && (!is_listed || self.is_replaced(name)?) {
                return Ok(Some(undeclared(
                    &format!("the {}{kind} {name}", if is_listed { "replaced " } else { "" }),
                    name,
                )));
            }
        }
        Ok(None)
    }

    /// SQLite asks the authorizer about a CHECK constraint only when it is created, and a restore does not ask at all.
    fn in_stored_checks(&self, connection: &Connection, tables: &AccessedTables) -> Result<Option<String>> {
        let mut checked_tables = self.checked_tables.borrow_mut();
        for table in &tables.writes {
            if checked_tables.contains(table) {
                continue;
            }
            let Some((_, definition)) = stored(connection, table)? else { continue };
            if let Some(name) = self.unusable_in_checks(&definition) {
                return Ok(Some(format!("a CHECK constraint of table {table}: {}", rejected_function(name))));
            }
            checked_tables.insert(table.clone());
        }
        Ok(None)
    }

    fn unusable_in_checks(&self, definition: &str) -> Option<&str> {
        let words = if contains(definition, "check") { words(definition) } else { return None };
        let mut unusable =
            self.inventory.functions.iter().filter(|(name, origin)| !is_usable_by_schema(name, **origin));
        let is_called = |name: &str| mentions::checks(&words).any(|check| mentions::calls(check, name));
        unusable.find(|(name, _)| is_called(name) && !is_declared(name)).map(|(name, _)| &**name)
    }

    fn is_replaced(&self, name: &str) -> Result<bool> {
        if let Some(is_replaced) = self.replaced.borrow().get(name) {
            return Ok(*is_replaced);
        }
        // A new connection has the same auto-extensions.
        let is_replaced = !known_answers::are_given(&Connection::open_in_memory()?, name)?;
        self.replaced.borrow_mut().insert(name.to_owned(), is_replaced);
        Ok(is_replaced)
    }
}

/// If SQLite's `message` says that it lacks a name which another member may have: the message for the client.
pub(crate) fn unknown_name(message: &str) -> Option<String> {
    let name = lacking_name(message)?;
    if is_only_for_reads(&name) {
        return Some(format!("{message}: it is registered only for reads; {}", remedy(&name)));
    }
    // With a schema, it is the missing parent of a foreign key, which the request may create later.
    (!name.starts_with("main.")).then(|| message.to_owned())
}

/// Whether SQLite's `message` says that it lacks a name which this process has only for reads.
pub(crate) fn lacks_read_name(message: &str) -> bool {
    lacking_name(message).is_some_and(|name| is_only_for_reads(&name))
}

fn lacking_name(message: &str) -> Option<String> {
    let (_, name) = UNKNOWN.iter().find_map(|start| message.split_once(start))?;
    Some(name.split(|c: char| c.is_whitespace() || c == '(').next()?.to_ascii_lowercase())
}

/// The column `rank` of a full-text table calls `bm25()`, or the function that the table is configured with.
fn in_scores(connection: &Connection, words: &[Word], suspects: &Suspects) -> Result<Option<String>> {
    let joined = if mentions::joins_using(words, "rank") { implicitly_joined(words) } else { Vec::new() };
    for table in suspects.ranked.iter().map(String::as_str).chain(joined) {
        if !is_declared("bm25") && stored(connection, table)?.is_some_and(|(is_virtual, _)| is_virtual) {
            return Ok(Some(rejected_function("bm25")));
        }
    }
    Ok(None)
}

/// Whether a table or a view is a virtual table, and its definition.
fn stored(connection: &Connection, name: &str) -> Result<Option<(bool, String)>> {
    let sql = "SELECT type = 'table' AND rootpage = 0, sql FROM sqlite_schema
        WHERE name = ?1 COLLATE NOCASE AND type IN ('table', 'view')";
    let row = |row: &rusqlite::Row<'_>| Ok((row.get(0)?, String::from_utf8_lossy(row.get_ref(1)?.as_bytes()?).into()));
    connection.query_row(sql, [name], row).optional()
}

pub(super) fn is_definition(words: &[Word]) -> bool {
    words.iter().find(|word| !word.is(";")).is_some_and(|verb| verb.is("create") || verb.is("alter"))
}

fn is_usable_by_schema(name: &str, origin: Origin) -> bool {
    origin == Origin::Process { is_stable: true } && !is_only_for_reads(name)
}

/// A view may use SQLite's other functions and those for reads, because a write that uses the view is rejected.
fn is_kept_out_of_schema(name: &str, origin: Origin) -> bool {
    origin != Origin::Sqlite && !is_only_for_reads(name) && !is_declared(name)
}

fn rejected_function(name: &str) -> String {
    match exclusion(name) {
        Some(reason) => format!("{name}() is not allowed in a write: {reason}"),
        None => undeclared(&format!("the application's function {name}()"), name),
    }
}

fn undeclared(what: &str, name: &str) -> String {
    format!("{what} is not allowed in a write, because its results could differ between members; {}", remedy(name))
}

fn remedy(name: &str) -> String {
    format!(
        "if it is deterministic and the same on all members, call microcluster::db::declare_deterministic({name:?}) \
         before the daemon starts"
    )
}
