//! Collects what the fields of a CSV column have in common, and infers a type that keeps their values.
//!
//! The type is `INTEGER`, `REAL`, `BLOB` or `TEXT`, or `NUMERIC` for reals mixed with integers above 2^53. A column of
//! numbers becomes `TEXT` only with a note that names the deciding field. If up to three words precede or follow all
//! numbers, the import fails, because their lines are probably a title or a total; `--as-is` then chooses `TEXT`.

use anyhow::bail;

use super::readings::{Context, Reading, Readings, Sample};
use super::records::Cell;
use super::values::Rules;
use crate::cli::data::sql::export::is_blob;
use crate::cli::data::sql::number::{Number, Numeric};

/// A total, a footnote or a row of units has at most this many lines.
const STRAY_LINES_MAX: usize = 3;
/// What can surround an amount.
const UNITS: [char; 7] = ['$', '€', '£', '¥', '%', ' ', '\u{a0}'];

#[derive(Debug, Clone, Default)]
pub(super) struct Profile {
    /// The number of fields that are not empty, and how many of them have each form.
    values: usize,
    blobs: usize,
    digit_strings: usize,
    years: usize,
    /// The fields that are numbers in some reading, and the lines of the first and the last.
    numbers: usize,
    number_lines: Option<(usize, usize)>,
    readings: Readings,
    has_reals: bool,
    has_large_integers: bool,
    /// Whether a number such as `-2` or `0.5` shows that `+3`, `1.` and `12E3` are no codes here.
    has_quantity: bool,
    /// The first number of each kind that is, or can be, a string.
    quoted: Option<Sample>,
    leading_zero: Option<Sample>,
    unusual: Option<Sample>,
    too_long: Option<Sample>,
    last_digit_rounded: Option<Sample>,
    /// The other fields, and how many of them are numbers apart from a unit or the decimal separator.
    words: usize,
    amounts: usize,
    first_word: Option<Sample>,
    has_different_words: bool,
    last_word_line: usize,
}

impl Profile {
    pub fn add(&mut self, cell: &Cell, line: usize, rules: &Rules) {
        let text = cell.text.as_str();
        if text.is_empty() || cell.is_blank() || rules.is_null_marker(cell) {
            return;
        }
        self.values += 1;
        self.digit_strings += usize::from(text.bytes().all(|byte| byte.is_ascii_digit()));
        self.years += usize::from(is_year(text));
        let is_declared = rules.options.has_decimal_separator();
        let number = rules.number(cell).or_else(|| {
            let grouped = Number::parse_with_thousands(text).filter(|_| !rules.options.decimal_comma);
            let other = grouped.or_else(|| Number::parse_with_comma(text).filter(|_| !is_declared));
            other.filter(|number| !number.is_infinite())
        });
        match number {
            // A comma needs quotes in a comma-separated file.
            Some(number) => self.add_number(number, text, line, rules.is_string(cell) && !text.contains(',')),
            None if is_blob(text) && !cell.is_quoted => self.blobs += 1,
            None => self.add_word(text, line),
        }
    }

    fn add_number(&mut self, number: Number, text: &str, line: usize, is_string: bool) {
        self.numbers += 1;
        self.number_lines.get_or_insert((line, line)).1 = line;
        self.readings.add(text, line);
        self.has_reals |= matches!(number.value, Numeric::Real(_));
        self.has_large_integers |= number.is_exact && !number.fits_real();
        self.has_quantity |= number.is_quantity();
        for (first, applies) in [
            (&mut self.quoted, is_string),
            (&mut self.leading_zero, number.has_leading_zero),
            (&mut self.unusual, !number.is_plain),
            (&mut self.too_long, !number.is_exact && !number.is_close),
            (&mut self.last_digit_rounded, number.is_close),
        ] {
            if applies {
                first.get_or_insert_with(|| Sample::new(text, line));
            }
        }
    }

    fn add_word(&mut self, text: &str, line: usize) {
        // Only a column with nothing but amounts needs their count.
        if self.amounts == self.words {
            let bare = text.replace(UNITS, "");
            let amount = Number::parse_with_thousands(&bare).or_else(|| Number::parse_with_comma(&bare));
            self.amounts += usize::from(amount.is_some() && !text.trim_matches(UNITS).contains(' '));
        }
        self.words += 1;
        self.has_different_words |= self.first_word.get_or_insert_with(|| Sample::new(text, line)).text != text;
        self.last_word_line = line;
    }

    /// The type for a new column. It adds a note if numbers become strings or lose their spelling.
    pub fn declared_type(&self, context: Context<'_>, notes: &mut Vec<String>) -> anyhow::Result<&'static str> {
        let name = context.name;
        let mut strings = |Sample { text, line }: &Sample, remedy: &str| {
            let cause = format!("because of {text:?} on line {line}");
            notes.push(format!("Column {name}: importing its numbers as strings, {cause}; {remedy}"));
            Ok("TEXT")
        };
        if let Some(word) = &self.first_word {
            self.reject_stray_line(word, context)?;
            return if self.amounts == self.words {
                strings(word, "for numbers, remove units and use one decimal separator")
            } else if self.words == 1 && self.numbers > 1 {
                strings(word, "pass --null if that means NULL, or --skip-lines if that line is the header")
            } else if self.numbers > self.words || self.numbers > 0 && !self.has_different_words {
                strings(word, "pass --null if that means NULL")
            } else {
                Ok("TEXT")
            };
        }
        if let Some(sample) = self.string() {
            return strings(sample, "for numbers, create the table first");
        }
        let is_declared = context.options.has_decimal_separator();
        if let Some(sample) = self.readings.conflict().filter(|_| !is_declared) {
            return strings(sample, "for numbers, use one decimal separator");
        }
        if let Reading::Codes(sample) = self.readings.choose(context)? {
            return strings(sample, "for numbers, pass --decimal-point or --decimal-comma");
        }
        if let Some(Sample { text, line }) = self.readings.unpadded_zero() {
            notes.push(format!(
                "Column {name}: importing {text:?} on line {line} as a number; a TEXT column keeps zeros"
            ));
        }
        Ok(match self.values {
            0 => "TEXT",
            _ if self.blobs > 0 => "BLOB",
            _ if !self.has_reals => "INTEGER",
            _ if self.has_large_integers => "NUMERIC",
            _ => "REAL",
        })
    }

    /// A number that only a string can keep.
    fn string(&self) -> Option<&Sample> {
        let unusual = self.unusual.as_ref().filter(|_| !self.has_quantity || self.blobs > 0);
        let rounded = self.last_digit_rounded.as_ref().filter(|_| self.has_large_integers || self.blobs > 0);
        self.quoted.as_ref().or(self.leading_zero.as_ref()).or(self.too_long.as_ref()).or(unusual).or(rounded)
    }

    fn reject_stray_line(&self, Sample { text, line }: &Sample, context: Context<'_>) -> anyhow::Result<()> {
        let is_outside = self.number_lines.is_some_and(|(first, last)| *line > last || self.last_word_line < first);
        let is_stray = is_outside && self.words <= STRAY_LINES_MAX && self.words < self.numbers && self.blobs == 0;
        if is_stray && self.string().is_none() && self.readings.allows_point() && !context.options.as_is {
            bail!(
                "line {line}: {text:?} would turn the numbers in column {} into strings; remove lines that are not \
                 data, such as a total, or pass --skip-lines for a title, --null if it means NULL, or --as-is for \
                 strings",
                context.name
            );
        }
        Ok(())
    }

    pub fn is_empty(&self) -> bool {
        self.values == 0
    }

    pub fn has_only_digits(&self) -> bool {
        self.digit_strings == self.values
    }

    pub fn has_only_years(&self) -> bool {
        self.values > 0 && self.years == self.values
    }
}

pub(super) fn is_year(text: &str) -> bool {
    text.len() == 4 && text.parse::<u16>().is_ok_and(|year| (1500..=2200).contains(&year))
}
