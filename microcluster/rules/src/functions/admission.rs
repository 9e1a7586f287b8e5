//! Functions available only in admission rules: authorizer checks and JSON Patch key escaping.
//!
//! An authorizer check is a map. Each method adds an entry, and `check` passes the map to the rule's caller.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Arguments, Row};
use crate::EvaluationError;
use crate::cost::Cost::*;
use crate::value::{Key, Map, Text, Value};

/// The cost of an authorizer check, as in Kubernetes.
const CHECK_COST: u64 = 350_000;

pub(super) const ADMISSION: &[Row] = &[
    ("jsonpatch.escapeKey(string) -> string", Build, |a| {
        Ok(Value::text(a.text(0)?.replace('~', "~0").replace('/', "~1")))
    }),
    ("(dyn).path(string) -> dyn", Fixed, |a| with(a, &["path"])),
    ("(dyn).group(string) -> dyn", Fixed, |a| with(a, &["group"])),
    ("(dyn).serviceAccount(string, string) -> dyn", Fixed, |a| with(a, &["accountNamespace", "accountName"])),
    ("(dyn).resource(string) -> dyn", Fixed, |a| with(a, &["resource"])),
    ("(dyn).subresource(string) -> dyn", Fixed, |a| with(a, &["subresource"])),
    ("(dyn).namespace(string) -> dyn", Fixed, |a| with(a, &["namespace"])),
    ("(dyn).name(string) -> dyn", Fixed, |a| with(a, &["name"])),
    ("(dyn).fieldSelector(string) -> dyn", Fixed, |a| with(a, &["fieldSelector"])),
    ("(dyn).labelSelector(string) -> dyn", Fixed, |a| with(a, &["labelSelector"])),
    ("(dyn).check(string) -> dyn", Fixed, |a| {
        a.budget.spend(CHECK_COST)?;
        let question = with(a, &["verb"])?.to_json();
        Ok(Value::Bool((a.authorize)(&question)))
    }),
    ("(dyn).allowed() -> bool", Fixed, |a| a.bool(0).map(Value::Bool)),
    ("(dyn).reason() -> string", Fixed, |a| a.bool(0).map(|_| Value::text(""))),
    // A caller that cannot respond ends the run itself.
    ("(dyn).errored() -> bool", Fixed, |a| a.bool(0).map(|_| Value::Bool(false))),
    ("(dyn).error() -> string", Fixed, |a| a.bool(0).map(|_| Value::text(""))),
];

/// Whether the function with this name is in the table above.
pub(crate) fn is_for_admission(name: &str) -> bool {
    let names = ADMISSION.iter().filter_map(|(signature, ..)| signature.trim_start_matches("(dyn).").split('(').next());
    names.into_iter().any(|known| known == name)
}

/// The authorizer check in the first argument, with the other arguments under these keys.
fn with<'a>(arguments: &mut Arguments<'a, '_>, keys: &[&str]) -> Result<Value<'a>, EvaluationError> {
    let Value::Map(question) = arguments.value(0)? else { return Err(arguments.no_overload()) };
    arguments.budget.spend(question.len() as u64)?;
    let mut entries = BTreeMap::new();
    for (key, value) in question.iter() {
        entries.insert(key, value?);
    }
    for (index, key) in keys.iter().enumerate() {
        entries.insert(Key::Text(Text::from((*key).to_owned())), arguments.value(index + 1)?.clone());
    }
    Ok(Value::Map(Map::Values(Arc::new(entries))))
}
