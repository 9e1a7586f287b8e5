//! The types that Kubernetes gives to YAML scalars: `no` is false, `0400` is 256, and `12e45678` is a string.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use serde_saphyr::granit_parser::Tag;

pub(super) enum Scalar<'a> {
    Null,
    Boolean(bool),
    /// It fits into 64 bits, with or without a sign.
    Integer(i128),
    Real(f64),
    Text(Cow<'a, str>),
    /// `<<` without quotes.
    Merge,
}

impl<'a> Scalar<'a> {
    pub fn read(text: Cow<'a, str>, is_plain: bool, tag: Option<&Tag>) -> Result<Scalar<'a>, &'static str> {
        let Some(tag) = tag else {
            return Ok(is_plain.then(|| resolve(&text)).flatten().unwrap_or(Scalar::Text(text)));
        };
        match (tag.suffix_in_namespace("tag:yaml.org,2002:").as_deref(), resolve(&text)) {
            (Some("null"), Some(scalar @ Scalar::Null))
            | (Some("bool"), Some(scalar @ Scalar::Boolean(_)))
            | (Some("int"), Some(scalar @ Scalar::Integer(_)))
            | (Some("float"), Some(scalar @ Scalar::Real(_)))
            | (Some("merge"), Some(scalar @ Scalar::Merge)) => Ok(scalar),
            (Some("float"), Some(Scalar::Integer(integer))) => Ok(Scalar::Real(integer as f64)),
            (Some("null" | "bool" | "int" | "float"), _) => Err("the value does not have the type of its tag"),
            (Some("binary"), _) => {
                let bytes = STANDARD.decode(text.replace(['\r', '\n'], "")).map_err(|_| "!!binary needs Base64")?;
                Ok(Scalar::Text(String::from_utf8_lossy(&bytes).into_owned().into()))
            }
            _ => Ok(Scalar::Text(text)),
        }
    }

    pub fn to_value(&self) -> Result<Value, &'static str> {
        Ok(match self {
            Scalar::Null => Value::Null,
            Scalar::Boolean(boolean) => Value::from(*boolean),
            Scalar::Integer(integer) => i64::try_from(*integer).map_or(Value::from(*integer as f64), Value::from),
            // Kubernetes converts YAML to JSON, in which it writes `3.0` as `3`.
            Scalar::Real(real) if real.is_finite() => {
                real.to_string().parse::<i64>().map_or(Value::from(*real), Value::from)
            }
            Scalar::Real(_) => {
                return Err("JSON has no infinite numbers and no NaN; quote the value if it is a string");
            }
            Scalar::Text(text) => Value::from(&**text),
            Scalar::Merge => Value::from("<<"),
        })
    }

    /// The name of a field. A key is resolved like a value, so `on` becomes `true`.
    pub fn to_key(&self) -> Result<Cow<'_, str>, &'static str> {
        Ok(match self {
            Scalar::Text(text) => Cow::Borrowed(&**text),
            Scalar::Merge => Cow::Borrowed("<<"),
            Scalar::Boolean(boolean) => Cow::Owned(boolean.to_string()),
            Scalar::Integer(integer) if i64::try_from(*integer).is_ok() => Cow::Owned(integer.to_string()),
            Scalar::Real(real) => Cow::Owned(real_key(*real as f32)),
            Scalar::Null | Scalar::Integer(_) => return Err("this key needs quotes"),
        })
    }
}

/// The value of a scalar without quotes; `None` for a string.
fn resolve<'a>(text: &str) -> Option<Scalar<'a>> {
    Some(match text {
        "" | "~" | "null" | "Null" | "NULL" => Scalar::Null,
        "y" | "Y" | "yes" | "Yes" | "YES" | "on" | "On" | "ON" | "true" | "True" | "TRUE" => Scalar::Boolean(true),
        "n" | "N" | "no" | "No" | "NO" | "off" | "Off" | "OFF" | "false" | "False" | "FALSE" => Scalar::Boolean(false),
        ".inf" | ".Inf" | ".INF" | "+.inf" | "+.Inf" | "+.INF" => Scalar::Real(f64::INFINITY),
        "-.inf" | "-.Inf" | "-.INF" => Scalar::Real(f64::NEG_INFINITY),
        ".nan" | ".NaN" | ".NAN" => Scalar::Real(f64::NAN),
        "<<" => Scalar::Merge,
        _ if matches!(text.as_bytes(), [b'0'..=b'9' | b'+' | b'-', ..] | [b'.', b'0'..=b'9', ..]) => {
            let number = text.replace('_', "");
            let real = || number.parse().ok().filter(|real: &f64| real.is_finite()).map(Scalar::Real);
            return integer(&number).map(Scalar::Integer).or_else(real);
        }
        _ => return None,
    })
}

fn integer(text: &str) -> Option<i128> {
    // Only this prefix can precede the sign.
    if let Some(digits) = text.strip_prefix("0b")
        && let Ok(integer) = i64::from_str_radix(digits, 2)
    {
        return Some(integer.into());
    }
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let (radix, digits) = match unsigned.as_bytes() {
        [b'0', b'x' | b'X', ..] => (16, &unsigned[2..]),
        [b'0', b'o' | b'O', ..] => (8, &unsigned[2..]),
        [b'0', b'b' | b'B', ..] => (2, &unsigned[2..]),
        [b'0', ..] => (8, unsigned),
        _ => (10, unsigned),
    };
    let magnitude = i128::from(u64::from_str_radix(digits, radix).ok().filter(|_| !digits.starts_with('+'))?);
    let integer = if text.starts_with('-') { -magnitude } else { magnitude };
    (text == unsigned || i64::try_from(integer).is_ok()).then_some(integer)
}

/// A real key has single precision, and the form of Go's `%g`.
fn real_key(real: f32) -> String {
    let scientific = format!("{real:e}");
    match scientific.split_once('e').and_then(|(digits, exponent)| Some((digits, exponent.parse::<i32>().ok()?))) {
        Some((_, -4..6)) => real.to_string(),
        Some((digits, exponent)) => format!("{digits}e{exponent:+03}"),
        None if real.is_nan() => ".nan".to_owned(),
        None => real.to_string().replace("inf", ".inf"),
    }
}
