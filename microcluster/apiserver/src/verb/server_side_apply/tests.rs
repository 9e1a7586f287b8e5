//! Tests of server-side apply: merging, field ownership and conflicts.

use std::sync::Arc;

use proptest::collection::{btree_map, btree_set, vec};
use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;
use crate::kind::crd::Kind;
use crate::wire::object::copy;

/// A kind with one field of each structure, in two versions.
fn served() -> Served {
    let texts = json!({"type": "object", "additionalProperties": {"type": "string"}});
    let part = json!({"type": "object", "required": ["name"], "properties": {
        "name": {"type": "string"}, "size": {"type": "integer"}, "note": {"type": "string"},
    }});
    let spec = json!({"type": "object", "properties": {
        "colour": {"type": "string"},
        "settings": texts,
        "tags": {"type": "array", "items": {"type": "string"}, "x-kubernetes-list-type": "set"},
        "parts": {
            "type": "array", "items": part, "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"],
        },
        "order": {"type": "array", "items": {"type": "string"}},
        "whole": {"type": "object", "additionalProperties": {"type": "string"}, "x-kubernetes-map-type": "atomic"},
        "free": {"type": "object", "x-kubernetes-preserve-unknown-fields": true},
    }});
    let status = json!({"type": "object", "properties": {"phase": {"type": "string"}}});
    let mut old = spec.clone();
    old["properties"]["parts"] = json!({"type": "array", "items": part});
    let version = |name: &str, spec: Value| {
        let schema = json!({"openAPIV3Schema": {"type": "object", "properties": {"spec": spec, "status": status}}});
        let parts = json!({"status": {}});
        json!({"name": name, "served": true, "storage": name == "v2", "schema": schema, "subresources": parts})
    };
    let definition = json!({
        "metadata": {"name": "things.example"},
        "spec": {
            "group": "example", "scope": "Cluster", "names": {"plural": "things", "kind": "Thing"},
            "versions": [version("v1", old), version("v2", spec)],
        },
    });
    Served::new(Arc::new(Kind::parse(&definition).unwrap()), "v2").unwrap()
}

fn thing(spec: Value) -> Value {
    json!({"apiVersion": "example/v2", "kind": "Thing", "metadata": {"name": "a"}, "spec": spec})
}

fn writer(manager: &str) -> Writer<'_> {
    Writer { manager, subresource: "" }
}

/// The configurations that a manager can apply if it alone uses these names.
fn config(names: &'static [&'static str]) -> impl Strategy<Value = Value> {
    let name = || proptest::sample::select(names);
    let settings = btree_map(name(), "[xy]", 0..3);
    let parts = btree_map(name(), proptest::option::of(0..3), 0..4).prop_map(|parts| {
        let part = |(name, size)| match size {
            Some(size) => json!({"name": name, "size": size}),
            None => json!({"name": name}),
        };
        parts.into_iter().map(part).collect::<Vec<Value>>()
    });
    let free = btree_map(name(), btree_map(name(), 0..3, 1..3), 0..3);
    (settings, btree_set(name(), 0..4), parts, free).prop_map(|(settings, tags, parts, free)| {
        let all = json!({"settings": settings, "tags": tags, "parts": parts, "free": free});
        // An empty list names no field.
        let named = all.as_object().unwrap().iter().filter(|(_, value)| *value != &json!([]) && *value != &json!({}));
        thing(named.map(|(name, value)| (name.clone(), value.clone())).collect::<serde_json::Map<_, _>>().into())
    })
}

fn without_managers(object: &Value) -> Value {
    let mut object = object.clone();
    object::metadata(&mut object).remove("managedFields");
    object
}

/// The fields of a manager, as `FieldsV1`.
fn owned(object: &Value, manager: &str) -> Value {
    let mut entries = object["metadata"]["managedFields"].as_array().into_iter().flatten();
    entries.find(|entry| entry["manager"] == manager).map_or(Value::Null, |entry| entry["fieldsV1"].clone())
}

fn apply_all<'a>(configs: impl IntoIterator<Item = (&'a str, &'a Value)>) -> Value {
    let served = served();
    configs
        .into_iter()
        .fold(json!({}), |object, (manager, config)| apply(&served, writer(manager), false, &object, config).unwrap())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn the_same_configuration_changes_nothing(one in config(&["a", "b"]), other in config(&["x", "y"])) {
        let first = apply_all([("ann", &one), ("ben", &other)]);
        let again = apply(&served(), writer("ann"), false, &first, &one).unwrap();
        prop_assert_eq!(again, first);
    }

    #[test]
    fn the_last_configuration_counts(one in config(&["a", "b", "c"]), other in config(&["a", "b", "c"])) {
        let changed = apply_all([("ann", &one), ("ann", &other)]);
        prop_assert_eq!(&changed["spec"], &other["spec"]);
        prop_assert_eq!(owned(&changed, "ann"), owned(&apply_all([("ann", &other)]), "ann"));
    }

    #[test]
    fn managers_of_different_fields_do_not_meet(
        one in config(&["a", "b"]),
        changed in config(&["a", "b"]),
        other in config(&["x", "y"]),
    ) {
        let both = apply_all([("ann", &one), ("ben", &other), ("ann", &changed)]);
        prop_assert_eq!(owned(&both, "ben"), owned(&apply_all([("ben", &other)]), "ben"));
        let alone = apply(&served(), writer("ann"), false, &both, &thing(json!({}))).unwrap();
        prop_assert_eq!(&alone["spec"], &other["spec"]);
    }

    #[test]
    fn a_field_has_no_two_values(one in config(&["a", "b"]), other in config(&["a", "b"])) {
        let (served, present) = (served(), apply_all([("ann", &one)]));
        let forced = apply(&served, writer("ben"), true, &present, &other).unwrap();
        let is_free = apply(&served, writer("ben"), false, &present, &other).is_ok();
        // Ann owns everything that is still as she has applied it, so that nothing is lost for her.
        let ann_again = apply(&served, writer("ann"), false, &forced, &one);
        prop_assert_eq!(is_free, ann_again.is_ok());
        prop_assert_eq!(owned(&forced, "ben"), owned(&apply_all([("ben", &other)]), "ben"));
    }

    #[test]
    fn an_update_owns_what_it_changes(one in config(&["a", "b"]), other in config(&["a", "b"])) {
        let (served, present) = (served(), apply_all([("ann", &one)]));
        let mut updated = present.clone();
        copy("spec", &other, &mut updated);
        record(&served, writer("ben"), Some(&present), &mut updated);
        // Ben owns the new and changed fields, Ann the others. Without them, nothing is left of the object.
        let difference = compare(
            served.version().schema.shape(),
            Some(&without_managers(&present)),
            Some(&without_managers(&updated)),
        );
        let ben = Fields::parse(&owned(&updated, "ben")).unwrap_or_default();
        prop_assert_eq!(ben.paths(usize::MAX), difference.set.paths(usize::MAX));
        let ann = Fields::parse(&owned(&updated, "ann")).unwrap_or_default();
        prop_assert!(ann.common(&difference.set).is_empty() && ann.common(&difference.removed).is_empty());
    }

    #[test]
    fn merged_lists_keep_both_orders(
        present in vec(0..9, 0..7).prop_map(unique),
        applied in vec(0..9, 0..7).prop_map(unique),
    ) {
        let tags = |list: &[i32]| json!({"spec": {"tags": list}});
        let mut merged = tags(&present);
        merge::merge(served().version().schema.shape(), &mut merged, &tags(&applied));
        let merged: Vec<i32> = serde_json::from_value(merged["spec"]["tags"].clone()).unwrap();
        let only = |wanted: &dyn Fn(&i32) -> bool| merged.iter().copied().filter(|tag| wanted(tag)).collect::<Vec<_>>();
        prop_assert_eq!(only(&|tag| applied.contains(tag)), applied.clone());
        let others: Vec<i32> = present.iter().copied().filter(|tag| !applied.contains(tag)).collect();
        prop_assert_eq!(only(&|tag| !applied.contains(tag)), others);
    }
}

fn unique(list: Vec<i32>) -> Vec<i32> {
    let mut unique = Vec::new();
    list.into_iter().for_each(|tag| {
        if !unique.contains(&tag) {
            unique.push(tag)
        }
    });
    unique
}

#[test]
fn conflicts_name_the_field_and_its_manager() {
    let one = thing(json!({"parts": [{"name": "a", "size": 1}], "order": ["x"], "whole": {"k": "v"}, "tags": ["t"]}));
    let other = thing(json!({"parts": [{"name": "a", "size": 2}], "order": ["y"], "whole": {"l": "v"}, "tags": ["t"]}));
    let conflicts = apply(&served(), writer("ben"), false, &apply_all([("ann", &one)]), &other).unwrap_err().first(9);
    let paths: Vec<&str> = conflicts.iter().map(|conflict| conflict.path.as_str()).collect();
    assert_eq!(paths, [".spec.order", r#".spec.parts[name="a"].size"#, ".spec.whole"]);
    assert!(conflicts.iter().all(|conflict| conflict.manager == "\"ann\""));
}

#[test]
fn fields_without_a_record_belong_to_an_earlier_writer() {
    let mut present = thing(json!({"colour": "red", "settings": {"k": "v"}}));
    present["status"] = json!({"phase": "up"});
    let config = thing(json!({"colour": "blue"}));
    let conflicts = apply(&served(), writer("ann"), false, &present, &config).unwrap_err().first(9);
    assert_eq!(conflicts[0].manager, "\"before-first-apply\" using example/v2");
    let forced = apply(&served(), writer("ann"), true, &present, &config).unwrap();
    assert_eq!(forced["spec"], json!({"colour": "blue", "settings": {"k": "v"}}));
    // The status has other writers.
    assert_eq!(owned(&forced, "before-first-apply")["f:status"], Value::Null);
    // An update does not begin a record.
    let mut updated = thing(json!({"colour": "green"}));
    record(&served(), writer("ben"), Some(&present), &mut updated);
    assert_eq!(updated, thing(json!({"colour": "green"})));
}

#[test]
fn clients_can_send_the_record_and_begin_it_again() {
    let (served, present) = (served(), apply_all([("ann", &thing(json!({"colour": "red"})))]));
    let sent = |managers: Value| {
        let mut new = present.clone();
        object::metadata(&mut new).insert("managedFields".into(), managers);
        record(&served, writer("ben"), Some(&present), &mut new);
        new
    };
    for reset in [json!([]), json!([{}])] {
        assert_eq!(sent(reset), without_managers(&present));
    }
    for ignored in [json!(null), json!([{"manager": "x"}]), json!([{}, {}])] {
        assert_eq!(sent(ignored), present);
    }
    let mut other = present["metadata"]["managedFields"].clone();
    other[0]["manager"] = "cat".into();
    assert_eq!(owned(&sent(other), "cat"), json!({"f:spec": {"f:colour": {}}}));
}

#[test]
fn other_versions_see_the_same_change() {
    let (new, mut old) = (served(), thing(json!({"parts": [{"name": "a"}]})));
    let v1 = Served::new(new.kind.clone(), "v1").unwrap();
    old["apiVersion"] = "example/v1".into();
    // There, the list is one value.
    let present = apply(&v1, writer("ann"), false, &json!({}), &old).unwrap();
    assert_eq!(owned(&present, "ann"), json!({"f:spec": {"f:parts": {}}}));
    let config = thing(json!({"parts": [{"name": "b"}]}));
    let conflicts = apply(&new, writer("ben"), false, &present, &config).unwrap_err().first(9);
    assert_eq!(conflicts[0].path, ".spec.parts");
    // The same manager has one entry, whichever version it uses.
    let moved = apply(&new, writer("ann"), false, &present, &config).unwrap();
    assert_eq!(moved["metadata"]["managedFields"].as_array().map(Vec::len), Some(1));
}

#[test]
fn many_updates_become_one_entry() {
    let served = served();
    let mut object = apply_all([("ann", &thing(json!({"colour": "red"})))]);
    for number in 0..20 {
        let mut new = object.clone();
        new["spec"]["settings"][format!("k{number}")] = "v".into();
        record(&served, writer(&format!("m{number}")), Some(&object), &mut new);
        object = new;
    }
    let entries = object["metadata"]["managedFields"].as_array().unwrap();
    assert_eq!(entries.len(), 11);
    assert!(entries.iter().any(|entry| entry["manager"] == "ancient-changes"), "{entries:?}");
}

#[test]
fn a_deep_object_can_still_be_read() {
    let mut deep = json!(1);
    for _ in 0..120 {
        deep = json!({"k": deep});
    }
    let applied = apply_all([("ann", &thing(json!({"free": deep})))]);
    assert!(serde_json::from_str::<Value>(&applied.to_string()).is_ok());
}
