//! Matches writes against a webhook, policy or binding.

use serde_json::Value;

use super::errors::Errors;
use super::request::AdmissionRequest;
use crate::Cause;
use crate::kind::selector::Selector;
use crate::kind::selector_string::label_text;
use crate::store::objects::NAMESPACES;
use crate::verb::served_version::Served;
use crate::wire::api_error::Result;
use crate::wire::object::items;

/// The kinds that only a rule with their name matches. A webhook for `*` that is down would otherwise end all leader
/// elections, and hide the events that tell why.
const NAMED_ONLY: [&str; 2] = ["events", "leases.coordination.k8s.io"];

#[derive(Debug, Default)]
pub(super) struct Matcher {
    pub rules: Vec<Value>,
    excluded: Vec<Value>,
    /// Whether a rule matches only requests in a version that it names.
    is_exact: bool,
    namespaces: Selector,
    objects: Selector,
}

impl Matcher {
    /// Reads a webhook or a `MatchResources`. `rules` is the field with its rules.
    pub fn parse(source: &Value, rules: &str, errors: &mut Errors) -> Matcher {
        Matcher {
            rules: errors.each(source, rules, parse_rule),
            excluded: errors.each(source, "excludeResourceRules", parse_rule),
            is_exact: source["matchPolicy"] == "Exact",
            namespaces: parse_selector(source, "namespaceSelector", errors),
            objects: parse_selector(source, "objectSelector", errors),
        }
    }

    /// The version of the kind for which a rule matches, if the selectors accept the write too.
    pub async fn matches(&self, attempt: &AdmissionRequest<'_>, new: &Value) -> Result<Option<Served>> {
        let Some(served) = self.version(attempt) else { return Ok(None) };
        Ok(self.accepts(attempt, new).await?.then_some(served))
    }

    /// The same for a binding, which needs no rules.
    pub async fn narrows(&self, attempt: &AdmissionRequest<'_>, new: &Value) -> Result<bool> {
        Ok((self.rules.is_empty() || self.version(attempt).is_some()) && self.accepts(attempt, new).await?)
    }

    /// The version of the kind for which a rule matches.
    pub fn version(&self, attempt: &AdmissionRequest<'_>) -> Option<Served> {
        attempt.served.sibling(self.first_version(&self.rules, attempt)?)
    }

    async fn accepts(&self, attempt: &AdmissionRequest<'_>, new: &Value) -> Result<bool> {
        let has_labels = |selector: &Selector, object: &Value| {
            !object.is_null() && selector.accepts_labels(&object["metadata"]["labels"])
        };
        let old = attempt.old.unwrap_or(&Value::Null);
        let is_selected = has_labels(&self.objects, new) || has_labels(&self.objects, old);
        if !is_selected || self.first_version(&self.excluded, attempt).is_some() {
            return Ok(false);
        }
        let kind = &attempt.served.kind;
        Ok(match kind.resource.as_str() {
            NAMESPACES => has_labels(&self.namespaces, if new.is_null() { old } else { new }),
            _ if !kind.is_namespaced || self.namespaces.is_empty() => true,
            _ => has_labels(&self.namespaces, attempt.namespace_object().await?),
        })
    }

    /// The version of the request comes first.
    fn first_version<'a>(&self, rules: &[Value], attempt: &AdmissionRequest<'a>) -> Option<&'a str> {
        let served = attempt.served;
        let others = served.kind.versions.iter().filter(|version| version.is_served && !self.is_exact);
        let mut versions = [served.version()].into_iter().chain(others).map(|version| version.name.as_str());
        versions.find(|version| rules.iter().any(|rule| is_match(rule, attempt, version)))
    }
}

fn is_match(rule: &Value, attempt: &AdmissionRequest<'_>, version: &str) -> bool {
    let kind = &attempt.served.kind;
    let has = |field: &str, wanted: &str| items(&rule[field]).iter().any(|given| given == "*" || given == wanted);
    let is_resource = |given: &str| {
        let (plural, subresource) = given.split_once('/').unwrap_or((given, ""));
        (plural == kind.names.plural || (plural == "*" && !NAMED_ONLY.contains(&kind.resource.as_str())))
            && (subresource == "*" || subresource == attempt.subresource())
    };
    let names = items(&rule["resourceNames"]);
    has("apiGroups", &kind.group)
        && items(&rule["resources"]).iter().filter_map(Value::as_str).any(is_resource)
        && has("operations", attempt.operation)
        && has("apiVersions", version)
        && rule["scope"] != if kind.is_namespaced { "Cluster" } else { "Namespaced" }
        && (names.is_empty() || names.iter().any(|name| *name == attempt.name))
}

fn parse_rule(rule: &Value, errors: &mut Errors) -> Value {
    errors.require_some_of(rule, "operations", &["*", "CONNECT", "CREATE", "DELETE", "UPDATE"]);
    for field in ["apiGroups", "apiVersions", "resources"].into_iter().filter(|field| items(&rule[field]).is_empty()) {
        errors.add(field, Cause::Required, "Required value");
    }
    rule.clone()
}

/// A wrong selector accepts everything.
pub(super) fn parse_selector(source: &Value, field: &str, errors: &mut Errors) -> Selector {
    let selector = Selector::parse(&label_text(&source[field]), "", &[]);
    selector.inspect_err(|failure| errors.add(field, Cause::Invalid, failure.to_string())).unwrap_or_default()
}
