//! The OpenAPI description of an application. `.ci/generated-clients` tests it with clients.

use http::StatusCode;
use microcluster::axum::response::{Html, IntoResponse};
use microcluster::axum::{self, Extension};
use microcluster::{Endpoint, Json, Page, Query, Resources, Response, Result, WebSocketUpgrade, operation};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{body, serve};

#[derive(Serialize, Deserialize, JsonSchema)]
struct Disk {
    role: Role,
}

/// The Core API has a type of this name.
#[derive(Serialize, Deserialize, JsonSchema)]
struct Role(u8);

#[derive(Serialize, Deserialize, JsonSchema)]
struct Pool {
    target: Option<String>,
}

async fn document(resources: fn() -> Resources) -> Value {
    body(&serve(resources).await, "/core/1.0/openapi.json").await
}

#[tokio::test]
async fn a_new_route_changes_no_existing_type() {
    fn released() -> Endpoint {
        let list = operation("List", async || Json(Page::<Disk> { items: Vec::new(), next: None }));
        Endpoint::new("disks").get(list).put(operation("Set", async |_: Json<(Disk, Pool)>| ()))
    }
    let old = document(|| Resources::at("1.0").endpoint(released())).await;
    let new = document(|| {
        let added = Endpoint::new("cache").put(operation("Echo", async |page: Json<Page<Pool>>| page));
        Resources::at("1.0").endpoint(added).endpoint(released())
    })
    .await;
    assert_eq!(old["paths"]["/1.0/disks"], new["paths"]["/1.0/disks"]);
    let schemas = old["components"]["schemas"].as_object().unwrap();
    for (name, schema) in schemas {
        assert_eq!(*schema, new["components"]["schemas"][name], "{name}");
        assert!(!name.ends_with('2'), "{name}");
    }
    assert!(["AppRole", "Disk", "DiskPage", "PoolInput"].iter().all(|name| schemas.contains_key(*name)));
}

#[tokio::test]
async fn the_usual_arguments_and_results_are_described() {
    let document = document(|| {
        let plain = operation("Plain", async || -> Result<()> { Ok(()) }).errors(|_, e| e.status().into_response());
        let endpoint = Endpoint::new("x")
            .get(operation("Socket", async |_: WebSocketUpgrade, _: Query<Pool>| Response::empty()).proxy_target())
            .put(operation("Bare", async |_: Option<axum::Json<Disk>>| (StatusCode::CREATED, axum::Json(true))))
            .post(operation("Upload", async |_: Extension<u8>, _: axum::body::Body| Html("")))
            .delete(plain);
        Resources::at("1.0").endpoint(endpoint)
    })
    .await;
    for (pointer, expected) in [
        ("/get/parameters/0/name", Some("target".into())),
        ("/get/parameters/1", None),
        ("/get/responses/101/description", Some("The connection is now a WebSocket.".into())),
        ("/get/responses/2XX/description", Some("Done.".into())),
        ("/put/requestBody/required", Some(false.into())),
        ("/put/responses/2XX/content/application~1json/schema/type", Some("boolean".into())),
        ("/post/requestBody/content/application~1octet-stream/schema/format", Some("binary".into())),
        ("/post/responses/200/content/text~1html/schema/type", Some("string".into())),
        ("/delete/responses/default/description", Some("Any other error.".into())),
        ("/delete/responses/default/content", None),
    ] {
        assert_eq!(document["paths"]["/1.0/x"].pointer(pointer).cloned(), expected, "{pointer}");
    }
}
