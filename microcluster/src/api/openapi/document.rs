//! The OpenAPI document that a daemon serves, with the operations of the Core API and the application.

use std::collections::BTreeSet;

use microcluster_client::{Envelope, Fingerprint, Name};
use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, SchemaGenerator};
use serde_json::{Map, Value, json};

use super::describe::{describe, method_name};
use super::schemas::{Schemas, unused, warn_of_numbered};
use crate::api::route::Route;
use crate::api::route::openapi_operation::OpenApiOperation;

/// The version of the Core API, which is in its paths.
const API_VERSION: &str = "1.0";
const ABOUT: &str = "\
     The REST API of a microcluster daemon. It is served over HTTP/1.1 and HTTP/2 on the local control socket and, \
     once the daemon is a cluster member, over TLS 1.3 on its cluster address. Users of the control socket have all \
     permissions; over TLS, the client certificate identifies the caller (mTLS). Results are wrapped in `Envelope` \
     and errors in `ErrorEnvelope`. Every response has an `x-request-id` header, which identifies the request in the \
     daemon's log.";

/// The document of these routes. `chapters` has the name and the description of each tag of `core`.
pub(in crate::api) fn document(core: &[Route], chapters: &[(&str, &str)], application: &[Route]) -> Value {
    let (mut paths, mut ids, mut all_schemas) = (json!({}), BTreeSet::new(), Map::new());
    // The Core API comes first, so that its operations and types keep their names.
    for routes in [core, application] {
        let mut schemas = Schemas::new();
        // The description refers to these types by their names.
        schemas.response(SchemaGenerator::subschema_for::<(Name, Fingerprint)>);
        for route in routes {
            let Some(operation) = &route.openapi else { continue };
            let id = unused(&id_of(route, operation), |id| ids.contains(id));
            // OpenAPI has no syntax for a wildcard that matches the rest of a path.
            let path = route.path.replace("{*", "{");
            paths[&path][method_name(route)] = describe(route, operation, &id, &mut schemas);
            ids.insert(id);
        }
        schemas.add_to(&mut all_schemas, &mut paths);
        all_schemas.extend(envelopes());
    }
    warn_of_numbered(&all_schemas);
    let servers: BTreeSet<&str> = application.iter().filter_map(|route| Some(&*route.openapi.as_ref()?.tag)).collect();
    let tags = chapters.iter().copied();
    let tags = tags.chain(servers.into_iter().map(|server| (server, "Operations of the application.")));
    let tags: Vec<Value> = tags.map(|(name, about)| json!({ "name": name, "description": about })).collect();
    json!({
        "openapi": "3.1.0",
        "info": { "title": "microcluster Core API", "version": API_VERSION, "description": ABOUT },
        "servers": [{ "url": "/", "description": "The daemon that served this description." }],
        "tags": tags,
        "paths": paths,
        "components": {
            "schemas": all_schemas,
            "securitySchemes": {
                "member": { "type": "mutualTLS", "description": "A member's client certificate." },
                "user": { "type": "mutualTLS", "description": "A user's client certificate." },
                "token": { "type": "http", "scheme": "bearer", "description": "A user's bearer token." },
            },
        },
    })
}

/// Two independent schemas, because generators cannot narrow the `type` of a common one.
fn envelopes() -> [(String, Value); 2] {
    let envelope = |name: &str, kind: &str, description: &str, metadata: &str| {
        let mut generator = SchemaSettings::draft2020_12().for_serialize().into_generator();
        let mut schema = Envelope::<Value>::json_schema(&mut generator).to_value();
        schema["description"] = description.into();
        schema["properties"]["type"] =
            json!({ "type": "string", "const": kind, "description": "The kind of envelope." });
        schema["properties"]["metadata"] = json!({ "description": metadata });
        (name.to_owned(), schema)
    };
    let error = "An error. The code is the HTTP status; the message gives the cause and the next step.";
    [
        envelope("Envelope", "sync", "The JSON envelope of every result.", "The result."),
        envelope("ErrorEnvelope", "error", error, "`null`, or the value that an application returned with the error."),
    ]
}

fn id_of(route: &Route, operation: &OpenApiOperation) -> String {
    if !operation.id.is_empty() {
        return operation.id.clone();
    }
    let words = route.path.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    words.fold(method_name(route), |id, word| format!("{id}_{word}"))
}
