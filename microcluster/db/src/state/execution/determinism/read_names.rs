//! The *names for reads*: the functions, collations and other names that are registered only for reads. A transaction's
//! queries may use them. Its writes must not, because the applier's connection lacks them.
//!
//! SQLite's authorizer does not report every use of a name, so no check of a compiled statement is enough. The names
//! are therefore removed for the duration of a write. That makes SQLite parse the schema again, so it is done only if
//! the statement can reach a name: in its text, or through the definitions of the tables that it mentions.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ffi::{CString, c_int};
use std::ptr::{null, null_mut};
use std::sync::Arc;

use rusqlite::{Connection, Error, Result, ffi};

use super::allow_list::{COLLATIONS, TOKENIZERS};
use super::inventory::{DeclarationKind, Signature};
use super::mentions;
use super::registrations::{Registration, for_reads, install_declared};
use crate::sql::{Verb, Word, contains, words};

/// What the names for reads mean for a statement.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reach {
    /// It runs alike with and without them.
    #[default]
    None,
    /// It must run without them.
    Removable,
    /// It needs a tokenizer, or a collation that a callback defines. SQLite cannot remove those, so the statement must
    /// fail with this message of the applier.
    Permanent(String),
}

pub(crate) struct ReadNames {
    registrations: Vec<Arc<Registration>>,
    /// The tables and views whose use can reach a name; `None` if the schema must be read again.
    dependents: RefCell<Option<BTreeMap<String, Reach>>>,
}

impl ReadNames {
    /// Gives `connection` the names for reads. `None` if the process has none.
    pub fn install(connection: &Connection) -> Result<Option<ReadNames>> {
        let names = ReadNames { registrations: for_reads(), dependents: RefCell::default() };
        names.define(connection)?;
        Ok(Some(names).filter(|names| !names.registrations.is_empty()))
    }

    pub fn define(&self, connection: &Connection) -> Result<()> {
        self.registrations.iter().try_for_each(|registration| (registration.define)(connection))
    }

    /// No statement may be running. The caller must also discard the parsed schema, which caches the columns of views.
    pub fn remove(&self, connection: &Connection) -> Result<()> {
        connection.flush_prepared_statement_cache();
        self.signatures().try_for_each(|signature| remove(connection, signature))?;
        // A callback for reads could define a removed collation again.
        connection.collation_needed(|_, _| Ok(()))?;
        install_declared(connection)
    }

    pub fn forget_schema(&self) {
        self.dependents.take();
    }

    /// Errs towards [`Reach::Removable`], which costs only time.
    pub fn reach_of(&self, connection: &Connection, sql: &str, has_temporary: bool) -> Result<Reach> {
        let mut cached = self.dependents.borrow_mut();
        let dependents = match &mut *cached {
            Some(dependents) => dependents,
            unknown => unknown.insert(self.find_dependents(connection, has_temporary)?),
        };
        let words = words(sql);
        let mut reach = self.reach_of_text(&words)?;
        for table in mentions::tables(&words) {
            reach = reach.max(dependents.get(table).cloned().unwrap_or_default());
        }
        let verb = words.iter().find(|word| !word.is(";"));
        // For example, a rename resolves all views, and `REINDEX` takes the name of a collation.
        let may_use_any_table = words.iter().any(|word| word.text.starts_with("pragma_"))
            || !(Verb::of(sql).changes_rows()
                || verb.is_some_and(|verb| ["create", "select", "values", "with"].iter().any(|it| verb.is(it))));
        let is_name = |word: &Word| self.signatures().any(|signature| signature.name == word.text);
        if may_use_any_table && (!dependents.is_empty() || words.iter().any(is_name)) {
            reach = reach.max(Reach::Removable);
        }
        // A `DROP` must be allowed, because it is how an application removes a table that needs such a tokenizer.
        Ok(if verb.is_some_and(|verb| verb.is("drop")) { reach.min(Reach::Removable) } else { reach })
    }

    fn find_dependents(&self, connection: &Connection, has_temporary: bool) -> Result<BTreeMap<String, Reach>> {
        let definitions = definitions(connection, has_temporary)?;
        let mut found = Vec::new();
        for (table, sql) in &definitions {
            let names = self.signatures().map(|signature| &*signature.name);
            // Most definitions need not be tokenized.
            if names.chain(["collate", "virtual"]).any(|name| may_mention(sql, name)) {
                found.push((table.clone(), self.reach_of_text(&words(sql))?));
            }
        }
        let mut dependents = BTreeMap::<String, Reach>::new();
        while let Some((dependent, reach)) = found.pop() {
            if reach <= dependents.get(&dependent).cloned().unwrap_or_default() {
                continue;
            }
            for (table, sql) in definitions.iter().filter(|(_, sql)| may_mention(sql, &dependent)) {
                let words = words(sql);
                if *table == dependent {
                    // A write to a parent table looks for its children, and may change them.
                    found.extend(mentions::parents(&words).map(|parent| (parent.to_owned(), reach.clone())));
                } else if mentions::tables(&words).contains(&&*dependent) {
                    found.push((table.clone(), reach.clone()));
                }
            }
            dependents.insert(dependent, reach);
        }
        Ok(dependents)
    }

    fn reach_of_text(&self, words: &[Word]) -> Result<Reach> {
        let is_listed = |name: &str| {
            self.signatures().any(|signature| signature.name == name && signature.kind == DeclarationKind::Collation)
        };
        for name in mentions::collations(words).filter(|name| !COLLATIONS.contains(name) && !is_listed(name)) {
            if let Some(message) = self.fails_only_in_writes(&format!("SELECT '' < '' COLLATE {}", quoted(name)))? {
                return Ok(Reach::Permanent(message));
            }
        }
        for name in mentions::virtual_table(words).1.iter().filter(|name| !TOKENIZERS.contains(&name.as_str())) {
            let probe = format!("CREATE VIRTUAL TABLE probe USING fts5(a, tokenize = {})", quoted(&quoted(name)));
            if let Some(message) = self.fails_only_in_writes(&probe)? {
                return Ok(Reach::Permanent(message));
            }
        }
        let is_mentioned = |Signature { name, kind }: &Signature| match kind {
            DeclarationKind::Function { .. } => mentions::calls(words, name),
            DeclarationKind::Collation => mentions::collations(words).any(|collation| collation == name),
            DeclarationKind::Module => mentions::tables(words).contains(&name.as_str()),
        };
        Ok(if self.signatures().any(is_mentioned) { Reach::Removable } else { Reach::None })
    }

    /// The error of `probe` on an empty database, unless the names for reads make no difference to it.
    fn fails_only_in_writes(&self, probe: &str) -> Result<Option<String>> {
        let connection = Connection::open_in_memory()?;
        install_declared(&connection)?;
        let Err(error) = connection.execute_batch(probe) else { return Ok(None) };
        self.define(&connection)?;
        // A tokenizer may be defined, and reject the probe for its lack of arguments.
        let is_same = connection.execute_batch(probe).is_err_and(|again| again.to_string() == error.to_string());
        Ok((!is_same).then(|| crate::entry::Error::from(error).to_string()))
    }

    fn signatures(&self) -> impl Iterator<Item = &Signature> {
        self.registrations.iter().flat_map(|registration| &registration.signatures)
    }
}

/// The definition of each object, with the name of its table in lower case.
fn definitions(connection: &Connection, has_temporary: bool) -> Result<Vec<(String, String)>> {
    let mut definitions = Vec::new();
    for schema in ["main"].into_iter().chain(has_temporary.then_some("temp")) {
        let sql = format!("SELECT lower(tbl_name), sql FROM {schema}.sqlite_schema WHERE sql NOT NULL");
        let mut select = connection.prepare(&sql)?;
        let mut rows = select.query([])?;
        while let Some(row) = rows.next()? {
            let text =
                |column: usize| Ok::<_, Error>(String::from_utf8_lossy(row.get_ref(column)?.as_bytes()?).into_owned());
            definitions.push((text(0)?, text(1)?));
        }
    }
    Ok(definitions)
}

/// SQL doubles a quote within a name.
fn may_mention(sql: &str, name: &str) -> bool {
    name.split(['\'', '"', '`']).all(|part| contains(sql, part))
}

fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// rusqlite cannot remove a module, or a function for UTF-16.
#[allow(unsafe_code)]
fn remove(connection: &Connection, Signature { name, kind }: &Signature) -> Result<()> {
    let name = CString::new(name.as_str())?;
    for encoding in [ffi::SQLITE_UTF8, ffi::SQLITE_UTF16LE, ffi::SQLITE_UTF16BE] {
        // SAFETY: the connection is open, and SQLite documents null callbacks as the way to delete a definition.
        let code: c_int = unsafe {
            let (db, name) = (connection.handle(), name.as_ptr());
            match *kind {
                DeclarationKind::Function { arguments, .. } => {
                    ffi::sqlite3_create_function_v2(db, name, arguments, encoding, null_mut(), None, None, None, None)
                }
                DeclarationKind::Collation => {
                    ffi::sqlite3_create_collation_v2(db, name, encoding, null_mut(), None, None)
                }
                DeclarationKind::Module => ffi::sqlite3_create_module_v2(db, name, null(), null_mut(), None),
            }
        };
        if code != ffi::SQLITE_OK {
            return Err(Error::SqliteFailure(ffi::Error::new(code), None));
        }
    }
    Ok(())
}
