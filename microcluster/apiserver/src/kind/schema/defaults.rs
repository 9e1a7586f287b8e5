//! Applies default values to missing fields.

use serde_json::{Value, json};

use super::node::{Additional, Node};
use super::{cel_rules, list_types, prune, validation};
use crate::wire::field_path::Path;
use crate::wire::name_syntax::reject;
use crate::{Cause, FieldError};

/// The most bytes that defaults add to an object. A default for the elements of a list counts for each of them, so a
/// short body could become very large.
const ADDED_MAX: usize = 16 << 20;

/// What happens to a `null` that is not allowed and has no default.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Nulls {
    Drop,
    Keep,
}

/// Counts what defaults add.
pub(super) struct SizeBudget(usize);

impl SizeBudget {
    pub(super) fn new() -> Self {
        Self(ADDED_MAX)
    }

    pub(super) fn is_full(&self) -> bool {
        self.0 == 0
    }

    fn copy(&mut self, node: &Node, default: &Value) -> Value {
        self.0 = self.0.saturating_sub(node.default_bytes);
        if self.is_full() { Value::Null } else { default.clone() }
    }
}

/// Sets the defaults, as long as there is space for them.
pub(super) fn apply(node: &Node, value: &mut Value, nulls: Nulls, space: &mut SizeBudget) {
    if space.is_full() {
        return;
    }
    match value {
        Value::Object(fields) => {
            for (name, node) in &node.properties {
                match (fields.get(name), &node.default) {
                    (Some(Value::Null), None) if !node.nullable && nulls == Nulls::Drop => {
                        fields.remove(name);
                    }
                    (Some(Value::Null), _) if node.nullable => {}
                    (None | Some(Value::Null), Some(default)) => {
                        fields.insert(name.clone(), space.copy(node, default));
                    }
                    _ => {}
                }
            }
            if let Some(Additional::Node(node)) = &node.additional {
                let default = node.default.as_ref();
                fields
                    .retain(|_, value| !value.is_null() || node.nullable || default.is_some() || nulls == Nulls::Keep);
                let missing = fields.values_mut().filter(|value| value.is_null() && !node.nullable);
                missing.for_each(|value| *value = default.map(|default| space.copy(node, default)).unwrap_or_default());
            }
            for (name, value) in fields.iter_mut() {
                if let Some(node) = node.field(name) {
                    apply(node, value, nulls, space);
                }
            }
        }
        Value::Array(items) => {
            let Some(node) = &node.items else { return };
            for item in items {
                if let Some(default) = node.default.as_ref().filter(|_| item.is_null() && !node.nullable) {
                    *item = space.copy(node, default);
                }
                apply(node, item, nulls, space);
            }
        }
        _ => {}
    }
}

/// Checks that all defaults fit their schemas: an object that gets them must stay valid.
pub(super) fn check(root: &Node) -> Result<(), Vec<FieldError>> {
    let mut errors = Vec::new();
    check_below(root, &Path::Root, &mut errors);
    if errors.is_empty() { Ok(()) } else { Err(errors) }
}

fn check_below(node: &Node, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    if let Some(default) = &node.default {
        check_default(node, default, &Path::Field(path, "default"), errors);
    }
    let (properties, is_embedded) = (Path::Field(path, "properties"), node.embedded);
    for (name, node) in &node.properties {
        let path = Path::Key(&properties, name);
        match is_embedded && name == "metadata" {
            true => check_metadata(node, &path, &[], errors),
            false => check_below(node, &path, errors),
        }
    }
    if let Some(Additional::Node(node)) = &node.additional {
        check_below(node, &Path::Field(path, "additionalProperties"), errors);
    }
    if let Some(node) = &node.items {
        check_below(node, &Path::Field(path, "items"), errors);
    }
}

/// The metadata of an embedded resource has its fields whether the schema declares them or not. `fields` lead from the
/// metadata to the node.
fn check_metadata(node: &Node, path: &Path<'_>, fields: &[&str], errors: &mut Vec<FieldError>) {
    if let Some(default) = &node.default {
        let path = Path::Field(path, "default");
        validate(node, default, &path, errors);
        let metadata = fields.iter().rev().fold(default.clone(), |inner, field| json!({*field: inner}));
        let mut faults = Vec::new();
        list_types::check_metadata(&metadata, &Path::Field(&Path::Root, "metadata"), &mut faults);
        let explain = |fault| path.error(Cause::Invalid, format!("must result in valid metadata: {fault}"));
        errors.extend(faults.into_iter().map(explain));
    }
    let properties = Path::Field(path, "properties");
    for (name, node) in &node.properties {
        check_metadata(node, &Path::Key(&properties, name), &[fields, &[name.as_str()]].concat(), errors);
    }
}

fn check_default(node: &Node, default: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let before = errors.len();
    validate(node, default, path, errors);
    list_types::check(node, default, path, errors);
    if errors.len() == before {
        cel_rules::run_at(node, default, path, errors);
    }
    for field in prune::unknown_fields(node, default) {
        errors.push(reject(Path::Field(path, &field), Cause::Invalid, default, "must not have unknown fields"));
    }
}

/// Validates a default like a value, except that every error names a field.
fn validate(node: &Node, default: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let before = errors.len();
    validation::check(node, default, None, path, errors);
    for error in errors[before..].iter_mut().filter(|error| error.field == validation::NO_FIELD) {
        error.field = path.shown();
    }
}
