//! Reads schema keywords. A value of the wrong type produces an error that names the keyword.

use std::collections::HashMap;

use microcluster_rules::Pattern;
use serde_json::{Map, Value};

use crate::wire::field_path::Path;
use crate::wire::name_syntax::reject;
use crate::{Cause, FieldError};

/// One schema, and where it stands.
#[derive(Clone, Copy)]
pub(super) struct LocatedSchema<'s> {
    pub(super) keywords: &'s Map<String, Value>,
    pub(super) path: &'s Path<'s>,
}

/// Where a schema stands. This decides on what it may contain.
#[derive(Clone, Copy, Debug)]
pub(super) struct SchemaPosition {
    pub(super) level: Level,
    /// Within `apiVersion`, `kind` or `metadata` of an object.
    pub(super) in_metadata: bool,
    /// Why the schema may have no default.
    pub(super) no_defaults: Option<&'static str>,
    /// Whether a value has a former value to compare with: not in lists without keys, which may shift.
    pub(super) has_previous: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Level {
    Root,
    Field,
    Item,
}

/// The errors of all schemas, and the patterns so far: large definitions repeat theirs.
#[derive(Default)]
pub(super) struct Reader {
    pub(super) errors: Vec<FieldError>,
    patterns: HashMap<String, Pattern>,
}

impl Reader {
    /// Rejects the value of a keyword.
    pub(super) fn report(&mut self, source: LocatedSchema<'_>, keyword: &str, cause: Cause, detail: &str) {
        let value = source.keywords.get(keyword).unwrap_or(&Value::Null);
        self.errors.push(reject(Path::Field(source.path, keyword), cause, value, detail));
    }

    /// Reads a keyword. `null` counts as missing.
    fn read<'s, T>(
        &mut self,
        source: LocatedSchema<'s>,
        keyword: &str,
        wanted: &str,
        read: impl Fn(&'s Value) -> Option<T>,
    ) -> Option<T> {
        let value = source.keywords.get(keyword).filter(|value| !value.is_null())?;
        let read = read(value);
        if read.is_none() {
            self.report(source, keyword, Cause::TypeInvalid, &format!("must be {wanted}"));
        }
        read
    }

    pub(super) fn text<'s>(&mut self, source: LocatedSchema<'s>, keyword: &str) -> Option<&'s str> {
        self.read(source, keyword, "a string", Value::as_str).filter(|text| !text.is_empty())
    }

    pub(super) fn flag(&mut self, source: LocatedSchema<'_>, keyword: &str) -> bool {
        self.read(source, keyword, "true or false", Value::as_bool).unwrap_or(false)
    }

    pub(super) fn number(&mut self, source: LocatedSchema<'_>, keyword: &str) -> Option<f64> {
        self.read(source, keyword, "a number", Value::as_f64)
    }

    pub(super) fn size(&mut self, source: LocatedSchema<'_>, keyword: &str) -> Option<i64> {
        self.read(source, keyword, "an integer", Value::as_i64)
    }

    pub(super) fn array<'s>(&mut self, source: LocatedSchema<'s>, keyword: &str) -> &'s [Value] {
        self.read(source, keyword, "a list", |value| value.as_array().map(Vec::as_slice)).unwrap_or_default()
    }

    pub(super) fn object<'s>(&mut self, source: LocatedSchema<'s>, keyword: &str) -> Option<&'s Map<String, Value>> {
        self.read(source, keyword, "an object", Value::as_object)
    }

    pub(super) fn texts(&mut self, source: LocatedSchema<'_>, keyword: &str) -> Vec<String> {
        let texts: Option<_> =
            self.array(source, keyword).iter().map(|text| text.as_str().map(str::to_owned)).collect();
        texts.unwrap_or_else(|| {
            self.report(source, keyword, Cause::TypeInvalid, "must be a list of strings");
            Vec::new()
        })
    }

    pub(super) fn pattern(&mut self, source: LocatedSchema<'_>, keyword: &str) -> Option<(String, Pattern)> {
        let text = self.text(source, keyword)?;
        if let Some(pattern) = self.patterns.get(text) {
            return Some((text.into(), pattern.clone()));
        }
        match text.parse::<Pattern>() {
            Ok(pattern) => {
                self.patterns.insert(text.into(), pattern.clone());
                Some((text.into(), pattern))
            }
            Err(error) => {
                let detail = format!("must be a valid regular expression, but isn't: {error}");
                self.report(source, keyword, Cause::Invalid, &detail);
                None
            }
        }
    }

    /// The keywords of a schema within a schema.
    pub(super) fn schema<'s>(&mut self, value: &'s Value, path: &'s Path<'s>) -> Option<LocatedSchema<'s>> {
        if value.as_object().is_none() {
            self.errors.push(path.error(Cause::TypeInvalid, "must be an object"));
        }
        value.as_object().map(|keywords| LocatedSchema { keywords, path })
    }
}
