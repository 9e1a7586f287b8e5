//! Checks that the OpenAPI document is complete, is valid OpenAPI 3.1, and matches `doc/rest.md`.
#![allow(clippy::unwrap_used, clippy::expect_used)]

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde_json::Value;

use super::describe::method_name;
use super::markdown;
use crate::api::description::document;
use crate::modules::route_table;

/// If this variable is set, the tests write the reference instead of comparing it.
const UPDATE: &str = "MICROCLUSTER_WRITE_DOC";

#[test]
fn the_checked_in_reference_matches_the_code() {
    is_checked_in("../doc/rest.md", &markdown::reference(&document(&route_table(), &[])));
}

#[test]
fn every_route_for_clients_is_described_and_nothing_else() {
    let document = document(&route_table(), &[]);
    for route in route_table() {
        let is_for_clients = !route.path.starts_with("/core/internal") || route.path == "/core/internal/sql";
        let id = document["paths"][&*route.path][method_name(&route)]["operationId"].as_str();
        assert_eq!(id.is_some(), is_for_clients, "{}", route.path);
        assert_eq!(id, route.openapi.as_ref().map(|operation| &*operation.id), "a handler's name is used once");
    }
}

#[test]
fn every_operation_says_what_it_does_and_how_it_fails() {
    let document = document(&route_table(), &[]);
    let tags: Vec<_> = document["tags"].as_array().unwrap().iter().map(|tag| &tag["name"]).collect();
    for (place, operation) in operations(&document) {
        for key in ["operationId", "summary", "description"] {
            assert!(operation[key].as_str().is_some_and(|text| !text.is_empty()), "{place} has no {key}");
        }
        assert!(!operation["summary"].as_str().unwrap().ends_with('.'), "{place}");
        assert!(operation["description"].as_str().unwrap().ends_with('.'), "{place}");
        assert!(tags.contains(&&operation["tags"][0]), "{place} has an unknown tag");
        let responses = operation["responses"].as_object().unwrap();
        assert!(responses.contains_key("200") && responses.contains_key("default"), "{place}");
        for (code, response) in responses {
            let code: u16 = if code == "default" { 500 } else { code.parse().unwrap() };
            assert!(code == 200 || (400..600).contains(&code), "{place}");
            assert!(response["description"].as_str().is_some_and(|text| text.ends_with('.')), "{place}: {code}");
            let content = response["content"].as_object().unwrap();
            assert!(content.values().all(|of_type| of_type["schema"].is_object()) && !content.is_empty(), "{place}");
            assert!(code == 200 || content.contains_key("application/json"), "{place}: {code}");
        }
    }
}

#[test]
fn the_document_follows_the_rules_of_openapi() {
    check_rules(&document(&route_table(), &[]));
}

/// The rules of the specification that a document can break.
pub(crate) fn check_rules(document: &Value) {
    assert_eq!(document["openapi"], "3.1.0");
    for key in ["title", "version"] {
        assert!(document["info"][key].is_string());
    }
    let mut ids = BTreeSet::new();
    for (place, operation) in operations(document) {
        assert!(ids.insert(operation["operationId"].as_str().unwrap()), "{place}: its id is used twice");
        let path = place.split_once(' ').unwrap().1;
        assert!(path.starts_with('/'), "{place}");
        let parts = path.split(['{', '}']).skip(1).step_by(2);
        let in_path: BTreeSet<_> = parts.collect();
        let mut named = BTreeSet::new();
        let mut seen = BTreeSet::new();
        for parameter in operation["parameters"].as_array().into_iter().flatten() {
            let (name, kind) = (parameter["name"].as_str().unwrap(), parameter["in"].as_str().unwrap());
            assert!(seen.insert((name, kind)), "{place}: {name} is there twice");
            assert!(parameter["schema"].is_object(), "{place}: {name}");
            match kind {
                "path" => {
                    assert_eq!(parameter["required"], true, "{place}: {name}");
                    named.insert(name);
                }
                "query" => assert!(parameter["description"].is_string(), "{place}: {name}"),
                other => panic!("{place}: {name} is in {other}"),
            }
        }
        assert_eq!(in_path, named, "{place}");
        for scheme in operation["security"].as_array().unwrap().iter().flat_map(|one| one.as_object().unwrap().keys()) {
            assert!(document["components"]["securitySchemes"][scheme].is_object(), "{place}: {scheme}");
        }
        if let Some(body) = operation.get("requestBody") {
            assert!(!place.starts_with("get ") && !place.starts_with("delete "), "{place} has a body");
            assert!(body["content"]["application/json"]["schema"].is_object(), "{place}");
        }
    }
    let allowed = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    for (name, schema) in document["components"]["schemas"].as_object().unwrap() {
        assert!(name.chars().all(allowed), "{name}");
        let about = schema["description"].as_str();
        assert!(about.is_some_and(|text| !text.is_empty()), "{name} has no description");
        assert!(about.is_some_and(|text| !text.contains("```")), "{name} is described with code in Rust");
        for (field, of_field) in schema["properties"].as_object().into_iter().flatten() {
            assert!(of_field["description"].is_string(), "{name}.{field} has no description");
        }
    }
}

#[test]
fn every_reference_has_a_schema_and_every_schema_is_used() {
    check_references(&document(&route_table(), &[]));
}

pub(crate) fn check_references(document: &Value) {
    let mut used = BTreeSet::new();
    references(document, &mut |reference| {
        let pointer = reference.strip_prefix('#').unwrap_or_else(|| panic!("{reference} leads out of the document"));
        assert!(document.pointer(pointer).is_some(), "{reference} leads nowhere");
        used.insert(pointer.rsplit('/').next().unwrap().to_owned());
    });
    let all: BTreeSet<_> = document["components"]["schemas"].as_object().unwrap().keys().cloned().collect();
    assert_eq!(used, all);
}

#[test]
fn a_schema_is_the_same_in_requests_and_in_responses() {
    // The second form of a type gets a number.
    let document = document(&route_table(), &[]);
    let mut names = document["components"]["schemas"].as_object().unwrap().keys();
    assert_eq!(names.find(|name| name.ends_with(char::is_numeric)), None);
}

#[test]
fn errors_include_those_before_the_handler() {
    let document = document(&route_table(), &[]);
    // Their handlers reject a token or an invitation.
    let rejecting = ["post /core/control", "post /core/1.0/users/accept"];
    for (place, operation) in operations(&document) {
        let has = |code: &str| operation["responses"].get(code).is_some();
        let members_only = !operation["security"].as_array().unwrap().is_empty();
        assert_eq!(has("403"), members_only || rejecting.contains(&place.as_str()), "{place}");
        assert!(!operation.as_object().unwrap().contains_key("requestBody") || has("400") && has("413"), "{place}");
    }
}

fn operations(document: &Value) -> impl Iterator<Item = (String, &Value)> {
    let paths: BTreeMap<_, _> = document["paths"].as_object().unwrap().iter().collect();
    paths.into_iter().flat_map(|(path, methods)| {
        methods.as_object().unwrap().iter().map(move |(method, operation)| (format!("{method} {path}"), operation))
    })
}

fn references(value: &Value, each: &mut impl FnMut(&str)) {
    match value {
        Value::Object(fields) => {
            for (key, field) in fields {
                match field.as_str() {
                    Some(reference) if key == "$ref" => each(reference),
                    _ => references(field, each),
                }
            }
        }
        Value::Array(items) => items.iter().for_each(|item| references(item, each)),
        _ => {}
    }
}

fn is_checked_in(name: &str, made: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(name);
    if std::env::var_os(UPDATE).is_some() {
        return std::fs::write(&path, made).unwrap();
    }
    let checked_in = std::fs::read_to_string(&path).unwrap_or_default();
    let lines = checked_in.lines().zip(made.lines()).enumerate();
    let differs = lines.filter(|(_, (old, new))| old != new).map(|(number, (old, new))| (number + 1, old, new)).next();
    assert!(
        checked_in == made,
        "{name} differs from the code: {differs:?}; regenerate it with {UPDATE}=1 cargo test --workspace --lib \
         openapi, and check what has changed"
    );
}
