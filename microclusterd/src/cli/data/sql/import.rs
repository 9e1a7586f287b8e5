//! `microctl sql --import FILE TABLE`: imports a CSV file into a table, and creates the table if needed.
//!
//! `scan` validates the whole file and infers the column types, so an invalid value is reported before anything is
//! written. `statements` then converts it to an SQL script with the same line numbers. The daemon's errors therefore
//! refer to lines of the CSV file, and a file that does not fit into one transaction is loaded like a large script.
//!
//! To estimate the size of a file's transaction, take the size of the file, and add two bytes per string, four per
//! empty field and three per row.

mod columns;
mod dates;
mod readings;
mod records;
mod rows;
mod scan;
mod title;
mod type_inference;
mod values;

use std::fmt::Write as _;
use std::fs::File;
use std::io::{self, Cursor, Read, Seek};
use std::path::Path;

use anyhow::{Context as _, anyhow, bail, ensure};
use clap::{Args, ValueEnum};
use microcluster_client::sql::tokens::identifier;
use microcluster_client::{Client, SqlRequest, SqlResult, SqlResults};
use serde_json::{Value, json};

use super::load::{Load, place};
use super::script_chunks::REQUEST_BYTES_MAX;
use super::{Form, hints, print_results};
use crate::cli::terminal::output::note;
use crate::escape;
use columns::{COLUMNS, TargetColumn, TargetTable};
use rows::Rows;
use scan::Survey;

/// A file up to this size is never split. An empty field grows to `NULL`, so a larger one may exceed a transaction.
const ATOMIC_FILE_BYTES: u64 = 2 << 20;

/// How to read a file that is ambiguous.
#[derive(Debug, Clone, Default, PartialEq, Eq, Args)]
pub(super) struct Csv {
    /// With `--import`: the field separator, or `tab` [default: detected from the first line]
    #[arg(long, value_name = "CHARACTER", value_parser = separator)]
    separator: Option<u8>,
    /// With `--import`: `csv` if quotes enclose fields, or `literal` if they are text, as in many tab-separated files
    #[arg(long, value_enum, value_name = "MEANING", hide_possible_values = true)]
    quotes: Option<Quotes>,
    /// With `--import`: skip this many lines at the start, such as a title
    #[arg(long, value_name = "COUNT")]
    skip_lines: Option<usize>,
    /// With `--import`: treat the first line as data instead of column names
    #[arg(long)]
    no_header: bool,
    /// With `--import`: import empty fields of text columns as empty strings instead of NULL
    #[arg(long)]
    empty_text: bool,
    /// With `--import`: import fields with this text, such as `NA` or `\N`, as NULL
    #[arg(long, value_name = "TEXT")]
    null: Option<String>,
    /// With `--import`: `keep` or `skip` rows without any value [default: keep them if `-f csv` could have written
    /// them]
    #[arg(long, value_enum, value_name = "ACTION", hide_possible_values = true)]
    empty_rows: Option<EmptyRows>,
    /// With `--import`: read ambiguous values as numbers with a decimal point, such as 1,234.50
    #[arg(long, conflicts_with = "decimal_comma")]
    decimal_point: bool,
    /// With `--import`: read numbers with a decimal comma, such as 1.234,50
    #[arg(long)]
    decimal_comma: bool,
    /// With `--import`: accept values that are ambiguous or do not fit their column, and store them as SQLite does
    #[arg(long)]
    as_is: bool,
}

impl Csv {
    fn has_decimal_separator(&self) -> bool {
        self.decimal_point || self.decimal_comma
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Quotes {
    Csv,
    Literal,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum EmptyRows {
    Keep,
    Skip,
}

fn separator(text: &str) -> Result<u8, String> {
    match text.as_bytes() {
        b"tab" | b"\\t" => Ok(b'\t'),
        [character] if records::is_separator(*character) => Ok(*character),
        _ => Err("expected one character, such as `;`, or `tab`".to_owned()),
    }
}

/// Adds the rows of a file to `table`: in one transaction if they fit, unless `in_chunks` is set.
pub(super) async fn import(
    client: &Client,
    form: Form,
    path: &Path,
    table: &str,
    csv: &Csv,
    in_chunks: bool,
    from_line: usize,
) -> anyhow::Result<()> {
    let file = open(path)?;
    let existing = columns(client, table).await?;
    let table = TargetTable { name: table, columns: existing.as_deref() };
    let survey = Survey::of(&file, csv, table)?;
    if existing.is_none() {
        let columns = survey.columns.iter().flatten().map(|column| format!("{} {}", column.name, column.declared_type));
        let columns = columns.collect::<Vec<_>>().join(", ");
        note(&escape::line(&format!("Creating the table {} with {columns}", table.name)));
    }
    survey.notes.iter().for_each(|text| note(&escape::line(text)));
    let statements = |grouping| Statements::new(&file, survey.clone(), table, grouping);
    if !in_chunks {
        if let Some(rows) = insert_atomically(client, statements).await? {
            return print_results(&SqlResults::from(vec![SqlResult::exec(rows)]), form);
        }
        let too_large = "the rows do not fit into one transaction";
        ensure!(file.metadata()?.len() > ATOMIC_FILE_BYTES, "{too_large}; pass --pieces to import them in chunks");
        note(&format!("Importing in chunks, because {too_large}; after an error, the earlier chunks stay"));
    }
    let load = Load::begin(client.clone(), form, from_line, Some(file.try_clone()?)).await?;
    load.run_grouped(statements(Grouping::Chunked { from_line })?, || statements(Grouping::Single)).await
}

/// Inserts all rows in one transaction and returns their number; `None` if they do not fit.
async fn insert_atomically(
    client: &Client,
    statements: impl Fn(Grouping) -> anyhow::Result<Statements>,
) -> anyhow::Result<Option<u64>> {
    // The first line of the group that has failed, and its error.
    let mut failure: Option<(usize, String)> = None;
    loop {
        // The daemon names every line but the first.
        let mut script = vec![b'\n'];
        let except = failure.as_ref().map(|(line, _)| *line);
        statements(Grouping::Grouped { except })?.take(REQUEST_BYTES_MAX as u64).read_to_end(&mut script)?;
        if script.len() == 1 {
            return Ok(Some(0));
        } else if script.len() > REQUEST_BYTES_MAX {
            let Some((line, message)) = failure else { return Ok(None) };
            bail!("line {line} or one of the next {GROUP_ROWS} rows: {message}; nothing was imported");
        }
        let is_large = script.len() as u64 > ATOMIC_FILE_BYTES;
        let error = match client.sql(&SqlRequest::new(String::from_utf8(script)?)).await {
            Ok(results) => return Ok(Some(results.into_iter().map(|result| result.rows_affected).sum())),
            // A member with a small memory budget has a lower limit.
            Err(error) if matches!(error.code(), Some(413 | 507)) && failure.is_none() && is_large => {
                note(&format!("Warning: {error}"));
                return Ok(None);
            }
            Err(error) => error,
        };
        let text = error.to_string();
        let Some((line, message)) = place(&text).filter(|_| !error.outcome_unknown()) else { return Err(error.into()) };
        let line = line.saturating_sub(1);
        ensure!(failure.is_none(), "line {line}: {message}; nothing was imported");
        // Nothing was written, so a second attempt can find the row within the group.
        failure = Some((line, message.to_owned()));
    }
}

/// The file, or a copy of a pipe, because the import reads it several times.
fn open(path: &Path) -> anyhow::Result<File> {
    let copy = |source: &mut dyn Read| -> io::Result<File> {
        let mut copy = tempfile::tempfile()?;
        io::copy(source, &mut copy)?;
        copy.rewind()?;
        Ok(copy)
    };
    let file = if path == Path::new("-") {
        copy(&mut io::stdin()).context("cannot copy standard input")?
    } else {
        let opened =
            File::open(path).and_then(|mut file| if file.metadata()?.is_file() { Ok(file) } else { copy(&mut file) });
        opened.with_context(|| format!("cannot read {}", path.display()))?
    };
    hints::reject_binary(&file)?;
    Ok(file)
}

/// The columns of a table; `None` if there is no such table.
async fn columns(client: &Client, table: &str) -> anyhow::Result<Option<Vec<TargetColumn>>> {
    let select = async |sql: &str| {
        let results = client.sql(&SqlRequest::new(sql).with_parameters(vec![json!({ "text": table })])).await?;
        let rows = results.untagged().into_iter().flat_map(|result| result.rows.unwrap_or_default());
        anyhow::Ok(rows.collect::<Vec<Vec<Value>>>())
    };
    let rows = select(COLUMNS).await?;
    // Only the type ANY depends on it.
    let has_any = rows.iter().any(|row| TargetColumn::from_row(row, false).declared_type.eq_ignore_ascii_case("ANY"));
    let is_strict = has_any && !select("SELECT 1 FROM pragma_table_list(?1) WHERE strict").await?.is_empty();
    Ok((!rows.is_empty()).then(|| rows.iter().map(|row| TargetColumn::from_row(row, is_strict)).collect()))
}

#[cfg(test)]
mod tests;

/// A statement with several rows ends after this many rows or bytes.
const GROUP_ROWS: usize = 500;
const GROUP_BYTES: usize = 256 << 10;

/// How many rows a statement inserts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Grouping {
    /// One, so that an error names its line.
    Single,
    /// Many, so that the script is about as large as the file. The group that starts on the line `except` is written as
    /// single rows.
    Grouped { except: Option<usize> },
    /// Many, on the same lines as single rows. No statement has rows from both sides of `from_line`.
    Chunked { from_line: usize },
}

/// The script, as a stream.
struct Statements {
    rows: Rows,
    survey: Survey,
    grouping: Grouping,
    /// The beginning of each statement, up to the values.
    insert: String,
    text: Cursor<String>,
    /// The line on which `text` ends.
    line: usize,
}

impl Statements {
    pub fn new(file: &File, survey: Survey, table: TargetTable<'_>, grouping: Grouping) -> anyhow::Result<Statements> {
        let (name, columns) = (identifier(table.name), survey.columns.iter().flatten());
        let names: Vec<String> = columns.clone().map(|column| identifier(&column.name)).collect();
        let mut text = String::new();
        if table.columns.is_none() {
            let columns = names.iter().zip(columns).map(|(name, column)| format!("{name} {}", column.declared_type));
            text = format!("CREATE TABLE {name} ({});", columns.collect::<Vec<_>>().join(", "));
        }
        Ok(Statements {
            rows: Rows::open(file, survey.layout)?,
            insert: format!("INSERT INTO {name} ({}) VALUES ", names.join(", ")),
            line: 1 + text.matches('\n').count(),
            text: Cursor::new(text),
            survey,
            grouping,
        })
    }

    /// Replaces the text by the statements for the next group of rows. It stays empty after the last one.
    fn advance(&mut self) -> anyhow::Result<()> {
        self.text.set_position(0);
        let text = self.text.get_mut();
        text.clear();
        let (mut is_grouped, mut bytes) = (false, 0);
        for index in 0..GROUP_ROWS {
            let Some(row) = self.rows.next()? else { break };
            let start = text.len();
            if index > 0 {
                text.push(if is_grouped { ',' } else { ';' });
            }
            text.extend((self.line..row.line).map(|_| '\n'));
            if !is_grouped {
                text.push_str(&self.insert);
                is_grouped = match self.grouping {
                    Grouping::Single => false,
                    Grouping::Grouped { except } => index == 0 && except != Some(row.line),
                    // A line break in a name moves each statement's rows to later lines.
                    Grouping::Chunked { from_line } => {
                        self.line.max(row.line) >= from_line && !self.insert.contains('\n')
                    }
                };
            }
            let mut prefix = '(';
            for (cell, column) in row.cells.iter().zip(&self.survey.columns) {
                let Some(column) = column else { continue };
                let converted = self.survey.rules.convert(cell, column.kind);
                let (value, _) =
                    converted.map_err(|_| anyhow!("line {}: the file changed during the import", row.line))?;
                write!(text, "{prefix}{value}")?;
                (prefix, bytes) = (',', bytes + cell.text.len() + 1);
            }
            text.push(')');
            self.line += text[start..].matches('\n').count();
            if bytes >= GROUP_BYTES {
                break;
            }
        }
        text.extend((!text.is_empty()).then_some(';'));
        Ok(())
    }
}

impl Read for Statements {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.text.position() == self.text.get_ref().len() as u64 {
            // After an error, no part of a statement may remain.
            self.advance().inspect_err(|_| self.text.get_mut().clear()).map_err(io::Error::other)?;
        }
        self.text.read(buffer)
    }
}
