//! Reads and writes YAML files and output. Scalars follow `serde_yaml`, whose fork the versions up to 0.1.5 used.

mod untyped;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};
use serde_saphyr::{DuplicateKeyPolicy, MergeKeyPolicy, NonFiniteFloatPolicy, UserMessageFormatter};

pub use self::untyped::Untyped;

/// The error returned when YAML cannot be parsed or written. It does not quote source lines, which may hold secrets.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    message: String,
    /// The line of the input that has the error.
    pub line: Option<u64>,
}

/// An optional field that tells a missing key from a key without a value, which a template leaves behind if its
/// variable is unset. It needs `#[serde(default)]`.
#[derive(Clone, Debug, Default)]
pub enum Field<T> {
    /// The key is missing.
    #[default]
    Absent,
    /// The key has no value.
    Blank,
    /// The key has this value.
    Set(T),
}

/// Parses one document. A repeated key, a second document and trailing text are errors.
pub fn from_str<T: DeserializeOwned>(text: &str) -> Result<T, Error> {
    parse(text, DuplicateKeyPolicy::Error, MergeKeyPolicy::Merge)
}

/// Parses a file that a member needs for its start. If only [`from_str`] rejects it, its error comes with the value,
/// for the caller to report as a rejected setting. `T` then receives every entry of a repeated key, and a map keeps the
/// last.
pub fn from_str_tolerantly<T: DeserializeOwned>(text: &str) -> Result<(T, Option<Error>), Error> {
    match from_str(text) {
        Ok(value) => Ok((value, None)),
        Err(error) => match parse(text, DuplicateKeyPolicy::PassThrough, MergeKeyPolicy::AsOrdinary) {
            Ok(value) => Ok((value, Some(error))),
            Err(_) => Err(error),
        },
    }
}

fn parse<T: DeserializeOwned>(text: &str, repeated: DuplicateKeyPolicy, merge: MergeKeyPolicy) -> Result<T, Error> {
    let options = serde_saphyr::options! {
        // The size of the text and the alias limits bound the work.
        budget: serde_saphyr::budget! {
            max_events: usize::MAX,
            max_nodes: usize::MAX,
            enforce_alias_anchor_ratio: false,
        },
        duplicate_keys: repeated,
        merge_keys: merge,
        // Otherwise an ID such as `12e45678` becomes infinity, and then `null` in a JSON value.
        non_finite_float_policy: NonFiniteFloatPolicy::Reject,
        strict_booleans: true,
        null_as_string: true,
        leading_zero_numbers_as_strings: true,
        allow_numeric_underscores: false,
        lowercase_radix_prefixes_only: true,
        coerce_quoted_scalars: true,
        bom_inside_document_as_content: true,
        ignore_binary_tag_for_string: true,
        with_snippet: false,
    };
    serde_saphyr::from_str_with_options(text, options).map_err(|error| Error {
        message: error.render_with_formatter(&UserMessageFormatter),
        line: error.location().map(|location| location.line()),
    })
}

/// Writes one document. A string without line breaks stays on one line. It has quotes if YAML 1.2 or 1.1 needs them:
/// kubectl and PyYAML follow 1.1, in which `no` is a boolean and `1:30` a number.
pub fn to_string<T: Serialize + ?Sized>(value: &T) -> Result<String, Error> {
    let write = |prefer_block_scalars: bool| {
        let options = serde_saphyr::ser_options! {
            prefer_block_scalars: prefer_block_scalars,
            folded_wrap_chars: usize::MAX,
            yaml_12: false,
        };
        serde_saphyr::to_string_with_options(&value, options)
    };
    // libyaml and its ports, which kubectl and earlier versions use, reject a block scalar that starts with a tab.
    let text = write(true).and_then(|text| if text.contains(" \t") { write(false) } else { Ok(text) });
    text.map_err(|error| Error { message: error.to_string(), line: None })
}

/// For `deserialize_with`: reads a key without a value, such as a list whose items are commented out, as empty.
pub fn or_empty<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(deserializer: D) -> Result<T, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

impl<T> Field<T> {
    /// Whether the key is there without a value.
    pub fn is_blank(&self) -> bool {
        matches!(self, Field::Blank)
    }

    /// The value, if there is one.
    pub fn value(&self) -> Option<&T> {
        match self {
            Field::Set(value) => Some(value),
            Field::Absent | Field::Blank => None,
        }
    }
}

#[cfg(feature = "internal")]
impl<T> Field<Vec<T>> {
    /// The items of a list; none without a value.
    pub fn items(&self) -> &[T] {
        self.value().map(Vec::as_slice).unwrap_or_default()
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Field<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Field<T>, D::Error> {
        Ok(Option::deserialize(deserializer)?.map_or(Field::Blank, Field::Set))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde_json::{Value, json};

    use super::*;

    #[derive(Debug, Default, PartialEq, Deserialize)]
    #[serde(default, deny_unknown_fields)]
    struct File {
        name: String,
        enabled: bool,
        #[serde(deserialize_with = "or_empty")]
        config: BTreeMap<String, String>,
    }

    /// Each string, as 0.1.5 wrote it, and as this version writes it in a form that 0.1.5 reads.
    #[test]
    fn strings_stay_strings_between_versions() {
        let (long, pem) = (["word"; 40].join(" "), "|\n  -----BEGIN X-----\n  AB\n  -----END X-----");
        let plain = ["none", "10.0.0.1:9000", "https://a:1/x", &long];
        let ambiguous = ["no", "On", "y", "1:30", "1_000", "0.1.5", "2026-01-02", "2026-01-02T03:04:05Z", "="];
        let quoted = ["", "null", "~", "123", "007", "1e3", "0o7", "TRUE", "[::1]:9000", "a: b"];
        let mut cases = vec![
            ("-----BEGIN X-----\nAB\n-----END X-----\n", pem.to_owned(), pem.to_owned()),
            ("\ta\nb", r#""\ta\nb""#.to_owned(), r#""\ta\nb""#.to_owned()),
        ];
        cases.extend(plain.map(|text| (text, text.to_owned(), text.to_owned())));
        cases.extend(ambiguous.map(|text| (text, text.to_owned(), format!("\"{text}\""))));
        cases.extend(quoted.map(|text| (text, format!("'{text}'"), format!("\"{text}\""))));
        for (text, released, written) in cases {
            let value = json!({"name": text});
            assert_eq!(to_string(&value).unwrap(), format!("name: {written}\n"));
            for yaml in [released, written].map(|scalar| format!("name: {scalar}\n")) {
                assert_eq!(from_str::<Value>(&yaml).unwrap(), value);
                assert_eq!(from_str::<File>(&yaml).unwrap().name, text);
            }
        }
        assert_eq!(to_string(&json!({"a": [], "b": {}, "c": [null]})).unwrap(), "a: []\nb: {}\nc:\n- null\n");
        assert_eq!(to_string(&json!({"no": ["off"]})).unwrap(), "\"no\":\n- \"off\"\n");
    }

    #[test]
    fn hand_written_files_mean_what_they_meant_in_earlier_versions() {
        for empty in ["", "# nothing\n", "{}", "\u{feff}name:\r\nconfig:\r\n  # a: b\r\n"] {
            assert_eq!(from_str::<File>(empty).unwrap(), File::default(), "{empty:?}");
        }
        let file: File = from_str("config: {a: 80, b: 1.50, c: null, 1: on}").unwrap();
        assert_eq!(json!(file.config), json!({"a": "80", "b": "1.50", "c": "null", "1": "on"}));
        let large = format!("[{}]", "0,".repeat(260_000));
        assert_eq!(from_str::<Vec<u8>>(&large).unwrap().len(), 260_000);
    }

    #[test]
    fn errors_name_the_line_and_do_not_quote_the_file() {
        for (wrong, reason) in [
            ("nam: b", "unknown field `nam`"),
            ("enabled: yes", "boolean"),
            ("config: secret", "mapping"),
            ("--- {}", "multiple"),
        ] {
            let error = from_str::<File>(&format!("name: secret\n{wrong}\n")).unwrap_err();
            assert!(error.message.contains(reason) && !error.message.contains("secret"), "{error}");
            assert!(error.line == Some(2) && error.message.contains("line 2"), "{error:?}");
        }
        assert_eq!(from_str::<Value>("a: b\ntenant: 12e45678").unwrap_err().line, Some(2));
        assert_eq!(from_str::<File>("name: 12e45678").unwrap().name, "12e45678");
    }

    #[test]
    fn no_part_of_a_file_is_dropped() {
        for (text, line) in [
            ("name: a\nname: b", 2),
            ("config:\n  a: b\nname: a\nconfig:\n  c: d", 4),
            ("name: a\n---\nname: b", 3),
            ("name: a\n...\nname: b", 3),
            ("{\"name\": \"a\"}\n{\"name\": \"b\"}", 2),
            ("{\"name\": \"a\"} b", 1),
        ] {
            assert_eq!(from_str::<Value>(text).unwrap_err().line, Some(line), "{text}");
            assert!(from_str_tolerantly::<File>(text).is_err(), "{text}");
        }
        let (file, error) = from_str_tolerantly::<File>("config:\n  zone: a\n  zone: b").unwrap();
        assert_eq!(file.config["zone"], "b");
        assert!(error.unwrap().message.contains("`zone`"));
        let merged: Value = from_str("a: &shared {x: 1, z: 2}\nb: {<<: *shared, z: 3}").unwrap();
        assert_eq!(merged["b"], json!({"x": 1, "z": 3}));
    }
}
