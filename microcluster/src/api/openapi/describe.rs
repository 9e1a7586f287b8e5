//! Builds the OpenAPI description of one operation from its route and handler.

use std::collections::{BTreeMap, BTreeSet};

use http::Method;
use serde_json::{Map, Value, json};

use super::axum_types::BINARY;
use super::common_causes;
use super::schemas::Schemas;
use crate::api::rbac::Users;
use crate::api::route::openapi_operation::{OpenApiOperation, Success, Type};
use crate::api::route::{ListenerKind, Route, RouteAccess, Tracking};
use crate::state::Need;

/// Builds the OpenAPI object of an operation.
pub(super) fn describe(route: &Route, operation: &OpenApiOperation, id: &str, schemas: &mut Schemas) -> Value {
    let mut parameters = parameters(route, operation, schemas);
    let description = format!("{} {} {}", operation.details, over(route), callers(route));
    let responses = responses(route, operation, !parameters.is_empty(), schemas);
    let security = match (needs_certificate(route.access), &route.users) {
        (false, _) => json!([]),
        (true, Users::None) => json!([{ "member": [] }]),
        (true, Users::All | Users::In(_) | Users::WithSql) => {
            json!([{ "member": [] }, { "user": [] }, { "token": [] }])
        }
    };
    let mut described = json!({
        "operationId": id,
        "tags": [operation.tag],
        "summary": operation.summary,
        "description": description.trim_start(),
        "security": security,
        "responses": responses,
    });
    parameters.extend(route.placement.is_target().then(target));
    parameters.extend(route.tracking.has_records().then(idempotency_key));
    // Several extractors can read the same parameter.
    let mut seen = BTreeSet::new();
    parameters.retain(|parameter| seen.insert(format!("{} {}", parameter["in"], parameter["name"])));
    if !parameters.is_empty() {
        described["parameters"] = Value::Array(parameters);
    }
    if let Some(content) = request_content(route, operation, schemas) {
        described["requestBody"] = json!({ "required": !operation.is_body_optional, "content": content });
    }
    described
}

fn request_content(route: &Route, operation: &OpenApiOperation, schemas: &mut Schemas) -> Option<Value> {
    if let Some(body) = operation.body {
        return Some(json!({ "application/json": { "schema": schemas.request(body) } }));
    }
    // Other handlers take the whole request for its head.
    let has_body = !route.is_core() && matches!(route.method, Some(Method::POST | Method::PUT | Method::PATCH));
    (has_body && operation.has_raw_body).then(|| json!({ BINARY: binary() }))
}

fn binary() -> Value {
    json!({ "schema": { "type": "string", "format": "binary" } })
}

/// A response for every status.
fn responses(
    route: &Route,
    operation: &OpenApiOperation,
    has_parameters: bool,
    schemas: &mut Schemas,
) -> Map<String, Value> {
    let error = |description: &str| match route.errors {
        Some(_) => json!({ "description": description }),
        None => {
            let schema = json!({ "$ref": "#/components/schemas/ErrorEnvelope" });
            json!({ "description": description, "content": { "application/json": { "schema": schema } } })
        }
    };
    let mut responses = Map::new();
    for (code, reasons) in errors(route, operation, has_parameters) {
        responses.insert(code.to_string(), error(&reasons.join(" ")));
    }
    responses.insert("default".into(), error("Any other error."));
    let success = success(operation, schemas);
    if operation.sets_status && !route.is_core() {
        responses.insert("2XX".into(), success.clone());
        responses.insert("3XX".into(), json!({ "description": "A redirect, or not modified." }));
    }
    if operation.is_websocket {
        responses.insert("101".into(), json!({ "description": "The connection is now a WebSocket." }));
    }
    responses.insert("200".into(), success);
    if route.tracking.has_records() {
        responses.values_mut().for_each(|response| response["headers"] = outcome_headers());
    }
    responses
}

/// The method in lower case. Each described route has one.
pub(super) fn method_name(route: &Route) -> String {
    route.method.as_ref().map(|method| method.as_str().to_ascii_lowercase()).unwrap_or_default()
}

/// The parameters in the path and in the query, except `target`.
fn parameters(route: &Route, operation: &OpenApiOperation, schemas: &mut Schemas) -> Vec<Value> {
    let in_path = route.path.split(['{', '}']).skip(1).step_by(2).map(|name| {
        let schema = match name {
            "name" if route.is_core() => json!({ "$ref": "#/components/schemas/Name" }),
            "fingerprint" if route.is_core() => json!({ "$ref": "#/components/schemas/Fingerprint" }),
            _ => json!({ "type": "string" }),
        };
        json!({ "name": name.trim_start_matches('*'), "in": "path", "required": true, "schema": schema })
    });
    let of_types = operation.query.iter().flat_map(|query| fields_as_parameters(*query, schemas));
    let of_row = operation.parameters.iter().map(|parameter| {
        let schema = match parameter.is_flag {
            true => json!({ "type": "string", "enum": ["1", "true"] }),
            false => json!({ "type": "string" }),
        };
        json!({ "name": parameter.name, "in": "query", "description": parameter.description, "schema": schema })
    });
    in_path.chain(of_types).chain(of_row).collect()
}

/// The fields of an object as parameters in the query.
fn fields_as_parameters(query: Type, schemas: &mut Schemas) -> Vec<Value> {
    let object = schemas.request(query);
    let is_required = |name: &str| object["required"].as_array().is_some_and(|all| all.iter().any(|one| one == name));
    let fields = object["properties"].as_object().into_iter().flatten();
    let mut parameters: Vec<Value> = fields
        .map(|(name, schema)| {
            let mut parameter = json!({ "name": name, "in": "query", "required": is_required(name), "schema": schema });
            if let Some(description) = parameter["schema"].as_object_mut().and_then(|s| s.remove("description")) {
                parameter["description"] = description;
            }
            parameter
        })
        .collect();
    if let Some(others) = object.get("additionalProperties").filter(|others| others.is_object()) {
        let schema = json!({ "type": "object", "additionalProperties": others });
        let description = others["description"].as_str().unwrap_or("Any other parameters.");
        parameters.push(json!({ "name": "others", "in": "query", "description": description, "schema": schema }));
    }
    parameters
}

fn success(operation: &OpenApiOperation, schemas: &mut Schemas) -> Value {
    let (description, media_type, content) = match operation.success {
        Success::Any => return json!({ "description": "Done." }),
        Success::Enveloped(metadata) => {
            let result = json!({ "properties": { "metadata": schemas.response(metadata) }, "required": ["metadata"] });
            let schema = json!({ "allOf": [{ "$ref": "#/components/schemas/Envelope" }, result] });
            ("Done.", "application/json", json!({ "schema": schema }))
        }
        Success::Bare(body) => ("Done.", "application/json", json!({ "schema": schemas.response(body) })),
        Success::Events(event) => {
            let description = "Server-sent events. The `data` of each event has this type.";
            (description, "text/event-stream", json!({ "schema": schemas.response(event) }))
        }
        Success::Json(description) => (description, "application/json", json!({ "schema": { "type": "object" } })),
        Success::Text(media_type, description) => (description, media_type, json!({ "schema": { "type": "string" } })),
        // Some generators know no other media type for bytes.
        Success::File(media_type, description) => {
            return json!({ "description": description, "content": { media_type: binary(), BINARY: binary() } });
        }
    };
    let mut success = json!({ "description": description, "content": { media_type: content } });
    if let Some((media_type, json_type)) = operation.other_success {
        success["content"][media_type] = json!({ "schema": { "type": json_type } });
        if json_type == "array" {
            success["content"][media_type]["schema"]["items"] = json!({});
        }
    }
    success
}

fn target() -> Value {
    let schema = json!({ "$ref": "#/components/schemas/Name" });
    let description =
        "The member that should handle the request; other members forward it. Default: the receiving member.";
    json!({ "name": "target", "in": "query", "description": description, "schema": schema })
}

fn idempotency_key() -> Value {
    let schema = json!({ "type": "string", "minLength": 1, "maxLength": 255 });
    let description = "A unique string such as a UUID. A repetition of the request with the same key does not take \
                       effect again, and gets the first outcome. Only for authenticated callers.";
    json!({ "name": "Idempotency-Key", "in": "header", "description": description, "schema": schema })
}

fn outcome_headers() -> Value {
    let outcome = "Present if this response is the request's final outcome, which no repetition changes. `finished`: \
                   the handler's response. `finished-without-body`: it has finished, but its response was not stored. \
                   `interrupted`: it may have done any part of its work. `undone`: a restore has removed its write. \
                   `possibly-undone`: a restore may have removed it. Later versions may add values.";
    let header = |description: &str| json!({ "description": description, "schema": { "type": "string" } });
    json!({
        "Microcluster-Outcome": header(outcome),
        "Microcluster-Operation": header("With an outcome: the ID of the request's record."),
        "Microcluster-Executed-By": header("With an outcome: the member that has run the request."),
        "Idempotent-Replayed": header("`true` if the outcome is that of an earlier request with the same key."),
    })
}

/// The errors that follow from the route, and the operation's own.
fn errors(route: &Route, operation: &OpenApiOperation, has_parameters: bool) -> BTreeMap<u16, Vec<String>> {
    let mut errors: BTreeMap<u16, Vec<String>> = BTreeMap::new();
    let mut add = |code, reason: &str| errors.entry(code).or_default().push(reason.to_owned());
    if operation.body.is_some() {
        add(400, common_causes::INVALID_BODY);
        add(408, common_causes::SLOW_BODY);
        add(413, &format!("The body is larger than {} bytes.", route.body.bytes_max));
    }
    if route.is_core() && route.path.contains("{name}") {
        add(400, common_causes::INVALID_NAME);
    }
    if route.is_core() && route.path.contains("{fingerprint}") {
        add(400, "The fingerprint in the path is invalid.");
    }
    if route.placement.is_target() {
        add(400, common_causes::INVALID_TARGET);
        add(404, common_causes::UNKNOWN_TARGET);
        add(503, common_causes::UNREACHABLE_TARGET);
    }
    if route.placement.is_leader() {
        add(503, "The cluster has no leader, or the leader is unreachable.");
    }
    if route.placement.may_forward() {
        add(504, common_causes::CONNECTION_LOST);
    }
    if needs_certificate(route.access) {
        add(403, common_causes::NOT_ADMITTED);
        if route.users != Users::None {
            add(401, common_causes::INVALID_TOKEN);
        }
    }
    if route.tracking.has_records() {
        add(400, "The `Idempotency-Key` is invalid, or its caller is anonymous.");
        add(422, "An earlier request with another method, path, query or body has used the `Idempotency-Key`.");
        add(429, "The caller has too many recorded operations; `Retry-After` says for how long.");
    }
    if route.tracking == Tracking::InTransaction {
        add(409, "A restore has undone the write with this key, which does not run again.");
        add(500, "A restore has possibly undone the write with this key, which does not run again.");
    }
    if route.tracking.is_tracked() {
        add(410, "The request with this key has finished, but its response could not be stored.");
        add(500, "The request with this key was interrupted, and does not run again.");
    }
    if let Some(lock) = route.tracking.lock() {
        add(409, &format!("Another operation holds the lock `{lock}`."));
    }
    if route.check.is_some() {
        add(403, "The caller lacks permission.");
    }
    let uses_the_node = route.need != Need::Nothing || needs_certificate(route.access);
    if uses_the_node {
        add(503, common_causes::NOT_SERVING);
    }
    if route.method.as_ref().is_some_and(|method| *method != Method::GET) {
        add(504, common_causes::TIMED_OUT);
    }
    for (code, reason) in &operation.errors {
        add(*code, reason);
    }
    if !route.is_core() && has_parameters {
        add(400, "A parameter is invalid.");
        add(404, "The object does not exist.");
    }
    add(500, common_causes::INTERNAL);
    errors
}

/// Where a route is served.
fn over(route: &Route) -> String {
    let names = route.listeners.iter().map(|listener| match listener {
        ListenerKind::Unix => "the control socket",
        ListenerKind::Tls => "the cluster address",
        ListenerKind::PreInit => "the pre-init address",
        ListenerKind::Additional => "an additional server",
    });
    format!("Served on {}.", names.collect::<Vec<_>>().join(", "))
}

/// Whether a client over TLS needs a trusted certificate.
fn needs_certificate(access: RouteAccess) -> bool {
    matches!(access, RouteAccess::Member | RouteAccess::Joiner)
}

fn callers(route: &Route) -> String {
    let callers = match route.access {
        RouteAccess::Open => "For all clients.",
        RouteAccess::Member => "For members.",
        RouteAccess::Joiner => "For members and admitted joining daemons.",
        RouteAccess::Token => "For clients with a token.",
        RouteAccess::Socket => "For users of the control socket.",
    };
    match &route.users {
        Users::In(groups) if needs_certificate(route.access) => format!("{callers} Groups: {}.", groups.join(", ")),
        Users::WithSql => format!("{callers} Groups: admins, and those with SQL permissions."),
        Users::All if needs_certificate(route.access) => format!("{callers} For all users."),
        _ => callers.to_owned(),
    }
}
