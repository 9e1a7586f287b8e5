//! Finds numbers such as `12.000` and `1,234`, whose value depends on the decimal separator of the file.

use std::collections::BTreeMap;

use anyhow::bail;

use super::columns::TargetColumn;
use super::values::ColumnPurpose;
use crate::cli::data::sql::number::{Number, is_one_group};

/// Collects the numbers of a file that is read with a decimal point.
#[derive(Default)]
pub(super) struct ThousandsCheck<'a> {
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
