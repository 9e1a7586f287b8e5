//! Sends an `AdmissionReview` to a webhook and parses the response. Errors start with the same text as in Kubernetes.

use std::collections::HashSet;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use microcluster_rules::Environment;
use serde_json::{Value, json};

use super::errors::Errors;
use super::expression::{Expression, Scope};
use super::matcher::Matcher;
use super::request::{AdmissionRequest, View};
use crate::Cause;
use crate::wire::api_error::{ApiError, Result};
use crate::wire::name_syntax::is_dns_name;
use crate::wire::object::{items, name, text, uid};
use crate::wire::patch::{self, OPERATIONS_MAX};
use crate::wire::webhook::{CallError, Endpoint};

#[derive(Debug)]
pub(super) struct Webhook {
    name: String,
    /// The kind and the name of the object that has the webhook, as kubectl takes them.
    configuration: String,
    endpoint: Endpoint,
    review_version: &'static str,
    timeout: Duration,
    matcher: Matcher,
    conditions: Vec<Expression>,
    ignores_errors: bool,
    is_mutating: bool,
    pub is_reinvoked: bool,
}

impl Webhook {
    /// Reads the webhooks of a configuration.
    pub fn parse_all(configuration: &Value, variables: &Environment, errors: &mut Errors) -> Vec<Webhook> {
        let owner = format!("{} {}", text(configuration, "/kind").to_lowercase(), name(configuration));
        let (mut names, is_mutating) = (HashSet::new(), configuration["kind"] == "MutatingWebhookConfiguration");
        errors.each(configuration, "webhooks", |source, errors| {
            let webhook = Webhook::parse(source, owner.clone(), is_mutating, variables, errors);
            if !names.insert(webhook.name.clone()) {
                errors.add("name", Cause::Duplicate, "another webhook has the same name");
            }
            webhook
        })
    }

    fn parse(
        source: &Value,
        configuration: String,
        is_mutating: bool,
        variables: &Environment,
        errors: &mut Errors,
    ) -> Webhook {
        let name = text(source, "/name");
        if !is_dns_name(name) || name.split('.').count() < 3 {
            errors.add("name", Cause::Invalid, "should be a domain with at least three segments separated by dots");
        }
        let endpoint = Endpoint::new(&source["clientConfig"]);
        errors.0.extend(endpoint.error());
        let mut versions = items(&source["admissionReviewVersions"]).iter();
        let version = versions.find_map(|given| ["v1", "v1beta1"].into_iter().find(|known| given == known));
        if version.is_none() {
            errors.add("admissionReviewVersions", Cause::Invalid, "must include at least one of v1, v1beta1");
        }
        Webhook {
            name: name.into(),
            is_mutating,
            configuration,
            endpoint,
            review_version: version.unwrap_or("v1"),
            timeout: Duration::from_secs(source["timeoutSeconds"].as_u64().unwrap_or(10)),
            matcher: Matcher::parse(source, "rules", errors),
            conditions: Expression::parse_conditions(source, variables, errors),
            ignores_errors: source["failurePolicy"] == "Ignore",
            is_reinvoked: source["reinvocationPolicy"] == "IfNeeded",
        }
    }

    /// Whether a rule of the webhook matches.
    pub fn may_concern(&self, attempt: &AdmissionRequest<'_>) -> bool {
        self.matcher.version(attempt).is_some()
    }

    /// The object with the patch of the webhook. `None` if the write does not concern the webhook.
    pub async fn mutate(&self, attempt: &AdmissionRequest<'_>, new: &Value) -> Result<Option<Value>> {
        let Some((mut view, operations)) = self.review(attempt, new).await? else { return Ok(None) };
        if operations.is_empty() {
            return Ok(Some(new.clone()));
        }
        match patch::apply(&mut view.object, &operations) {
            Ok(()) => Ok(Some(view.object)),
            Err(error) => Err(self.failure(&format!("its patch cannot be applied: {error}"))),
        }
    }

    pub async fn validate(&self, attempt: &AdmissionRequest<'_>, new: &Value) -> Result<()> {
        self.review(attempt, new).await.map(drop)
    }

    /// What the webhook has seen, and its patch. `None` if it was not called, or its failure is ignored.
    async fn review(&self, attempt: &AdmissionRequest<'_>, new: &Value) -> Result<Option<(View, Vec<Value>)>> {
        let Some(served) = self.matcher.matches(attempt, new).await? else { return Ok(None) };
        let mut scope = Scope::new(attempt, attempt.view(served, new).await?, Value::Null);
        match scope.meets(&self.conditions).await? {
            Ok(true) => {}
            Err(error) if !self.ignores_errors => {
                let reason = format!("a match condition of the webhook {:?} failed: {error}", self.name);
                return Err(ApiError::forbidden_for(attempt.subject(), &reason));
            }
            Ok(false) | Err(_) => return Ok(None),
        }
        let (response, operations) = match self.call(&scope.view).await {
            Ok(verdict) => verdict,
            // A client must not get past the webhook by overloading it.
            Err(error @ CallError::Busy) => {
                return Err(ApiError::too_many(format!("webhook {:?}: {error}", self.name)));
            }
            Err(CallError::Failed(error)) if self.ignores_errors => {
                tracing::warn!(webhook = self.name, error, "a webhook failed, but its failurePolicy admits the write");
                return Ok(None);
            }
            Err(CallError::Failed(error)) => return Err(self.failure(&error)),
        };
        items(&response["warnings"]).iter().filter_map(Value::as_str).for_each(|warning| attempt.warn(warning.into()));
        for (key, value) in response["auditAnnotations"].as_object().into_iter().flatten() {
            attempt.annotate(format!("{}/{key}", self.name), value.as_str().unwrap_or_default().into());
        }
        if response["allowed"] == true {
            return Ok(Some((scope.view, operations)));
        }
        let denied = format!("admission webhook {:?} denied the request", self.name);
        let message = match (text(&response, "/status/message"), text(&response, "/status/reason")) {
            ("", "") => format!("{denied} without explanation"),
            ("", explanation) | (explanation, _) => format!("{denied}: {explanation}"),
        };
        Err(ApiError::of_webhook(&response["status"], message))
    }

    /// The response of the webhook, and the operations of its patch.
    async fn call(&self, view: &View) -> Result<(Value, Vec<Value>), CallError> {
        let wrong = |reason: &str| CallError::Failed(format!("received invalid webhook response: {reason}"));
        let (uid, api_version) = (uid(), format!("admission.k8s.io/{}", self.review_version));
        let mut review = json!({"apiVersion": api_version, "kind": "AdmissionReview", "request": view.request});
        let request = &mut review["request"];
        (request["uid"], request["object"], request["oldObject"]) = (json!(uid), view.object.clone(), view.old.clone());
        let reply = self.endpoint.call(&review, self.timeout).await.map_err(|error| match error {
            CallError::Failed(reason) => CallError::Failed(format!("failed to call webhook: {reason}")),
            CallError::Busy => CallError::Busy,
        })?;
        let response = reply.get("response").filter(|response| response.is_object()).cloned();
        let response = response.ok_or_else(|| wrong("webhook response was absent"))?;
        if self.review_version == "v1" && (response["uid"] != uid || reply["apiVersion"] != api_version) {
            return Err(wrong("apiVersion and response.uid must match the request"));
        }
        let patch = STANDARD.decode(text(&response, "/patch")).map_err(|_| wrong("the patch is not valid base64"))?;
        if self.review_version == "v1" {
            self.check_patch(!patch.is_empty(), text(&response, "/patchType")).map_err(wrong)?;
        }
        let operations = if patch.is_empty() { Ok(None) } else { serde_json::from_slice::<Option<Vec<Value>>>(&patch) };
        let operations = operations.map_err(|_| wrong("the patch is not a JSON patch"))?.unwrap_or_default();
        if operations.len() > OPERATIONS_MAX {
            return Err(wrong("the patch has too many operations"));
        }
        Ok((response, operations))
    }

    fn check_patch(&self, has_patch: bool, patch_type: &str) -> Result<(), &'static str> {
        match (self.is_mutating, has_patch, patch_type) {
            (_, false, "") | (true, true, "JSONPatch") => Ok(()),
            (false, true, _) => Err("validating webhook may not return response.patch"),
            (false, false, _) => Err("validating webhook may not return response.patchType"),
            (true, true, "") => Err("webhook returned response.patch but not response.patchType"),
            (true, true, _) => Err("response.patchType must be JSONPatch"),
            (true, false, _) => Err("webhook returned response.patchType but not response.patch"),
        }
    }

    fn failure(&self, reason: &str) -> ApiError {
        let Webhook { name, configuration, .. } = self;
        ApiError::internal(format!(
            "Internal error occurred: failed calling webhook {name:?}: {reason}; fix the webhook, or change it with \
             `kubectl edit {configuration}`"
        ))
    }
}
