//! The binding of a policy: selects the writes and the parameters with which the policy runs.

use std::sync::Arc;

use serde_json::{Value, json};

use super::errors::Errors;
use super::matcher::{Matcher, parse_selector};
use super::policy::{Annotation, Policy};
use super::request::AdmissionRequest;
use crate::Cause;
use crate::kind::selector::Selector;
use crate::store::objects::{Freshness, Query, Stored};
use crate::verb::served_version::Served;
use crate::verb::write::admission::expression::Scope;
use crate::wire::api_error::{ApiError, Result};
use crate::wire::object::{items, name, text};

/// The most objects that a binding can select as parameters. The policy runs once for each.
const PARAMS_MAX: usize = 500;

#[derive(Debug)]
pub(super) struct Binding {
    pub name: String,
    pub policy: Arc<Policy>,
    matcher: Matcher,
    param_ref: Value,
    param_selector: Selector,
    /// The `validationActions`.
    actions: Vec<Value>,
}

impl Binding {
    pub fn parse(binding: &Value, policy: Arc<Policy>, errors: &mut Errors) -> Binding {
        errors.within("spec", |errors| {
            let (spec, param_ref) = (&binding["spec"], &binding["spec"]["paramRef"]);
            let actions = items(&spec["validationActions"]).to_vec();
            if binding["kind"] == "ValidatingAdmissionPolicyBinding" {
                errors.require_some_of(spec, "validationActions", &["Audit", "Deny", "Warn"]);
            }
            if actions.contains(&"Deny".into()) && actions.contains(&"Warn".into()) {
                errors.add("validationActions", Cause::Invalid, "must not contain both Deny and Warn");
            }
            if !param_ref.is_null() && param_ref["name"].is_null() == param_ref["selector"].is_null() {
                errors.add("paramRef", Cause::Invalid, "needs either a name or a selector");
            }
            let parse_matcher = |errors: &mut Errors| Matcher::parse(&spec["matchResources"], "resourceRules", errors);
            Binding {
                name: name(binding).into(),
                policy,
                matcher: errors.within("matchResources", parse_matcher),
                param_ref: param_ref.clone(),
                param_selector: errors.within("paramRef", |errors| parse_selector(param_ref, "selector", errors)),
                actions,
            }
        })
    }

    /// The version in which the policy sees the write. `None` if the write does not concern this binding.
    async fn matches(&self, attempt: &AdmissionRequest<'_>, new: &Value) -> Result<Option<Served>> {
        let Some(served) = self.policy.matcher.matches(attempt, new).await? else { return Ok(None) };
        Ok(self.matcher.narrows(attempt, new).await?.then_some(served))
    }

    /// The parameters to run the policy with, or what is wrong with the configuration.
    async fn params(&self, attempt: &AdmissionRequest<'_>) -> Result<Result<Vec<Value>, String>> {
        if self.policy.param_kind.is_null() || self.param_ref.is_null() {
            return Ok(Ok(vec![Value::Null]));
        }
        let wrong = |reason: &str| Ok(Err(format!("failed to configure binding: {reason}")));
        let Some(served) = self.param_kind(attempt).await? else {
            return wrong(&format!("the server has no kind {}", self.policy.param_kind));
        };
        let namespace = match (text(&self.param_ref, "/namespace"), attempt.namespace) {
            _ if !served.kind.is_namespaced => "",
            ("", "") => return wrong("paramRef needs a namespace, because the object has none"),
            ("", namespace) | (namespace, _) => namespace,
        };
        let objects = self.read_params(attempt, &served, namespace).await?;
        if objects.len() > PARAMS_MAX {
            return wrong(&format!("paramRef selects more than {PARAMS_MAX} objects"));
        }
        if objects.is_empty() && self.param_ref["parameterNotFoundAction"] != "Allow" {
            return wrong("no params found for policy binding with `Deny` parameterNotFoundAction");
        }
        objects.iter().map(|stored| served.show(stored)).collect::<Result<_>>().map(Ok)
    }

    async fn param_kind(&self, attempt: &AdmissionRequest<'_>) -> Result<Option<Served>> {
        let (wanted, name) = (text(&self.policy.param_kind, "/apiVersion"), text(&self.policy.param_kind, "/kind"));
        let (group, version) = wanted.split_once('/').unwrap_or(("", wanted));
        let kinds = attempt.registry.all(attempt.store).await?;
        let kind = kinds.of_group(group).iter().find(|kind| kind.names.kind == name);
        Ok(kind.and_then(|kind| Served::new(kind.clone(), version)))
    }

    async fn read_params(
        &self,
        attempt: &AdmissionRequest<'_>,
        served: &Served,
        namespace: &str,
    ) -> Result<Vec<Stored>> {
        let (mut objects, mut version) = (Vec::<Stored>::new(), None);
        loop {
            let mut query = Query::new(&served.kind.resource, Some(namespace.into()), &self.param_selector);
            query.selector.name = self.param_ref["name"].as_str().map(Into::into);
            let query = Query { after: objects.last().map(Stored::key), version, ..query };
            let page = served.list(attempt.store, Freshness::Own, query).await?;
            objects.extend(page.objects);
            version = Some(page.version);
            if !page.has_more || objects.len() > PARAMS_MAX {
                return Ok(objects);
            }
        }
    }
}

/// Runs a `MutatingAdmissionPolicy`.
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
