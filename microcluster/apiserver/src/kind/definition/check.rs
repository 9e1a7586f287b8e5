//! Applies defaults to CRDs, and validates the constraints that the CRD schema cannot express.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::{Builtin, Kind, Names};
use crate::kind::conversion::ConversionWebhook;
use crate::wire::object::{map, text};
use crate::wire::validation::{is_dns_label, is_dns_name};
use crate::{Cause, FieldError};

/// Sets what a definition may leave out.
pub(crate) fn complete(definition: &mut Value) {
    let spec = map(definition, "spec");
    if spec.get("conversion").is_none_or(Value::is_null) {
        spec.insert("conversion".into(), json!({"strategy": "None"}));
    }
    let Some(Value::Object(names)) = spec.get_mut("names") else { return };
    let Some(kind) = names.get("kind").and_then(Value::as_str).map(str::to_owned) else { return };
    for (field, default) in [("singular", kind.to_lowercase()), ("listKind", format!("{kind}List"))] {
        if names.get(field).and_then(Value::as_str).is_none_or(str::is_empty) {
            names.insert(field.into(), default.into());
        }
    }
}

/// What is wrong with a complete definition, whose types are right.
pub(crate) fn check(definition: &Value, old: Option<&Value>, builtin: Builtin) -> Vec<FieldError> {
    let mut errors = Vec::new();
    let mut refuse = |field: &str, cause: Cause, message: &str| {
        errors.push(FieldError { field: field.into(), cause, message: message.into() });
    };
    let spec = &definition["spec"];
    let (group, names) = (text(spec, "/group"), Names::parse(&spec["names"]));
    if text(definition, "/metadata/name") != format!("{}.{group}", names.plural) {
        refuse("metadata.name", Cause::Invalid, "must be spec.names.plural, a dot and spec.group");
    }
    if old.is_none() && builtin.has(text(definition, "/metadata/name")) {
        refuse("metadata.name", Cause::Forbidden, "conflicts with a built-in kind");
    }
    if !is_dns_name(group) || !group.contains('.') {
        refuse("spec.group", Cause::Invalid, "must be a domain of your own, such as shop.example");
    }
    for (field, name) in [("plural", &names.plural), ("singular", &names.singular)] {
        if !is_dns_label(name) {
            refuse(
                &format!("spec.names.{field}"),
                Cause::Invalid,
                "must consist of lowercase letters, digits and hyphens",
            );
        }
    }
    for (field, name) in [("kind", &names.kind), ("listKind", &names.list)] {
        if !is_dns_label(&name.to_lowercase()) {
            refuse(&format!("spec.names.{field}"), Cause::Invalid, "must consist of letters, digits and hyphens");
        }
    }
    if names.kind == names.list {
        refuse("spec.names.listKind", Cause::Invalid, "must differ from spec.names.kind");
    }
    for (index, short) in names.short.iter().enumerate().filter(|(_, short)| !is_dns_label(short)) {
        let message = format!("{short:?} must consist of lowercase letters, digits and hyphens");
        refuse(&format!("spec.names.shortNames[{index}]"), Cause::Invalid, &message);
    }
    if spec["preserveUnknownFields"] == true {
        let message = "must be false: use x-kubernetes-preserve-unknown-fields in the schema";
        refuse("spec.preserveUnknownFields", Cause::Invalid, message);
    }
    let webhook = &spec["conversion"]["webhook"];
    match text(spec, "/conversion/strategy") {
        "None" if webhook.is_null() => {}
        "None" => refuse("spec.conversion.webhook", Cause::Forbidden, "requires the strategy Webhook"),
        "Webhook" => {
            let faults = ConversionWebhook::of(definition).map(|webhook| webhook.errors().collect::<Vec<_>>());
            faults.into_iter().flatten().for_each(|fault| refuse(&fault.field, fault.cause, &fault.message));
        }
        _ => refuse("spec.conversion.strategy", Cause::NotSupported, "must be None or Webhook"),
    }
    check_versions(spec, &mut refuse);
    // A version that an update drops, although objects can still be stored in it.
    let versions = |definition: &Value| -> BTreeSet<String> {
        let versions = definition["spec"]["versions"].as_array().into_iter().flatten();
        versions.map(|version| text(version, "/name").to_owned()).collect()
    };
    let (before, after) = (old.map(versions).unwrap_or_default(), versions(definition));
    let stored = definition["status"]["storedVersions"].as_array().into_iter().flatten();
    for version in stored.filter_map(Value::as_str).filter(|name| before.contains(*name) && !after.contains(*name)) {
        let message = format!(
            "must include {version}, because objects may be stored in it: rewrite them all, and remove it from \
             status.storedVersions first"
        );
        refuse("spec.versions", Cause::Invalid, &message);
    }
    if let Some(old) = old.filter(|old| super::names::is_established(old)) {
        if super::names::has_usable_bundle(old) && !super::names::has_usable_bundle(definition) {
            let message = "unable to load root certificates: it must contain a PEM certificate";
            refuse("spec.conversion.webhookClientConfig.caBundle", Cause::Invalid, message);
        }
        for field in ["scope", "names.kind"] {
            let pointer = format!("/spec/{}", field.replace('.', "/"));
            if definition.pointer(&pointer) != old.pointer(&pointer) {
                refuse(&format!("spec.{field}"), Cause::Invalid, "field is immutable");
            }
        }
    }
    // An earlier release may have taken schemas that this one refuses. Their definition can still lose a finalizer.
    let is_unchanged = old.is_some_and(|old| old["spec"]["versions"] == spec["versions"]);
    if let Err(found) = if is_unchanged { Kind::parse_stored(definition) } else { Kind::parse(definition) } {
        errors.extend(found);
    }
    errors
}

fn check_versions(spec: &Value, refuse: &mut impl FnMut(&str, Cause, &str)) {
    let versions = spec["versions"].as_array().map(Vec::as_slice).unwrap_or_default();
    if versions.iter().filter(|version| version["storage"] == true).count() != 1 {
        refuse("spec.versions", Cause::Invalid, "exactly one version must have storage: true");
    }
    let mut names = BTreeSet::new();
    for (index, version) in versions.iter().enumerate() {
        let (name, field) = (text(version, "/name"), format!("spec.versions[{index}].name"));
        if !is_dns_label(name) {
            refuse(&field, Cause::Invalid, "must be lowercase letters, digits and hyphens, such as v1beta1");
        }
        if !names.insert(name) {
            refuse(&field, Cause::Duplicate, "another version has the same name");
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_definition_keeps_rules_that_cost_too_much_today() {
        let rules = json!([{"rule": "self.all(a, self.all(b, a == b))"}]);
        let list = json!({"type": "array", "items": {"type": "integer"}, "x-kubernetes-validations": rules});
        let schema = json!({"openAPIV3Schema": {"type": "object", "properties": {"list": list}}});
        let mut definition = json!({"metadata": {"name": "notes.a.example"}, "spec": {
            "group": "a.example", "scope": "Cluster", "names": {"plural": "notes", "kind": "Note"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
        }});
        complete(&mut definition);
        assert!(check(&definition, None, Builtin::default())[0].message.contains("exceeds budget"));
        assert_eq!(check(&definition, Some(&definition), Builtin::default()), []);
        let kind = Kind::parse_stored(&definition).unwrap();
        let errors = |list: [u8; 2]| kind.versions[0].validate(&json!({"list": list}), None).len();
        assert_eq!([errors([1, 1]), errors([1, 2])], [0, 1]);
    }
}
