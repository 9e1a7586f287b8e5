//! String formatting: `'%s has %d'.format([name, count])`.

use data_encoding::{HEXLOWER, HEXUPPER};

use super::strings::quote;
use super::{Arguments, Row, conversion};
use crate::EvaluationError;
use crate::cost::Cost::*;
use crate::value::Value;

pub(super) const FORMATTING: &[Row] = &[("(string).format(list<dyn>) -> string", Read, format)];

fn format<'a>(a: &mut Arguments<'a, '_>) -> Result<Value<'a>, EvaluationError> {
    let (mut rest, values) = (a.text(0)?, a.list(1)?);
    let mut text = String::new();
    let mut used = 0;
    while let Some((before, clause)) = rest.split_once('%') {
        text.push_str(before);
        if let Some(after) = clause.strip_prefix('%') {
            text.push('%');
            rest = after;
            continue;
        }
        let (precision, clause) = precision(clause)?;
        let mut letters = clause.chars();
        let letter = letters.next().ok_or_else(|| EvaluationError::invalid("the format string ends with '%'"))?;
        let value = values.get(used).ok_or(EvaluationError::OutOfBounds(used as i64))??;
        let written = write(letter, precision, &value)?;
        a.budget.spend(written.len() as u64 / 10)?;
        text.push_str(&written);
        used += 1;
        rest = letters.as_str();
    }
    match values.len() - used {
        0 => Ok(Value::text(text + rest)),
        more => Err(EvaluationError::invalid(format!("the format string leaves {more} of its arguments unused"))),
    }
}

/// Reads `.2`, and returns the rest. Six decimal places are the default.
fn precision(clause: &str) -> Result<(usize, &str), EvaluationError> {
    let Some(clause) = clause.strip_prefix('.') else { return Ok((6, clause)) };
    let length = clause.bytes().take_while(u8::is_ascii_digit).count();
    let places = clause[..length].parse().ok().filter(|places| *places <= 100);
    let places = places.ok_or_else(|| EvaluationError::invalid("the format string has an invalid precision"))?;
    Ok((places, &clause[length..]))
}

fn write(letter: char, precision: usize, value: &Value<'_>) -> Result<String, EvaluationError> {
    let text = match (letter, value) {
        ('s', value) => plain(value, false)?,
        ('d', Value::Int(value)) => value.to_string(),
        ('d', Value::Uint(value)) => value.to_string(),
        ('f' | 'e', Value::Double(value)) if !value.is_finite() => conversion::double(*value),
        ('f', Value::Double(value)) => format!("{value:.precision$}"),
        ('e', Value::Double(value)) => scientific(*value, precision),
        ('b', Value::Bool(value)) => u8::from(*value).to_string(),
        ('b' | 'o' | 'x' | 'X', Value::Int(value)) => {
            let sign = if *value < 0 { "-" } else { "" };
            format!("{sign}{}", in_base(letter, value.unsigned_abs()))
        }
        ('b' | 'o' | 'x' | 'X', Value::Uint(value)) => in_base(letter, *value),
        ('x' | 'X', Value::Text(text)) => hexadecimal(letter, text.as_bytes()),
        ('x' | 'X', Value::Bytes(bytes)) => hexadecimal(letter, bytes),
        ('d' | 'f' | 'e' | 'b' | 'o' | 'x' | 'X', value) => {
            return Err(EvaluationError::invalid(format!("'%{letter}' does not take {}", value.type_name())));
        }
        _ => return Err(EvaluationError::invalid(format!("unknown format clause '%{letter}'"))),
    };
    Ok(text)
}

/// The value as text. Texts within lists and maps are quoted.
fn plain(value: &Value<'_>, quoted: bool) -> Result<String, EvaluationError> {
    Ok(match value {
        Value::Text(text) if quoted => quote(text),
        Value::Text(text) => text.to_string(),
        Value::Bytes(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        Value::Double(value) => conversion::double(*value),
        Value::List(list) => {
            let elements = list.iter().map(|value| plain(&value?, true));
            format!("[{}]", elements.collect::<Result<Vec<_>, _>>()?.join(", "))
        }
        Value::Map(map) => {
            let entries =
                map.iter().map(|(key, value)| Ok(format!("{}:{}", plain(&key.value(), true)?, plain(&value?, true)?)));
            format!("{{{}}}", entries.collect::<Result<Vec<_>, EvaluationError>>()?.join(", "))
        }
        value => match value.to_json() {
            serde_json::Value::String(text) => text,
            json => json.to_string(),
        },
    })
}

/// `1.5×10⁰³`: a power of ten with two digits at least.
fn scientific(value: f64, precision: usize) -> String {
    let text = format!("{value:.precision$e}");
    let (digits, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    let negative = exponent.starts_with('-');
    let exponent: String = format!("{:0>2}", exponent.trim_start_matches('-'))
        .bytes()
        .filter_map(|digit| "⁰¹²³⁴⁵⁶⁷⁸⁹".chars().nth(usize::from(digit - b'0')))
        .collect();
    format!("{digits}×10{}{exponent}", if negative { "⁻" } else { "" })
}

fn in_base(letter: char, value: u64) -> String {
    match letter {
        'b' => format!("{value:b}"),
        'o' => format!("{value:o}"),
        'x' => format!("{value:x}"),
        _ => format!("{value:X}"),
    }
}

fn hexadecimal(letter: char, bytes: &[u8]) -> String {
    if letter == 'x' { HEXLOWER.encode(bytes) } else { HEXUPPER.encode(bytes) }
}
