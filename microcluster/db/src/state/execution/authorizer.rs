//! The SQLite authorizer: restricts SQL to what is safe to replicate, and records the tables that it accesses. SQLite
//! calls the authorizer when it prepares a statement.

mod catalog;
mod denial;
mod permissions;
mod pragmas;
mod rejected_statements;
mod schema_changes;
mod visible_schema;

use std::sync::Arc;

use parking_lot::Mutex;
use rusqlite::Connection;
use rusqlite::hooks::{AuthAction, AuthContext, Authorization, TransactionOperation};

use super::determinism::Suspects;
use super::replay::Rules;
use crate::entry::{AccessedTables, Scope};
use crate::sql::Directive;
use catalog::{Catalog, is_schema_table};
use permissions::Restriction;
use pragmas::WRITTEN_PRAGMAS;

pub use catalog::is_reserved;
pub(crate) use catalog::{SHADOW_TABLES, covers_whole_schema, feed_of, readable_tables};
pub(crate) use permissions::denied_directive;
pub(crate) use visible_schema::may_query_schema;

/// The names of the replication's own tables begin with this. SQL of requests cannot write to them.
pub(crate) const BOOKKEEPING_PREFIX: &str = "microcluster_";
/// Tables that only the cluster's own transactions write, in addition to those whose names begin with
/// [`CLUSTER_PREFIX`].
pub(crate) const CLUSTER_TABLES: &[&str] = &["core_schema", "core_token_records", "core_certificates"];
/// The names of all other tables of the cluster begin with this, also in later versions.
pub(crate) const CLUSTER_PREFIX: &str = "core_cluster_";
/// Names that begin with this are reserved by [`Rules::First`].
pub(crate) const CORE_PREFIX: &str = "core_";

/// SQLite's table of the last AUTOINCREMENT numbers. SQLite does not ask the authorizer when AUTOINCREMENT writes
/// there.
pub(crate) const SEQUENCES: &str = "sqlite_sequence";

/// The rejection of functions that ask for a write of an earlier request.
pub(crate) const NO_LAST_WRITE: &str = "last_insert_rowid() and changes() know only the writes before them in the same \
     request: send them in one text with the write, or add RETURNING id to the INSERT";

/// The source of the SQL that the connection compiles.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    /// The database itself: transactions, and its own tables.
    Engine,
    /// SQL of a request, which may write.
    Write(Scope),
    /// SQL of a request, compiled only to find what it would do. It cannot write.
    Look(Scope),
    /// SQL of a request, which may only read.
    Read,
}

/// The authorizer of one connection. Its user sets the mode, compiles a statement, and then asks for its tables or the
/// reason for a rejection.
#[derive(Debug, Clone)]
pub(crate) struct Guard(Arc<Mutex<AuthorizerState>>);

#[derive(Debug)]
struct AuthorizerState {
    mode: Mode,
    /// SQLite has compiled a statement since [`Guard::take_has_compiled`].
    has_compiled: bool,
    touched: AccessedTables,
    /// The statement creates, drops or alters something, so SQLite writes to its own tables.
    is_definition: bool,
    /// The statement drops or alters something, so SQLite reads the places of tables in the file.
    is_alteration: bool,
    /// See [`Guard::additions`].
    additions: Option<u32>,
    rejection: Option<String>,
    asks_for_connection_state: bool,
    /// The statement itself, or a default or a check, uses `last_insert_rowid()` or `changes()`.
    asks_for_last_write: bool,
    rules: Rules,
    /// The statement is part of a text, in which `BEGIN` and `COMMIT` are allowed.
    is_script: bool,
    /// The cluster's own request runs SQL of the application, which may not change the cluster's tables.
    is_application_sql: bool,
    /// The last compiled statement, if it is a directive.
    directive: Option<Directive>,
    /// A statement since [`Guard::take_writes_sequences`] writes directly to [`SEQUENCES`].
    writes_sequences: bool,
    /// A statement since [`Guard::take_changes_rows`] deletes or updates rows.
    changes_rows: bool,
    /// The virtual table that the statement creates.
    virtual_table: Option<String>,
    /// The statement, or one of its views or triggers, has a recursive query.
    is_recursive: bool,
    suspects: Option<Box<Suspects>>,
    /// The permissions of a restricted client.
    restriction: Option<Box<Restriction>>,
    /// The schema as the last restricted statement saw it.
    catalog: Option<Arc<Catalog>>,
}

impl Guard {
    /// Installs the authorizer; it starts in [`Mode::Engine`].
    pub fn install(connection: &mut Connection) -> rusqlite::Result<Guard> {
        let guard = Guard(Arc::new(Mutex::new(AuthorizerState {
            mode: Mode::Engine,
            has_compiled: false,
            touched: AccessedTables::default(),
            is_definition: false,
            is_alteration: false,
            additions: Some(0),
            rejection: None,
            asks_for_connection_state: false,
            asks_for_last_write: false,
            rules: Rules::First,
            is_script: false,
            is_application_sql: false,
            directive: None,
            writes_sequences: false,
            changes_rows: false,
            virtual_table: None,
            is_recursive: false,
            suspects: None,
            restriction: None,
            catalog: None,
        })));
        let authorizer = guard.clone();
        connection.authorizer(Some(move |context: AuthContext<'_>| {
            let mut inner = authorizer.0.lock();
            inner.has_compiled = true;
            inner.decide(&context)
        }))?;
        Ok(guard)
    }

    /// Whether SQLite has compiled a statement since the last call.
    pub fn take_has_compiled(&self) -> bool {
        std::mem::take(&mut self.0.lock().has_compiled)
    }

    /// Switches to `mode`, and forgets the last statement.
    pub fn set_mode(&self, mode: Mode) {
        let mut inner = self.0.lock();
        inner.mode = mode;
        (inner.rejection, inner.directive, inner.asks_for_last_write) = (None, None, false);
    }

    /// Switches to `mode` and returns the previous mode. Keeps the last rejection and directive.
    pub fn swap_mode(&self, mode: Mode) -> Mode {
        std::mem::replace(&mut self.0.lock().mode, mode)
    }

    /// Sets the rules for writes.
    pub fn set_rules(&self, rules: Rules) {
        self.0.lock().rules = rules;
    }

    /// Sets whether the next statements are part of a text.
    pub fn set_script(&self, is_script: bool) {
        self.0.lock().is_script = is_script;
    }

    /// Sets whether the next statements of the cluster's own request come from the application.
    pub fn set_application_sql(&self, is_application_sql: bool) {
        self.0.lock().is_application_sql = is_application_sql;
    }

    /// The directive that was compiled since the last call.
    pub fn take_directive(&self) -> Option<Directive> {
        self.0.lock().directive.take()
    }

    /// Whether a statement compiled since the last call writes directly to [`SEQUENCES`].
    pub fn take_writes_sequences(&self) -> bool {
        std::mem::take(&mut self.0.lock().writes_sequences)
    }

    /// Whether a statement compiled since the last call deletes or updates rows.
    pub fn take_changes_rows(&self) -> bool {
        std::mem::take(&mut self.0.lock().changes_rows)
    }

    /// The virtual table that a statement compiled since the last call creates.
    pub fn take_virtual_table(&self) -> Option<String> {
        self.0.lock().virtual_table.take()
    }

    /// How many tables, indexes, views and triggers the statements since [`Guard::reset_additions`] create at most.
    /// `None` if they may change the schema or the statistics in any other way.
    pub fn additions(&self) -> Option<u32> {
        self.0.lock().additions
    }

    pub fn reset_additions(&self) {
        self.0.lock().additions = Some(0);
    }

    /// Whether a statement compiled since [`Guard::take_touched`] has a recursive query.
    pub fn is_recursive(&self) -> bool {
        self.0.lock().is_recursive
    }

    /// The tables that [`Guard::take_touched`] would return.
    pub fn touched(&self) -> AccessedTables {
        self.0.lock().touched.clone()
    }

    /// Whether a statement compiled since [`Guard::take_touched`] writes a table or changes the schema.
    pub fn has_touched(&self) -> bool {
        let touched = &self.0.lock().touched;
        touched.schema || !touched.writes.is_empty()
    }

    /// What may differ between members in the statements compiled since the last call. `None` if there were none.
    pub fn take_suspects(&self) -> Option<Box<Suspects>> {
        self.0.lock().suspects.take()
    }

    /// Why the last statement was rejected, if it was.
    pub fn take_rejection(&self) -> Option<String> {
        self.0.lock().rejection.take()
    }

    /// Whether a statement was rejected since the mode was set.
    pub fn was_rejected(&self) -> bool {
        self.0.lock().rejection.is_some()
    }

    /// The tables touched by the statements prepared since the last call.
    pub fn take_touched(&self) -> AccessedTables {
        let mut inner = self.0.lock();
        (inner.is_definition, inner.is_alteration, inner.asks_for_last_write) = (false, false, false);
        inner.is_recursive = false;
        std::mem::take(&mut inner.touched)
    }

    /// Whether any statement compiled so far, or one of its triggers, uses `last_insert_rowid()` or `changes()`. Then
    /// their results must be reset before each request.
    pub fn asks_for_connection_state(&self) -> bool {
        self.0.lock().asks_for_connection_state
    }

    /// Whether the compiled statement itself uses `last_insert_rowid()` or `changes()`, or a default or a check of its
    /// tables. [`names_last_write`](crate::sql::names_last_write) tells them apart.
    pub fn take_asks_for_last_write(&self) -> bool {
        std::mem::take(&mut self.0.lock().asks_for_last_write)
    }

    /// As [`Guard::asks_for_connection_state`], for what was prepared since the last call.
    pub fn take_asks_for_connection_state(&self) -> bool {
        std::mem::take(&mut self.0.lock().asks_for_connection_state)
    }
}

impl AuthorizerState {
    fn decide(&mut self, context: &AuthContext<'_>) -> Authorization {
        if self.mode == Mode::Engine {
            return Authorization::Allow;
        }
        if let Some(restriction) = &mut self.restriction {
            let is_write = matches!(self.mode, Mode::Write(_));
            let is_altering = self.is_alteration && (is_write || restriction.is_single_definition);
            if let Err(denial) = restriction.check(context, is_altering) {
                restriction.denial.get_or_insert(denial);
                return Authorization::Deny;
            }
            // The argument of a table-valued pragma is known only while its query runs.
            if let AuthAction::Pragma { pragma_name, pragma_value: Some(argument) } = context.action
                && !is_write
                && restriction.visible_schema().hides(pragma_name, argument)
            {
                return Authorization::Ignore;
            }
        }
        if let Some(directive) = self.directive(context) {
            self.directive = Some(directive);
            // The directive may change the tables that later statements use.
            self.touched.schema |= directive.changes_statements();
            self.additions = self.additions.filter(|_| matches!(directive, Directive::Begin | Directive::Commit));
            return Authorization::Ignore;
        }
        self.note(&context.action);
        if matches!(self.mode, Mode::Write(_)) {
            Suspects::note(&mut self.suspects, &context.action);
        }
        self.asks_for_last_write |= context.accessor.is_none() && is_about_last_write(&context.action);
        // Statistics of the replication's own tables could differ between members.
        if let AuthAction::Analyze { table_name } = context.action
            && starts_with_ignoring_case(table_name, BOOKKEEPING_PREFIX)
        {
            return Authorization::Ignore;
        }
        // Where a table is in the file differs between members, so a write reads NULL there.
        if self.rules() >= Rules::Savepoints && self.reads_root_page(&context.action) {
            return Authorization::Ignore;
        }
        match self.rejection_of(context) {
            None => Authorization::Allow,
            Some(rejection) => {
                self.rejection = Some(rejection);
                Authorization::Deny
            }
        }
    }

    /// The rules for the statement. Only writes depend on the rules of the cluster.
    fn rules(&self) -> Rules {
        if matches!(self.mode, Mode::Write(_)) { self.rules } else { Rules::Savepoints }
    }

    /// Whether a write reads the position of a table in the file, other than SQLite itself does to drop a table.
    fn reads_root_page(&self, action: &AuthAction<'_>) -> bool {
        matches!(self.mode, Mode::Write(_))
            && !self.is_alteration
            && matches!(action, AuthAction::Read { table_name, column_name }
                if table_name.starts_with("sqlite_") && column_name.eq_ignore_ascii_case("rootpage"))
    }

    fn directive(&self, context: &AuthContext<'_>) -> Option<Directive> {
        if self.rules() == Rules::First || self.mode == Mode::Read {
            return None;
        }
        let may_begin = self.is_script || matches!(self.mode, Mode::Look(_));
        match context.action {
            AuthAction::Transaction { operation: TransactionOperation::Begin } if may_begin => Some(Directive::Begin),
            // rusqlite reports COMMIT as unknown.
            AuthAction::Transaction { operation: TransactionOperation::Unknown } if may_begin => {
                Some(Directive::Commit)
            }
            AuthAction::Pragma { pragma_name, pragma_value } if self.rules() < Rules::Savepoints => {
                Directive::of_older_pragma(pragma_name, pragma_value)
            }
            AuthAction::Pragma { pragma_name, pragma_value } => Directive::of_pragma(pragma_name, pragma_value),
            AuthAction::Savepoint { .. } if self.rules() >= Rules::Savepoints => Some(Directive::Savepoint),
            _ => None,
        }
    }

    fn note(&mut self, action: &AuthAction<'_>) {
        match action {
            AuthAction::Read { table_name, .. } => {
                if !self.touched.reads.contains(*table_name) {
                    self.touched.reads.insert((*table_name).to_owned());
                }
            }
            AuthAction::Insert { table_name }
            | AuthAction::Update { table_name, .. }
            | AuthAction::Delete { table_name } => {
                self.changes_rows |= !matches!(action, AuthAction::Insert { .. }) && !table_name.starts_with("sqlite_");
                // SQLite reports a change of the schema as writes to its own tables.
                if table_name.starts_with("sqlite_") && *table_name != SEQUENCES {
                    self.touched.schema = true;
                    self.additions = self.additions.filter(|_| is_schema_table(table_name));
                } else if !self.touched.writes.contains(*table_name) {
                    self.touched.writes.insert((*table_name).to_owned());
                }
            }
            AuthAction::Function { .. } => self.asks_for_connection_state |= is_about_last_write(action),
            // The number is not in a table. So the write counts as a change of the schema, to conflict with
            // transactions that have read the number.
            AuthAction::Pragma { pragma_name, pragma_value: Some(_) }
                if self.rules() >= Rules::SqliteCompatibility && is_in(WRITTEN_PRAGMAS, pragma_name) =>
            {
                self.touched.schema = true;
            }
            AuthAction::Recursive => self.is_recursive = true,
            AuthAction::Select | AuthAction::Pragma { .. } => {}
            _ => {
                self.additions = match action {
                    AuthAction::CreateTable { .. }
                    | AuthAction::CreateIndex { .. }
                    | AuthAction::CreateView { .. }
                    | AuthAction::CreateTrigger { .. } => self.additions.and_then(|count| count.checked_add(1)),
                    // `CREATE INDEX` fills its index.
                    AuthAction::Reindex { .. } if self.is_definition => self.additions,
                    _ => None,
                };
                (self.touched.schema, self.is_definition) = (true, true);
                // After a rollback, the same schema version can stand for another schema.
                self.catalog = None;
                if let AuthAction::CreateVtable { table_name, .. } = action {
                    self.virtual_table = Some((*table_name).to_owned());
                }
                self.is_alteration |= matches!(
                    action,
                    AuthAction::AlterTable { .. }
                        | AuthAction::DropIndex { .. }
                        | AuthAction::DropTable { .. }
                        | AuthAction::DropTempIndex { .. }
                        | AuthAction::DropTempTable { .. }
                        | AuthAction::DropVtable { .. }
                );
            }
        }
    }
}

fn is_about_last_write(action: &AuthAction<'_>) -> bool {
    matches!(action, AuthAction::Function { function_name } if is_in(&["last_insert_rowid", "changes"], function_name))
}

/// Whether a table with this name belongs to the cluster, by [`Rules::SqliteCompatibility`].
pub(crate) fn is_cluster_table(table: &str) -> bool {
    is_in(CLUSTER_TABLES, table) || starts_with_ignoring_case(table, CLUSTER_PREFIX)
}

fn is_in(list: &[&str], name: &str) -> bool {
    list.iter().any(|known| known.eq_ignore_ascii_case(name))
}

fn starts_with_ignoring_case(text: &str, prefix: &str) -> bool {
    text.len() >= prefix.len() && text.as_bytes()[..prefix.len()].eq_ignore_ascii_case(prefix.as_bytes())
}
