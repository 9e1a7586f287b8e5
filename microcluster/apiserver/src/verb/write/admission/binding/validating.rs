//! Runs a `ValidatingAdmissionPolicy`.

use serde_json::{Value, json};

use super::Binding;
use crate::verb::write::admission::expression::Scope;
use crate::verb::write::admission::request::AdmissionRequest;
use crate::verb::write::admission::validation::Annotation;
use crate::wire::api_error::{ApiError, Result};

const ANNOTATION_CHARACTERS_MAX: usize = 10 << 10;
/// The key in the audit log for the failures of bindings with the action `Audit`.
const AUDIT_KEY: &str = "validation.policy.admission.k8s.io/validation_failure";

/// A validation that does not hold, or an error of the policy.
struct Violation<'a> {
    index: usize,
    message: String,
    reason: &'a str,
}

impl Binding {
    /// Runs the policy with each of its parameters, and does what the binding asks for if a validation fails.
    pub async fn validate(&self, attempt: &AdmissionRequest<'_>, new: &Value) -> Result<()> {
        let Some(served) = self.matches(attempt, new).await? else { return Ok(()) };
        let mut violations = Vec::new();
        match self.params(attempt).await? {
            Ok(all) => {
                for params in all {
                    let mut scope = Scope::new(attempt, attempt.view(served.clone(), new).await?, params);
                    violations.extend(self.violations(attempt, &mut scope).await?);
                }
            }
            Err(error) => violations.extend(self.error(0, error)),
        }
        self.act(attempt, &violations)
    }

    async fn violations(&self, attempt: &AdmissionRequest<'_>, scope: &mut Scope<'_>) -> Result<Vec<Violation<'_>>> {
        match scope.meets(&self.policy.conditions).await? {
            Ok(true) => {}
            Ok(false) => return Ok(Vec::new()),
            Err(error) => return Ok(self.error(0, error).into_iter().collect()),
        }
        let mut violations = Vec::new();
        for (index, validation) in self.policy.validations.iter().enumerate() {
            violations.extend(match scope.holds(&validation.condition).await? {
                Ok(true) => None,
                Ok(false) => {
                    Some(Violation { index, message: validation.message(scope).await?, reason: &validation.reason })
                }
                Err(error) => self.error(index, error),
            });
        }
        for Annotation { key, value } in &self.policy.annotations {
            match scope.evaluate(value).await? {
                Ok(Value::String(value)) if !value.is_empty() => {
                    let value = value.chars().take(ANNOTATION_CHARACTERS_MAX).collect();
                    attempt.annotate(format!("{}/{key}", self.policy.name), value);
                }
                Ok(_) => {}
                Err(error) => violations.extend(self.error(0, error)),
            }
        }
        Ok(violations)
    }

    fn error(&self, index: usize, message: String) -> Option<Violation<'static>> {
        (!self.policy.ignores_errors).then_some(Violation { index, message, reason: "" })
    }

    /// The texts are those of Kubernetes.
    fn act(&self, attempt: &AdmissionRequest<'_>, violations: &[Violation<'_>]) -> Result<()> {
        let Some(first) = violations.first() else { return Ok(()) };
        let has = |action: &str| self.actions.iter().any(|given| given == action);
        let source = format!("ValidatingAdmissionPolicy '{}' with binding '{}'", self.policy.name, self.name);
        if has("Warn") {
            for Violation { message, .. } in violations {
                attempt.warn(format!("Validation failed for {source}: {message}"));
            }
        }
        if has("Audit") {
            let entries = violations.iter().map(|failed| {
                json!({
                    "message": failed.message, "policy": self.policy.name, "binding": self.name,
                    "expressionIndex": failed.index, "validationActions": self.actions,
                })
            });
            let annotations = &mut attempt.admission.remarks.lock().annotations;
            let previous = annotations.get(AUDIT_KEY).and_then(|previous| serde_json::from_str(previous).ok());
            let mut all: Vec<Value> = previous.unwrap_or_default();
            let added: Vec<Value> = entries.filter(|entry| !all.contains(entry)).collect();
            all.extend(added);
            annotations.insert(AUDIT_KEY.into(), Value::Array(all).to_string());
        }
        if has("Deny") {
            let message = format!("{source} denied request: {}", first.message);
            return Err(ApiError::of_policy(attempt.subject(), first.reason, &message));
        }
        Ok(())
    }
}
