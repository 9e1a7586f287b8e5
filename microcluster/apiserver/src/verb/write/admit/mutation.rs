//! Runs a `MutatingAdmissionPolicy`.

use microcluster_rules::{Environment, Type};
use serde_json::Value;

use super::attempt::{Attempt, View};
use super::configuration::Errors;
use super::expression::{Expression, Scope};
use super::policy::Binding;
use crate::Cause;
use crate::verb::apply::merge_fields;
use crate::wire::failure::{Failure, Result};
use crate::wire::patch;

#[derive(Debug)]
pub(super) struct Mutation {
    expression: Expression,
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
    fn apply(&self, result: Value, view: &mut View, is_part: bool) -> Result<(), String> {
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
            Value::Object(_) if !self.is_patch && is_part => patch::merge(&mut view.object, &result),
            Value::Object(_) if !self.is_patch => {
                merge_fields(view.served.version().schema.shape(), &mut view.object, &result)
            }
            _ => return Err(format!("expression '{}' returned a value of the wrong type", self.expression.text())),
        }
        Ok(())
    }
}

impl Binding {
    /// The object after the mutations of the policy. `None` if the write does not concern the policy.
    pub async fn mutate(&self, attempt: &Attempt<'_>, new: &Value) -> Result<Option<Value>> {
        let served = if new.is_null() { None } else { self.matches(attempt, new).await? };
        let Some(served) = served else { return Ok(None) };
        let Some(all) = self.unless_ignored(attempt, self.params(attempt).await?)? else { return Ok(None) };
        let mut object = new.clone();
        for params in all {
            let mut scope = Scope::new(attempt, attempt.view(served.clone(), &object).await?, params);
            let applies = scope.meets(&self.policy.conditions).await?;
            if self.unless_ignored(attempt, applies)? != Some(true) {
                continue;
            }
            for mutation in &self.policy.mutations {
                let result = scope.evaluate(&mutation.expression).await?;
                let applied = result.and_then(|result| mutation.apply(result, &mut scope.view, attempt.is_part));
                self.unless_ignored(attempt, applied)?;
            }
            object = scope.view.object;
        }
        Ok(Some(object))
    }

    /// Turns an error of the policy into a refusal, or into `None` if the policy ignores errors.
    fn unless_ignored<T>(&self, attempt: &Attempt<'_>, result: Result<T, String>) -> Result<Option<T>> {
        match result {
            Err(error) if !self.policy.ignores_errors => {
                let message =
                    format!("policy '{}' with binding '{}' denied request: {error}", self.policy.name, self.name);
                Err(Failure::of_policy(attempt.subject(), "", &message))
            }
            result => Ok(result.ok()),
        }
    }
}
