//! Finds the header row below the title lines of a report.

use std::fs::File;

use super::columns::TargetTable;
use super::records::{Dialect, InputRecord, Records};

/// How many lines above the header are searched.
const LINES_MAX: usize = 20;

/// The dialect that starts at the header row, if the lines above it are clearly a title.
pub(super) fn dialect_below_title(file: &File, separator: Option<u8>, table: TargetTable<'_>) -> Option<Dialect> {
    for skipped in 0..=LINES_MAX {
        // A title need not be valid CSV. If there is no header below it, the caller reports the error.
        let Ok(dialect) = Dialect::detect(file, separator, &[], skipped) else { continue };
        let Ok(header) = Records::open(file, dialect).and_then(|mut records| records.next_with_values()) else {
            continue;
        };
        let header = header?;
        let is_known = header.used_cells().all(|cell| table.has_column(cell));
        if skipped == 0 && is_known {
            return None;
        }
        if skipped > 0 && (is_known || table.columns.is_none()) && has_title(file, dialect, &header, table) {
            return Some(dialect);
        }
    }
    None
}

/// Whether none of the records above `header` could be a row.
fn has_title(file: &File, dialect: Dialect, header: &InputRecord, table: TargetTable<'_>) -> bool {
    let Some(above) = records_above(file, dialect, header.line) else { return false };
    let width = header.used_cells().count();
    let is_blank = |record: &InputRecord| record.used_cells().next().is_none();
    if above.iter().all(is_blank) || above.iter().any(|record| record.used_cells().count() >= width) {
        return false;
    }
    // Without known names, the first line could also be the header of one column whose values contain the separator.
    let has_single_fields = above.iter().all(|record| record.cells[1..].iter().all(|cell| cell.text.trim().is_empty()));
    let is_set_off = above.last().is_some_and(|last| is_blank(last) || last.cells.len() >= width);
    table.columns.is_some() || has_single_fields && is_set_off
}

/// `None` unless a record starts on `line`.
fn records_above(file: &File, dialect: Dialect, line: usize) -> Option<Vec<InputRecord>> {
    let (mut records, mut above) = (Records::open(file, dialect.with_title()).ok()?, Vec::new());
    loop {
        let record = records.next().ok()??;
        if record.line >= line {
            return (record.line == line).then_some(above);
        }
        above.push(record);
    }
}
