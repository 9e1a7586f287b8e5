//! Enforces a client's [`Permissions`] on the statements that a connection compiles.
//!
//! A statement needs permission for every table that it uses, also through views, triggers and foreign keys. Only the
//! triggers of change feeds are exempt.
//!
//! Permissions are enforced where SQL first runs: on the leader for a plain write, and on the member for a read or a
//! transaction. They are never logged. A restricted request enters the log only if all of it has run without an error,
//! and otherwise as a rejection. Members therefore cannot disagree about a permission, and the rules can be tightened
//! without a new cluster level.
//!
//! The authorizer has gaps, each with its own remedy:
//!
//! | SQLite does not ask the authorizer about | remedy |
//! |---|---|
//! | a cached statement | the cache key includes a digest of the permissions |
//! | the columns that `USING` and `NATURAL` compare | the table names are taken from the text |
//! | the statements that a full-text table has cached | a snapshot of the schema knows its content table |
//! | new views, triggers, foreign keys and table names | the schema is compared and compiled before the commit |

use std::sync::Arc;

use microcluster_client::sql::statements;
use rusqlite::hooks::{AuthAction, AuthContext};
use rusqlite::{Connection, ffi};

use super::catalog::{
    Catalog, FEED_NOTES_SUFFIX, SHADOW_TABLES, covers_whole_schema, feed_of, is_reserved, is_schema_table,
    may_join_implicitly,
};
use super::denial::{Denial, require};
use super::pragmas::{PUBLIC_PRAGMAS, WRITTEN_PRAGMAS, reads_setting};
use super::schema_changes::DdlChange;
use super::visible_schema::{VisibleSchema, may_query_schema};
use super::{Guard, Mode, is_in};
use crate::entry::{Error, Permissions, Scope, TableAccess};
use crate::sql::{Directive, Verb, contains, implicitly_joined, words};

/// The state of one restricted request or transaction.
#[derive(Debug)]
pub(super) struct Restriction {
    permissions: Arc<Permissions>,
    /// The schema before the first statement.
    initial: Arc<Catalog>,
    /// The schema before the current statement.
    catalog: Arc<Catalog>,
    /// What the current statement creates.
    new_index: Option<String>,
    new_virtual_table: Option<String>,
    has_foreign_keys: bool,
    /// A reader compiles one `CREATE`, `ALTER` or `DROP`, and nothing else. Readers do not report where a statement
    /// ends, so in a script, a later query would inherit the access to SQLite's own tables.
    pub is_single_definition: bool,
    pub denial: Option<Denial>,
}

impl Guard {
    /// Restricts all following statements, except in [`Mode::Engine`].
    pub fn restrict(&self, connection: &Connection, permissions: Arc<Permissions>) -> rusqlite::Result<()> {
        let catalog = self.catalog(connection)?;
        let initial = Arc::clone(&catalog);
        let restriction = Restriction {
            permissions,
            initial,
            catalog,
            new_index: None,
            new_virtual_table: None,
            has_foreign_keys: true,
            is_single_definition: false,
            denial: None,
        };
        self.0.lock().restriction = Some(Box::new(restriction));
        Ok(())
    }

    pub fn lift_restriction(&self) {
        self.0.lock().restriction = None;
    }

    /// Prepares for the next restricted statement, whose schema an earlier one may have changed.
    pub fn begin_restricted_statement(&self, connection: &Connection) -> rusqlite::Result<()> {
        let catalog = self.catalog(connection)?;
        self.0.lock().is_alteration = false;
        self.with_restriction(|restriction| {
            (restriction.catalog, restriction.denial) = (catalog, None);
            (restriction.new_index, restriction.new_virtual_table) = (None, None);
        });
        Ok(())
    }

    /// Prepares a reader for the only text that it compiles under this restriction.
    pub fn begin_restricted_text(&self, sql: &str) {
        self.0.lock().is_alteration = false;
        if Verb::of(sql) == Verb::Define && statements(sql).nth(1).is_none() {
            self.with_restriction(|restriction| restriction.is_single_definition = true);
        }
    }

    /// The text to run instead of `sql`, if its queries could list hidden tables. It must never be logged.
    pub fn filter_schema(&self, sql: &str) -> Result<Option<String>, Error> {
        if !may_query_schema(sql) {
            return Ok(None);
        }
        self.with_restriction(|restriction| restriction.visible_schema().filter(sql)).unwrap_or(Ok(None))
    }

    /// Checks what SQLite does not ask the authorizer about.
    pub fn check_text(&self, sql: &str) -> rusqlite::Result<()> {
        self.deny_if(self.with_restriction(|restriction| restriction.check_text(sql)).and_then(Result::err))
    }

    /// Fails if the client may not read `table`. The message does not name it.
    pub fn check_readable(&self, table: &str, message: &str) -> rusqlite::Result<()> {
        let checked = self.with_restriction(|restriction| restriction.require(table, TableAccess::Read));
        self.deny_if(checked.and_then(Result::err).map(|_| message.to_owned()))
    }

    /// Checks the schema that the restricted statements have left.
    pub fn check_schema_changes(&self, connection: &Connection) -> rusqlite::Result<()> {
        self.begin_restricted_statement(connection)?;
        let states = self.with_restriction(|restriction| {
            (Arc::clone(&restriction.permissions), Arc::clone(&restriction.initial), Arc::clone(&restriction.catalog))
        });
        let Some((permissions, before, after)) = states.filter(|(_, before, after)| !Arc::ptr_eq(before, after)) else {
            return Ok(());
        };
        self.take_touched();
        let compile = |sql: &str, is_restricted: bool| {
            let mode = if is_restricted { Mode::Look(Scope::User) } else { Mode::Engine };
            let compiled = self.in_mode(mode, || connection.prepare(sql).map(drop));
            self.take_touched();
            compiled.map_err(|error| self.take_denial().unwrap_or_else(|| error.to_string()))
        };
        let change = DdlChange { permissions: &permissions, before: &before, after: &after };
        self.deny_if(self.in_mode(Mode::Engine, || change.check(connection, &compile)).err())
    }

    /// Notes whether SQLite enforces foreign keys.
    pub fn note_foreign_keys(&self, is_on: bool) {
        self.with_restriction(|restriction| restriction.has_foreign_keys = is_on);
    }

    /// Why the permissions denied a part of the current statement, if they did.
    pub fn take_denial(&self) -> Option<String> {
        self.with_restriction(|restriction| restriction.denial.take()).flatten()
    }

    fn deny_if(&self, denial: Option<Denial>) -> rusqlite::Result<()> {
        let Some(denial) = denial else { return Ok(()) };
        self.with_restriction(|restriction| restriction.denial = Some(denial));
        Err(rusqlite::Error::SqliteFailure(ffi::Error::new(ffi::SQLITE_AUTH), None))
    }

    fn catalog(&self, connection: &Connection) -> rusqlite::Result<Arc<Catalog>> {
        self.in_mode(Mode::Engine, || {
            let version = Catalog::version(connection)?;
            let known = self.0.lock().catalog.clone();
            if let Some(catalog) = known.filter(|catalog| catalog.version == version) {
                return Ok(catalog);
            }
            let catalog = Arc::new(Catalog::load(connection)?);
            self.0.lock().catalog = Some(Arc::clone(&catalog));
            Ok(catalog)
        })
    }

    fn in_mode<T>(&self, mode: Mode, work: impl FnOnce() -> T) -> T {
        let previous = self.swap_mode(mode);
        let done = work();
        self.swap_mode(previous);
        done
    }

    fn with_restriction<T>(&self, work: impl FnOnce(&mut Restriction) -> T) -> Option<T> {
        self.0.lock().restriction.as_deref_mut().map(work)
    }
}

impl Restriction {
    pub fn visible_schema(&self) -> VisibleSchema<'_> {
        VisibleSchema::new(&self.catalog, &self.permissions)
    }

    /// `is_altering` says that the statement is an `ALTER` or a `DROP` which has been permitted so far.
    pub fn check(&mut self, context: &AuthContext<'_>, is_altering: bool) -> Result<(), Denial> {
        let Some(accessor) = context.accessor else { return self.check_action(context.action, is_altering) };
        let name = accessor.to_ascii_lowercase();
        if feed_of(&name).is_some_and(|feed| is_recording(feed, context.action)) {
            return Ok(());
        }
        // The pragma itself is checked only when it runs, and a view or trigger may run for someone else.
        if let AuthAction::Read { table_name, .. } = context.action
            && let Some(pragma) = table_name.to_ascii_lowercase().strip_prefix("pragma_")
            && !is_in(PUBLIC_PRAGMAS, pragma)
        {
            return Err(for_admins(&format!("{table_name} in {accessor} is")));
        }
        let mut joined = self.catalog.joined.get(&name).into_iter().flatten();
        joined
            .try_for_each(|table| self.require(table, TableAccess::Read))
            .and_then(|()| self.check_action(context.action, false))
            .map_err(|denial| format!("{denial} (used by {accessor})"))
    }

    fn check_action(&mut self, action: AuthAction<'_>, is_altering: bool) -> Result<(), Denial> {
        match action {
            AuthAction::Select
            | AuthAction::Recursive
            | AuthAction::Function { .. }
            | AuthAction::Transaction { .. }
            | AuthAction::Savepoint { .. } => Ok(()),
            // SQLite maintains the counters and statistics of a table that is dropped or renamed.
            AuthAction::Read { table_name, .. }
            | AuthAction::Update { table_name, .. }
            | AuthAction::Delete { table_name }
                if is_altering && table_name.starts_with("sqlite_") =>
            {
                Ok(())
            }
            // SQLite also reports a common table expression whose columns are not used.
            AuthAction::Read { table_name, column_name: "" }
                if !self.catalog.is_table(&table_name.to_ascii_lowercase()) =>
            {
                Ok(())
            }
            AuthAction::Read { table_name, .. } => self.require(table_name, TableAccess::Read),
            AuthAction::Insert { table_name }
            | AuthAction::Update { table_name, .. }
            | AuthAction::Delete { table_name } => self.check_write(table_name),
            AuthAction::Pragma { pragma_name, pragma_value } => {
                self.check_pragma(pragma_name, pragma_value, is_altering)
            }
            // SQLite creates it with the first table that has AUTOINCREMENT, and allows no one else to.
            AuthAction::CreateTable { table_name: "sqlite_sequence" } => Ok(()),
            AuthAction::CreateIndex { index_name: name, table_name }
            | AuthAction::CreateTempIndex { index_name: name, table_name } => {
                self.new_index = Some(name.to_ascii_lowercase());
                self.require(table_name, TableAccess::Schema)
            }
            AuthAction::Reindex { index_name } if self.new_index == Some(index_name.to_ascii_lowercase()) => Ok(()),
            AuthAction::CreateVtable { table_name, .. } => {
                self.new_virtual_table = Some(table_name.to_ascii_lowercase());
                self.require(table_name, TableAccess::Schema)
            }
            AuthAction::CreateTrigger { trigger_name, .. } | AuthAction::DropTrigger { trigger_name, .. }
                if !is_altering && feed_of(&trigger_name.to_ascii_lowercase()).is_some() =>
            {
                Err(format!("permission denied: the trigger {trigger_name} belongs to a change feed"))
            }
            AuthAction::CreateTable { table_name }
            | AuthAction::CreateTempTable { table_name }
            | AuthAction::DropTempTable { table_name }
            | AuthAction::DropTempIndex { table_name, .. }
            | AuthAction::CreateView { view_name: table_name }
            | AuthAction::CreateTrigger { table_name, .. }
            | AuthAction::AlterTable { table_name, .. }
            | AuthAction::DropTable { table_name }
            | AuthAction::DropVtable { table_name, .. }
            | AuthAction::DropView { view_name: table_name }
            | AuthAction::DropIndex { table_name, .. }
            | AuthAction::DropTrigger { table_name, .. } => self.require(table_name, TableAccess::Schema),
            AuthAction::Analyze { .. } | AuthAction::Reindex { .. } => Err(for_admins("ANALYZE and REINDEX are")),
            _ => Err("permission denied: SQL permissions do not allow this kind of statement".to_owned()),
        }
    }

    fn check_write(&self, table: &str) -> Result<(), Denial> {
        let name = table.to_ascii_lowercase();
        // SQLite reports each change of the schema as such a write, and allows no direct one.
        if is_schema_table(&name) {
            return Ok(());
        }
        self.require(table, TableAccess::Write)?;
        if self.has_foreign_keys {
            return Ok(());
        }
        // Otherwise the client could orphan the rows of others, or learn their keys from the final check.
        let linked = self.catalog.foreign_keys.iter().try_for_each(|(child, parent)| match &name {
            name if name == parent => self.require(child, TableAccess::Write),
            name if name == child => self.require(parent, TableAccess::Read),
            _ => Ok(()),
        });
        linked.map_err(|denial| format!("{denial} (linked to {table} by a foreign key)"))
    }

    fn check_pragma(&self, name: &str, value: Option<&str>, is_altering: bool) -> Result<(), Denial> {
        match Directive::of_pragma(name, value) {
            Some(directive) => denied_directive(directive).map_or(Ok(()), Err),
            None if value.is_some() && is_in(WRITTEN_PRAGMAS, name) => match covers_whole_schema(&self.permissions) {
                true => Ok(()),
                false => Err(format!("permission denied: setting {name} needs the schema permission for all tables")),
            },
            None if is_in(PUBLIC_PRAGMAS, name) || reads_setting(name, value) => Ok(()),
            // SQLite checks a table to which it adds a column.
            None if is_altering && name.eq_ignore_ascii_case("quick_check") => Ok(()),
            None if name.eq_ignore_ascii_case("foreign_key_check") => {
                // Tools check the whole database. No client can violate the keys of the cluster and its modules, so
                // their tables add no rows.
                let is_checked = |child: &str| match value {
                    Some(table) => table.eq_ignore_ascii_case(child),
                    None => !is_reserved(&self.permissions, child),
                };
                let keys = self.catalog.foreign_keys.iter().filter(|(child, _)| is_checked(child));
                let mut tables = keys.flat_map(|(child, parent)| [child, parent]);
                tables.try_for_each(|table| self.require(table, TableAccess::Read))
            }
            None => Err(for_admins(&format!("PRAGMA {name} is"))),
        }
    }

    fn check_text(&self, sql: &str) -> Result<(), Denial> {
        if !may_join_implicitly(sql) && !contains(sql, FEED_NOTES_SUFFIX) && !contains(sql, "sqlite_s") {
            return Ok(());
        }
        // The statement cache trims more kinds of white space than SQLite skips.
        let words = words(sql.trim());
        let is_altering = words.iter().any(|word| word.is("alter"));
        for word in &words {
            // SQLite can read a quote as a part of such a parameter, where the tokenizer would see a string.
            if word.is("#") {
                return Err("permission denied: write parameters as ?, :name, @name or $name, not as #name".to_owned());
            }
            // A common table expression with the name of a feed's trigger would pass for that trigger, and a subquery
            // in a new constraint for SQLite's own use of its tables.
            let is_feed_notes = word.text.ends_with(FEED_NOTES_SUFFIX) && feed_of(&word.text).is_some();
            if is_feed_notes || is_altering && word.text.starts_with("sqlite_s") {
                self.require(&word.text, TableAccess::Read)?;
            }
        }
        let mut joined = implicitly_joined(&words).into_iter().filter(|name| self.catalog.is_table(name));
        joined.try_for_each(|table| self.require(table, TableAccess::Read))
    }

    fn require(&self, table: &str, access: TableAccess) -> Result<(), Denial> {
        let name = table.to_ascii_lowercase();
        let is_new_shadow_table = |owner: &&str| {
            let suffix = name.strip_prefix(*owner);
            SHADOW_TABLES.iter().any(|(known, _)| suffix == Some(*known)) && !self.catalog.is_table(&name)
        };
        let name = self.new_virtual_table.as_deref().filter(is_new_shadow_table).unwrap_or(&name);
        require(&self.catalog, &self.permissions, name, access)
    }
}

/// Whether a trigger of `feed` needs this action to record a change.
fn is_recording(feed: &str, action: AuthAction<'_>) -> bool {
    match action {
        AuthAction::Insert { table_name } if table_name == feed => true,
        AuthAction::Insert { table_name } | AuthAction::Delete { table_name } | AuthAction::Read { table_name, .. } => {
            table_name.strip_suffix(FEED_NOTES_SUFFIX) == Some(feed)
        }
        _ => false,
    }
}

/// Why no restricted client may use a directive.
pub(crate) fn denied_directive(directive: Directive) -> Option<String> {
    match directive {
        Directive::WritableSchema(_) => Some(for_admins("PRAGMA writable_schema is")),
        Directive::IgnoreChecks(true) => Some(for_admins("PRAGMA ignore_check_constraints is")),
        _ => None,
    }
}

fn for_admins(subject: &str) -> Denial {
    format!("permission denied: {subject} only for admins")
}
