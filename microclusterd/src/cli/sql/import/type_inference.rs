//! Collects what the fields of a CSV column have in common, and infers a type that keeps their values.

use super::records::Cell;
use super::values::Rules;
use crate::cli::sql::export::is_blob;
use crate::cli::sql::number::{Number, Numeric};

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
    first_comma: Option<(String, usize)>,
}

impl Profile {
    pub fn add(&mut self, cell: &Cell, line: usize, rules: &Rules) {
        let text = cell.text.as_str();
        if text.is_empty() || cell.is_blank() || rules.is_null_marker(cell) {
            return;
        }
        if self.comma_numbers == self.values && Number::parse_with_comma(text).is_some() {
            self.comma_numbers += 1;
            if self.first_comma.is_none() && text.contains(',') {
                self.first_comma = Some((text.to_owned(), line));
            }
        }
        self.values += 1;
        self.blobs += usize::from(!cell.is_quoted && is_blob(text));
        self.digit_strings += usize::from(text.bytes().all(|byte| byte.is_ascii_digit()));
        self.years += usize::from(is_year(text));
        // A decimal comma needs quotes in a comma-separated file.
        let is_string = rules.is_string(cell) && !(rules.options.decimal_comma && text.contains(','));
        if let Some(number) = rules.number(cell).filter(|number| !is_string && number.is_plain && number.is_exact) {
            self.add_number(number);
        }
    }

    fn add_number(&mut self, number: Number) {
        self.numbers += 1;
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
        let has_versions = self.has_trailing_zeros && self.decimals.is_some_and(|(fewest, most)| fewest != most);
        if self.values == 0 || self.blobs + self.numbers < self.values || has_versions {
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

    /// A field with a comma and its line, if all fields are numbers with a decimal comma.
    pub fn decimal_comma(&self) -> Option<&(String, usize)> {
        self.first_comma.as_ref().filter(|_| self.comma_numbers == self.values)
    }
}

pub(super) fn is_year(text: &str) -> bool {
    text.len() == 4 && text.parse::<u16>().is_ok_and(|year| (1500..=2200).contains(&year))
}
