//! Reads YAML as kube-apiserver does, and records duplicate fields.
//!
//! Kubernetes has its own dialect of YAML 1.1, for scalars, keys and merges. No options of a deserializer reproduce it,
//! so this module builds the value from the parser's events.

mod scalar;

use std::collections::{HashMap, HashSet};

use serde_json::{Map, Value};
use serde_saphyr::granit_parser::{self, Event, Parser};

use super::document::{Document, REPEATED_MAX};
use crate::wire::api_error::{ApiError, Result};
use crate::wire::field_path::{Path, shorten};
use crate::wire::nesting_limit::{DEPTH_MAX, TOO_DEEP};
use scalar::Scalar;

/// The most values, and the most bytes of strings, that a document may repeat with `*name`.
const ALIASED_MAX: usize = 100_000;
const ALIASED_BYTES_MAX: usize = 8 << 20;

/// Reads the first document of a stream.
pub(crate) fn parse_yaml(bytes: &[u8]) -> Result<Document> {
    let invalid = |cause: String| ApiError::bad_request(format!("cannot parse the body as YAML: {cause}"));
    let text = str::from_utf8(bytes).map_err(|error| invalid(error.to_string()))?;
    let tokens = first_document(text).map_err(invalid)?;
    if tokens.is_empty() {
        return Err(ApiError::bad_request("the body is empty"));
    }
    let mut reader = Reader { tokens: &tokens, ..Reader::default() };
    let value = reader.value(Path::Root, DEPTH_MAX);
    let value = value.map_err(|cause| invalid(format!("line {}: {cause}", reader.line)))?;
    Ok(Document { value, repeated: reader.repeated, bytes: bytes.len() })
}

enum Token<'a> {
    Scalar(Scalar<'a>),
    List,
    Map,
    End,
    /// The position of the value that it repeats.
    Alias(usize),
}

/// The tokens, each with its line.
fn first_document(text: &str) -> Result<Vec<(Token<'_>, usize)>, String> {
    let options = granit_parser::options! {
        flow_nesting_limit: DEPTH_MAX,
        block_nesting_limit: DEPTH_MAX,
        block_scalar_eof_without_line_feed: true,
        emit_comments: false,
    };
    let (mut tokens, mut anchors) = (Vec::new(), HashMap::new());
    for event in Parser::new_from_str_with_options(text, options) {
        let (event, span) = event.map_err(|error| error.to_string())?;
        let line = span.start.line();
        anchors.extend(event.anchor_id().map(|anchor| (anchor, tokens.len())));
        let token = match event {
            Event::Scalar { value, style, tag, .. } => {
                let scalar = Scalar::read(value, style.is_plain(), tag.as_deref());
                Token::Scalar(scalar.map_err(|cause| format!("line {line}: {cause}"))?)
            }
            Event::SequenceStart { .. } => Token::List,
            Event::MappingStart { .. } => Token::Map,
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => Token::End,
            Event::Alias { anchor_id, .. } => Token::Alias(*anchors.get(&anchor_id).ok_or("unknown anchor")?),
            Event::DocumentEnd { .. } => break,
            _ => continue,
        };
        tokens.push((token, line));
    }
    Ok(tokens)
}

/// Builds values from tokens, and expands aliases.
#[derive(Default)]
struct Reader<'a> {
    tokens: &'a [(Token<'a>, usize)],
    position: usize,
    /// The line of the last token that was read.
    line: usize,
    /// Whether the position is within a value that an alias repeats.
    is_aliased: bool,
    aliased: usize,
    aliased_bytes: usize,
    repeated: Vec<String>,
}

impl<'a> Reader<'a> {
    fn value(&mut self, path: Path<'_>, levels_left: usize) -> Result<Value, &'static str> {
        let inner_levels = levels_left.checked_sub(1).ok_or(TOO_DEEP);
        match self.next()? {
            Token::Scalar(scalar) => scalar.to_value(),
            Token::Alias(position) => self.at(*position, |reader| reader.value(path, levels_left)),
            Token::List => self.list(path, inner_levels?).map(Value::Array),
            Token::Map => self.map(path, inner_levels?).map(Value::Object),
            Token::End => Err("a value is missing"),
        }
    }

    fn list(&mut self, path: Path<'_>, levels_left: usize) -> Result<Vec<Value>, &'static str> {
        let mut list = Vec::new();
        while !self.skip_end() {
            list.push(self.value(Path::Index(&path, list.len()), levels_left)?);
        }
        Ok(list)
    }

    fn map(&mut self, path: Path<'_>, levels_left: usize) -> Result<Map<String, Value>, &'static str> {
        // A field that overrides a merged one is no duplicate.
        let (mut map, mut written) = (Map::new(), HashSet::new());
        while !self.skip_end() {
            let (key, line) = (self.key()?, self.line);
            if matches!(key, Scalar::Merge) {
                merge(&mut map, self.value(path, levels_left)?)?;
                continue;
            }
            let key = key.to_key()?;
            let path = Path::Field(&path, &key);
            let value = self.value(path, levels_left)?;
            if !written.insert(key.clone()) && self.repeated.len() < REPEATED_MAX {
                let (path, key) = (path.shown(), shorten(&key));
                self.repeated.push(format!(r#"duplicate field "{path}": line {line}: key "{key}" already set in map"#));
            }
            map.insert(key.into_owned(), value);
        }
        Ok(map)
    }

    fn key(&mut self) -> Result<&'a Scalar<'a>, &'static str> {
        match self.next()? {
            Token::Scalar(scalar) => Ok(scalar),
            Token::Alias(position) => self.at(*position, Self::key),
            Token::List | Token::Map | Token::End => Err("a list or a map cannot be a key"),
        }
    }

    /// Reads what an alias repeats.
    fn at<T>(&mut self, position: usize, read: impl FnOnce(&mut Self) -> T) -> T {
        let before = (self.position, self.is_aliased);
        (self.position, self.is_aliased) = (position, true);
        let result = read(self);
        (self.position, self.is_aliased) = before;
        result
    }

    fn next(&mut self) -> Result<&'a Token<'a>, &'static str> {
        let (token, line) = self.tokens.get(self.position).ok_or("the document is truncated")?;
        (self.position, self.line) = (self.position + 1, *line);
        if self.is_aliased {
            self.aliased += 1;
            self.aliased_bytes += if let Token::Scalar(Scalar::Text(text)) = token { text.len() } else { 0 };
        }
        if self.aliased > ALIASED_MAX || self.aliased_bytes > ALIASED_BYTES_MAX {
            return Err("aliases repeat more than 100000 values or 8 MiB");
        }
        Ok(token)
    }

    fn skip_end(&mut self) -> bool {
        let is_end = matches!(self.tokens.get(self.position), Some((Token::End, _)));
        self.position += usize::from(is_end);
        is_end
    }
}

/// Adds the value of a key `<<`. Unlike in the YAML specification, it overrides the fields that precede it.
fn merge(map: &mut Map<String, Value>, value: Value) -> Result<(), &'static str> {
    let sources = if let Value::Array(sources) = value { sources } else { vec![value] };
    for source in sources.into_iter().rev() {
        let Value::Object(fields) = source else { return Err("the key << needs a map or a list of maps") };
        map.extend(fields);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// `record-yaml.py` has written them.
    fn recorded() -> impl Iterator<Item = (String, Option<Value>)> {
        include_str!("yaml/recorded.jsonl").lines().map(|line| {
            let case: Vec<Value> = serde_json::from_str(line).unwrap();
            (case[0].as_str().unwrap().to_owned(), case.get(1).cloned())
        })
    }

    #[test]
    fn values_are_those_of_kubernetes() {
        for (text, expected) in recorded() {
            let read = parse_yaml(format!("spec:\n  value: {text}").as_bytes());
            let read = read.ok().map(|document| document.value["spec"]["value"].clone());
            // Kubernetes has only reals above this limit, and writes them without a point.
            let as_real = |value: &Value| value.as_f64().filter(|_| !value.is_i64()).map(Value::from);
            assert_eq!(read, expected.map(|value| as_real(&value).unwrap_or(value)), "{text:?}");
        }
    }

    #[test]
    fn a_response_can_be_sent_back() {
        let is_changed = |text: &String| {
            let value = json!({ text.as_str(): text });
            let written = microcluster::yaml::to_string(&value).unwrap();
            parse_yaml(written.as_bytes()).ok().map(|document| document.value) != Some(value)
        };
        assert_eq!(recorded().map(|(text, _)| text).filter(is_changed).collect::<Vec<_>>(), [""; 0]);
    }

    #[test]
    fn duplicates_and_errors_name_their_line() {
        let text = "\u{feff}base: &b {p: 1}\nnew: {<<: *b, p: 2}\nsame: {k: 1, k: 2}\n";
        let document = parse_yaml(text.as_bytes()).unwrap();
        assert_eq!(document.value, json!({"base": {"p": 1}, "new": {"p": 2}, "same": {"k": 2}}));
        assert_eq!(document.repeated, [r#"duplicate field "same.k": line 3: key "k" already set in map"#]);
        let error = parse_yaml(b"a: 1\nb: .inf\n").unwrap_err().to_string();
        assert!(error.contains("line 2: JSON has no infinite numbers"), "{error}");
    }
}
