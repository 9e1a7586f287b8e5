//! The binding of a policy: selects the writes and the parameters with which the policy runs.

mod mutating;
mod validating;

use std::sync::Arc;

use serde_json::Value;

use super::errors::Errors;
use super::matcher::{Matcher, parse_selector};
use super::policy::Policy;
use super::request::AdmissionRequest;
use crate::Cause;
use crate::kind::selector::Selector;
use crate::store::objects::{Freshness, Query, Stored};
use crate::verb::served_version::Served;
use crate::wire::api_error::Result;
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
