//! Selects the data rows among the records of a CSV file, and checks their number of fields.
//!
//! By default, a row without any value is kept only if `-f csv` could have written it: the file has commas and LF line
//! endings, and no column is `NOT NULL` or in the primary key.

use std::fs::File;

use anyhow::bail;

use super::records::{Cell, Dialect, InputRecord, Records};
use super::values::Quoting;

/// Where the rows of a file are.
#[derive(Debug, Clone, Copy)]
pub(super) struct Layout {
    pub dialect: Dialect,
    pub quoting: Quoting,
    /// The line of the header row, or 0.
    pub header_line: usize,
    /// The number of fields in a row, without those after trailing separators.
    pub width: usize,
    /// Whether a row without any value is imported.
    pub keeps_empty_rows: bool,
}

impl Layout {
    /// `None` if the rows have one field.
    pub fn separator(&self) -> Option<u8> {
        (self.width > 1).then_some(self.dialect.separator)
    }
}

pub(super) struct Rows {
    records: Records,
    layout: Layout,
    /// The number of fields in the first row, and its line.
    first: Option<(usize, usize)>,
    /// The rows without any value so far. A blank line counts only in a file with one column.
    pub empty_rows: usize,
}

impl Rows {
    pub fn open(file: &File, layout: Layout) -> anyhow::Result<Rows> {
        Ok(Rows { records: Records::open(file, layout.dialect)?, layout, first: None, empty_rows: 0 })
    }

    /// The next row, with exactly `width` cells.
    pub fn next(&mut self) -> anyhow::Result<Option<InputRecord>> {
        let Layout { quoting, header_line, width, keeps_empty_rows, .. } = self.layout;
        let is_empty = |cell: &Cell| cell.is_blank() || quoting == Quoting::AllFields && cell.text.is_empty();
        while let Some(mut record) = self.records.next()? {
            let (line, found) = (record.line, record.cells.len());
            if line <= header_line {
                continue;
            }
            let used = record.cells.iter().rposition(|cell| !is_empty(cell)).map_or(0, |last| last + 1);
            if used == 0 {
                self.empty_rows += usize::from(found >= width);
                if !keeps_empty_rows || found < width {
                    continue;
                }
                record.cells.iter_mut().for_each(|cell| cell.text.clear());
            } else if found < width || used > width {
                bail!("line {line}: found {found} fields, expected {width}; {FIELDS_ADVICE}");
            } else {
                // A separator within a value looks like a trailing one if the last field is empty, so rows must agree.
                let (expected, first_line) = *self.first.get_or_insert((found, line));
                if found != expected {
                    bail!("line {line}: found {found} fields, but line {first_line} has {expected}; {FIELDS_ADVICE}");
                }
            }
            record.cells.truncate(width);
            return Ok(Some(record));
        }
        Ok(None)
    }
}

/// Files with tabs or `|` often have no quoting. Fails if a quoted field then swallows complete rows.
pub(super) fn reject_swallowed_rows(file: &File, layout: Layout) -> anyhow::Result<()> {
    if !b"\t|".contains(&layout.dialect.separator) {
        return Ok(());
    }
    // The number of complete rows, and the first line of the first one that has several lines.
    let count = |dialect| {
        let (mut records, mut rows, mut spanning) = (Records::open(file, dialect)?, 0_usize, None);
        while let Some(InputRecord { line, cells }) = records.next_with_values()? {
            let is_complete = cells.get(layout.width..).is_some_and(|rest| rest.iter().all(Cell::is_blank));
            rows += usize::from(is_complete && line > layout.header_line);
            spanning = spanning.or(cells.iter().any(|cell| cell.text.contains(['\r', '\n'])).then_some(line));
        }
        anyhow::Ok((rows, spanning))
    };
    let (quoted, Some(line)) = count(layout.dialect)? else { return Ok(()) };
    let (literal, _) = count(layout.dialect.without_quotes())?;
    if literal > quoted {
        bail!(
            "line {line}: a quoted field spans lines that could be rows, so the number of rows is {quoted} \
             (`--quotes csv`) or {literal} (`--quotes literal`); pass the option that applies"
        );
    }
    Ok(())
}

const FIELDS_ADVICE: &str =
    "quote values that contain the separator, remove lines that are not data, or pass --skip-lines for a title";
