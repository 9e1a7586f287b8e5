//! The SQL that the cluster rejects: `ATTACH`, transaction control, functions and virtual tables that differ between
//! members, and writes to its own tables.

use rusqlite::hooks::{AuthAction, AuthContext};

use super::pragmas::{self, WRITTEN_PRAGMAS};
use super::{
    AuthorizerState, BOOKKEEPING_PREFIX, CORE_PREFIX, Mode, Rules, SEQUENCES, is_cluster_table, is_in,
    starts_with_ignoring_case,
};
use crate::entry::Scope;
use crate::state::execution::determinism::allow_list::TABLE_MODULES;

// The authorizer also runs when an entry is applied, and the log has entries that failed by these two lists. So they
// must not change. The allow-list in `determinism` decides about all other functions, before a write is logged.
/// Functions that no statement may use.
const FORBIDDEN_FUNCTIONS: &[&str] = &["load_extension", "fts3_tokenizer"];
/// Functions whose result depends on the connection, the machine or the version. Only reads may use them.
const LOCAL_FUNCTIONS: &[&str] = &[
    "sqlite_version",
    "sqlite_source_id",
    "total_changes",
    "fts5_source_id",
    "sqlite_compileoption_get",
    "sqlite_compileoption_used",
];

const TEMPORARY: &str =
    "temporary tables, triggers and views are not allowed: they would be gone on a member that starts again";

impl AuthorizerState {
    pub(super) fn rejection_of(&mut self, context: &AuthContext<'_>) -> Option<String> {
        let rejects_temporary = self.rules() < Rules::Savepoints;
        match context.action {
            AuthAction::Transaction { .. } | AuthAction::Savepoint { .. } => {
                Some(self.rules().transactions().to_owned())
            }
            AuthAction::Attach { .. } | AuthAction::Detach { .. } => {
                Some("ATTACH, DETACH and VACUUM are not allowed: the database is one replicated file".to_owned())
            }
            // SQLite reports `CREATE TABLE temp.t` as an ordinary table in the schema `temp`.
            AuthAction::Insert { .. } if rejects_temporary && context.database_name == Some("temp") => {
                Some(TEMPORARY.to_owned())
            }
            AuthAction::CreateTempTable { .. }
            | AuthAction::CreateTempIndex { .. }
            | AuthAction::CreateTempTrigger { .. }
            | AuthAction::CreateTempView { .. }
                if rejects_temporary =>
            {
                Some(TEMPORARY.to_owned())
            }
            AuthAction::Pragma { pragma_name, pragma_value } => {
                // SQLite itself runs `quick_check` to add a column to a strict table or one with checks.
                let is_altering = self.touched.schema && pragma_value.is_some();
                if is_altering && pragma_name.eq_ignore_ascii_case("quick_check") {
                    return None;
                }
                if self.rules() >= Rules::SqliteCompatibility
                    && self.mode != Mode::Read
                    && is_in(WRITTEN_PRAGMAS, pragma_name)
                {
                    return None;
                }
                pragmas::rejection(pragma_name, pragma_value, self.mode, self.rules())
            }
            AuthAction::Read { table_name, column_name } if matches!(self.mode, Mode::Write(_)) => {
                let is_local = starts_with_ignoring_case(table_name, BOOKKEEPING_PREFIX)
                    || table_name.eq_ignore_ascii_case("dbstat")
                    || table_name.eq_ignore_ascii_case("pragma_data_version")
                    || self.reads_root_page(&context.action);
                is_local.then(|| {
                    format!("{table_name}.{column_name} cannot be read in a write: it differs between members")
                })
            }
            AuthAction::Function { function_name }
                if is_in(FORBIDDEN_FUNCTIONS, function_name)
                    || (matches!(self.mode, Mode::Write(_)) && is_in(LOCAL_FUNCTIONS, function_name)) =>
            {
                Some(format!("{function_name}() is not allowed: its result differs between members"))
            }
            // Not in a trigger, which would write again for each row.
            AuthAction::Insert { table_name }
            | AuthAction::Delete { table_name }
            | AuthAction::Update { table_name, .. }
                if table_name.eq_ignore_ascii_case(SEQUENCES)
                    && self.rules() >= Rules::SqliteCompatibility
                    && !self.is_definition
                    && context.accessor.is_none() =>
            {
                self.writes_sequences = true;
                None
            }
            AuthAction::Insert { table_name }
            | AuthAction::Delete { table_name }
            | AuthAction::Update { table_name, .. } => self.rejected_write(table_name),
            AuthAction::CreateVtable { module_name, .. } if !is_in(TABLE_MODULES, module_name) => Some(format!(
                "virtual tables of {module_name} are not supported: those of {} are",
                TABLE_MODULES.join(", ")
            )),
            AuthAction::CreateTable { table_name }
            | AuthAction::CreateVtable { table_name, .. }
            | AuthAction::DropTable { table_name }
            | AuthAction::DropVtable { table_name, .. }
            | AuthAction::AlterTable { table_name, .. }
            | AuthAction::CreateIndex { table_name, .. }
            | AuthAction::CreateTrigger { table_name, .. } => self.rejected_write(table_name),
            _ => None,
        }
    }

    fn rejected_write(&self, table: &str) -> Option<String> {
        let (Mode::Write(scope) | Mode::Look(scope)) = self.mode else {
            return Some("this is a read: it may not write".to_owned());
        };
        if starts_with_ignoring_case(table, BOOKKEEPING_PREFIX) {
            return Some(format!("table {table} belongs to the replication and cannot be changed by SQL"));
        }
        // At its largest number, AUTOINCREMENT reports a full disk. Dropping and renaming a table also writes here.
        if table.eq_ignore_ascii_case(SEQUENCES) && !self.is_definition {
            return Some("table sqlite_sequence is kept by SQLite and cannot be changed directly".to_owned());
        }
        let is_reserved = match self.rules() {
            Rules::First => starts_with_ignoring_case(table, CORE_PREFIX),
            _ => is_cluster_table(table),
        };
        if scope == Scope::User && is_reserved {
            return Some(format!(
                "table {table} belongs to the cluster: it changes through joins, removals and tokens alone"
            ));
        }
        (self.is_application_sql && is_reserved).then(|| {
            format!(
                "table {table} belongs to the cluster, so migrations and triggers cannot change it or attach to it; \
                 tie rows to members with microcluster::MACHINES_TABLE"
            )
        })
    }
}
