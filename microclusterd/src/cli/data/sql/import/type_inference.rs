//! Collects what the fields of a CSV column have in common, and infers a type that keeps their values.
//!
//! The type is `INTEGER`, `REAL`, `BLOB` or `TEXT`, or `NUMERIC` for reals mixed with integers above 2^53. If up to
//! three words precede or follow all numbers of a column, the import fails, because their lines are probably a title or
//! a total. It also fails for values that could be numbers or strings, such as `555 123 456`, unless `-f csv` could
//! have written the file. In both cases, `--as-is` chooses `TEXT`.

use super::records::Cell;
use super::values::Rules;
use crate::cli::data::sql::export::is_blob;
use crate::cli::data::sql::number::{Number, Numeric, is_one_group};

/// A total, a footnote or a row of units has at most this many lines.
const STRAY_LINES_MAX: usize = 3;

#[derive(Debug, Clone, Default)]
pub(super) struct Profile {
    /// The number of fields that are not empty, and how many of them have each form.
    values: usize,
    blobs: usize,
    numbers: usize,
    digit_strings: usize,
    years: usize,
    comma_numbers: usize,
    has_reals: bool,
    has_large_integers: bool,
    has_trailing_zeros: bool,
    /// The fewest and the most digits after the decimal point.
    decimals: Option<(usize, usize)>,
    /// The first field that is a number only with a decimal comma, and its line.
    first_comma: Option<Sample>,
    /// The first number with thousands separators. A phone number can look the same.
    first_grouped: Option<Sample>,
    /// Whether a field shows that such numbers are quantities.
    has_quantity: bool,
    /// Whether a number has decimals that cannot be a group of thousands.
    has_decimals: bool,
    /// The fields that are neither a number nor a code such as `007`.
    words: usize,
    first_word: Option<Sample>,
    last_word_line: usize,
    /// The lines of the first and the last number.
    number_lines: Option<(usize, usize)>,
}

/// A field and its line.
pub(super) type Sample = (String, usize);

/// Why a new column would be `TEXT` although it seems to hold numbers.
pub(super) enum Doubt<'a> {
    /// All fields are numbers with a decimal comma or with thousands separators.
    DecimalComma(&'a Sample),
    Thousands(&'a Sample),
    /// A few words precede or follow all numbers.
    StrayLine(&'a Sample),
    /// Most fields are numbers.
    Word(&'a Sample),
}

impl Profile {
    pub fn add(&mut self, cell: &Cell, line: usize, rules: &Rules) {
        let text = cell.text.as_str();
        if text.is_empty() || cell.is_blank() || rules.is_null_marker(cell) {
            return;
        }
        if self.comma_numbers == self.values && Number::parse_with_comma(text).is_some() {
            self.comma_numbers += 1;
            // An IP address has three points.
            if self.first_comma.is_none() && (text.contains(',') || text.matches('.').count() == 2) {
                self.first_comma = Some((text.to_owned(), line));
            }
        }
        self.values += 1;
        self.blobs += usize::from(!cell.is_quoted && is_blob(text));
        self.digit_strings += usize::from(text.bytes().all(|byte| byte.is_ascii_digit()));
        self.years += usize::from(is_year(text));
        // A decimal comma needs quotes in a comma-separated file.
        let is_string = rules.is_string(cell) && !(rules.options.decimal_comma && text.contains(','));
        let is_kept = |number: &Number| number.is_plain && number.is_exact;
        if let Some(number) = rules.number(cell) {
            if !is_string && is_kept(&number) {
                self.has_quantity = true;
                self.has_decimals |= number.decimals != Some(0) && (rules.options.as_is || !is_one_group(text, '.'));
                self.add_number(number, line);
            }
        } else if let Some(number) = rules.number_with_thousands(cell).filter(is_kept) {
            self.first_grouped.get_or_insert_with(|| (text.to_owned(), line));
            // `-f csv` has no way to mark such a field as a string.
            self.has_quantity |= !rules.may_be_export && text.contains([',', '.']);
            self.add_number(number, line);
        } else if !is_blob(text) {
            self.words += 1;
            self.first_word.get_or_insert_with(|| (text.chars().take(60).collect(), line));
            self.last_word_line = line;
        }
    }

    fn add_number(&mut self, number: Number, line: usize) {
        self.numbers += 1;
        self.number_lines.get_or_insert((line, line)).1 = line;
        self.has_reals |= matches!(number.value, Numeric::Real(_));
        self.has_large_integers |= !number.fits_real();
        self.has_trailing_zeros |= number.has_trailing_zero;
        if let Some(count) = number.decimals {
            let (fewest, most) = self.decimals.unwrap_or((count, count));
            self.decimals = Some((fewest.min(count), most.max(count)));
        }
    }

    /// The type for a new column.
    pub fn declared_type(&self) -> &'static str {
        // Prices have the same number of decimals. Versions such as 1.9 and 1.10 are not numbers.
        let has_mixed_decimals = self.has_decimals && self.decimals.is_some_and(|(fewest, most)| fewest != most);
        let has_versions = self.has_trailing_zeros && has_mixed_decimals && self.first_grouped.is_none();
        let may_be_codes = self.first_grouped.is_some() && !self.has_quantity;
        if self.values == 0 || self.blobs + self.numbers < self.values || has_versions || may_be_codes {
            "TEXT"
        } else if self.blobs > 0 {
            "BLOB"
        } else if !self.has_reals {
            "INTEGER"
        } else if self.has_large_integers {
            "NUMERIC"
        } else {
            "REAL"
        }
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

    pub fn doubt(&self, rules: &Rules) -> Option<Doubt<'_>> {
        if self.declared_type() != "TEXT" || rules.options.as_is {
            return None;
        }
        if let Some(sample) = &self.first_comma
            && self.comma_numbers == self.values
            && !rules.options.decimal_comma
        {
            return Some(Doubt::DecimalComma(sample));
        }
        if self.numbers == self.values {
            return self.first_grouped.as_ref().map(Doubt::Thousands);
        }
        let (word, (first, last)) = self.first_word.as_ref().zip(self.number_lines)?;
        if self.numbers <= self.words || self.numbers + self.words < self.values {
            return None;
        }
        let is_stray = self.words <= STRAY_LINES_MAX && (word.1 > last || self.last_word_line < first);
        Some(if is_stray { Doubt::StrayLine(word) } else { Doubt::Word(word) })
    }
}

pub(super) fn is_year(text: &str) -> bool {
    text.len() == 4 && text.parse::<u16>().is_ok_and(|year| (1500..=2200).contains(&year))
}
