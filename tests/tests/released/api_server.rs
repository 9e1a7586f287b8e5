//! Objects that a released version stored in the API server.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::Path;

use bytes::Bytes;
use cluster_tests::{Daemon, Fixtures, address_free, eventually, microctl};
use http::{Method, Request};
use http_body_util::BodyExt;
use microcluster_client::Client;
use serde_json::{Value, json};

const NOTES: &str = "/apis/notes.example/v1/namespaces/default/notes";

/// The state has one member. A role lets its user ann read notes. The note `owner` owns the notes whose names begin
/// with `owned`, and the settings.
#[tokio::test]
async fn objects_of_0bbadad_are_served_as_they_were() {
    let released = Path::new(env!("CARGO_MANIFEST_DIR")).join("released/0bbadad");
    let unpacked = tempfile::tempdir().unwrap();
    let archive = File::open(released.join("state.tar.gz")).unwrap();
    tar::Archive::new(flate2::read::GzDecoder::new(archive)).unpack(unpacked.path()).unwrap();
    // The released member's responses, by path.
    let objects: BTreeMap<String, Value> =
        serde_json::from_slice(&fs::read(released.join("objects.json")).unwrap()).unwrap();
    let (mut daemon, address) = (Daemon::new("c1"), address_free());
    daemon.take_over(&unpacked.path().join("state/c1"));
    // The address in the archive may be taken.
    let listen = address_free().to_string();
    daemon.arguments(["--listen", &listen, "--apiserver", &address.to_string()]);
    daemon.start_again().await;

    let admin = Client::tls(address, Some(&daemon.identity()), &daemon.trust()).unwrap();
    eventually("the API server is ready", async || match send(&admin, Method::GET, "/readyz", &Value::Null).await {
        (200, _) => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
    assert!(objects.len() > 10);
    for (path, object) in &objects {
        assert_eq!(send(&admin, Method::GET, path, &Value::Null).await, (200, object.clone()), "{path}");
    }

    let token = microctl(&daemon, &["users", "token", "ann"]).await.done();
    let ann = Client::any([address], &daemon.trust()).unwrap().bearer(token.trim());
    let free = format!("{NOTES}/free");
    assert_eq!(send(&ann, Method::GET, &free, &Value::Null).await.0, 200);
    assert_eq!(send(&ann, Method::DELETE, &free, &Value::Null).await.0, 403);

    // The upgrade has replaced triggers, which know the owners from before it.
    let uid = &objects[&format!("{NOTES}/owner")]["metadata"]["uid"];
    let owners = json!([{"apiVersion": "notes.example/v1", "kind": "Note", "name": "owner", "uid": uid}]);
    let new = json!({
        "apiVersion": "notes.example/v1", "kind": "Note", "metadata": {"name": "owned-new", "ownerReferences": owners},
    });
    assert_eq!(send(&admin, Method::POST, NOTES, &new).await.0, 201);
    assert_eq!(send(&admin, Method::DELETE, &format!("{NOTES}/owner"), &Value::Null).await.0, 200);
    eventually("what the note owned is gone", async || {
        let (_, notes) = send(&admin, Method::GET, NOTES, &Value::Null).await;
        let (settings, _) =
            send(&admin, Method::GET, "/api/v1/namespaces/default/configmaps/settings", &Value::Null).await;
        let names: Vec<_> = notes["items"].as_array().unwrap().iter().map(|note| &note["metadata"]["name"]).collect();
        if names == ["applied", "free"] && settings == 404 { Ok(()) } else { Err(format!("{names:?}, {settings}")) }
    })
    .await;
}

/// The status and the body of the response.
async fn send(client: &Client, method: Method, path: &str, body: &Value) -> (u16, Value) {
    let body = if body.is_null() { Bytes::new() } else { body.to_string().into() };
    let request =
        Request::builder().method(method).uri(path).header("content-type", "application/json").body(body).unwrap();
    let response = client.forward(request).await.unwrap();
    let status = response.status().as_u16();
    let body = response.into_body().collect().await.unwrap().to_bytes();
    (status, serde_json::from_slice(&body).unwrap_or_default())
}
