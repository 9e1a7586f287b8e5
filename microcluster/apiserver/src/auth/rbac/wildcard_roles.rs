//! The built-in roles of 0.1.3 and earlier, which apply until a converted cluster or a restored backup is migrated.
//!
//! Their stored rules are wildcards, whose exceptions exist only in code. Taken literally, `view` would open Secrets.

use super::Rule;
use super::built_in_roles::{KINDS, READ, READ_WRITE};
use crate::kind::crd::DEFINITIONS;

/// Each role with its rules.
pub(super) fn wildcard_roles() -> [(&'static str, Vec<Rule>); 4] {
    let all = |verbs: &[&str], except: &[&'static str]| Rule::on_resources(verbs, &["*"], &["*"]).except(except);
    let own_namespace = Rule::on_resources(READ, &[""], &["namespaces"]);
    let closed = [DEFINITIONS, "namespaces"];
    [
        ("cluster-admin", Rule::everything()),
        ("admin", vec![all(READ_WRITE, &closed), own_namespace.clone()]),
        ("edit", vec![all(READ_WRITE, &[&closed[..], &KINDS].concat()), own_namespace]),
        ("view", vec![all(READ, &["secrets", DEFINITIONS])]),
    ]
}

/// Whether stored rules are those of a wildcard role, apart from the exceptions.
pub(super) fn are_stored_form(stored: &[Rule], rules: &[Rule]) -> bool {
    rules.iter().map(|rule| rule.clone().except(&[])).eq(stored.iter().cloned())
}
