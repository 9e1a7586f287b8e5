//! Applies defaults to CRDs, and validates the constraints that the CRD schema cannot express.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::{Builtin, Kind, Names};
use crate::kind::conversion::ConversionWebhook;
use crate::wire::name_syntax::{
    DNS_1035_LABEL, MIXED_CASE, dns_name_fault, is_dns_1035_label, is_dns_label, reject, supported_values,
};
use crate::wire::object::{items, map, text};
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

/// What is wrong with a complete definition, whose types are right. `is_own` says that it is the application's.
pub(crate) fn check(definition: &Value, old: Option<&Value>, builtin: Builtin, is_own: bool) -> Vec<FieldError> {
    // Earlier releases accepted a leading digit and any category. Stored CRDs and applications have to keep working.
    let is_strict = old.is_none() && !is_own;
    let is_label: fn(&str) -> bool = if is_strict { is_dns_1035_label } else { is_dns_label };
    let mut errors = Vec::new();
    let mut report = |field: &str, cause: Cause, detail: &str| {
        let pointer = format!("/{}", field.replace(['.', '['], "/").replace(']', ""));
        let value = definition.pointer(&pointer).filter(|value| !value.is_array());
        errors.push(reject(field, cause, value, detail));
    };
    let spec = &definition["spec"];
    let (group, names) = (text(spec, "/group"), Names::parse(&spec["names"]));
    if text(definition, "/metadata/name") != format!("{}.{group}", names.plural) {
        report("metadata.name", Cause::Invalid, r#"must be spec.names.plural+"."+spec.group"#);
    }
    if old.is_none() && builtin.has(text(definition, "/metadata/name")) {
        report("metadata.name", Cause::Forbidden, "conflicts with a built-in kind");
    }
    let lacks_dot = (!group.contains('.')).then_some("should be a domain with at least one dot");
    if let Some(fault) = dns_name_fault(group).or(lacks_dot) {
        report("spec.group", Cause::Invalid, fault);
    }
    for (field, name) in [("plural", &names.plural), ("singular", &names.singular)] {
        if !is_label(name) {
            report(&format!("spec.names.{field}"), Cause::Invalid, DNS_1035_LABEL);
        }
    }
    for (field, name) in [("kind", &names.kind), ("listKind", &names.list)] {
        if !is_label(&name.to_lowercase()) {
            report(&format!("spec.names.{field}"), Cause::Invalid, &format!("{MIXED_CASE}{DNS_1035_LABEL}"));
        }
    }
    if names.kind == names.list {
        report("spec.names.listKind", Cause::Invalid, "kind and listKind may not be the same");
    }
    for (index, _) in names.short.iter().enumerate().filter(|(_, short)| !is_label(short)) {
        report(&format!("spec.names.shortNames[{index}]"), Cause::Invalid, DNS_1035_LABEL);
    }
    for (index, _) in names.categories.iter().enumerate().filter(|(_, category)| is_strict && !is_label(category)) {
        report(&format!("spec.names.categories[{index}]"), Cause::Invalid, DNS_1035_LABEL);
    }
    if spec["preserveUnknownFields"] == true {
        let detail = "cannot set to true, set x-kubernetes-preserve-unknown-fields to true in spec.versions[*].schema \
                      instead";
        report("spec.preserveUnknownFields", Cause::Invalid, detail);
    }
    match text(spec, "/conversion/strategy") {
        "None" if !spec["conversion"]["webhook"].is_null() => {
            let detail = "should not be set when strategy is not set to Webhook";
            report("spec.conversion.webhook", Cause::Forbidden, detail);
        }
        "None" | "Webhook" => {}
        _ => report("spec.conversion.strategy", Cause::NotSupported, &supported_values(["None", "Webhook"])),
    }
    check_versions(items(&spec["versions"]), is_label, &mut report);
    // A version that an update drops, although objects can still be stored in it.
    let versions = |definition: &Value| -> BTreeSet<String> {
        items(&definition["spec"]["versions"]).iter().map(|version| text(version, "/name").to_owned()).collect()
    };
    let (before, after) = (old.map(versions).unwrap_or_default(), versions(definition));
    let stored = items(&definition["status"]["storedVersions"]).iter();
    for version in stored.filter_map(Value::as_str).filter(|name| before.contains(*name) && !after.contains(*name)) {
        let message = format!(
            "must include {version}, because objects may be stored in it: rewrite them all, and remove it from \
             status.storedVersions first"
        );
        report("spec.versions", Cause::Invalid, &message);
    }
    if let Some(old) = old.filter(|old| super::name_conflicts::is_established(old)) {
        if super::name_conflicts::has_usable_bundle(old) && !super::name_conflicts::has_usable_bundle(definition) {
            let message = "unable to load root certificates: it must contain a PEM certificate";
            report("spec.conversion.webhookClientConfig.caBundle", Cause::Invalid, message);
        }
        for field in ["scope", "names.kind"] {
            let pointer = format!("/spec/{}", field.replace('.', "/"));
            if definition.pointer(&pointer) != old.pointer(&pointer) {
                report(&format!("spec.{field}"), Cause::Invalid, "field is immutable");
            }
        }
    }
    if let Some(webhook) = ConversionWebhook::of(definition) {
        errors.extend(webhook.errors());
    }
    // An earlier release may have taken schemas that this one rejects. Their definition can still lose a finalizer.
    let is_unchanged = old.is_some_and(|old| old["spec"]["versions"] == spec["versions"]);
    if let Err(found) = if is_unchanged { Kind::parse_stored(definition) } else { Kind::parse(definition) } {
        errors.extend(found);
    }
    errors
}

fn check_versions(versions: &[Value], is_label: fn(&str) -> bool, report: &mut impl FnMut(&str, Cause, &str)) {
    if versions.iter().filter(|version| version["storage"] == true).count() != 1 {
        report("spec.versions", Cause::Invalid, "must have exactly one version marked as storage version");
    }
    let mut names = BTreeSet::new();
    for (index, version) in versions.iter().enumerate() {
        let (name, field) = (text(version, "/name"), format!("spec.versions[{index}].name"));
        if !is_label(name) {
            report(&field, Cause::Invalid, DNS_1035_LABEL);
        }
        if !names.insert(name) {
            report("spec.versions", Cause::Invalid, "must contain unique version names");
        }
    }
}

#[cfg(test)]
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
        assert!(check(&definition, None, Builtin::default(), false)[0].message.contains("exceeds budget"));
        assert_eq!(check(&definition, Some(&definition), Builtin::default(), false), []);
        let kind = Kind::parse_stored(&definition).unwrap();
        let errors = |list: [u8; 2]| kind.versions[0].validate(&json!({"list": list}), None).len();
        assert_eq!([errors([1, 1]), errors([1, 2])], [0, 1]);
    }

    #[test]
    fn only_stored_crds_and_those_of_the_application_may_have_a_leading_digit() {
        let schema = json!({"openAPIV3Schema": {"type": "object"}});
        let mut definition = json!({"metadata": {"name": "3ds.a.example"}, "spec": {
            "group": "a.example", "scope": "Cluster",
            "names": {"plural": "3ds", "kind": "3D", "shortNames": ["3"], "categories": ["3"]},
            "versions": [{"name": "1", "served": true, "storage": true, "schema": schema}],
        }});
        complete(&mut definition);
        // The plural, the singular, both kinds, the short name, the category and the version.
        assert_eq!(check(&definition, None, Builtin::default(), false).len(), 7);
        assert_eq!(check(&definition, Some(&definition), Builtin::default(), false), []);
        assert_eq!(check(&definition, None, Builtin::default(), true), []);
    }
}
