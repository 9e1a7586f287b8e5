//! Decides how the numbers of one column are read: with a decimal point, with a decimal comma, or as codes.
//!
//! Only the column's own values, its declared type and the options count. If two readings remain and differ, the
//! import fails and shows both.
//!
//! | values | second reading | it remains, unless |
//! |---|---|---|
//! | `1,234` | 1.234 | a value such as `0.5` excludes a decimal comma, or the column is for integers |
//! | `12.000` | 12000 | a value excludes a decimal comma, or commas separate the fields; see `point_may_group` |
//! | `101,102`, `555 123 456` | a list, a phone number | the type is declared, or a value has decimals |
//! | `1,5` | a list | the type is declared |
//! | `1.9` next to `1.10` | versions | the type is declared, or a value such as `-1.5` or `1.05` is no version |

use anyhow::bail;

use super::Csv;
use super::values::ColumnPurpose;
use crate::cli::data::sql::number::{Number, is_one_group};

/// A field and its line.
#[derive(Debug, Clone)]
pub(super) struct Sample {
    pub text: String,
    pub line: usize,
}

impl Sample {
    pub fn new(text: &str, line: usize) -> Sample {
        Sample { text: text.chars().take(60).collect(), line }
    }
}

/// What the numbers of a column show.
#[derive(Debug, Clone, Default)]
pub(super) struct Readings {
    /// The first field that is a number only with a decimal comma.
    needs_comma: Option<Sample>,
    excludes_comma: bool,
    excludes_versions: bool,
    /// The first field with thousands separators or a decimal comma.
    separated: Option<Sample>,
    /// The first field like `1,234`, and the first like `1.234`.
    comma_group: Option<Sample>,
    point_group: Option<Sample>,
    /// The first field like `1.10`.
    trailing_zero: Option<Sample>,
    /// Whether a field like `1,234` would not be a whole number with a decimal comma.
    has_comma_fraction: bool,
    has_whole_number: bool,
    /// The fewest and the most digits after a decimal point.
    decimals: Option<(usize, usize)>,
}

/// The facts about a column other than its values.
#[derive(Clone, Copy)]
pub(super) struct Context<'a> {
    pub name: &'a str,
    /// `None` for a new column.
    pub declared: Option<ColumnPurpose>,
    /// `None` if the file has one column.
    pub separator: Option<u8>,
    pub options: &'a Csv,
}

pub(super) enum Reading<'a> {
    Numbers,
    /// The fields stay strings, because of this one.
    Codes(&'a Sample),
}

impl Readings {
    /// Adds a field. It is ignored unless it is a number in some reading.
    pub fn add(&mut self, text: &str, line: usize) {
        let plain = Number::parse(text);
        let point = plain.or_else(|| Number::parse_with_thousands(text));
        let may_differ = point.is_none() || !self.excludes_comma && text.contains(['.', ',']);
        if may_differ && Number::parse_with_comma(text).is_none() {
            if point.is_none() {
                return;
            }
            self.excludes_comma = true;
        }
        let sample = || Sample::new(text, line);
        if plain.is_none() {
            self.separated.get_or_insert_with(sample);
        }
        if point.is_some() && plain.is_none() && text.contains(',') {
            self.comma_group.get_or_insert_with(sample);
            self.has_comma_fraction |= !text.trim_ascii().ends_with("000");
        } else if is_one_group(text, '.') {
            self.point_group.get_or_insert_with(sample);
        }
        let Some(number) = point else {
            self.needs_comma.get_or_insert_with(sample);
            return;
        };
        if number.has_trailing_zero {
            self.trailing_zero.get_or_insert_with(sample);
        }
        self.excludes_versions |= plain.is_none() || !may_be_version(text);
        match number.decimals {
            Some(0) => self.has_whole_number = true,
            Some(count) => {
                let (fewest, most) = self.decimals.unwrap_or((count, count));
                self.decimals = Some((fewest.min(count), most.max(count)));
            }
            None => {}
        }
    }

    /// A field with a decimal comma, if another one has a decimal point.
    pub fn conflict(&self) -> Option<&Sample> {
        self.needs_comma.as_ref().filter(|_| self.excludes_comma)
    }

    /// Whether all fields are numbers with a decimal point.
    pub fn allows_point(&self) -> bool {
        self.needs_comma.is_none()
    }

    /// A field like `1.50` in a column whose numbers have different counts of decimals, so that its zero may matter.
    pub fn unpadded_zero(&self) -> Option<&Sample> {
        self.trailing_zero.as_ref().filter(|_| self.has_whole_number || self.has_mixed_decimals())
    }

    /// The only reading, or the one that the options choose.
    pub fn choose(&self, context: Context<'_>) -> anyhow::Result<Reading<'_>> {
        let Context { name, declared, options, .. } = context;
        if options.has_decimal_separator() {
            return Ok(Reading::Numbers);
        }
        let code = self.code().filter(|_| declared.is_none());
        if options.as_is {
            return Ok(code.or(self.separated.as_ref()).map_or(Reading::Numbers, Reading::Codes));
        }
        let comma = self.comma_number(context);
        let Some(Sample { text, line }) = comma.or(code) else { return Ok(Reading::Numbers) };
        let shown = |number: Option<Number>, option| number.map(|number| format!("{} ({option})", number.value));
        let readings = [
            shown(Number::parse_with_thousands(text).filter(|_| self.allows_point()), "--decimal-point"),
            shown(Number::parse_with_comma(text).filter(|_| comma.is_some()), "--decimal-comma"),
            code.map(|_| "a string (--as-is)".to_owned()),
        ];
        let readings = readings.into_iter().flatten().collect::<Vec<_>>().join(" or ");
        let alternative = if code.is_some() { ", or create the table first" } else { "" };
        bail!("line {line}: {text:?} in column {name} could be {readings}; pass the option that applies{alternative}");
    }

    /// A field that could be a list, a phone number or a version.
    fn code(&self) -> Option<&Sample> {
        let list = self.needs_comma.as_ref().or(self.separated.as_ref().filter(|_| self.decimals.is_none()));
        list.or(self.trailing_zero.as_ref().filter(|_| !self.excludes_versions && self.has_mixed_decimals()))
    }

    /// A field that has another value with a decimal comma, if that reading remains.
    fn comma_number(&self, context: Context<'_>) -> Option<&Sample> {
        if self.excludes_comma {
            return None;
        }
        // Spreadsheets separate fields with semicolons wherever they write a decimal comma.
        let is_integer = context.declared == Some(ColumnPurpose::Integer);
        let must_group = is_integer && self.has_comma_fraction && context.separator != Some(b';');
        let comma = self.needs_comma.as_ref().or(self.comma_group.as_ref().filter(|_| !must_group));
        comma.or(self.point_group.as_ref().filter(|_| self.point_may_group(context)))
    }

    /// Whether the point of `12.000` can separate thousands. A file with commas between its fields has decimal points.
    fn point_may_group(&self, context: Context<'_>) -> bool {
        match context.separator {
            _ if context.declared == Some(ColumnPurpose::Integer) => true,
            Some(b';') => true,
            Some(b',') => false,
            // A program that pads `12.000` with zeros does not write `950`.
            _ => self.trailing_zero.is_some() && self.has_whole_number,
        }
    }

    fn has_mixed_decimals(&self) -> bool {
        self.decimals.is_some_and(|(fewest, most)| fewest != most)
    }
}

/// Whether a number consists of whole numbers without leading zeros, as `1.10` does.
fn may_be_version(text: &str) -> bool {
    let is_part = |part: &str| matches!(part.as_bytes(), [b'0'] | [b'1'..=b'9', ..]) && part.parse::<u64>().is_ok();
    text.trim_ascii().split('.').all(is_part)
}
