//! One mutation of a `MutatingAdmissionPolicy`.

use microcluster_rules::{Environment, Type};
use serde_json::Value;

use super::errors::Errors;
use super::expression::Expression;
use super::request::{AdmissionRequest, View};
use crate::Cause;
use crate::verb::server_side_apply::{first_atomic, merge_fields};
use crate::wire::field_path::Path;
use crate::wire::patch;

#[derive(Debug)]
pub(super) struct Mutation {
    pub expression: Expression,
    /// Whether the expression gives a JSON patch, and no configuration to apply.
    is_patch: bool,
}

impl Mutation {
    pub fn parse(source: &Value, names: &Environment, errors: &mut Errors) -> Mutation {
        let is_patch = source["patchType"] == "JSONPatch";
        if !is_patch && source["patchType"] != "ApplyConfiguration" {
            errors.add("patchType", Cause::NotSupported, "must be ApplyConfiguration or JSONPatch");
        }
        let (field, result) = match is_patch {
            true => ("jsonPatch", Type::list(Type::any())),
            false => ("applyConfiguration", Type::map(Type::any())),
        };
        let parse = |errors: &mut Errors| Expression::parse(&source[field], "expression", names, &result, errors);
        Mutation { expression: errors.within(field, parse), is_patch }
    }

    /// Changes the object of the view by the result of the expression. After an error the object is as before.
    pub fn apply(&self, result: Value, view: &mut View, attempt: &AdmissionRequest<'_>) -> Result<(), String> {
        match result {
            Value::Array(operations) if self.is_patch => {
                let mut patched = view.object.clone();
                match patch::apply(&mut patched, &operations) {
                    Ok(()) => view.object = patched,
                    // A policy uses `test` to leave some objects alone.
                    Err(error) if error.is_of_test() => {}
                    Err(error) => return Err(error.to_string()),
                }
            }
            Value::Object(_) if !self.is_patch && attempt.is_part => patch::merge(&mut view.object, &result),
            Value::Object(_) if !self.is_patch => {
                let shape = view.served.version().schema.shape();
                // Kubernetes also rejects a new atomic value. That loses nothing, and stored policies rely on it.
                let replaced = (!attempt.is_bare).then_some(&view.object);
                if let Some(field) = first_atomic(shape, &result, replaced, &Path::Root) {
                    return Err(format!(
                        "invalid ApplyConfiguration: may not mutate atomic arrays, maps or structs: .{field}; use a \
                         JSONPatch"
                    ));
                }
                merge_fields(shape, &mut view.object, &result);
            }
            _ => return Err(format!("expression '{}' returned a value of the wrong type", self.expression.text)),
        }
        Ok(())
    }
}
