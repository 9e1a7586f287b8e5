//! Repeated keys and `target` in `Query`.

use std::collections::BTreeMap;

use microcluster::{Endpoint, Json, Query, Resources, action};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{assert_fails, get, serve};

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Strict {
    #[serde(default)]
    id: Vec<u8>,
    force: Option<bool>,
}

#[derive(Serialize, Deserialize)]
struct Targeted<T> {
    target: Option<T>,
}

fn echo<T: Serialize + DeserializeOwned + Send + 'static>(path: &str) -> Endpoint {
    Endpoint::new(path).get(action(async |Query(query): Query<T>| Json(query)).proxy_target())
}

#[tokio::test]
async fn keys_can_repeat_and_target_is_ignored_unless_the_type_takes_it() {
    let cluster = serve(|| {
        Resources::at("1.0")
            .endpoint(echo::<Strict>("strict"))
            .endpoint(echo::<Targeted<String>>("name"))
            .endpoint(echo::<Targeted<u8>>("number"))
            .endpoint(echo::<BTreeMap<String, u8>>("map"))
            .endpoint(echo::<Vec<(String, String)>>("pairs"))
    })
    .await;
    let name = cluster.member(0).name();
    for (path, expected) in [
        ("strict?id=2&force=true&id=1", json!({"id": [2, 1], "force": true})),
        ("strict?id=2", json!({"id": [2], "force": null})),
        ("strict?", json!({"id": [], "force": null})),
        ("name?other=1", json!({"target": name})),
        ("map?a=1&a=2", json!({"a": 2})),
        ("pairs?a=+%26&a=", json!([["a", " &"], ["a", ""], ["target", name]])),
    ] {
        assert_eq!(get(&cluster, &format!("/1.0/{path}&target={name}")).await.unwrap(), expected);
    }
    for (path, reason) in [
        ("strict?id=1&id=x", "id[1]: invalid digit"),
        ("strict?force=true&force=false", "duplicate field `force`"),
        ("strict?force=", "force: "),
        ("strict?other=1", "unknown field `other`"),
        ("number?", "target: invalid digit"),
    ] {
        assert_fails(&cluster, &format!("/1.0/{path}&target={name}"), 400, reason).await;
    }
}
