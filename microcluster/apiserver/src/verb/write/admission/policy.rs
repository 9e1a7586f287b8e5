//! Compiles validating and mutating admission policies.

use microcluster_rules::Environment;
use serde_json::Value;

use super::errors::Errors;
use super::expression::Expression;
use super::matcher::Matcher;
use super::mutation::Mutation;
use super::validation::{Annotation, Validation};
use crate::Cause;
use crate::wire::object::{name, text};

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
