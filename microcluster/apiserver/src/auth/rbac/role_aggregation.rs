//! Derives the effective rules of the cluster roles: adds missing built-in roles, generates the rules for custom kinds,
//! and aggregates. Every member does this in memory, so a change applies immediately. The leader stores the result.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use serde::Deserialize;
use serde_json::Value;

use super::Rule;
use super::built_in_roles::{CustomKinds, built_in_roles, generated_rules};
use crate::kind::selector::Selector;
use crate::kind::selector_string::label_text;
use crate::wire::object::{items, name, text};
use crate::{Cause, FieldError};

/// With the value `false`, a generated role keeps its stored rules.
const AUTOUPDATE: &str = "rbac.authorization.kubernetes.io/autoupdate";

/// The stored cluster roles by name.
#[derive(Clone, Debug, Default)]
pub(super) struct ClusterRoles(BTreeMap<String, ClusterRole>);

#[derive(Clone, Debug)]
struct ClusterRole {
    /// `None` for a built-in role that is not stored.
    version: Option<u64>,
    rules: Vec<Rule>,
    labels: Value,
    /// `None` without an aggregation rule.
    selectors: Option<Vec<Selector>>,
    is_pinned: bool,
}

/// A cluster role whose stored object lacks its effective rules.
#[derive(Clone, Debug)]
pub(crate) struct Outdated {
    pub name: String,
    /// `None` for a built-in role that is not stored.
    pub version: Option<u64>,
}

impl ClusterRoles {
    pub fn add(&mut self, name: String, version: u64, body: &str) -> serde_json::Result<()> {
        self.0.insert(name, ClusterRole::parse(&serde_json::from_str(body)?, Some(version))?);
        Ok(())
    }

    pub fn remove(&mut self, name: &str) {
        self.0.remove(name);
    }

    /// The effective rules by role, and the roles that are stored otherwise.
    pub fn resolve(mut self, kinds: &CustomKinds) -> (HashMap<String, Vec<Rule>>, Vec<Outdated>) {
        let stored: HashMap<String, Vec<Rule>> =
            self.0.iter().map(|(name, role)| (name.clone(), role.rules.clone())).collect();
        for object in built_in_roles() {
            if let Ok(role) = ClusterRole::parse(&object, None) {
                self.0.entry(name(&object).to_owned()).or_insert(role);
            }
        }
        for (name, role) in self.0.iter_mut().filter(|(_, role)| !role.is_pinned) {
            if let Some(rules) = generated_rules(name, kinds) {
                role.rules = rules;
            }
        }
        let effective = self.aggregate();
        let outdated = self.0.into_iter().filter(|(name, _)| stored.get(name) != effective.get(name));
        let outdated = outdated.map(|(name, role)| Outdated { name, version: role.version }).collect();
        (effective, outdated)
    }

    /// An aggregated role has the rules of the ordinary roles that it selects, directly or through other aggregated
    /// roles. Its own stored rules never count, so a cycle cannot keep a rule that was removed.
    fn aggregate(&self) -> HashMap<String, Vec<Rule>> {
        let selected = |selectors: &[Selector]| -> Vec<&str> {
            let is_selected =
                |role: &ClusterRole| selectors.iter().any(|selector| selector.accepts_labels(&role.labels));
            self.0.iter().filter(|(_, role)| is_selected(role)).map(|(name, _)| name.as_str()).collect()
        };
        let edges: HashMap<&str, Vec<&str>> = self
            .0
            .iter()
            .filter_map(|(name, role)| Some((name.as_str(), selected(role.selectors.as_ref()?))))
            .collect();
        let rules = |name: &str, role: &ClusterRole| {
            if role.selectors.is_none() {
                return role.rules.clone();
            }
            let (mut reached, mut next) = (BTreeSet::new(), vec![name]);
            while let Some(name) = next.pop() {
                if reached.insert(name) {
                    next.extend(edges.get(name).into_iter().flatten().copied());
                }
            }
            let sources = reached.iter().filter_map(|name| self.0.get(*name)).filter(|role| role.selectors.is_none());
            let mut seen = HashSet::new();
            sources.flat_map(|role| &role.rules).filter(|rule| seen.insert(*rule)).cloned().collect()
        };
        self.0.iter().map(|(name, role)| (name.clone(), rules(name, role))).collect()
    }
}

impl ClusterRole {
    fn parse(object: &Value, version: Option<u64>) -> serde_json::Result<ClusterRole> {
        // An invalid selector selects nothing.
        let valid = || selectors(object).iter().filter_map(|selector| parse_selector(selector).ok()).collect();
        Ok(ClusterRole {
            version,
            rules: Option::<Vec<Rule>>::deserialize(&object["rules"])?.unwrap_or_default(),
            labels: object["metadata"]["labels"].clone(),
            selectors: object["aggregationRule"].is_object().then(valid),
            is_pinned: is_pinned(object),
        })
    }
}

/// Checks the selectors of a cluster role's aggregation rule.
pub(crate) fn check_selectors(role: &Value) -> Vec<FieldError> {
    let check = |(index, selector)| {
        let field = format!("aggregationRule.clusterRoleSelectors[{index}]");
        parse_selector(selector).err().map(|message| FieldError::new(field, Cause::Invalid, message))
    };
    selectors(role).iter().enumerate().filter_map(check).collect()
}

/// Warns the author of a change to rules that the server maintains.
pub(crate) fn overwrite_warning(old: &Value, new: &Value) -> Option<String> {
    if old["rules"] == new["rules"] || new["rules"].is_null() {
        return None;
    }
    if new["aggregationRule"].is_object() {
        let advice = "put the rules into a ClusterRole that its aggregationRule selects";
        return Some(format!("changes to the rules of an aggregated ClusterRole have no effect; {advice}"));
    }
    let is_generated = generated_rules(name(new), &CustomKinds::new()).is_some() && !is_pinned(new);
    let advice = format!("set the annotation {AUTOUPDATE}=false to maintain them yourself");
    is_generated.then(|| format!("changes to the rules of a generated ClusterRole have no effect; {advice}"))
}

fn is_pinned(role: &Value) -> bool {
    role["metadata"]["annotations"][AUTOUPDATE] == "false"
}

fn selectors(role: &Value) -> &[Value] {
    items(&role["aggregationRule"]["clusterRoleSelectors"])
}

fn parse_selector(selector: &Value) -> Result<Selector, String> {
    for expression in items(&selector["matchExpressions"]) {
        let takes_values = ["In", "NotIn"].contains(&text(expression, "/operator"));
        if takes_values == items(&expression["values"]).is_empty() {
            return Err("the operators In and NotIn need values, and Exists and DoesNotExist take none".into());
        }
    }
    Selector::parse(&label_text(selector), "", &[]).map_err(|failure| failure.to_string())
}
