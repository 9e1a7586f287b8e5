//! Converts a surveyed CSV file to an SQL script that keeps each row on its original line.

use std::fmt::Write as _;
use std::fs::File;
use std::io::{self, Cursor, Read};

use anyhow::anyhow;
use microcluster_client::sql::tokens::identifier;

use super::columns::Table;
use super::rows::Rows;
use super::scan::Survey;

/// The script, as a stream.
pub(super) struct Statements {
    rows: Rows,
    survey: Survey,
    /// The beginning of each statement, up to the values.
    insert: String,
    text: Cursor<String>,
    /// The line on which `text` ends.
    line: usize,
}

impl Statements {
    pub fn new(file: &File, survey: Survey, table: Table<'_>) -> anyhow::Result<Statements> {
        let (name, columns) = (identifier(table.name), survey.columns.iter().flatten());
        let names: Vec<String> = columns.clone().map(|column| identifier(&column.name)).collect();
        let mut text = String::new();
        if table.columns.is_none() {
            let columns = names.iter().zip(columns).map(|(name, column)| format!("{name} {}", column.declared_type));
            text = format!("CREATE TABLE {name} ({});", columns.collect::<Vec<_>>().join(", "));
        }
        Ok(Statements {
            rows: Rows::open(file, survey.layout)?,
            insert: format!("INSERT INTO {name} ({}) VALUES (", names.join(", ")),
            line: 1 + text.matches('\n').count(),
            text: Cursor::new(text),
            survey,
        })
    }

    /// Replaces the text by the statement for the next row. It stays empty after the last one.
    fn advance(&mut self) -> anyhow::Result<()> {
        self.text.set_position(0);
        let text = self.text.get_mut();
        text.clear();
        let Some(row) = self.rows.next()? else { return Ok(()) };
        text.extend((self.line..row.line).map(|_| '\n'));
        let mut prefix = self.insert.as_str();
        for (cell, column) in row.cells.iter().zip(&self.survey.columns) {
            let Some(column) = column else { continue };
            let converted = self.survey.rules.convert(cell, column.kind);
            let (value, _) = converted.map_err(|_| anyhow!("line {}: the file changed during the import", row.line))?;
            write!(text, "{prefix}{value}")?;
            prefix = ", ";
        }
        text.push_str(");");
        self.line += text.matches('\n').count();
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
