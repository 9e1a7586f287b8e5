//! Parses and evaluates Kubernetes audit policies.

use microcluster::yaml::{self, Field};
use serde::{Deserialize, Serialize};

use crate::auth::rbac::{Action, On};
use crate::auth::requester::Requester;

/// The level of detail at which the audit log records a request.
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
    /// The mistakes in the text that do not keep a member from starting.
    pub(crate) mistakes: Vec<String>,
}

/// The text of a policy.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct PolicyFile {
    api_version: String,
    kind: String,
    #[serde(default, rename = "metadata")]
    _metadata: yaml::Untyped,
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
    #[serde(default)]
    users: Field<Vec<String>>,
    #[serde(default)]
    user_groups: Field<Vec<String>>,
    #[serde(default)]
    verbs: Field<Vec<String>>,
    #[serde(default)]
    resources: Field<Vec<Resources>>,
    /// An empty text stands for objects without a namespace.
    #[serde(default)]
    namespaces: Field<Vec<String>>,
    #[serde(default, rename = "nonResourceURLs")]
    paths: Field<Vec<String>>,
    #[serde(default, deserialize_with = "yaml::or_empty")]
    omit_stages: Vec<Stage>,
    omit_managed_fields: Option<bool>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Resources {
    #[serde(default)]
    group: String,
    #[serde(default)]
    resources: Field<Vec<String>>,
    #[serde(default)]
    resource_names: Field<Vec<String>>,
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
            resources: Field::Set(resources.iter().map(|resource| (*resource).into()).collect()),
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
            AuditRule {
                level: Level::Metadata,
                resources: Field::Set(vec![all("", &["secrets"])]),
                ..AuditRule::default()
            },
            AuditRule { verbs: Field::Set(reads), ..AuditRule::default() },
            AuditRule { resources: Field::Set(quiet), ..AuditRule::default() },
            AuditRule { level: Level::Metadata, ..AuditRule::default() },
        ];
        let omitted = vec![Stage::RequestReceived];
        AuditPolicy { rules, omitted, omits_managed_fields: false, has_rejections: true, mistakes: Vec::new() }
    }
}

impl AuditPolicy {
    /// Parses a policy from YAML or JSON.
    ///
    /// A key without a value, such as `users:`, would make its rule match every request. A daemon without a cluster
    /// does not start with such a policy. A member skips the rule, and fails `microctl status --check`.
    ///
    /// # Errors
    /// Fails if `text` is not an `audit.k8s.io/v1` policy, or has unknown fields.
    pub fn parse(text: &str) -> Result<AuditPolicy, AuditPolicyError> {
        let (file, mistake) =
            yaml::from_str_tolerantly::<PolicyFile>(text).map_err(|error| AuditPolicyError::Text(error.to_string()))?;
        if (file.api_version.as_str(), file.kind.as_str()) != ("audit.k8s.io/v1", "Policy") {
            return Err(AuditPolicyError::Kind { api_version: file.api_version, kind: file.kind });
        }
        if file.rules.is_empty() {
            return Err(AuditPolicyError::Empty);
        }
        let (omitted, omits_managed_fields) = (file.omit_stages, file.omit_managed_fields);
        let mut mistakes = Vec::from_iter(mistake.map(|error| format!("the audit policy: {error}; correct it")));
        let mut rules = Vec::new();
        for (number, rule) in (1_usize..).zip(file.rules) {
            match rule.blank_key() {
                None => rules.push(rule),
                Some(key) => mistakes.push(format!(
                    "rule {number} of the audit policy does not apply, because `{key}` has no value; give it one, or \
                     remove the key to match all requests"
                )),
            }
        }
        Ok(AuditPolicy { rules, omitted, omits_managed_fields, has_rejections: false, mistakes })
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
    /// The first key that selects requests and has no value.
    fn blank_key(&self) -> Option<&'static str> {
        let kinds = self.resources.items();
        let keys = [
            ("users", self.users.is_blank()),
            ("userGroups", self.user_groups.is_blank()),
            ("verbs", self.verbs.is_blank()),
            ("namespaces", self.namespaces.is_blank()),
            ("nonResourceURLs", self.paths.is_blank()),
            ("resources", self.resources.is_blank() || kinds.iter().any(|kind| kind.resources.is_blank())),
            ("resourceNames", kinds.iter().any(|kind| kind.resource_names.is_blank())),
        ];
        keys.into_iter().find_map(|(key, is_blank)| is_blank.then_some(key))
    }

    fn fits(&self, user: &Requester, action: &Action) -> bool {
        let is_open = |list: &[String], text: &str| list.is_empty() || list.iter().any(|listed| listed == text);
        let (user_groups, paths) = (self.user_groups.items(), self.paths.items());
        let (resources, namespaces) = (self.resources.items(), self.namespaces.items());
        if !is_open(self.users.items(), &user.name)
            || !is_open(self.verbs.items(), &action.verb)
            || !(user_groups.is_empty() || user_groups.iter().any(|group| user.is_in(group)))
        {
            return false;
        }
        match &action.on {
            On::Path(path) => {
                let fits = |listed: &String| match listed.strip_suffix('*') {
                    Some(start) => path.starts_with(start),
                    None => listed == path,
                };
                let is_for_objects = !resources.is_empty() || !namespaces.is_empty();
                !is_for_objects && (paths.is_empty() || paths.iter().any(fits))
            }
            On::Resource { group, resource, namespace, name } => {
                let is_for_paths = !paths.is_empty() && resources.is_empty() && namespaces.is_empty();
                !is_for_paths
                    && is_open(namespaces, namespace.as_deref().unwrap_or_default())
                    && (resources.is_empty()
                        || resources.iter().any(|listed| listed.fits(group, resource, name.as_deref())))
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
        let (resources, names) = (self.resources.items(), self.resource_names.items());
        self.group == group
            && (resources.is_empty() || resources.iter().any(is_resource))
            && (names.is_empty() || name.is_some_and(|name| names.iter().any(|listed| listed == name)))
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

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
    fn a_key_without_a_value_does_not_silence_the_log() {
        for (selector, key) in [("users:", "`users`"), ("resources: [{resourceNames: }]", "`resourceNames`")] {
            let rules = format!("rules:\n- level: None\n  {selector}\n- level: Metadata");
            let policy = AuditPolicy::parse(&format!("apiVersion: audit.k8s.io/v1\nkind: Policy\n{rules}")).unwrap();
            assert_eq!(level(&policy, "get", "", "secrets", "n"), Level::Metadata);
            assert_matches!(&policy.mistakes[..], [only] if only.contains("rule 1") && only.contains(key));
        }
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
