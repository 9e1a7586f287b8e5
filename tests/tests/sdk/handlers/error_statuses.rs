//! The envelope of a result with an error status.

use http::StatusCode;
use microcluster::axum::middleware::map_response;
use microcluster::axum::{self, Router, routing};
use microcluster::{Endpoint, Json, Resources, Response, service};
use serde_json::json;

use super::{assert_fails, body, serve};

const CONFLICT: StatusCode = StatusCode::CONFLICT;

#[tokio::test]
async fn an_error_status_has_an_error_envelope_with_the_payload() {
    let cluster = serve(|| {
        let router = Router::new().route("/", routing::get(async || (CONFLICT, Json(["a", "b"]))));
        let replace = map_response(async |response: axum::response::Response| (response.into_parts().0, "7"));
        Resources::at("1.0")
            .endpoint(Endpoint::new("text").get(async || (CONFLICT, Json("taken"))))
            .endpoint(Endpoint::new("object").get(async || Response::json(json!({"error": "taken"})).status(CONFLICT)))
            .endpoint(Endpoint::new("empty").get(async || Response::empty().status(CONFLICT)))
            .endpoint(Endpoint::new("created").get(async || (StatusCode::CREATED, Json(1))))
            .endpoint(Endpoint::new("bare").get(async || (CONFLICT, axum::Json(1))))
            .mount("mounted", service(router.clone()))
            .mount("replaced", service(router.layer(replace)))
    })
    .await;
    for (path, message, metadata) in [
        ("/1.0/text", "taken", json!("taken")),
        ("/1.0/object", "taken", json!({"error": "taken"})),
        ("/1.0/empty", "409 Conflict", json!({})),
        ("/1.0/mounted", "409 Conflict", json!(["a", "b"])),
    ] {
        let expected = json!({
            "type": "error", "status": "", "status_code": 0, "operation": "", "error_code": 409, "error": message,
            "metadata": metadata,
        });
        assert_eq!(body(&cluster, path).await, expected);
        assert_fails(&cluster, path, 409, message).await;
    }
    assert_eq!(body(&cluster, "/1.0/created").await["type"], "sync");
    assert_eq!(body(&cluster, "/1.0/bare").await, 1);
    assert_eq!(body(&cluster, "/1.0/replaced").await, 7);
}

#[tokio::test]
async fn a_middleware_can_set_the_error_status() {
    let cluster = serve(|| {
        let reject = map_response(async |response: axum::response::Response| (CONFLICT, response));
        Resources::at("1.0").endpoint(Endpoint::new("x").get(async || Json(1))).layer(reject)
    })
    .await;
    assert_eq!(body(&cluster, "/1.0/x").await["error_code"], 409);
}
