//! The entity tags of discovery and OpenAPI documents.

use microcluster::axum::body::Bytes;
use microcluster::axum::http::Request;
use microcluster_apiserver::Limits;

use crate::members::{DEFINITIONS, definition};
use crate::watches::start;

const AGGREGATED: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";

#[tokio::test(flavor = "multi_thread")]
async fn a_document_is_sent_again_only_after_its_kinds_have_changed() {
    let (_cluster, api) = start(Limits::default()).await;
    api.create(DEFINITIONS, definition("notes", "Note")).await;
    let get = async |(path, accept): (&str, &str), etag: &str| {
        let request = Request::get(path).header("Accept", accept).header("If-None-Match", etag);
        let response = api.client().forward(request.body(Bytes::new()).expect("a request")).await.expect("a response");
        (response.status().as_u16(), response.headers()["etag"].to_str().expect("a tag").to_owned())
    };
    let documents = [
        ("/apis", AGGREGATED),
        ("/apis/notes.example/v1", "application/json"),
        ("/openapi/v2", "application/json"),
        ("/openapi/v3", "application/json"),
        ("/openapi/v3/apis/notes.example/v1", "application/json"),
    ];
    let mut etags = Vec::new();
    for document in documents {
        let (status, etag) = get(document, "\"other\"").await;
        assert_eq!((status, get(document, &format!("\"other\", W/{etag}")).await), (200, (304, etag.clone())));
        etags.push(etag);
    }
    assert_eq!(get(("/apis", "application/json"), &etags[0]).await.0, 200, "another form is another document");
    let core = ("/api/v1", "application/json");
    let (_, unchanged) = get(core, "\"other\"").await;
    api.create(DEFINITIONS, definition("pages", "Page")).await;
    for (document, etag) in documents.into_iter().zip(etags) {
        assert_eq!(get(document, &etag).await.0, 200, "{document:?}");
    }
    assert_eq!(get(core, &unchanged).await.0, 304);
}
