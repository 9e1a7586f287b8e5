//! Parses and evaluates Kubernetes audit policies.

use microcluster::yaml;
use serde::{Deserialize, Serialize};

use crate::auth::rbac::{Action, On};
use crate::auth::requester::Requester;

/// How much the audit log tells of a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Level {
    #[default]
    None,
    /// Who did what, with which outcome.
    Metadata,
    /// Also the body of the request.
    Request,
    /// Also the response.
    RequestResponse,
}

/// When a line is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Stage {
    RequestReceived,
    /// The response to a watch has begun.
    ResponseStarted,
    ResponseComplete,
    /// Kubernetes has it; here a handler that panics ends with a response.
    Panic,
}

/// Selects which requests the audit log records, and in how much detail. The first matching rule applies. See
/// [`ApiServer::audit_policy`](crate::ApiServer::audit_policy).
///
/// ```
/// use microcluster_apiserver::{ApiServer, AuditPolicy};
///
/// # fn example() -> Result<ApiServer, microcluster_apiserver::AuditPolicyError> {
/// let policy = AuditPolicy::parse(
///     "apiVersion: audit.k8s.io/v1
/// kind: Policy
/// omitStages: [RequestReceived]
/// rules:
///   - level: None
///     resources: [{group: coordination.k8s.io, resources: [leases]}]
///   - level: Metadata",
/// )?;
/// Ok(ApiServer::new().audit_policy(policy))
/// # }
/// # assert!(example().is_ok());
/// ```
#[derive(Clone, Debug)]
pub struct AuditPolicy {
    rules: Vec<AuditRule>,
    omitted: Vec<Stage>,
    omits_managed_fields: bool,
    /// Rejected requests have a line whatever the rules say.
    has_rejections: bool,
}

/// The text of a policy.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct PolicyFile {
    api_version: String,
    kind: String,
    #[serde(default, rename = "metadata")]
    _metadata: serde_json::Value,
    #[serde(default, deserialize_with = "yaml::or_empty")]
    rules: Vec<AuditRule>,
    #[serde(default, deserialize_with = "yaml::or_empty")]
    omit_stages: Vec<Stage>,
    #[serde(default)]
    omit_managed_fields: bool,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct AuditRule {
    level: Level,
    #[serde(default, deserialize_with = "yaml::or_empty")]
    users: Vec<String>,
    #[serde(default, deserialize_with = "yaml::or_empty")]
    user_groups: Vec<String>,
    #[serde(default, deserialize_with = "yaml::or_empty")]
    verbs: Vec<String>,
    #[serde(default, deserialize_with = "yaml::or_empty")]
    resources: Vec<Resources>,
    /// An empty text stands for objects without a namespace.
    #[serde(default, deserialize_with = "yaml::or_empty")]
    namespaces: Vec<String>,
    #[serde(default, rename = "nonResourceURLs", deserialize_with = "yaml::or_empty")]
    paths: Vec<String>,
    #[serde(default, deserialize_with = "yaml::or_empty")]
    omit_stages: Vec<Stage>,
    omit_managed_fields: Option<bool>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Resources {
    #[serde(default)]
    group: String,
    #[serde(default, deserialize_with = "yaml::or_empty")]
    resources: Vec<String>,
    #[serde(default, deserialize_with = "yaml::or_empty")]
    resource_names: Vec<String>,
}

/// The error returned for an invalid audit policy.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AuditPolicyError {
    /// The input cannot be parsed as a policy.
    #[error("cannot parse the audit policy: {0}")]
    Text(String),
    /// The input has the wrong `apiVersion` or `kind`.
    #[error("the audit policy must be a Policy of audit.k8s.io/v1, not a {kind} of {api_version}")]
    Kind {
        /// The `apiVersion` of the input.
        api_version: String,
        /// The `kind` of the input.
        kind: String,
    },
    /// The policy has no rules, so nothing would be logged.
    #[error("the audit policy has no rules, so nothing would be logged")]
    Empty,
}

/// What a policy says about one request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Decision {
    pub level: Level,
    pub omitted: Vec<Stage>,
    pub omits_managed_fields: bool,
    /// The level if the request is rejected.
    pub rejected: Level,
}

impl Default for AuditPolicy {
    /// Logs changes, rejected requests and reads of Secrets, without object contents. Skips leases, events and access
    /// reviews.
    fn default() -> Self {
        let all = |group: &str, resources: &[&str]| Resources {
            group: group.into(),
            resources: resources.iter().map(|resource| (*resource).into()).collect(),
            ..Resources::default()
        };
        let quiet = vec![
            all("", &["events"]),
            all("events.k8s.io", &[]),
            all("coordination.k8s.io", &["leases"]),
            all("authentication.k8s.io", &[]),
            all("authorization.k8s.io", &[]),
        ];
        let reads = ["get", "head", "list", "watch"].map(Into::into).into();
        let rules = vec![
            AuditRule { level: Level::Metadata, resources: vec![all("", &["secrets"])], ..AuditRule::default() },
            AuditRule { verbs: reads, ..AuditRule::default() },
            AuditRule { resources: quiet, ..AuditRule::default() },
            AuditRule { level: Level::Metadata, ..AuditRule::default() },
        ];
        AuditPolicy { rules, omitted: vec![Stage::RequestReceived], omits_managed_fields: false, has_rejections: true }
    }
}

impl AuditPolicy {
    /// Parses a policy from YAML or JSON.
    ///
    /// # Errors
    /// Fails if `text` is not an `audit.k8s.io/v1` policy, or has unknown fields.
    pub fn parse(text: &str) -> Result<AuditPolicy, AuditPolicyError> {
        let file: PolicyFile = yaml::from_str(text).map_err(|error| AuditPolicyError::Text(error.to_string()))?;
        if (file.api_version.as_str(), file.kind.as_str()) != ("audit.k8s.io/v1", "Policy") {
            return Err(AuditPolicyError::Kind { api_version: file.api_version, kind: file.kind });
        }
        if file.rules.is_empty() {
            return Err(AuditPolicyError::Empty);
        }
        let (omitted, omits_managed_fields) = (file.omit_stages, file.omit_managed_fields);
        Ok(AuditPolicy { rules: file.rules, omitted, omits_managed_fields, has_rejections: false })
    }

    pub(super) fn decide(&self, user: &Requester, action: &Action) -> Decision {
        let rule = self.rules.iter().find(|rule| rule.fits(user, action));
        let level = rule.map_or(Level::None, |rule| rule.level);
        let stages = rule.map_or(&[][..], |rule| &rule.omit_stages);
        Decision {
            level,
            omitted: [&self.omitted, stages].concat(),
            omits_managed_fields: rule.and_then(|rule| rule.omit_managed_fields).unwrap_or(self.omits_managed_fields),
            rejected: if self.has_rejections { level.max(Level::Metadata) } else { level },
        }
    }
}

impl AuditRule {
    fn fits(&self, user: &Requester, action: &Action) -> bool {
        let is_open = |list: &[String], text: &str| list.is_empty() || list.iter().any(|listed| listed == text);
        if !is_open(&self.users, &user.name)
            || !is_open(&self.verbs, &action.verb)
            || !(self.user_groups.is_empty() || self.user_groups.iter().any(|group| user.is_in(group)))
        {
            return false;
        }
        match &action.on {
            On::Path(path) => {
                let fits = |listed: &String| match listed.strip_suffix('*') {
                    Some(start) => path.starts_with(start),
                    None => listed == path,
                };
                let is_for_objects = !self.resources.is_empty() || !self.namespaces.is_empty();
                !is_for_objects && (self.paths.is_empty() || self.paths.iter().any(fits))
            }
            On::Resource { group, resource, namespace, name } => {
                let is_for_paths = !self.paths.is_empty() && self.resources.is_empty() && self.namespaces.is_empty();
                !is_for_paths
                    && is_open(&self.namespaces, namespace.as_deref().unwrap_or_default())
                    && (self.resources.is_empty()
                        || self.resources.iter().any(|listed| listed.fits(group, resource, name.as_deref())))
            }
        }
    }
}

impl Resources {
    /// `resource` has the subresource: `hosts/status`.
    fn fits(&self, group: &str, resource: &str, name: Option<&str>) -> bool {
        let (plural, part) = resource.split_once('/').unwrap_or((resource, ""));
        let is_resource = |pattern: &String| {
            pattern == "*"
                || pattern == resource
                || pattern.strip_prefix("*/").is_some_and(|pattern| pattern == part)
                || pattern.strip_suffix("/*").is_some_and(|pattern| pattern == plural)
        };
        self.group == group
            && (self.resources.is_empty() || self.resources.iter().any(is_resource))
            && (self.resource_names.is_empty()
                || name.is_some_and(|name| self.resource_names.iter().any(|listed| listed == name)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn level(policy: &AuditPolicy, verb: &str, group: &str, resource: &str, namespace: &str) -> Level {
        let user = Requester::new("ann", ["ops"]);
        policy.decide(&user, &Action::on_resource(verb, group, resource, Some(namespace), Some("a"))).level
    }

    #[test]
    fn without_a_policy_only_changes_and_reads_of_secrets_have_a_line() {
        let policy = AuditPolicy::default();
        assert_eq!(policy.omitted, [Stage::RequestReceived]);
        for (verb, group, resource, expected) in [
            ("create", "", "secrets", Level::Metadata),
            ("create", "", "serviceaccounts/token", Level::Metadata),
            ("get", "", "secrets", Level::Metadata),
            ("get", "", "configmaps", Level::None),
            ("update", "coordination.k8s.io", "leases", Level::None),
            ("create", "", "events", Level::None),
            ("create", "authorization.k8s.io", "selfsubjectaccessreviews", Level::None),
        ] {
            assert_eq!(level(&policy, verb, group, resource, "n"), expected, "{verb} {resource}");
        }
        let read = Action::on_path("get", "/version");
        assert_eq!(policy.decide(&Requester::new("ann", []), &read).rejected, Level::Metadata);
    }

    #[test]
    fn the_first_rule_that_fits_decides() {
        let policy = AuditPolicy::parse(
            "apiVersion: audit.k8s.io/v1
kind: Policy
rules:
  - {level: None, users: [bob]}
  - {level: Request, userGroups: [ops], resources: [{group: a.b, resources: [hosts/status, '*/scale']}]}
  - {level: RequestResponse, namespaces: [shop], omitStages: [RequestReceived], omitManagedFields: true}
  - {level: Metadata, nonResourceURLs: ['/apis*']}",
        )
        .unwrap();
        for (resource, namespace, expected) in [
            ("hosts/status", "n", Level::Request),
            ("disks/scale", "shop", Level::Request),
            ("hosts", "shop", Level::RequestResponse),
            ("hosts", "n", Level::None),
        ] {
            assert_eq!(level(&policy, "update", "a.b", resource, namespace), expected, "{resource} {namespace}");
        }
        let path = |path| policy.decide(&Requester::new("ann", []), &Action::on_path("get", path)).level;
        assert_eq!((path("/apis/a.b"), path("/version")), (Level::Metadata, Level::None));
    }

    #[test]
    fn a_wrong_policy_is_rejected_with_its_field() {
        let error = |text: &str| AuditPolicy::parse(text).unwrap_err().to_string();
        let kind = "apiVersion: audit.k8s.io/v1\nkind: Policy\n";
        assert!(error(&format!("{kind}rules: [{{level: Everything}}]")).contains("Everything"));
        assert!(error(&format!("{kind}rules: [{{level: None, user: [a]}}]")).contains("user"));
        assert!(error(kind).contains("no rules"));
        assert!(error("apiVersion: v1\nkind: Pod").contains("Pod of v1"));
    }
}
