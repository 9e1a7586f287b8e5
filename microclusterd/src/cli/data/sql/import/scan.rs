//! Reads a whole CSV file before anything is written: detects its layout, maps its columns, and checks every value.
//!
//! | in the file | result |
//! |---|---|
//! | blank lines, trailing separators, a `sep=;` line | ignored |
//! | a space after each separator of the first line | spaces after separators are skipped in all lines |
//! | years as column names | accepted; other numeric names need quotes |
//! | an unnamed first column | the column `index`; skipped if it holds row numbers and the table has no such column |
//! | an unclosed quote, text after a closing quote, a different number of fields | error |

use std::collections::BTreeMap;
use std::fs::File;

use anyhow::{anyhow, bail};

use super::columns::{TargetColumn, TargetTable};
use super::readings::{Context, Readings};
use super::records::{Dialect, InputRecord, Records};
use super::rows::{Layout, Rows, reject_swallowed_rows};
use super::title::{check_single_column, dialect_below_title};
use super::type_inference::Profile;
use super::values::{ColumnPurpose, Quoting, Rules, Value, ValueConversion};
use super::{Csv, EmptyRows};
use crate::cli::data::sql::export::is_ambiguous;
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
        let Layout { dialect, quoting, .. } = survey.layout;
        let may_be_export = dialect.separator == b','
            && dialect.has_line_feeds
            && quoting == Quoting::Strings
            && !survey.columns.iter().flatten().any(|column| column.is_required);
        survey.layout.keeps_empty_rows = options.empty_rows.map_or(may_be_export, |rows| rows == EmptyRows::Keep);
        survey.learn_date_orders(file)?;
        survey.check_values(file, table)?;
        Ok(survey)
    }

    fn with_header(file: &File, options: &Csv, table: TargetTable<'_>) -> anyhow::Result<Survey> {
        let below_title = options.skip_lines.is_none().then(|| dialect_below_title(file, options, table)).flatten();
        let dialect = below_title.map_or_else(|| Dialect::detect(file, options, &[], 0), Ok)?;
        let mut records = Records::open(file, dialect)?;
        let empty = if options.skip_lines.is_some() { "--skip-lines leaves no line" } else { "the file is empty" };
        let header = records.next_with_values()?.ok_or_else(|| anyhow!(empty))?;
        let width = header.cells.iter().rposition(|cell| !cell.text.trim().is_empty()).map_or(1, |last| last + 1);
        // The name of an existing column shows that the line is no title.
        let may_be_title = width == 1 && options.separator.is_none() && !table.has_column(&header.cells[0]);
        let note = if may_be_title { check_single_column(header.line, dialect, records)? } else { None };
        let mut survey = Survey::new(file, options, dialect, header.line, width)?;
        survey
            .notes
            .extend(below_title.map(|_| format!("Skipping the title above the header on line {}", header.line)));
        survey.notes.extend(note);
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
            survey.infer_types(&profiles)?;
        }
        Ok(survey)
    }

    /// The fields are all columns of the table, with or without the generated ones.
    fn without_header(file: &File, options: &Csv, all: &[TargetColumn]) -> anyhow::Result<Survey> {
        let writable: Vec<TargetColumn> = all.iter().filter(|column| !column.is_generated).cloned().collect();
        let dialect = Dialect::detect(file, options, &[writable.len(), all.len()], 0)?;
        let first = Records::open(file, dialect)?.next_with_values()?;
        let columns = if first.is_some_and(|first| first.cells.len() == all.len()) { all.to_vec() } else { writable };
        let survey = Survey::new(file, options, dialect, 0, columns.len())?;
        Ok(Survey { columns: columns.into_iter().map(Some).collect(), ..survey })
    }

    fn new(file: &File, options: &Csv, dialect: Dialect, header_line: usize, width: usize) -> anyhow::Result<Survey> {
        let quoting = detect_quoting(Records::open(file, dialect)?)?;
        let layout = Layout { dialect, quoting, header_line, width, keeps_empty_rows: false };
        if options.quotes.is_none() {
            reject_swallowed_rows(file, layout)?;
        }
        let rules = Rules { quoting, options: options.clone() };
        Ok(Survey { layout, rules, columns: Vec::new(), notes: Vec::new() })
    }

    fn infer_types(&mut self, profiles: &[Profile]) -> anyhow::Result<()> {
        let (separator, options) = (self.layout.separator(), &self.rules.options);
        for (column, profile) in self.columns.iter_mut().zip(profiles) {
            let Some(column) = column else { continue };
            let context = Context { name: &column.name, declared: None, separator, options };
            *column = TargetColumn::new(&column.name, profile.declared_type(context, &mut self.notes)?);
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

    fn check_values(&mut self, file: &File, table: TargetTable<'_>) -> anyhow::Result<()> {
        // For each column and change: the number of fields, and the first one.
        let mut changes: BTreeMap<(&str, ValueConversion), (usize, String)> = BTreeMap::new();
        let (mut rows, mut readings) = (Rows::open(file, self.layout)?, vec![Readings::default(); self.columns.len()]);
        while let Some(InputRecord { line, cells }) = rows.next()? {
            for ((cell, column), readings) in cells.iter().zip(&self.columns).zip(&mut readings) {
                let Some(TargetColumn { name, declared_type, kind, rejects_null, .. }) = column else {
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
                if table.columns.is_some() && matches!(value, Value::Number(_)) {
                    readings.add(&cell.text, line);
                }
                if let Some(change) = change {
                    changes.entry((name, change)).or_insert_with(|| (0, format!("{} on line {line}", shown()))).0 += 1;
                }
            }
        }
        let (separator, options) = (self.layout.separator(), &self.rules.options);
        for (column, readings) in self.columns.iter().zip(&readings) {
            let Some(TargetColumn { name, kind, .. }) = column else { continue };
            readings.choose(Context { name, declared: Some(*kind), separator, options })?;
        }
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
