//! `microctl sql --import FILE TABLE`: imports a CSV file into a table, and creates the table if needed.
//!
//! The file is read in two passes. `survey` validates it and infers the column types, so an invalid value is reported
//! before anything is written. `statements` then converts it to an SQL script with the same line numbers. The daemon's
//! errors therefore refer to lines of the CSV file, and a large file is loaded like a large script.

mod statements;
mod survey;

use std::fs::File;
use std::io::{self, Cursor, Read, Seek};
use std::path::Path;

use anyhow::{Context as _, anyhow};
use clap::Args;
use microcluster_client::{Client, SqlRequest, SqlResult, SqlResults};
use serde_json::{Value, json};

use super::input::Input;
use super::load::{Load, place};
use super::pieces::REQUEST_BYTES_MAX;
use super::{Form, render};
use crate::cli::failure::Usage;
use crate::cli::output::{Look, note, print};
use statements::Statements;
use survey::{Column, Survey};

/// How to read a file whose form is not clear.
#[derive(Debug, Clone, Default, PartialEq, Eq, Args)]
pub(super) struct Csv {
    /// With `--import`: the field separator, or `tab` [default: detected from the first line]
    #[arg(long, value_name = "CHARACTER", value_parser = separator)]
    separator: Option<u8>,
    /// With `--import`: treat the first line as data instead of column names
    #[arg(long)]
    no_header: bool,
    /// With `--import`: import empty fields as empty strings instead of NULL
    #[arg(long)]
    empty_text: bool,
}

fn separator(text: &str) -> Result<u8, String> {
    match text.as_bytes() {
        b"tab" | b"\\t" => Ok(b'\t'),
        [character] if character.is_ascii_punctuation() || *character == b'\t' => Ok(*character),
        _ => Err("expected one character, such as `;`, or `tab`".to_owned()),
    }
}

/// Adds the rows of a file to `table`. Files up to 16 MiB are one transaction unless `in_pieces` is set.
pub(super) async fn import(
    client: &Client,
    form: Form,
    path: &Path,
    table: &str,
    csv: &Csv,
    in_pieces: bool,
    from_line: usize,
) -> anyhow::Result<()> {
    let mut file = open(path)?;
    let existing = columns(client, table).await?;
    let survey = Survey::of(&file, csv, table, existing.as_deref())?;
    if existing.is_none() {
        let columns: Vec<String> =
            survey.columns.iter().map(|column| format!("{} {}", column.name, column.kind)).collect();
        note(&format!("Creating the table {table} with {}", columns.join(", ")));
    }
    if survey.empty_rows > 0 {
        note(&format!("Skipping {} empty rows", survey.empty_rows));
    }
    file.rewind()?;
    let (mut text, handle) = (Vec::new(), file.try_clone().ok());
    let mut source = Statements::new(file, survey, csv, table, existing.is_none())?;
    source.by_ref().take(REQUEST_BYTES_MAX as u64 + 1).read_to_end(&mut text)?;
    if in_pieces || text.len() > REQUEST_BYTES_MAX {
        return Load::begin(client.clone(), form, from_line, handle)
            .await?
            .run_all(Input::new(Cursor::new(text).chain(source)))
            .await;
    }
    let sent = client.sql(&SqlRequest::new(String::from_utf8(text)?)).await;
    let results = sent.map_err(|error| {
        let message = error.to_string();
        match place(&message) {
            Some((line, message)) => anyhow!("line {line}: {message}; nothing was imported"),
            None => error.into(),
        }
    })?;
    let rows = results.results.iter().flatten().map(|result| result.rows_affected).sum();
    let all = SqlResults { results: Some(vec![SqlResult::exec(rows)]) };
    print(&render(&all, form, Look::of_stdout())?)
}

/// The file; standard input is copied, because it can be read only once.
fn open(path: &Path) -> anyhow::Result<File> {
    if path != Path::new("-") {
        return File::open(path).with_context(|| format!("cannot open {}", path.display()));
    }
    let mut copy = tempfile::tempfile().context("cannot copy standard input")?;
    io::copy(&mut io::stdin(), &mut copy).context("cannot copy standard input")?;
    copy.rewind()?;
    Ok(copy)
}

/// The columns of a table that can be written; `None` if there is no such table.
async fn columns(client: &Client, table: &str) -> anyhow::Result<Option<Vec<Column>>> {
    let sql = "SELECT name, type, hidden FROM pragma_table_xinfo(?1) ORDER BY cid";
    let tables = client.sql(&SqlRequest::new(sql).with_parameters(vec![json!({ "text": table })])).await?;
    let rows: Vec<Vec<Value>> = tables.into_iter().flat_map(|result| result.rows.unwrap_or_default()).collect();
    if rows.is_empty() {
        return Ok(None);
    }
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let columns = rows.iter().filter(|row| row[2] == 0).map(|row| Column { name: text(&row[0]), kind: text(&row[1]) });
    let columns: Vec<Column> = columns.collect();
    if columns.is_empty() {
        Err(Usage::new(format!("{table} has no writable columns")).into())
    } else {
        Ok(Some(columns))
    }
}

/// A name in SQL.
fn identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}
