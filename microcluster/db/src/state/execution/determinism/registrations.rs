//! The application's own SQL functions, collations and table-valued functions, and its declarations about them.
//!
//! Both hold for the whole process, like SQLite's auto-extensions, because offline commands and restores also open the
//! database, without a daemon.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::RwLock;
use rusqlite::Connection;

use super::inventory::{self, Signature};
use super::{allow_list, known_answers};
use crate::entry::Error;

type Define = dyn Fn(&Connection) -> rusqlite::Result<()> + Send + Sync;

pub(super) struct Registration {
    pub define: Arc<Define>,
    pub signatures: Vec<Signature>,
    /// The names that it defines, in lower case.
    names: BTreeSet<String>,
}

static REGISTRATIONS: RwLock<Vec<Arc<Registration>>> = RwLock::new(Vec::new());
static DECLARED: RwLock<BTreeSet<String>> = RwLock::new(BTreeSet::new());

/// Registers SQL functions, collations or table-valued functions for reads. Call it before the daemon starts.
///
/// `define` runs on each connection that reads, in all databases of this process. The queries of a transaction can use
/// its names too. A write can use a name only after [`declare_deterministic`]. `define` may run again on the same
/// connection, so it should only define names.
///
/// ```
/// # mod microcluster { pub use microcluster_db as db; }
/// use microcluster::db::{self, rusqlite::functions::FunctionFlags};
///
/// db::register_functions(|connection| {
///     let flags = FunctionFlags::SQLITE_UTF8 | FunctionFlags::SQLITE_DETERMINISTIC;
///     connection.create_scalar_function("words", 1, flags, |call| {
///         Ok(call.get::<String>(0)?.split_whitespace().count() as i64)
///     })
/// })?;
/// # Ok::<(), db::Error>(())
/// ```
///
/// A write fails if it reads a view that uses an undeclared name. `ALTER TABLE … RENAME` may fail too, because SQLite
/// then checks all views. Drop the view first, and create it again afterwards.
///
/// # Errors
/// The error of `define` on an empty database, or [`Error::Refused`] if it replaces one of SQLite's own names, such as
/// `lower` or `NOCASE`: reads would then disagree with the stored indexes.
#[doc(alias = "create_scalar_function", alias = "create_collation", alias = "udf")]
pub fn register_functions(
    define: impl Fn(&Connection) -> rusqlite::Result<()> + Send + Sync + 'static,
) -> Result<(), Error> {
    register(Arc::new(define))
}

/// Allows writes to use the function, collation, table-valued function or full-text tokenizer `name`, which
/// [`register_functions`] or an SQLite auto-extension defines. Call it before the daemon starts.
///
/// Every member repeats each write. So you declare that the result depends only on the arguments, and is the same on
/// all members and in all later versions of the application. Otherwise the replicas diverge. While any member runs a
/// version without this call, writes that need the name are rejected. So are calls with a number of arguments that a
/// member's version does not define.
///
/// If a release drops a declaration, writes that need the name are rejected as soon as one member lacks it. A member
/// that has yet to apply such a write is rebuilt. New members are not affected, because they copy the data. A release
/// may reword a function's errors, because members do not repeat failed writes.
///
/// An auto-extension's name needs this call even if it replaces one of SQLite's. SQLite does not report a replaced
/// collation or part of FTS5, so the daemon detects that only if it changes the results for a set of test inputs.
///
/// An existing or restored schema works without declarations, except for `bm25()` and functions without
/// `SQLITE_DETERMINISTIC`. Declare those if a write calls them through a default, CHECK constraint, view or trigger.
pub fn declare_deterministic(name: &str) {
    DECLARED.write().insert(name.to_ascii_lowercase());
}

/// The names of [`declare_deterministic`], in lower case.
pub fn declared_names() -> BTreeSet<String> {
    DECLARED.read().clone()
}

pub(super) fn registration_count() -> usize {
    REGISTRATIONS.read().len()
}

fn register(define: Arc<Define>) -> Result<(), Error> {
    let (before, after) = (Connection::open_in_memory()?, Connection::open_in_memory()?);
    define(&after)?;
    let existing = inventory::signatures(&before)?;
    let mut signatures = inventory::signatures(&after)?;
    signatures.retain(|signature| !existing.contains(signature));
    let mut names: BTreeSet<String> = signatures.iter().map(|signature| signature.name.clone()).collect();
    for name in known_answers::names() {
        if known_answers::are_given(&before, name)? && !known_answers::are_given(&after, name)? {
            names.insert(name.to_owned());
        }
    }
    let is_own = |name: &str| {
        [allow_list::FUNCTIONS, allow_list::FUNCTION_MODULES].iter().any(|list| list.contains(&name))
            || known_answers::names().any(|known| known == name)
    };
    if let Some(name) = names.iter().find(|name| is_own(name)) {
        let message = format!(
            "{name} is built into SQLite and cannot be replaced, because indexes and writes use it: choose another name"
        );
        return Err(Error::Refused { message });
    }
    REGISTRATIONS.write().push(Arc::new(Registration { define, signatures, names }));
    Ok(())
}

/// Runs the registrations that have a declared name. Every connection needs them, because the schema may use them.
pub(crate) fn install_declared(connection: &Connection) -> rusqlite::Result<()> {
    install(connection, true)
}

/// Runs the other registrations. A connection that applies the log must not have them, because members may differ in
/// them.
pub(crate) fn install_for_reads(connection: &Connection) -> rusqlite::Result<()> {
    install(connection, false)
}

fn install(connection: &Connection, declared: bool) -> rusqlite::Result<()> {
    // The application's code runs without the lock.
    chosen(declared).iter().try_for_each(|registration| (registration.define)(connection))
}

/// The registrations of [`install_for_reads`].
pub(super) fn for_reads() -> Vec<Arc<Registration>> {
    chosen(false)
}

fn chosen(declared: bool) -> Vec<Arc<Registration>> {
    REGISTRATIONS.read().iter().filter(|registration| registration.has_declared_name() == declared).cloned().collect()
}

impl Registration {
    fn has_declared_name(&self) -> bool {
        self.names.iter().any(|name| is_declared(name))
    }
}

/// `name` is in lower case.
pub(super) fn is_declared(name: &str) -> bool {
    DECLARED.read().contains(name)
}

/// Whether connections that apply the log lack `name`, while those that read have it.
pub(super) fn is_only_for_reads(name: &str) -> bool {
    let all = REGISTRATIONS.read();
    all.iter().any(|registration| registration.names.contains(name) && !registration.has_declared_name())
}
