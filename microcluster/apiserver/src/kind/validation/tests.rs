//! Tests of the tables and of ratcheting. `tests/contract/mutants.rs` compares the verdicts with Kubernetes.

use std::collections::HashSet;

use serde_json::{Value, json};

use super::compile::compile;
use super::table::{TABLES, blocks};
use super::{check_update, check_values};
use crate::FieldError;
use crate::wire::field_error::ERRORS_MAX;
use crate::wire::request::parse_yaml;
use crate::wire::types::Type;

fn pod_type() -> &'static Type {
    Type::find("v1", "Pod").unwrap()
}

fn pod(containers: Value) -> Value {
    json!({"metadata": {"name": "p"}, "spec": {"containers": containers}})
}

fn container(name: &str, port: &str) -> Value {
    json!({"name": name, "image": "web:1", "ports": [{"name": port, "containerPort": 80}]})
}

fn fields(errors: Vec<FieldError>) -> Vec<String> {
    errors.into_iter().map(|error| error.field).collect()
}

#[test]
fn all_entries_compile() {
    let (mut keys, mut errors) = (HashSet::new(), Vec::new());
    for (key, block) in TABLES.into_iter().flat_map(blocks) {
        assert!(keys.insert(key), "{key:?} is there twice");
        match parse_yaml(block.text.as_bytes()) {
            Ok(document) => errors.extend(document.repeated.into_iter().map(|path| format!("{key:?}: {path}"))),
            Err(failure) => errors.push(format!("{key:?}: {failure}")),
        }
        if !key.api_version.is_empty() {
            let of = Type::find(key.api_version, key.name).unwrap_or_else(|| panic!("no type {key:?}"));
            errors.extend(compile(of, block.source(), key.is_update).err().map(|error| format!("{key:?}: {error}")));
        }
    }
    assert!(errors.is_empty(), "{}", errors.join("\n"));
}

#[test]
fn mistakes_in_a_table_do_not_compile() {
    for source in [
        json!({"spec.hostnaem": "required"}),
        json!({"spec.hostname": "requierd"}),
        json!({"spec.hostname": {"requierd": true}}),
        json!({"spec.hostname": "immutable"}),
        json!({"spec.volumes": {"unique": ["naem"]}}),
        json!({"spec": {"rule": "has(value.hostnaem)"}}),
    ] {
        assert!(compile(pod_type(), &source, false).is_err(), "{source}");
    }
}

#[test]
fn an_error_names_the_field_and_the_value() {
    let errors = check_values(pod_type(), &pod(json!([container("a", "x"), container("a", "8080")])), None);
    let texts: Vec<String> = errors.iter().map(ToString::to_string).collect();
    assert_eq!(texts[0], r#"spec.containers[1].name: Duplicate value: "a""#);
    assert!(texts[1].starts_with(r#"spec.containers[1].ports[0].name: Invalid value: "8080": must be"#), "{texts:?}");
    assert_eq!(texts.len(), 2);
}

#[test]
fn an_update_may_keep_stored_mistakes_but_not_add_any() {
    let old = pod(json!([container("a", "BAD")]));
    let update = |containers| fields(check_values(pod_type(), &pod(containers), Some(&old)));
    assert_eq!(fields(check_values(pod_type(), &old, None)), ["spec.containers[0].ports[0].name"]);
    assert_eq!(update(json!([container("renamed", "BAD")])), [""; 0]);
    assert_eq!(update(json!([container("first", "ok"), container("a", "BAD")])), [""; 0]);
    assert_eq!(update(json!([container("a", "WORSE")])), ["spec.containers[0].ports[0].name"]);
    assert_eq!(update(json!([container("a", "BAD"), container("b", "BAD")])), ["spec.containers[1].ports[0].name"]);
}

#[test]
fn an_update_may_keep_a_mistake_between_fields() {
    let with = |limit: &str, image: &str| {
        let resources = json!({"requests": {"cpu": "2"}, "limits": {"cpu": limit}});
        pod(json!([{"name": "a", "image": image, "resources": resources}]))
    };
    assert_eq!(check_values(pod_type(), &with("1", "web:2"), Some(&with("1", "web:1"))), []);
    let errors = check_values(pod_type(), &with("1", "web:1"), Some(&with("2", "web:1")));
    assert_eq!(fields(errors), ["spec.containers[0].resources.requests[cpu]"]);
}

#[test]
fn only_a_gated_pod_can_get_a_node_selector() {
    let mut old = pod(json!([container("a", "x")]));
    let mut new = old.clone();
    new["spec"]["nodeSelector"] = json!({"pool": "a"});
    new["spec"]["affinity"] = json!({"nodeAffinity": {}});
    assert_eq!(fields(check_update(pod_type(), "", &new, &old)), ["spec"]);
    old["spec"]["schedulingGates"] = json!([{"name": "queue"}]);
    assert_eq!(check_update(pod_type(), "", &new, &old), []);
    old["spec"]["nodeSelector"] = json!({"pool": "b"});
    assert_eq!(fields(check_update(pod_type(), "", &new, &old)), ["spec.nodeSelector"]);
}

#[test]
fn the_number_of_errors_is_limited() {
    assert_eq!(check_values(pod_type(), &pod(vec![json!({}); 1000].into()), None).len(), ERRORS_MAX);
}
