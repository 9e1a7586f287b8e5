//! Compiles validating and mutating admission policies.

use microcluster_rules::{Environment, Type};
use serde_json::Value;

use super::errors::Errors;
use super::expression::{Expression, Scope};
use super::matcher::Matcher;
use super::request::{AdmissionRequest, View};
use crate::Cause;
use crate::verb::server_side_apply::{first_atomic, merge_fields};
use crate::wire::api_error::Result;
use crate::wire::field_path::Path;
use crate::wire::object::{name, text};
use crate::wire::patch;

#[derive(Debug, Default)]
pub(super) struct Policy {
    pub name: String,
    pub matcher: Matcher,
    pub conditions: Vec<Expression>,
    /// `apiVersion` and `kind` of the parameters; null without any.
    pub param_kind: Value,
    pub ignores_errors: bool,
    pub is_reinvoked: bool,
    pub validations: Vec<Validation>,
    pub annotations: Vec<Annotation>,
    pub mutations: Vec<Mutation>,
}

impl Policy {
    pub fn parse(policy: &Value, base: &Environment, errors: &mut Errors) -> Policy {
        errors.within("spec", |errors| {
            let spec = &policy["spec"];
            let names = with_variables(spec, base.clone(), errors);
            let parse_matcher =
                |errors: &mut Errors| Matcher::parse(&spec["matchConstraints"], "resourceRules", errors);
            let parsed = Policy {
                name: name(policy).into(),
                matcher: errors.within("matchConstraints", parse_matcher),
                conditions: Expression::parse_conditions(spec, base, errors),
                param_kind: spec["paramKind"].clone(),
                ignores_errors: spec["failurePolicy"] == "Ignore",
                is_reinvoked: spec["reinvocationPolicy"] == "IfNeeded",
                validations: errors
                    .each(spec, "validations", |source, errors| Validation::parse(source, &names, errors)),
                annotations: errors
                    .each(spec, "auditAnnotations", |source, errors| Annotation::parse(source, &names, errors)),
                mutations: errors.each(spec, "mutations", |source, errors| Mutation::parse(source, &names, errors)),
            };
            if parsed.matcher.rules.is_empty() {
                errors.add("matchConstraints.resourceRules", Cause::Required, "Required value");
            }
            if parsed.validations.is_empty() && parsed.annotations.is_empty() && parsed.mutations.is_empty() {
                let field = if policy["kind"] == "MutatingAdmissionPolicy" { "mutations" } else { "validations" };
                errors.add(field, Cause::Required, "must have at least one item");
            }
            parsed
        })
    }
}

/// Adds the variables of a policy to the names of its expressions.
pub(super) fn with_variables(spec: &Value, mut names: Environment, errors: &mut Errors) -> Environment {
    errors.each(spec, "variables", |variable, errors| {
        if let Err(error) =
            names.define(format!("variables.{}", text(variable, "/name")), text(variable, "/expression"))
        {
            errors.add("expression", Cause::Invalid, format!("compilation failed: {error}"));
        }
    });
    names
}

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

const REASONS: [&str; 5] = ["", "Forbidden", "Invalid", "RequestEntityTooLarge", "Unauthorized"];
const MESSAGE_BYTES_MAX: usize = 5 << 10;

#[derive(Debug)]
pub(super) struct Validation {
    pub condition: Expression,
    message: String,
    message_expression: Option<Expression>,
    pub reason: String,
}

/// An entry of `auditAnnotations`.
#[derive(Debug)]
pub(super) struct Annotation {
    pub key: String,
    pub value: Expression,
}

impl Validation {
    pub fn parse(source: &Value, names: &Environment, errors: &mut Errors) -> Validation {
        let condition = Expression::parse(source, "expression", names, &Type::bool(), errors);
        let message_expression = source.get("messageExpression");
        let message_expression =
            message_expression.map(|_| Expression::parse(source, "messageExpression", names, &Type::string(), errors));
        let message = source["message"].as_str().map(|message| message.trim().to_owned());
        let message = message.unwrap_or_else(|| format!("failed expression: {}", condition.text));
        let reason = text(source, "/reason");
        if !REASONS.contains(&reason) {
            errors.add("reason", Cause::NotSupported, format!("must be one of {}", REASONS[1..].join(", ")));
        }
        Validation { condition, message, message_expression, reason: reason.into() }
    }

    /// The result of `messageExpression` if that is one line of text, and else the fixed message.
    pub async fn message(&self, scope: &mut Scope<'_>) -> Result<String> {
        let Some(expression) = &self.message_expression else { return Ok(self.message.clone()) };
        let result = scope.evaluate(expression).await?.unwrap_or_default();
        let is_line = |text: &&str| !text.is_empty() && !text.contains('\n') && text.len() <= MESSAGE_BYTES_MAX;
        Ok(result.as_str().map(str::trim).filter(is_line).unwrap_or(&self.message).to_owned())
    }
}

impl Annotation {
    pub fn parse(source: &Value, names: &Environment, errors: &mut Errors) -> Annotation {
        let value = Expression::parse(source, "valueExpression", names, &Type::any(), errors);
        Annotation { key: text(source, "/key").into(), value }
    }
}
