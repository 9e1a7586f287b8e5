//! Converts a surveyed CSV file to an SQL script that keeps each row on its original line.

use std::fmt::Write as _;
use std::fs::File;
use std::io::{self, Cursor, Read};

use anyhow::anyhow;
use microcluster_client::sql::tokens::identifier;

use super::columns::TargetTable;
use super::rows::Rows;
use super::scan::Survey;

/// A statement with several rows ends after this many rows or bytes.
pub(super) const GROUP_ROWS: usize = 500;
const GROUP_BYTES: usize = 256 << 10;

/// How many rows a statement inserts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Grouping {
    /// One, so that an error names its line.
    Single,
    /// Many, so that the script is about as large as the file. The group that starts on the line `except` is written as
    /// single rows.
    Grouped { except: Option<usize> },
}

/// The script, as a stream.
pub(super) struct Statements {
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
            if index == 0 {
                is_grouped = matches!(self.grouping, Grouping::Grouped { except } if except != Some(row.line));
            } else {
                text.push(if is_grouped { ',' } else { ';' });
            }
            text.extend((self.line..row.line).map(|_| '\n'));
            if index == 0 || !is_grouped {
                text.push_str(&self.insert);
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
