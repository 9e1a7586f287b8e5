//! The fields that Kubernetes writes as `null` when they are unset. This server omits them, but a manager that clears
//! one still has to own it, or another manager could set it again without a conflict.

use std::borrow::Cow;

use serde_json::Value;

use super::checked_type;
use crate::kind::crd::Kind;
use crate::wire::object::as_map;
use crate::wire::types::{Field, Type};

/// The object with these fields.
pub(crate) fn shown<'a>(kind: &Kind, object: &'a Value) -> Cow<'a, Value> {
    let Some(of) = checked_type(kind, object).filter(|of| lacks_any(of, object)) else { return Cow::Borrowed(object) };
    let mut object = object.clone();
    of.visit(&mut object, &|of, part| {
        for name in names(of) {
            as_map(part).entry(name).or_insert(Value::Null);
        }
    });
    Cow::Owned(object)
}

/// Those at the top level that are an empty list, which differs from `null` until the object is stored.
pub(super) fn empty_lists(kind: &Kind, object: &Value) -> Vec<&'static str> {
    let names = checked_type(kind, object).into_iter().flat_map(names);
    names.filter(|name| object[name].as_array().is_some_and(Vec::is_empty)).collect()
}

/// Whether a nullable field is missing. If none is, the object needs no copy.
fn lacks_any(of: &Type, value: &Value) -> bool {
    match value {
        Value::Array(items) => items.iter().any(|item| lacks_any(of, item)),
        Value::Object(present) => {
            names(of).any(|name| !present.contains_key(name))
                || present.iter().any(|(name, value)| {
                    of.field(name).and_then(Field::object).is_some_and(|inner| lacks_any(inner, value))
                })
        }
        _ => false,
    }
}

fn names(of: &Type) -> impl Iterator<Item = &'static str> {
    of.fields.iter().filter(|field| field.is_null_if_unset).map(|field| field.name)
}
