//! `microctl sql`: runs SQL statements and imports CSV files.

mod catalog;
mod classify;
mod completion;
mod export;
mod go_daemon;
mod hints;
mod import;
mod load;
mod number;
mod prompt;
mod prompt_commands;
mod script_chunks;
mod session;
mod streamed_result;
pub(crate) mod table_export;

use std::io::{self, IsTerminal};
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, bail};
use clap::Args;
use microcluster::axum::http::{HeaderName, HeaderValue};
use microcluster_client::sql::{PARTIAL_DUMP, ScriptReader};
use microcluster_client::{
    Client, Consistency, RunningStatement, SqlRequest, SqlResponse, SqlResultType, SqlResults, StatementKind,
};
use rustix::fs::{FileType, fstat};

use crate::cli::command_line::member_selection::Target;
use crate::cli::terminal::exit_code::Usage;
use crate::cli::terminal::output::{
    Field, Format, Listing, Look, Output, Rendered, note, print, print_bytes, show_warnings,
};
use catalog::Lookup;

pub(crate) use catalog::{definition, is_system_table};
pub(crate) use completion::local_names;
pub(crate) use export::{csv_file, is_blob};

const HELP: &str = "\
.tables [TABLE]   list the tables and views
.indexes [TABLE]  list the indexes
.schema [TABLE]   show the CREATE statements
.dump             print the database as SQL
.read FILE        run the SQL in a file, as one input
.mode [MODE]      show or set the format: table, compact, line, csv, json, yaml
.headers on|off   print the column names in the mode csv
.timer on|off     show how long each input takes
.help             show this help
.exit             exit the prompt (or press Ctrl-D)

In TABLE, % matches any text. Add --system to include the system tables.
End a statement with a semicolon. Ctrl-C cancels it. Tab completes a table's name.
After BEGIN, the prompt shows *, or ! once the transaction has failed.
A transaction that blocks other writers times out; --timeout gives it longer.
Without BEGIN, the statements of one input run as one transaction.
";
const IMPORT_ADVICE: &str = "run `microctl sql --import FILE TABLE` in a shell";
/// Longer than a read or the wait for the write lock may take, so that the daemon reports the reason for a timeout.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_mins(2);
/// What running statements wait for.
const AWAITED: &str = "the result";
const CANCEL_ON_DISCONNECT: &str = "microcluster-cancel-on-disconnect";
/// How long each transaction of a script or an import may run.
const LOAD_TIMEOUT: Duration = Duration::from_mins(1);

#[derive(Debug, Args)]
#[command(after_help = "\
All statements in one call run as one atomic transaction, except that a script of more than 16 MiB on standard input \
is loaded in chunks. Without a query, `microctl sql` runs a piped script, or opens a prompt on a terminal.

Examples:
  microctl sql \"SELECT name, role FROM core_cluster_members\"
  microctl sql \"CREATE TABLE orders (id INTEGER PRIMARY KEY, day TEXT)\"
  microctl sql \"INSERT INTO orders (day) VALUES (date()); SELECT * FROM orders\"
  microctl sql --timeout 2m \"CREATE INDEX by_day ON orders (day)\"
  microctl sql .dump > backup.sql
  sqlite3 app.db .dump | microctl sql
  microctl sql --import people.csv people
  microctl sql -f csv --header \"SELECT * FROM people\" > people.csv")]
pub struct Arguments {
    /// SQL statements, `-` for standard input, or a command such as `.tables` or `.dump` (see `.help`); with
    /// `--import`, the table name
    #[arg(value_name = "QUERY|TABLE")]
    query: Option<String>,
    /// Import this CSV file into TABLE; `-` reads standard input
    #[arg(long, value_name = "FILE")]
    import: Option<PathBuf>,
    #[command(flatten)]
    csv: import::Csv,
    /// With `-f csv`: print a header row with the column names, and quote the strings that look like numbers
    #[arg(long)]
    header: bool,
    /// With `-` or `--import`: load in chunks of about 1 MiB, one transaction each, so that other clients can write in
    /// between
    #[arg(long)]
    pieces: bool,
    /// With `-` or `--import`: resume an interrupted load at this line; implies `--pieces`
    #[arg(long, value_name = "LINE")]
    from_line: Option<NonZeroUsize>,
    /// Maximum time that a write may run; all other writes wait meanwhile [default: the daemon's --write-timeout, or
    /// 1m for `-` and `--import`]
    #[arg(long, value_name = "DURATION", value_parser = crate::daemon::positive)]
    timeout: Option<Duration>,
    /// Read this member's own replica, which works without a quorum but may be stale; writes still need the leader
    #[arg(long, requires = "query", conflicts_with = "import")]
    local: bool,
    #[command(flatten)]
    target: Target,
    /// List the running statements and transactions, and the holder of the write lock
    #[arg(long, conflicts_with_all = ["query", "import", "cancel"])]
    running: bool,
    /// Cancel the statement or transaction with this ID from `--running`
    #[arg(long, value_name = "ID", conflicts_with_all = ["query", "import"])]
    cancel: Option<String>,
    #[command(flatten)]
    output: Output,
}

impl Arguments {
    /// The argument. Without one, a pipe or a file on standard input is a script, unlike a terminal or `/dev/null`.
    fn query(&self) -> Option<&str> {
        let has_other_task = self.import.is_some() || self.running || self.cancel.is_some();
        let is_script =
            fstat(io::stdin()).is_ok_and(|input| FileType::from_raw_mode(input.st_mode) != FileType::CharacterDevice);
        self.query.as_deref().or((is_script && !has_other_task).then_some("-"))
    }

    /// What the command waits for; `None` if it reads from the terminal.
    pub(crate) fn awaited(&self) -> Option<&'static str> {
        match self.query() {
            _ if self.import.is_some() => Some("the import"),
            Some("-") => (!io::stdin().is_terminal()).then_some("the script to be read and run"),
            Some(_) => Some(AWAITED),
            None => (self.running || self.cancel.is_some()).then_some(crate::cli::terminal::waiting::CLUSTER),
        }
    }

    pub async fn run(self, client: &Client) -> anyhow::Result<()> {
        let form = match self.output.format {
            Format::CsvWithHeader => Form { format: Format::Csv, has_header: true },
            format => Form { format, has_header: self.header },
        };
        let query = self.query();
        if self.target.is_named_for_command() && !self.local {
            bail!(Usage::new("--target applies only to --local: all members give the same result otherwise"));
        }
        if self.running {
            return list_running(client, self.output.format).await;
        }
        if let Some(id) = &self.cancel {
            return cancel_running(client, id).await;
        }
        let is_load = query == Some("-") || self.import.is_some();
        let write_timeout = self.timeout.or(is_load.then_some(LOAD_TIMEOUT));
        // The leader may run a write twice: before it is logged, and when it is applied.
        let client = client.timeout(RESPONSE_TIMEOUT + write_timeout.unwrap_or_default() * 2);
        // Ctrl-C closes the connection.
        let client = client.header(HeaderName::from_static(CANCEL_ON_DISCONNECT), HeaderValue::from_static("1"));
        let client = &write_timeout.map_or_else(|| client.clone(), |timeout| client.write_timeout(timeout));
        if self.header && !form.format.is_csv() {
            bail!(Usage::new("--header applies only to `-f csv`: the other formats already include the column names"));
        }
        let in_chunks = self.pieces || self.from_line.is_some();
        let from_line = self.from_line.map_or(1, NonZeroUsize::get);
        if let Some(file) = &self.import {
            let Some(table) = query else {
                bail!(Usage::new("no table: put its name after the file, as in `--import people.csv people`"));
            };
            return import::import(client, form, file, table, &self.csv, in_chunks, from_line).await;
        }
        if self.csv != import::Csv::default() {
            bail!(Usage::new("options for reading CSV, such as --separator and --no-header, apply only to --import"));
        }
        if in_chunks && query != Some("-") {
            bail!(Usage::new(
                "--pieces and --from-line apply only to --import and to a script on standard input: `microctl sql -`"
            ));
        }
        if self.local && matches!(query.map(str::trim), Some("-" | ".dump")) {
            bail!(Usage::new("--local does not apply to `-` or .dump; pass the query as an argument"));
        }
        let client = &if self.local { self.target.pinned(client).await? } else { client.clone() };
        let consistency = if self.local { Consistency::Local } else { Consistency::Linearizable };
        match query {
            Some("-") => load::load(client, form, in_chunks, from_line).await,
            Some(command) if command.starts_with('.') => run_with(client, command, form, consistency).await,
            Some(query) => {
                let query = io::read_to_string(ScriptReader::new(query.as_bytes()))?;
                match unless_interrupted(run_with(client, &query, form, consistency)).await {
                    Some(outcome) => outcome,
                    // The signal ends the process, because only that stops a loop of the shell.
                    None => Ok(signal_hook::low_level::emulate_default_handler(signal_hook::consts::SIGINT)?),
                }
            }
            None if io::stdin().is_terminal() && io::stdout().is_terminal() => {
                prompt::run_prompt(client, form, self.timeout).await
            }
            None => Err(Usage::new("no query: pass one as an argument, or pipe a script to standard input").into()),
        }
    }
}

/// How results are written.
#[derive(Debug, Clone, Copy)]
struct Form {
    format: Format,
    /// Comma-separated values begin with the names of the columns.
    has_header: bool,
}

/// Waits for running statements; `None` after Ctrl-C.
async fn unless_interrupted(running: impl Future<Output = anyhow::Result<()>>) -> Option<anyhow::Result<()>> {
    tokio::select! {
        biased;
        Ok(()) = tokio::signal::ctrl_c() => {
            note("\nInterrupted. The statements are cancelled, but a write that had just finished may be committed.");
            None
        }
        outcome = running => Some(outcome),
    }
}

/// Runs a dot command or statements, and prints the result.
async fn run(client: &Client, query: &str, form: Form) -> anyhow::Result<()> {
    run_with(client, query, form, Consistency::Linearizable).await
}

async fn run_with(client: &Client, query: &str, form: Form, consistency: Consistency) -> anyhow::Result<()> {
    if let Some(lookup) = Lookup::parse(query)? {
        return lookup.print(client.sql(&SqlRequest::new(lookup.query()).with_consistency(consistency)).await?, form);
    }
    match query.trim() {
        "" => Err(Usage::new("the query is empty").into()),
        ".dump" if go_daemon::is_go_daemon(client).await? => print(&go_daemon::dump(client).await?),
        ".dump" => print_dump(client).await,
        ".help" => print(HELP),
        command if command.starts_with('.') => {
            let (name, _) = prompt_commands::split(command);
            bail!(Usage::new(match prompt_commands::alternative(name) {
                Some(alternative) => format!("{name} works only at the prompt; use {alternative}"),
                None if name == ".import" => format!("there is no .import; {IMPORT_ADVICE}"),
                None => format!("unknown command {command}; .help lists the commands, such as .tables and .schema"),
            }))
        }
        // Blank lines before the first statement stay, because errors name the line.
        _ => {
            let response = client.sql_stream(&SqlRequest::new(query.trim_end()).with_consistency(consistency)).await;
            match response.map_err(|error| hints::explain(error, query))? {
                SqlResponse::Whole(results) => print_results(&results, form),
                SqlResponse::Streamed(stream) => streamed_result::print(stream, form).await,
            }
        }
    }
}

/// Prints whole lines, because a chunk may end within a character, which could not be escaped for a terminal.
async fn print_dump(client: &Client) -> anyhow::Result<()> {
    let (mut dump, mut pending) = (client.sql_dump_stream().await?, Vec::new());
    let mut is_first = true;
    while let Some(chunk) = dump.next().await {
        let chunk = chunk.context(
            "the dump is incomplete; the member's log says if it was cancelled, or held the write-ahead log past \
             --wal-limit",
        )?;
        let (lines, rest) = chunk.split_at(chunk.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1));
        if !lines.is_empty() {
            pending.extend_from_slice(lines);
            if std::mem::take(&mut is_first) {
                warn_of_omitted_tables(&pending);
            }
            print_bytes(&std::mem::take(&mut pending))?;
        }
        pending.extend_from_slice(rest);
    }
    print_bytes(&pending)
}

/// Repeats the first line of a partial dump on standard error, because the dump usually goes to a file.
fn warn_of_omitted_tables(start: &[u8]) {
    let text = String::from_utf8_lossy(start);
    let comment = text.lines().next().and_then(|line| line.strip_prefix("-- "));
    show_warnings(comment.filter(|text| text.starts_with(PARTIAL_DUMP)).map(str::to_owned).as_slice());
}

fn print_results(results: &SqlResults, form: Form) -> anyhow::Result<()> {
    render(results, form, Look::of_stdout())?.print()?;
    let all = results.results.iter().flatten();
    let writes = all.filter(|result| result.kind == SqlResultType::Exec).map(|result| result.rows_affected);
    if form.format.is_csv()
        && let Some(rows) = writes.reduce(u64::saturating_add)
    {
        note(&format!("Rows affected: {rows}"));
    }
    Ok(())
}

/// The results, one after the other; for programs all of them as one object. Consecutive statements without rows share
/// one count, and CSV has only the rows.
fn render(results: &SqlResults, form: Form, look: Look) -> anyhow::Result<Rendered> {
    let format = form.format;
    if matches!(format, Format::Json | Format::Yaml) {
        return format.render(look, results, |_| Listing::new([""; 0]));
    }
    let results = results.results.as_deref().unwrap_or_default();
    let (mut rendered, mut first) = (Rendered::default(), 0);
    for group in results.chunk_by(|one, next| [one.kind, next.kind] == [SqlResultType::Exec; 2]) {
        if group.len() < results.len() && !format.is_csv() {
            // Counted from 0, as the tools of the Go implementation do.
            let (space, last) = (if first > 0 { "\n" } else { "" }, first + group.len() - 1);
            let queries = if last == first { format!("Query {first}") } else { format!("Queries {first} to {last}") };
            rendered.append(Rendered::message(&format!("{space}=> {queries}:\n\n")));
        }
        first += group.len();
        match group {
            [result] if result.kind == SqlResultType::Select => {
                rendered.append(format.render(look, result, |result| export::listing(result, form))?);
            }
            _ if format.is_csv() => {}
            _ => {
                let rows: u64 = group.iter().map(|result| result.rows_affected).sum();
                rendered.append(Rendered::message(&format!("Rows affected: {rows}\n")));
            }
        }
    }
    Ok(rendered)
}

async fn list_running(client: &Client, format: Format) -> anyhow::Result<()> {
    let running = client.running_statements().await?;
    format.print(&running, |running| running_listing(running))
}

async fn cancel_running(client: &Client, id: &str) -> anyhow::Result<()> {
    client.cancel_statement(id).await?;
    print(&format!("Cancelled {id}.\n"))
}

fn running_listing(running: &[RunningStatement]) -> Listing {
    let mut listing = Listing::new(["ID", "MEMBER", "KIND", "WRITE LOCK", "DURATION", "CLIENT", "SQL"]);
    for RunningStatement { id, member, kind, client, elapsed_ms, sql, .. } in running {
        let (kind, lock) = match kind {
            StatementKind::Read => ("read", ""),
            StatementKind::Write => ("write", "held"),
            StatementKind::Transaction => ("transaction", "held"),
            StatementKind::Apply => ("apply", ""),
            _ => ("unknown", ""),
        };
        let duration = format!("{}.{} s", elapsed_ms / 1_000, elapsed_ms % 1_000 / 100);
        listing.row([id, member, kind, lock, &duration, client, sql].map(Field::new));
    }
    listing
}

#[cfg(test)]
mod tests {
    use microcluster_client::SqlResult;
    use serde_json::{Value, json};

    use super::*;

    fn select() -> SqlResult {
        let columns = vec!["k".into(), "n".into()];
        let rows = vec![vec![json!("a"), json!(i64::MAX)], vec![json!("x'00ff'"), Value::Null]];
        SqlResult::select(columns, rows)
    }

    fn rendered(results: Vec<SqlResult>, format: Format) -> String {
        let form = Form { format, has_header: false };
        render(&SqlResults::from(results), form, Look::PLAIN).unwrap().into_text()
    }

    #[test]
    fn one_result_has_no_heading() {
        assert_eq!(rendered(vec![SqlResult::exec(3)], Format::Table), "Rows affected: 3\n");
        let table = "\
+---------+---------------------+
| k       | n                   |
+===============================+
| a       | 9223372036854775807 |
| x'00ff' | NULL                |
+---------+---------------------+
";
        assert_eq!(rendered(vec![select()], Format::Table), table);
        assert_eq!(rendered(vec![select()], Format::Csv), "a,9223372036854775807\nx'00ff',\n");
        let form = Form { format: Format::Csv, has_header: true };
        let with_header = render(&SqlResults::from(vec![select()]), form, Look::PLAIN).unwrap();
        assert_eq!(with_header.into_text(), "k,n\na,9223372036854775807\nx'00ff',\n");
    }

    #[test]
    fn several_results_have_headings() {
        let text = rendered(vec![SqlResult::exec(1), select()], Format::Compact);
        assert_eq!(
            text,
            "=> Query 0:\n\nRows affected: 1\n\n=> Query 1:\n\n\
             k        n\na        9223372036854775807\nx'00ff'  NULL\n"
        );
    }

    #[test]
    fn consecutive_writes_share_one_count() {
        let mut results = vec![SqlResult::exec(1); 2_000];
        assert_eq!(rendered(results.clone(), Format::Table), "Rows affected: 2000\n");
        results.extend([select(), select()]);
        let text = rendered(results, Format::Compact);
        assert!(text.starts_with("=> Queries 0 to 1999:\n\nRows affected: 2000\n\n=> Query 2000:\n"), "{text}");
        assert!(text.contains("=> Query 2001:"), "{text}");
    }

    #[test]
    fn csv_has_only_the_rows() {
        let results = vec![SqlResult::exec(1), select(), SqlResult::exec(2), select()];
        let rows = "a,9223372036854775807\nx'00ff',\n";
        assert_eq!(rendered(results.clone(), Format::Csv), rows.repeat(2));
        let sheet = format!("k,n\n{rows}").replace('\n', "\r\n");
        assert_eq!(rendered(results, Format::Spreadsheet), format!("\u{feff}{sheet}{sheet}"));
        assert_eq!(rendered(vec![SqlResult::exec(1)], Format::Csv), "");
    }

    #[test]
    fn json_is_one_object_for_all_results() {
        let json: Value = serde_json::from_str(&rendered(vec![select()], Format::Json)).unwrap();
        assert_eq!(json["Results"][0]["rows"][0][1], json!(i64::MAX));
        let form = Form { format: Format::Table, has_header: false };
        assert_eq!(render(&SqlResults::default(), form, Look::PLAIN).unwrap().into_text(), "");
    }
}
