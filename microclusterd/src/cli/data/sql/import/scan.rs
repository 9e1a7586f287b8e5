//! Reads a whole CSV file before anything is written: detects its layout, maps its columns, and checks every value.
//!
//! | in the file | result |
//! |---|---|
//! | blank lines, trailing separators, a `sep=;` line | ignored |
//! | a space after each separator of the first line | spaces after separators are skipped in all lines |
//! | years as column names | accepted; other numeric names need quotes |
//! | an unnamed first column | the column `index`; skipped if it holds row numbers and the table has no such column |
//! | an unclosed quote, text after a closing quote, a different number of fields | error |
//!
//! The lines of a title above the header must have fewer fields than it. For a new table, each must have one field, and
//! the last must be blank or padded with separators.
//!
//! `1,234` and `12.000` are errors unless another number, such as `0.5`, shows that the file has a decimal point.
//! `12.000` is ambiguous only in a file with semicolons, in an integer column, or next to whole numbers. Spaces and
//! apostrophes can separate thousands too.

use std::collections::BTreeMap;
use std::fs::File;

use anyhow::{anyhow, bail};

use super::columns::{TargetColumn, TargetTable};
use super::records::{Dialect, InputRecord, Records, SEPARATORS};
use super::rows::{Layout, Rows};
use super::type_inference::{Doubt, Profile};
use super::values::{ColumnPurpose, Quoting, Rules, Value, ValueConversion};
use super::{Csv, EmptyRows};
use crate::cli::data::sql::export::is_ambiguous;
use crate::cli::data::sql::number::{Number, is_one_group};
use crate::cli::terminal::output::needs_quotes;

/// How a valid file is imported.
#[derive(Debug, Clone)]
pub(super) struct Survey {
    pub layout: Layout,
    pub rules: Rules,
    /// The column for each field; `None` for a field that is skipped.
    pub columns: Vec<Option<TargetColumn>>,
    /// Everything that the import skips or converts, for the user.
    pub notes: Vec<String>,
}

impl Survey {
    pub fn of(file: &File, options: &Csv, table: TargetTable<'_>) -> anyhow::Result<Survey> {
        let mut survey = match (options.no_header, table.columns) {
            (false, _) => Survey::with_header(file, options, table)?,
            (true, Some(columns)) => Survey::without_header(file, options, columns)?,
            (true, None) => {
                bail!("there is no table {}: create it first, because the file has no header row", table.name)
            }
        };
        for column in &mut survey.columns {
            if let Some(generated) = column.take_if(|column| column.is_generated) {
                survey.notes.push(format!("Skipping the generated column {}", generated.name));
            }
        }
        if survey.columns.iter().all(Option::is_none) {
            bail!("the file has no column that can be written");
        }
        if survey.layout.dialect.is_padded {
            survey.notes.push("Skipping the spaces after each separator".to_owned());
        }
        // `-f csv` writes a row of NULLs this way, but spreadsheets also pad their files with such rows.
        let may_be_export =
            survey.rules.may_be_export && !survey.columns.iter().flatten().any(|column| column.is_required);
        survey.layout.keeps_empty_rows = options.empty_rows.map_or(may_be_export, |rows| rows == EmptyRows::Keep);
        survey.learn_date_orders(file)?;
        survey.check_values(file)?;
        Ok(survey)
    }

    fn with_header(file: &File, options: &Csv, table: TargetTable<'_>) -> anyhow::Result<Survey> {
        let below_title = dialect_below_title(file, options.separator, table);
        let dialect = below_title.map_or_else(|| Dialect::detect(file, options.separator, &[], 0), Ok)?;
        let mut records = Records::open(file, dialect)?;
        let header = records.next_with_values()?.ok_or_else(|| anyhow!("the file is empty"))?;
        let width = header.cells.iter().rposition(|cell| !cell.text.trim().is_empty()).map_or(1, |last| last + 1);
        if header.cells.len() == 1 && options.separator.is_none() {
            reject_title(&header, &mut records)?;
        }
        let mut survey = Survey::new(file, options, dialect, header.line, width)?;
        survey
            .notes
            .extend(below_title.map(|_| format!("Skipping the title above the header on line {}", header.line)));
        let mut profiles = vec![Profile::default(); width];
        if !header.cells[..width].iter().all(|cell| table.has_column(cell)) {
            let mut rows = Rows::open(file, survey.layout)?;
            while let Some(row) = rows.next()? {
                for (cell, profile) in row.cells.iter().zip(&mut profiles) {
                    profile.add(cell, row.line, &survey.rules);
                }
            }
        }
        survey.columns = table.map_header(&header, &profiles, &mut survey.notes)?;
        if table.columns.is_none() {
            survey.check_new_columns(&profiles)?;
        }
        Ok(survey)
    }

    /// The fields are all columns of the table, with or without the generated ones.
    fn without_header(file: &File, options: &Csv, all: &[TargetColumn]) -> anyhow::Result<Survey> {
        let writable: Vec<TargetColumn> = all.iter().filter(|column| !column.is_generated).cloned().collect();
        let dialect = Dialect::detect(file, options.separator, &[writable.len(), all.len()], 0)?;
        let first = Records::open(file, dialect)?.next_with_values()?;
        let columns = if first.is_some_and(|first| first.cells.len() == all.len()) { all.to_vec() } else { writable };
        let survey = Survey::new(file, options, dialect, 0, columns.len())?;
        Ok(Survey { columns: columns.into_iter().map(Some).collect(), ..survey })
    }

    fn new(file: &File, options: &Csv, dialect: Dialect, header_line: usize, width: usize) -> anyhow::Result<Survey> {
        let quoting = detect_quoting(Records::open(file, dialect)?)?;
        let may_be_export = dialect.separator == b',' && dialect.has_line_feeds && quoting == Quoting::Strings;
        Ok(Survey {
            layout: Layout { dialect, quoting, header_line, width, keeps_empty_rows: false },
            rules: Rules { quoting, options: options.clone(), may_be_export },
            columns: Vec::new(),
            notes: Vec::new(),
        })
    }

    /// Rejects or reports a new column that would be `TEXT` although it seems to hold numbers.
    fn check_new_columns(&mut self, profiles: &[Profile]) -> anyhow::Result<()> {
        for (column, profile) in self.columns.iter().zip(profiles) {
            let (Some(TargetColumn { name, .. }), Some(doubt)) = (column, profile.doubt(&self.rules)) else { continue };
            let ((text, line), remedy) = match doubt {
                Doubt::DecimalComma(sample) if self.layout.dialect.separator == b',' => {
                    (sample, "pass --decimal-comma if that is a decimal comma, or else create the table first")
                }
                Doubt::DecimalComma(sample) => (sample, "pass --decimal-comma"),
                Doubt::Thousands(sample) => (sample, "create the table first"),
                Doubt::StrayLine((text, line)) => bail!(
                    "line {line}: {text:?} would turn the numbers in column {name} into strings; remove lines that are \
                     not data, such as a total or a title, or pass --null if it means NULL, or --as-is for strings"
                ),
                Doubt::Word((text, line)) => {
                    self.notes.push(format!(
                        "Column {name}: importing its numbers as strings, because of {text:?} on line {line}; pass \
                         --null if that means NULL"
                    ));
                    continue;
                }
            };
            let ambiguity = format!("line {line}: {text:?} in column {name} could be a number or a string");
            // An export must be imported unchanged.
            if !self.rules.may_be_export {
                bail!("{ambiguity}; for numbers, {remedy}; for strings, pass --as-is");
            }
            self.notes.push(format!("Warning: {ambiguity}, and stays a string; for numbers, {remedy}"));
        }
        Ok(())
    }

    /// A later field can decide whether the day or the month of an earlier one comes first.
    fn learn_date_orders(&mut self, file: &File) -> anyhow::Result<()> {
        if !self.columns.iter().flatten().any(|column| matches!(column.kind, ColumnPurpose::Date(_))) {
            return Ok(());
        }
        let mut rows = Rows::open(file, self.layout)?;
        while let Some(row) = rows.next()? {
            for (cell, column) in row.cells.iter().zip(&mut self.columns) {
                if let Some(TargetColumn { kind: ColumnPurpose::Date(dates), .. }) = column
                    && !self.rules.is_null_marker(cell)
                {
                    dates.learn(&cell.text);
                }
            }
        }
        Ok(())
    }

    fn check_values(&mut self, file: &File) -> anyhow::Result<()> {
        // For each column and change: the number of fields, and the first one.
        let mut changes: BTreeMap<(&str, ValueConversion), (usize, String)> = BTreeMap::new();
        let checks_thousands = !self.rules.options.decimal_comma && !self.rules.options.as_is;
        let (mut rows, mut thousands) = (Rows::open(file, self.layout)?, ThousandsCheck::default());
        while let Some(InputRecord { line, cells }) = rows.next()? {
            for (cell, column) in cells.iter().zip(&self.columns) {
                let Some(column @ TargetColumn { name, declared_type, kind, rejects_null, .. }) = column else {
                    continue;
                };
                let shown = || format!("{:?}", cell.text.chars().take(60).collect::<String>());
                let (value, change) = self.rules.convert(cell, *kind).map_err(|misfit| {
                    anyhow!("line {line}: {} in the {declared_type} column {name} {}", shown(), misfit.explanation())
                })?;
                if *rejects_null && value == Value::Null {
                    let is_empty_text = kind.is_text() && !self.rules.is_null_marker(cell);
                    let alternative = if is_empty_text { ", or pass --empty-text to import empty strings" } else { "" };
                    bail!("line {line}: the NOT NULL column {name} has no value; add one{alternative}");
                }
                if checks_thousands && matches!(value, Value::Number(_)) {
                    thousands.add(column, &cell.text, line);
                }
                if let Some(change) = change {
                    changes.entry((name, change)).or_insert_with(|| (0, format!("{} on line {line}", shown()))).0 += 1;
                }
            }
        }
        thousands.finish(self.layout.dialect.separator)?;
        for ((name, change), (count, first)) in changes {
            let others = if count > 1 { format!(" and {} more", count - 1) } else { String::new() };
            self.notes.push(format!("Column {name}: importing {first}{others} {}", change.explanation()));
        }
        let empty = format!("{} empty row{}", rows.empty_rows, if rows.empty_rows == 1 { "" } else { "s" });
        match (rows.empty_rows, self.layout.keeps_empty_rows) {
            (0, _) => {}
            (_, true) => {
                self.notes.push(format!("Importing {empty} as NULL values; `--empty-rows skip` omits such rows"))
            }
            (_, false) => self.notes.push(format!("Skipping {empty}; `--empty-rows keep` imports such rows")),
        }
        Ok(())
    }
}

/// A title has no separator, so each later line would be imported as one value.
fn reject_title(first: &InputRecord, records: &mut Records) -> anyhow::Result<()> {
    let Some(InputRecord { line, cells }) = records.next_with_values()? else { return Ok(()) };
    let is_inside = |separator: &char| !cells[0].is_quoted && cells[0].text.contains(*separator);
    if let Some(separator) = SEPARATORS.map(char::from).into_iter().find(is_inside) {
        bail!(
            "line {} has one field, but line {line} contains {separator:?}; remove lines that are not data, such as a \
             title, or pass `--separator ,` to import one column",
            first.line
        );
    }
    Ok(())
}

/// Quotes mark strings, unless every value has them, including one that `-f csv` would not quote.
fn detect_quoting(mut records: Records) -> anyhow::Result<Quoting> {
    let (mut has_needless_quotes, mut has_blanks) = (false, false);
    while let Some(record) = records.next_with_values()? {
        for cell in &record.cells {
            if !cell.is_quoted && !cell.is_blank() {
                return Ok(Quoting::Strings);
            }
            has_blanks |= !cell.is_quoted;
            has_needless_quotes = has_needless_quotes || !needs_quotes(&cell.text) && !is_ambiguous(&cell.text, true);
        }
    }
    Ok(match (has_needless_quotes, has_blanks) {
        (false, _) => Quoting::Strings,
        (true, true) => Quoting::AllValues,
        (true, false) => Quoting::AllFields,
    })
}

/// How many lines above the header are searched.
const TITLE_LINES_MAX: usize = 20;

/// The dialect that starts at the header row, if the lines above it are clearly a title.
fn dialect_below_title(file: &File, separator: Option<u8>, table: TargetTable<'_>) -> Option<Dialect> {
    for skipped in 0..=TITLE_LINES_MAX {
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

/// Collects the numbers of a file that is read with a decimal point.
#[derive(Default)]
struct ThousandsCheck<'a> {
    /// Whether a number has proved the decimal point, as `1.5`, `0.125` and `1,234,567` do.
    has_decimal_point: bool,
    columns: BTreeMap<&'a str, Spellings>,
}

#[derive(Default)]
struct Spellings {
    is_integer: bool,
    /// The first field like `1.234`, and the first like `1,234`, each with its line.
    point: Option<(usize, String)>,
    comma: Option<(usize, String)>,
    /// No program writes both `12.000` and `950` with a decimal point.
    has_trailing_zero: bool,
    has_whole_number: bool,
}

impl<'a> ThousandsCheck<'a> {
    /// Adds a field that is imported as a number.
    pub fn add(&mut self, column: &'a TargetColumn, text: &str, line: usize) {
        if self.has_decimal_point {
            return;
        }
        let (text, spellings) = (text.trim_ascii(), self.columns.entry(&column.name).or_default());
        spellings.is_integer = column.kind == ColumnPurpose::Integer;
        if is_one_group(text, '.') {
            spellings.point.get_or_insert_with(|| (line, text.to_owned()));
            spellings.has_trailing_zero |= text.ends_with('0');
        } else if is_one_group(text, ',') {
            spellings.comma.get_or_insert_with(|| (line, text.to_owned()));
        } else if text.contains(['.', ',']) {
            self.has_decimal_point = Number::parse_with_comma(text).is_none();
        } else {
            spellings.has_whole_number = true;
        }
    }

    /// Spreadsheets separate fields with semicolons wherever they write a decimal comma.
    pub fn finish(self, separator: u8) -> anyhow::Result<()> {
        if self.has_decimal_point {
            return Ok(());
        }
        for (name, spellings) in self.columns {
            let is_doubtful =
                separator == b';' || spellings.is_integer || spellings.has_trailing_zero && spellings.has_whole_number;
            if let Some((line, text)) = spellings.point.filter(|_| is_doubtful) {
                bail!(
                    "line {line}: the point of {text:?} in column {name} may separate thousands; pass --decimal-comma \
                     if it does, or --as-is if it is a decimal point"
                );
            }
            if let Some((line, text)) = spellings.comma {
                bail!(
                    "line {line}: the comma of {text:?} in column {name} may separate thousands or decimals; \
                     remove the thousands separators, or pass --decimal-comma for decimals, or --as-is to store text"
                );
            }
        }
        Ok(())
    }
}
