//! `.tables`, `.indexes` and `.schema`: the dot commands that read `sqlite_schema`.

use microcluster_client::sql::tokens::unquoted;
use microcluster_client::{SqlResult, SqlResults};
use serde_json::Value;

use super::{Form, export};
use crate::cli::terminal::exit_code::Usage;
use crate::cli::terminal::output::{note, print};
use crate::escape;

/// One of the commands, with its arguments.
pub(super) struct Lookup {
    subject: Subject,
    /// A table's name, or a pattern of `LIKE`.
    table: Option<String>,
    includes_system: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Subject {
    Tables,
    Indexes,
    Schema,
}

impl Lookup {
    /// `None` for any other input.
    pub fn parse(input: &str) -> Result<Option<Lookup>, Usage> {
        let input = input.trim().trim_end_matches(';');
        let (command, arguments) = input.split_once(char::is_whitespace).unwrap_or((input, ""));
        let subject = match command {
            ".tables" => Subject::Tables,
            ".indexes" | ".indices" => Subject::Indexes,
            ".schema" => Subject::Schema,
            _ => return Ok(None),
        };
        let arguments = arguments.trim();
        let without_flag = arguments.strip_prefix("--system").or_else(|| arguments.strip_suffix(" --system"));
        let usage = || Usage::new(format!("usage: {command} [--system] [TABLE]; quote a name that has spaces"));
        let table = match without_flag.unwrap_or(arguments).trim() {
            "" => None,
            name if name.starts_with(['"', '\'', '`', '[']) => Some(unquoted(name).ok_or_else(usage)?),
            name if name.starts_with('-') || name.contains(char::is_whitespace) => return Err(usage()),
            name => Some(name.to_owned()),
        };
        Ok(Some(Lookup { subject, table, includes_system: without_flag.is_some() }))
    }

    /// A query for the table and the text of each object.
    pub fn query(&self) -> String {
        let (text, condition, order) = match self.subject {
            Subject::Tables => ("name", "type IN ('table', 'view')", "name"),
            Subject::Indexes => ("name", "type = 'index'", "name"),
            Subject::Schema => ("sql", "sql NOT NULL", "type != 'table', rowid"),
        };
        // An underscore is far more often a part of the name than a wildcard.
        let pattern = self.table.as_deref().unwrap_or("%").replace('\\', r"\\").replace('_', r"\_").replace('\'', "''");
        format!(
            "SELECT tbl_name, {text} FROM sqlite_master WHERE {condition} AND tbl_name LIKE '{pattern}' ESCAPE '\\' \
             ORDER BY {order}"
        )
    }

    /// Prints the results of the query. Names are escaped like a table, and exact in CSV.
    pub fn print(&self, results: SqlResults, form: Form) -> anyhow::Result<()> {
        let rows = results.untagged().into_iter().filter_map(|result| result.rows).flatten();
        let rows = rows.filter_map(|row| <[Value; 2]>::try_from(row).ok());
        let values: Vec<Value> = rows.filter(|[table, _]| self.shows(table)).map(|[_, text]| text).collect();
        if let Some(table) = self.table.as_ref().filter(|_| values.is_empty()) {
            note(&format!("Nothing was found for {table:?}; .tables lists the tables."));
        }
        let texts = values.iter().filter_map(Value::as_str);
        if self.subject == Subject::Schema {
            return print(&texts.map(definition).collect::<String>());
        }
        if !form.format.is_csv() {
            return print(&texts.map(|name| format!("{}\n", escape::line(name))).collect::<String>());
        }
        let names = SqlResult::select(vec!["name".into()], values.into_iter().map(|name| vec![name]).collect());
        form.format.print(&names, |names| export::listing(names, form))
    }

    fn shows(&self, table: &Value) -> bool {
        let table = table.as_str().unwrap_or_default();
        let is_named = self.table.as_ref().is_some_and(|name| name.eq_ignore_ascii_case(table));
        self.includes_system || is_named || !is_system_table(table)
    }
}

/// Whether a table belongs to SQLite, the cluster or the API server.
pub(crate) fn is_system_table(name: &str) -> bool {
    ["core_schema", "core_token_records", "core_certificates"].contains(&name)
        || ["sqlite_", "core_cluster_", "microcluster_", "apiserver_"].iter().any(|prefix| name.starts_with(prefix))
}

/// The column `sql` of `sqlite_schema` as a statement of a script.
pub(crate) fn definition(sql: &str) -> String {
    let end = if sql.lines().last().is_some_and(|line| line.contains("--")) { "\n;\n" } else { ";\n" };
    // A virtual table creates its own shadow tables, whose names are quoted. `sqlite3` prints them in the same way.
    match sql.strip_prefix("CREATE TABLE ").filter(|rest| rest.starts_with(['\'', '"'])) {
        Some(rest) => format!("CREATE TABLE IF NOT EXISTS {rest}{end}"),
        None => format!("{sql}{end}"),
    }
}
