//! Runs a `MutatingAdmissionPolicy`.

use serde_json::Value;

use super::Binding;
use crate::verb::write::admission::expression::Scope;
use crate::verb::write::admission::request::AdmissionRequest;
use crate::wire::api_error::{ApiError, Result};

impl Binding {
    /// The object after the mutations of the policy. `None` if the write does not concern the policy.
    pub async fn mutate(&self, attempt: &AdmissionRequest<'_>, new: &Value) -> Result<Option<Value>> {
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
                let applied = result.and_then(|result| mutation.apply(result, &mut scope.view, attempt));
                self.unless_ignored(attempt, applied)?;
            }
            object = scope.view.object;
        }
        Ok(Some(object))
    }

    /// Turns an error of the policy into a rejection, or into `None` if the policy ignores errors.
    fn unless_ignored<T>(&self, attempt: &AdmissionRequest<'_>, result: Result<T, String>) -> Result<Option<T>> {
        match result {
            Err(error) if !self.policy.ignores_errors => {
                let message =
                    format!("policy '{}' with binding '{}' denied request: {error}", self.policy.name, self.name);
                Err(ApiError::of_policy(attempt.subject(), "Forbidden", &message))
            }
            result => Ok(result.ok()),
        }
    }
}
