//! Type-checks a policy's expressions against the schemas of the kinds that it matches.

use std::sync::Arc;

use microcluster_rules::Rule;
use serde_json::{Value, json};

use super::errors::Errors;
use super::expression::environment;
use super::policy::with_variables;
use crate::kind::crd::Kind;
use crate::kind::schema::object_type;
use crate::wire::object::{api_version, items};

/// The most versions of kinds that are checked for one policy.
const CHECKED_MAX: usize = 10;

/// The `expressionWarnings` of a policy. Rules with `*` name no kind, so they add none.
pub(crate) fn type_warnings(policy: &Value, kinds: &[Arc<Kind>]) -> Vec<Value> {
    let spec = &policy["spec"];
    let rules = items(&spec["matchConstraints"]["resourceRules"]);
    let versions = kinds.iter().flat_map(|kind| kind.versions.iter().map(move |version| (kind, version)));
    let named = versions.filter(|(kind, version)| {
        let fields = [("apiGroups", &kind.group), ("apiVersions", &version.name), ("resources", &kind.names.plural)];
        let has = |rule: &Value, field: &str, wanted: &String| items(&rule[field]).iter().any(|given| given == wanted);
        rules.iter().any(|rule| fields.iter().all(|(field, wanted)| has(rule, field, wanted)))
    });
    let typed = named.take(CHECKED_MAX).map(|(kind, version)| {
        let names = environment(object_type(version.schema.source()));
        let label = format!("{}, Kind={}", api_version(&kind.group, &version.name), kind.names.kind);
        (label, with_variables(spec, names, &mut Errors::default()))
    });
    let typed: Vec<_> = typed.collect();
    let mut warnings = Vec::new();
    for (index, validation) in items(&spec["validations"]).iter().enumerate() {
        for field in ["expression", "messageExpression"] {
            let Some(text) = validation[field].as_str() else { continue };
            let errors = typed
                .iter()
                .filter_map(|(label, names)| Rule::compile(text, names).err().map(|error| format!("{label}: {error}")));
            let warning = errors.collect::<Vec<_>>().join("\n");
            if !warning.is_empty() {
                warnings.push(json!({"fieldRef": format!("spec.validations[{index}].{field}"), "warning": warning}));
            }
        }
    }
    warnings
}
