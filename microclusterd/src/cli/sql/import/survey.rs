//! The first pass over a CSV file: detects the separator, the columns and their types.

use std::fs::File;
use std::io::{BufRead, BufReader, Read, Seek};

use anyhow::{anyhow, bail};
use csv::{ErrorKind, Reader, ReaderBuilder, StringRecord};

use super::Csv;
use crate::cli::sql::input::Input;

/// The characters that programs write between two cells.
const SEPARATORS: [u8; 4] = [b',', b';', b'\t', b'|'];
/// More digits than a real number keeps.
const DIGITS_MAX: usize = 15;

/// A column of the file, and its type in the table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Column {
    pub name: String,
    pub kind: String,
}

/// What the whole file is like.
#[derive(Debug)]
pub(super) struct Survey {
    pub separator: u8,
    /// In the order of the cells.
    pub columns: Vec<Column>,
    /// How many rows have only empty cells.
    pub empty_rows: u64,
    /// A line `sep=;` comes first, as spreadsheets write it.
    pub has_separator_line: bool,
    /// The lines end as Windows writes them.
    has_carriage_returns: bool,
}

impl Survey {
    /// Reads the file to its end. `existing` are the columns of the table, if there is one.
    pub fn of(file: &File, options: &Csv, table: &str, existing: Option<&[Column]>) -> anyhow::Result<Survey> {
        let mut text = BufReader::new(Decoded::new(file.try_clone()?));
        let start = text.fill_buf()?;
        super::super::hints::refuse_files(start)?;
        let first_line = start.split(|byte| matches!(byte, b'\n' | b'\r')).next().unwrap_or_default();
        let has_separator_line = matches!(first_line, [b's' | b'S', b'e' | b'E', b'p' | b'P', b'=', _]);
        let has_carriage_returns = start.get(first_line.len()..).is_some_and(|rest| rest.starts_with(b"\r\n"));
        let separator = match options.separator {
            Some(separator) => separator,
            None if has_separator_line => first_line[4],
            None => separator_of(first_line)?,
        };
        let mut file = file;
        file.rewind()?;
        let mut survey =
            Survey { separator, columns: Vec::new(), empty_rows: 0, has_separator_line, has_carriage_returns };
        let mut records = survey.records(file.try_clone()?)?;
        if !records.next()? {
            bail!("the file is empty");
        }
        let first = records.cells.clone();
        survey.columns = match (options.no_header, existing) {
            (true, Some(existing)) => of_row(&first, table, existing)?,
            (true, None) => {
                bail!("there is no table {table}: create it first, because the file has no header row")
            }
            (false, _) => of_header(&first, table, existing)?,
        };
        let mut kinds = vec![Kind::default(); first.len()];
        let mut has_row = options.no_header || records.next()?;
        while has_row {
            survey.empty_rows += u64::from(records.cells.iter().all(str::is_empty));
            for ((cell, column), kind) in records.cells.iter().zip(&survey.columns).zip(&mut kinds) {
                kind.add(cell);
                if existing.is_none() && cell.matches(',').count() == 1 && is_number(&cell.replace(',', ".")) {
                    bail!(
                        "line {}: {cell:?} in column {} could be a number or a string; use a decimal point in numbers, \
                         or create the table {table} first",
                        records.line,
                        column.name
                    );
                }
                if existing.is_some() && column.is_number() && !cell.is_empty() && !is_number(cell.trim()) {
                    bail!(
                        "line {}: {cell:?} is not a number, but column {} is {}; use a decimal point in numbers, or \
                         import into a TEXT column",
                        records.line,
                        column.name,
                        column.kind
                    );
                }
            }
            has_row = records.next()?;
        }
        if existing.is_none() {
            for (column, kind) in survey.columns.iter_mut().zip(kinds) {
                column.kind = kind.name().to_owned();
            }
        }
        Ok(survey)
    }

    /// The records of the file, with the header.
    pub fn records(&self, file: File) -> anyhow::Result<Records> {
        let mut text = Decoded::new(file);
        if self.has_separator_line {
            while text.next_byte()?.is_some_and(|byte| byte != b'\n') {}
        }
        let skipped = u64::from(self.has_separator_line);
        Ok(Records {
            reader: ReaderBuilder::new().has_headers(false).delimiter(self.separator).from_reader(text),
            cells: StringRecord::new(),
            line: 0,
            last_line: skipped,
            skipped,
            has_carriage_returns: self.has_carriage_returns,
        })
    }
}

/// The records of a file, one after the other.
pub(super) struct Records {
    reader: Reader<Decoded>,
    pub cells: StringRecord,
    /// The line of the file on which the present record begins, and the one on which it ends.
    pub line: u64,
    last_line: u64,
    /// How many lines are before those that `reader` sees.
    skipped: u64,
    has_carriage_returns: bool,
}

impl Records {
    /// Reads the next record; `false` at the end.
    pub fn next(&mut self) -> anyhow::Result<bool> {
        let next_line = self.last_line + 1;
        let is_read = self.reader.read_record(&mut self.cells).map_err(|error| match error.kind() {
            ErrorKind::UnequalLengths { expected_len, len, .. } => anyhow!(
                "line {next_line}: found {len} fields, expected {expected_len} as on the previous lines; remove lines \
                 that are not data, and check for a missing quote"
            ),
            ErrorKind::Utf8 { .. } => anyhow!(
                "line {next_line}: the input is not UTF-8; convert it, for example with iconv -f WINDOWS-1252 -t UTF-8"
            ),
            _ => error.into(),
        })?;
        // The reader stands behind the end of the line, but between the two characters of one that Windows writes. It
        // does not say where a record begins, because there may be empty lines before it.
        let behind = self.reader.position().line() + self.skipped;
        let within = self.cells.iter().map(|cell| cell.matches('\n').count() as u64).sum::<u64>();
        let line = behind.saturating_sub(within + u64::from(!self.has_carriage_returns));
        self.line = line.max(next_line);
        self.last_line = self.line + within;
        Ok(is_read)
    }
}

/// The separator that the first line shows.
fn separator_of(line: &[u8]) -> anyhow::Result<u8> {
    let mut is_quoted = false;
    let outside = line.iter().copied().filter(|byte| {
        is_quoted ^= *byte == b'"';
        !is_quoted
    });
    let outside: Vec<u8> = outside.collect();
    let mut candidates = SEPARATORS.into_iter().filter(|separator| outside.contains(separator));
    match (candidates.next(), candidates.next()) {
        (Some(one), Some(other)) => bail!(
            "line 1 contains both {:?} and {:?}, so the separator is ambiguous: choose one with --separator",
            char::from(one),
            char::from(other)
        ),
        (candidates, _) => Ok(candidates.unwrap_or(b',')),
    }
}

/// The columns that the first line names.
fn of_header(header: &StringRecord, table: &str, existing: Option<&[Column]>) -> anyhow::Result<Vec<Column>> {
    let mut columns: Vec<Column> = Vec::new();
    for name in header.iter().map(str::trim) {
        let known = existing.and_then(|existing| existing.iter().find(|column| column.name.eq_ignore_ascii_case(name)));
        if let (Some(existing), None) = (existing, known) {
            let names: Vec<&str> = existing.iter().map(|column| column.name.as_str()).collect();
            bail!(
                "line 1: the table {table} has no column {name:?}, only {}; if this line is data, add --no-header",
                names.join(", ")
            );
        }
        if name.is_empty() || is_number(name) {
            bail!(
                "line 1: {name:?} is not a valid column name; add a header row, or create the table {table} and add \
                 --no-header"
            );
        }
        if columns.iter().any(|column| column.name.eq_ignore_ascii_case(name)) {
            bail!("line 1: there are two columns named {name:?}; rename one of them");
        }
        columns.push(known.cloned().unwrap_or_else(|| Column { name: name.to_owned(), kind: String::new() }));
    }
    Ok(columns)
}

/// The columns of the table, for a file that does not name them.
fn of_row(row: &StringRecord, table: &str, existing: &[Column]) -> anyhow::Result<Vec<Column>> {
    if row.len() != existing.len() {
        bail!(
            "line 1: found {} fields, but the table {table} has {} columns; add a header row that names the columns",
            row.len(),
            existing.len()
        );
    }
    Ok(existing.to_vec())
}

impl Column {
    /// Whether SQLite turns texts in this column into numbers. Dates are often in a column of another type.
    fn is_number(&self) -> bool {
        let kind = self.kind.to_ascii_uppercase();
        ["INT", "REAL", "FLOA", "DOUB"].iter().any(|part| kind.contains(part))
    }
}

/// What the cells of a column have in common.
#[derive(Debug, Clone, Default)]
struct Kind {
    is_text: bool,
    has_values: bool,
    /// The number of digits after the point: the fewest, the most, and whether any of them ends with a zero.
    decimals: Option<(usize, usize, bool)>,
}

impl Kind {
    fn add(&mut self, cell: &str) {
        if cell.is_empty() || self.is_text {
            return;
        }
        self.has_values = true;
        let digits = cell.strip_prefix('-').unwrap_or(cell);
        let (whole, decimals) = digits.split_once('.').unwrap_or((digits, ""));
        // A code such as 007 would lose its zeros.
        let is_exact = (whole == "0" || !whole.starts_with('0')) && cell != "-0" && is_number(cell);
        let is_short = if decimals.is_empty() { cell.parse::<i64>().is_ok() } else { digits.len() <= DIGITS_MAX + 1 };
        if !is_exact || !is_short || digits.ends_with('.') {
            self.is_text = true;
        } else {
            let (least, most, is_round) = self.decimals.unwrap_or((decimals.len(), decimals.len(), false));
            let length = decimals.len();
            self.decimals = Some((least.min(length), most.max(length), is_round || decimals.ends_with('0')));
        }
    }

    fn name(&self) -> &'static str {
        match self.decimals {
            _ if self.is_text || !self.has_values => "TEXT",
            Some((_, 0, _)) => "INTEGER",
            // Prices all have as many digits. Versions such as 1.9 and 1.10 are no numbers.
            Some((least, most, is_round)) if least == most || !is_round => "REAL",
            _ => "TEXT",
        }
    }
}

/// Whether a text is a number with a decimal point.
fn is_number(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit() || b"+-.eE".contains(&byte)) && text.parse::<f64>().is_ok()
}

/// The text of a file in any encoding that [`Input`] knows.
pub(in crate::cli::sql) struct Decoded {
    input: Input<File>,
    part: Vec<u8>,
    at: usize,
}

impl Decoded {
    fn new(file: File) -> Self {
        Decoded { input: Input::new(file), part: Vec::new(), at: 0 }
    }

    fn next_byte(&mut self) -> std::io::Result<Option<u8>> {
        let mut byte = [0];
        Ok((self.read(&mut byte)? > 0).then_some(byte[0]))
    }
}

impl Read for Decoded {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        if self.at == self.part.len() {
            (self.part, self.at) = (self.input.read()?, 0);
        }
        let length = buffer.len().min(self.part.len() - self.at);
        buffer[..length].copy_from_slice(&self.part[self.at..self.at + length]);
        self.at += length;
        Ok(length)
    }
}
