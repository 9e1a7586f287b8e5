//! Renders the OpenAPI document as Markdown for `doc/rest.md`.

use std::fmt::Write;

use serde_json::{Map, Value};

use super::common_causes;

const SCOPE: &str = "\
    This page covers all routes under `/core/1.0` and `/core/control`. Of `/core/internal`, it covers only \
    `/core/internal/sql`, which clients use. The other internal routes carry calls between members, such as Raft, the \
    admission of joiners, heartbeats and hooks, and the sessions of `microctl sql`. \
    [Concepts](concepts.md#the-core-api) explains the three prefixes.";

/// Each status and cause that the reference states once, with the routes that have it.
const COMMON_STATUSES: [(&str, &str, &str); 12] = [
    ("400", common_causes::INVALID_BODY, "with a body"),
    ("400", common_causes::INVALID_NAME, "with a name in the path"),
    ("400", common_causes::INVALID_TARGET, "with `target`"),
    ("401", common_causes::INVALID_TOKEN, "that admit users"),
    ("403", common_causes::NOT_ADMITTED, "that are not open to everyone"),
    ("404", common_causes::UNKNOWN_TARGET, "with `target`"),
    ("408", common_causes::SLOW_BODY, "with a body"),
    ("500", common_causes::INTERNAL, "all"),
    ("503", common_causes::NOT_SERVING, "that need the cluster"),
    ("503", common_causes::UNREACHABLE_TARGET, "with `target`"),
    ("504", common_causes::TIMED_OUT, "other than `GET`"),
    ("504", common_causes::CONNECTION_LOST, "with `target`, or that the leader handles"),
];

/// The whole reference.
pub(super) fn reference(document: &Value) -> String {
    let mut out = String::from("# REST API\n\n<!-- Generated from the code by a test. Do not edit. -->\n\n");
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    line(&mut out, &text(&document["info"]["description"]));
    line(&mut out, SCOPE);
    line(&mut out, "Every daemon serves this reference as OpenAPI 3.1 at `/core/1.0/openapi.json`.");
    describe_common_statuses(&mut out);
    for tag in document["tags"].as_array().into_iter().flatten() {
        line(&mut out, &format!("## {}", capital(&text(&tag["name"]))));
        line(&mut out, &text(&tag["description"]));
        for (path, methods) in object(&document["paths"]) {
            for (method, operation) in object(methods) {
                if operation["tags"][0] == tag["name"] {
                    describe(&mut out, path, method, operation);
                }
            }
        }
    }
    line(&mut out, "## Types");
    for (name, schema) in object(&document["components"]["schemas"]) {
        line(&mut out, &format!("### {name}"));
        describe_type(&mut out, schema);
    }
    out.truncate(out.trim_end().len());
    out.push('\n');
    out
}

fn describe_common_statuses(out: &mut String) {
    line(out, "## Common statuses");
    line(out, "These errors apply to many routes. The table of a route lists only its further ones.");
    let _ = writeln!(out, "| status | routes | cause |\n|---|---|---|");
    for (code, cause, routes) in COMMON_STATUSES {
        let _ = writeln!(out, "| {code} | {routes} | {cause} |");
    }
    out.push('\n');
}

fn describe(out: &mut String, path: &str, method: &str, operation: &Value) {
    let text = |key: &str| operation[key].as_str().unwrap_or_default();
    line(out, &format!("### {} `{path}`", method.to_uppercase()));
    line(out, &format!("**{}.** {} (`{}`)", text("summary"), text("description"), text("operationId")));
    for parameter in operation["parameters"].as_array().into_iter().flatten() {
        let (name, place) = (parameter["name"].as_str().unwrap_or_default(), &parameter["in"]);
        let about = parameter["description"].as_str().map_or_else(|| type_text(&parameter["schema"]), str::to_owned);
        let _ = writeln!(out, "- `{name}` in the {}: {about}", place.as_str().unwrap_or_default());
    }
    let content = |value: &Value| value["content"]["application/json"]["schema"].clone();
    if let Some(body) = operation.get("requestBody") {
        let _ = writeln!(out, "- Body: {}", type_text(&content(body)));
    }
    let success = &operation["responses"]["200"];
    let reply = match content(success)["allOf"][1]["properties"].get("metadata") {
        Some(metadata) => type_text(metadata),
        None => success["description"].as_str().unwrap_or_default().to_owned(),
    };
    let _ = writeln!(out, "- Response: {reply}\n");
    let errors = object(&operation["responses"]).filter(|(code, _)| !matches!(code.as_str(), "200" | "default"));
    let errors = errors.map(|(code, response)| (code, own_causes(code, response)));
    let mut errors = errors.filter(|(_, causes)| !causes.is_empty()).peekable();
    if errors.peek().is_some() {
        let _ = writeln!(out, "| status | cause |\n|---|---|");
        for (code, causes) in errors {
            let _ = writeln!(out, "| {code} | {causes} |");
        }
        out.push('\n');
    }
}

/// The description of an error response, without the common causes of its status.
fn own_causes(code: &str, response: &Value) -> String {
    let mut causes = response["description"].as_str().unwrap_or_default().to_owned();
    for (_, cause, _) in COMMON_STATUSES.iter().filter(|(common_code, _, _)| *common_code == code) {
        causes = causes.replace(*cause, "");
    }
    causes.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn describe_type(out: &mut String, schema: &Value) {
    if let Some(description) = schema["description"].as_str() {
        line(out, &description.replace('\n', " "));
    }
    if let Some(variants) = schema["oneOf"].as_array().filter(|all| all.iter().all(|one| one.get("const").is_some())) {
        for variant in variants {
            let _ = writeln!(out, "- `{}`: {}", variant["const"], variant["description"].as_str().unwrap_or_default());
        }
        out.push('\n');
    }
    let required = schema["required"].as_array();
    let mut fields = object(&schema["properties"]).peekable();
    if fields.peek().is_some() {
        let _ = writeln!(out, "| field | type | description |\n|---|---|---|");
        for (name, field) in fields {
            let always = required.is_some_and(|names| names.iter().any(|required| required == name));
            let about = field["description"].as_str().unwrap_or_default().replace('\n', " ");
            let optional = if always { "" } else { ", optional" };
            let _ = writeln!(out, "| `{name}` | {}{optional} | {about} |", type_text(field));
        }
        out.push('\n');
    }
}

/// A schema in a few words.
fn type_text(schema: &Value) -> String {
    let joined = |all: &Value, word: &str| {
        let words: Vec<_> = all.as_array().into_iter().flatten().map(type_text).collect();
        words.join(word)
    };
    if let Some(reference) = schema["$ref"].as_str() {
        let name = reference.rsplit('/').next().unwrap_or_default();
        return format!("[{name}](#{})", name.to_lowercase());
    }
    if let Some(only) = schema.get("const") {
        return if only == "" { "empty".into() } else { format!("`{only}`") };
    }
    if schema["anyOf"].is_array() {
        return joined(&schema["anyOf"], " or ");
    }
    if schema["allOf"].is_array() {
        return joined(&schema["allOf"], " with the fields of ");
    }
    match &schema["type"] {
        Value::String(kind) => kind_text(kind, schema),
        Value::Array(kinds) => {
            let words: Vec<_> = kinds.iter().filter_map(Value::as_str).map(|kind| kind_text(kind, schema)).collect();
            words.join(" or ")
        }
        _ => "anything".into(),
    }
}

/// A type that a schema allows, with the type of its items.
fn kind_text(kind: &str, schema: &Value) -> String {
    match kind {
        "array" => format!("list of {}", type_text(&schema["items"])),
        "object" => match schema.get("additionalProperties") {
            Some(values) if !values.is_boolean() => format!("map of name to {}", type_text(values)),
            _ => "object".into(),
        },
        kind => kind.to_owned(),
    }
}

fn object(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flat_map(Map::iter)
}

fn line(out: &mut String, text: &str) {
    out.push_str(text);
    out.push_str("\n\n");
}

fn capital(word: &str) -> String {
    let (first, rest) = word.split_at(word.len().min(1));
    first.to_uppercase() + rest
}
