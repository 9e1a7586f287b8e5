//! Metrics and health endpoints for dashboards and load balancers.

use http_body_util::BodyExt;
use microcluster::axum::body::Bytes;
use microcluster::axum::http::Method;
use microcluster_apiserver::Limits;
use serde_json::Value;

use crate::members::{DEFINITIONS, call};
use crate::watches::start;

#[tokio::test(flavor = "multi_thread")]
async fn dashboards_find_their_metrics() {
    let (cluster, api) = start(Limits::default()).await;
    call(&api, "GET", DEFINITIONS, Value::Null).await;
    call(&api, "GET", "/apis/invented.example/v1/things", Value::Null).await;
    let client = cluster.member(0).client();
    let response = client.query_raw(Method::GET, "/core/1.0/metrics", Bytes::new()).await.expect("an answer");
    let body = response.into_parts().1.collect().await.expect("a whole answer").to_bytes();
    let text = String::from_utf8_lossy(&body);
    for expected in [
        r#"apiserver_request_total{code="200",group="apiextensions.k8s.io",resource="customresourcedefinitions","#,
        r#"apiserver_request_total{code="404",group="",resource="""#,
        r#"apiserver_request_duration_seconds_bucket{"#,
        r#"apiserver_current_inflight_requests{request_kind="mutating"} 0"#,
    ] {
        assert!(text.contains(expected), "{expected} is missing in {text}");
    }
    assert!(!text.contains("invented"), "clients can invent any number of kinds");
}

#[tokio::test(flavor = "multi_thread")]
async fn each_check_has_a_path() {
    let (_cluster, api) = start(Limits::default()).await;
    for (path, status) in [
        ("/readyz?verbose", 200),
        ("/readyz/quorum", 200),
        ("/healthz/member", 200),
        ("/livez/raft", 200),
        ("/livez/quorum", 404),
        ("/readyz/none", 404),
    ] {
        assert_eq!(call(&api, "GET", path, Value::Null).await["status"], status, "{path}");
    }
}
