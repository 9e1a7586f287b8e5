//! One rule of an RBAC role.

use serde::{Deserialize, Serialize};

use super::attributes::{Action, On};

/// What a role allows: verbs on resources, or on paths that are no objects. `*` stands for everything.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Rule {
    pub verbs: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub api_groups: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub resources: Vec<String>,
    /// Empty for all objects.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub resource_names: Vec<String>,
    #[serde(rename = "nonResourceURLs", skip_serializing_if = "Vec::is_empty")]
    pub paths: Vec<String>,
    /// Kinds that the rule leaves out, by plural name and group. Only the group `viewers` and the roles
    /// from before the migration to explicit rules have them.
    #[serde(skip)]
    pub except: Vec<&'static str>,
}

impl Rule {
    pub fn on_resources(verbs: &[&str], groups: &[&str], resources: &[&str]) -> Rule {
        let owned = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();
        Rule { verbs: owned(verbs), api_groups: owned(groups), resources: owned(resources), ..Rule::default() }
    }

    pub fn on_paths(verbs: &[&str], paths: &[&str]) -> Rule {
        let owned = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();
        Rule { verbs: owned(verbs), paths: owned(paths), ..Rule::default() }
    }

    /// The rules that allow everything.
    pub fn everything() -> Vec<Rule> {
        vec![Rule::on_resources(&["*"], &["*"], &["*"]), Rule::on_paths(&["*"], &["*"])]
    }

    /// The same rule without these kinds.
    pub fn except(self, kinds: &[&'static str]) -> Rule {
        Rule { except: kinds.to_vec(), ..self }
    }

    /// Whether the rule allows the action. A `*` in the action needs a `*` in the rule.
    pub fn allows(&self, action: &Action) -> bool {
        self.covers(action, &[])
    }

    /// Whether the rule allows an action that leaves out these kinds itself.
    pub fn covers(&self, action: &Action, except: &[&str]) -> bool {
        let has = |list: &[String], text: &str| list.iter().any(|listed| listed == "*" || listed == text);
        if !has(&self.verbs, &action.verb) {
            return false;
        }
        match &action.on {
            On::Path(path) => self.paths.iter().any(|pattern| match pattern.strip_suffix('*') {
                Some(start) => path.starts_with(start),
                None => pattern == path,
            }),
            On::Resource { group, resource, name, .. } => {
                let is_part = |pattern: &String| {
                    let part = pattern.strip_prefix("*/");
                    part.is_some_and(|part| resource.split_once('/').is_some_and(|(_, other)| part == other))
                };
                (!self.leaves_out(group, resource) || self.except.iter().all(|kind| except.contains(kind)))
                    && has(&self.api_groups, group)
                    && (has(&self.resources, resource) || self.resources.iter().any(is_part))
                    && (self.resource_names.is_empty()
                        || name.as_ref().is_some_and(|name| self.resource_names.contains(name)))
            }
        }
    }

    /// An action on all kinds, or on all of a group, counts as one on those that are left out.
    fn leaves_out(&self, group: &str, resource: &str) -> bool {
        let plural = resource.split('/').next().unwrap_or_default();
        self.except.iter().any(|kind| {
            let (rule_plural, own_group) = kind.split_once('.').unwrap_or((kind, ""));
            [rule_plural, "*"].contains(&plural) && [own_group, "*"].contains(&group)
        })
    }

    /// The single actions that the rule allows, each in the namespace.
    pub fn actions(&self, namespace: Option<&str>) -> Vec<Action> {
        let mut actions = Vec::new();
        for verb in &self.verbs {
            actions.extend(self.paths.iter().map(|path| Action::on_path(verb, path)));
            for group in &self.api_groups {
                for resource in &self.resources {
                    let on = |name| Action::on_resource(verb, group, resource, namespace, name);
                    match self.resource_names.as_slice() {
                        [] => actions.push(on(None)),
                        names => actions.extend(names.iter().map(|name| on(Some(name)))),
                    }
                }
            }
        }
        actions
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_allows_what_it_lists() {
        let on = |verb, group, resource, name| Action::on_resource(verb, group, resource, None, name);
        let path = |path: &str| Action::on_path("get", path);
        let hosts = Rule::on_resources(&["get", "list"], &["a.b"], &["hosts", "*/scale"]);
        let named = Rule { resource_names: vec!["h1".into()], ..hosts.clone() };
        let all = Rule::on_resources(&["*"], &["*"], &["*"]);
        let paths = Rule::on_paths(&["get"], &["/healthz", "/apis/*"]);
        let view = Rule::on_resources(&["get"], &["*"], &["*"]).except(&["secrets", "roles.x.y"]);
        for (rule, action, expected) in [
            (&hosts, on("get", "a.b", "hosts", Some("h1")), true),
            (&hosts, on("list", "a.b", "hosts", None), true),
            (&hosts, on("delete", "a.b", "hosts", Some("h1")), false),
            (&hosts, on("get", "c.d", "hosts", Some("h1")), false),
            (&hosts, on("get", "a.b", "hosts/status", Some("h1")), false),
            (&hosts, on("get", "a.b", "disks/scale", Some("h1")), true),
            (&hosts, on("*", "a.b", "hosts", None), false),
            (&hosts, path("/healthz"), false),
            (&named, on("get", "a.b", "hosts", Some("h1")), true),
            (&named, on("get", "a.b", "hosts", Some("h2")), false),
            (&named, on("list", "a.b", "hosts", None), false),
            (&all, on("*", "*", "*", None), true),
            (&all, on("escalate", "x", "y/z", Some("n")), true),
            (&all, path("/healthz"), false),
            (&view, on("get", "", "secrets", Some("s")), false),
            (&view, on("get", "", "configmaps", Some("s")), true),
            (&view, on("get", "x.y", "roles/status", None), false),
            (&view, on("get", "a.b", "roles", None), true),
            (&view, on("get", "*", "*", None), false),
            (&paths, path("/healthz"), true),
            (&paths, path("/healthz/x"), false),
            (&paths, path("/apis/a.b"), true),
        ] {
            assert_eq!(rule.allows(&action), expected, "{rule:?} {action}");
        }
    }
}
