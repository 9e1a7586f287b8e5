//! Finds the header below a title.
//!
//! The lines of a title must have fewer fields than the header. For a new table, each must have one field, and the last
//! must be blank or padded with separators. Any other title needs `--skip-lines`, which the errors name.

use std::fs::File;

use anyhow::bail;

use super::Csv;
use super::columns::TargetTable;
use super::records::{Dialect, InputRecord, Records, SEPARATORS};

/// How many lines above the header are searched.
const TITLE_LINES_MAX: usize = 20;

/// The dialect that starts at the header row, if the lines above it are clearly a title.
pub(super) fn dialect_below_title(file: &File, options: &Csv, table: TargetTable<'_>) -> Option<Dialect> {
    for skipped in 0..=TITLE_LINES_MAX {
        // A title need not be valid CSV. If there is no header below it, the caller reports the error.
        let Ok(dialect) = Dialect::detect(file, options, &[], skipped) else { continue };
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

/// Checks the `records` below a first line with one field. Fails if they are also a table below a title: if a
/// separator is in the next line, or in most lines from some line to the last. Returns a note for any other separator.
pub(super) fn check_single_column(
    header_line: usize,
    dialect: Dialect,
    mut records: Records,
) -> anyhow::Result<Option<String>> {
    // For each separator: the line where a table could start, and by how many lines those with the separator lead.
    let mut tables = SEPARATORS.map(|separator| (char::from(separator), 0, 0_usize));
    let (mut note, mut is_next) = (None, true);
    while let Some(InputRecord { line, cells }) = records.next_with_values()? {
        for (separator, start, lead) in &mut tables {
            if cells[0].is_quoted || !cells[0].text.contains(*separator) {
                *lead = lead.saturating_sub(1);
                continue;
            }
            if *lead == 0 {
                *start = line;
            }
            *lead += 1;
            note.get_or_insert_with(|| {
                format!("Importing one column, although line {line} contains {separator:?}; --skip-lines omits a title")
            });
        }
        if std::mem::take(&mut is_next) && note.is_some() {
            break;
        }
    }
    if let Some((separator, line, 1..)) = tables.into_iter().max_by_key(|(.., lead)| *lead) {
        bail!(
            "line {header_line} has one field, but line {line} contains {separator:?}; pass `--skip-lines {}` if that \
             is the header below a title, or `--separator {:?}` to import one column",
            line - 1,
            char::from(dialect.separator)
        );
    }
    Ok(note)
}
