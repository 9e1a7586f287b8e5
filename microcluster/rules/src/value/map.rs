//! Maps and objects, backed by JSON or by computed values.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde_json::Value as Json;

use super::{Text, Value};
use crate::EvaluationError;
use crate::types::{ObjectType, Type};

#[derive(Clone, Debug)]
pub(crate) enum Map<'a> {
    Json { entries: &'a serde_json::Map<String, Json>, value: &'a Type },
    Object { fields: &'a serde_json::Map<String, Json>, object: &'a ObjectType },
    Values(Arc<BTreeMap<Key<'a>, Value<'a>>>),
}

/// The key of a map. Whole numbers are equal across their types.
#[derive(Clone, Debug)]
pub(crate) enum Key<'a> {
    Bool(bool),
    Number(i128),
    Text(Text<'a>),
}

impl<'a> Map<'a> {
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Json { entries, .. } => entries.len(),
            Self::Object { .. } => self.iter().count(),
            Self::Values(values) => values.len(),
        }
    }

    pub(crate) fn get(&self, key: &Key<'_>) -> Option<Result<Value<'a>, EvaluationError>> {
        match (self, key) {
            (Self::Json { .. } | Self::Object { .. }, Key::Text(name)) => self.field(name),
            (Self::Values(values), key) => values.get(key).cloned().map(Ok),
            _ => None,
        }
    }

    /// The value of a field. An object that has `null` for a field does not have the field.
    pub(crate) fn field(&self, name: &str) -> Option<Result<Value<'a>, EvaluationError>> {
        match self {
            Self::Object { fields, object } => {
                let field = object.fields.get(name)?;
                let json = fields.get(&field.key).filter(|json| !json.is_null())?;
                Some(Value::from_json(json, &field.value))
            }
            Self::Json { entries, value } => entries.get(name).map(|entry| Value::from_json(entry, value)),
            Self::Values(_) => self.get(&Key::Text(Text::from(name.to_owned()))),
        }
    }

    /// The entries in the order of their keys; those of an object by the names that rules use.
    pub(crate) fn iter(&self) -> Box<dyn Iterator<Item = (Key<'a>, Result<Value<'a>, EvaluationError>)> + '_> {
        match *self {
            Self::Json { entries, value } => Box::new(
                entries.iter().map(move |(key, json)| (Key::Text(Text::Json(key)), Value::from_json(json, value))),
            ),
            Self::Object { fields, object } => Box::new(object.fields.iter().filter_map(move |(name, field)| {
                let json = fields.get(&field.key).filter(|json| !json.is_null())?;
                Some((Key::Text(Text::Json(name)), Value::from_json(json, &field.value)))
            })),
            Self::Values(ref values) => Box::new(values.iter().map(|(key, value)| (key.clone(), Ok(value.clone())))),
        }
    }
}

impl<'a> Key<'a> {
    pub(crate) fn new(value: &Value<'a>) -> Option<Self> {
        Some(match value {
            Value::Bool(value) => Self::Bool(*value),
            Value::Int(value) => Self::Number((*value).into()),
            Value::Uint(value) => Self::Number((*value).into()),
            Value::Double(value) if value.fract() == 0.0 => Self::Number(*value as i128),
            Value::Text(text) => Self::Text(text.clone()),
            _ => return None,
        })
    }

    pub(crate) fn value(&self) -> Value<'a> {
        match self {
            Self::Bool(value) => Value::Bool(*value),
            Self::Number(value) => match i64::try_from(*value) {
                Ok(value) => Value::Int(value),
                Err(_) => Value::Uint(u64::try_from(*value).unwrap_or(u64::MAX)),
            },
            Self::Text(text) => Value::Text(text.clone()),
        }
    }
}

impl fmt::Display for Key<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bool(value) => value.fmt(f),
            Self::Number(value) => value.fmt(f),
            Self::Text(text) => f.write_str(text),
        }
    }
}

impl Ord for Key<'_> {
    fn cmp(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Self::Bool(a), Self::Bool(b)) => a.cmp(b),
            (Self::Number(a), Self::Number(b)) => a.cmp(b),
            (Self::Text(a), Self::Text(b)) => (**a).cmp(b),
            (Self::Bool(_), _) | (Self::Number(_), Self::Text(_)) => Ordering::Less,
            (Self::Number(_) | Self::Text(_), _) => Ordering::Greater,
        }
    }
}

impl PartialOrd for Key<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Key<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for Key<'_> {}
