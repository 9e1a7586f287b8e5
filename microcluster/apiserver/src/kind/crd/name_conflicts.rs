//! Computes the accepted names of a CRD. Two kinds in a group cannot share a name.

use std::collections::HashSet;

use serde_json::{Value, json};

use super::Names;
use crate::kind::conversion::ConversionWebhook;
use crate::wire::object::{items, now, text};

/// Sets the status of a definition: its accepted names, its conditions, and the versions that stored objects can have.
/// `taken` are the accepted names of the other definitions in the group.
pub(crate) fn accept<'a>(definition: &mut Value, taken: impl IntoIterator<Item = &'a Value>) {
    let taken: Vec<Names> = taken.into_iter().map(Names::parse).collect();
    let wanted = Names::parse(&definition["spec"]["names"]);
    let conflict = conflict(&wanted, &taken);
    let accepted = match conflict {
        None => definition["spec"]["names"].clone(),
        // An established kind keeps the names that it has.
        Some(_) => match &definition["status"]["acceptedNames"] {
            names if names.is_object() => names.clone(),
            _ => json!({"plural": "", "kind": ""}),
        },
    };
    let was_established = is_established(definition);
    let (names, reason, message) = match &conflict {
        None => ("True", "NoConflicts", "no conflicts found".to_owned()),
        Some(name) => ("False", "NameConflict", format!("another kind of the group has the name {name:?}")),
    };
    let (established, why, explanation) = match conflict {
        Some(_) if !was_established => ("False", "NotAccepted", "not all names are accepted"),
        None if !was_established && !has_usable_bundle(definition) => {
            ("False", "InvalidCABundle", "the caBundle of the conversion webhook contains no certificate")
        }
        _ => ("True", "InitialNamesAccepted", "the names were accepted"),
    };
    let before = items(&definition["status"]["conditions"]).to_vec();
    let mut conditions = vec![
        condition("NamesAccepted", names, reason, &message, &before),
        condition("Established", established, why, explanation, &before),
    ];
    let is_other = |condition: &&Value| !["NamesAccepted", "Established"].contains(&text(condition, "/type"));
    conditions.extend(before.iter().filter(is_other).cloned());
    let mut versions = items(&definition["status"]["storedVersions"]).to_vec();
    let all = items(&definition["spec"]["versions"]).iter();
    let stored: Vec<Value> = all.filter(|version| version["storage"] == true).map(|v| v["name"].clone()).collect();
    versions.extend(stored.into_iter().filter(|name| !versions.contains(name)).collect::<Vec<_>>());
    definition["status"] = json!({"acceptedNames": accepted, "conditions": conditions, "storedVersions": versions});
}

/// Says in the conditions that the kind is being deleted with its objects.
pub(crate) fn terminate(definition: &mut Value) {
    let message = "the objects of the kind are being deleted";
    let terminating = condition("Terminating", "True", "InstanceDeletionInProgress", message, &[]);
    if let Some(conditions) = definition["status"]["conditions"].as_array_mut() {
        conditions.push(terminating);
    }
}

/// Whether clients can use the kind.
pub(crate) fn is_established(definition: &Value) -> bool {
    is_true(definition, "Established")
}

/// Whether the definition has got all its names.
pub(crate) fn has_names(definition: &Value) -> bool {
    is_true(definition, "NamesAccepted")
}

/// Whether the conversion webhook, if any, has no `caBundle` or one with a certificate.
pub(super) fn has_usable_bundle(definition: &Value) -> bool {
    ConversionWebhook::of(definition).is_none_or(|webhook| webhook.has_usable_bundle())
}

fn is_true(definition: &Value, kind: &str) -> bool {
    let mut conditions = items(&definition["status"]["conditions"]).iter();
    conditions.any(|condition| condition["type"] == kind && condition["status"] == "True")
}

/// The first name that another kind has.
fn conflict(wanted: &Names, taken: &[Names]) -> Option<String> {
    let resources: HashSet<&String> = taken.iter().flat_map(resources).collect();
    let kinds: HashSet<&String> = taken.iter().flat_map(|names| [&names.kind, &names.list]).collect();
    let resource = self::resources(wanted).find(|name| resources.contains(name));
    resource.or_else(|| [&wanted.kind, &wanted.list].into_iter().find(|name| kinds.contains(name))).cloned()
}

/// The names in paths and on command lines.
fn resources(names: &Names) -> impl Iterator<Item = &String> {
    [&names.plural, &names.singular].into_iter().chain(&names.short).filter(|name| !name.is_empty())
}

/// A condition. Its time changes only with its status.
fn condition(kind: &str, status: &str, reason: &str, message: &str, before: &[Value]) -> Value {
    let same = before.iter().find(|condition| condition["type"] == kind && condition["status"] == status);
    let since = same.map(|condition| condition["lastTransitionTime"].clone()).unwrap_or_else(|| now().into());
    json!({"type": kind, "status": status, "reason": reason, "message": message, "lastTransitionTime": since})
}

#[cfg(test)]
mod tests {
    use super::*;

    fn definition(plural: &str, kind: &str) -> Value {
        json!({"spec": {
            "group": "a.example",
            "names": {"plural": plural, "kind": kind, "listKind": format!("{kind}List")},
            "versions": [{"name": "v1", "storage": true}],
        }})
    }

    #[test]
    fn two_kinds_of_a_group_need_different_names() {
        let mut first = definition("hosts", "Host");
        accept(&mut first, []);
        assert!(is_established(&first));
        assert_eq!(first["status"]["storedVersions"], json!(["v1"]));
        for (mut other, expected) in [
            (definition("machines", "Host"), false),
            (definition("hosts", "Machine"), false),
            (definition("machines", "Machine"), true),
        ] {
            accept(&mut other, [&first["status"]["acceptedNames"]]);
            assert_eq!(is_established(&other), expected, "{other}");
        }
    }
}
