//! The largest objects and CRDs that clients rely on.

use microcluster_apiserver::Limits;
use serde_json::{Value, json};

use crate::members::{DEFINITIONS, call, definition};
use crate::watches::start;

const NOTES: &str = "/apis/notes.example/v1/namespaces/default/notes";

#[tokio::test(flavor = "multi_thread")]
async fn a_definition_has_three_megabytes_and_an_object_one() {
    let (_cluster, api) = start(Limits::default()).await;
    let mut large = definition("notes", "Note");
    let schema = "/spec/versions/0/schema/openAPIV3Schema";
    large.pointer_mut(schema).expect("the schema")["description"] = "x".repeat(3_000_000).into();
    assert_eq!(call(&api, "POST", DEFINITIONS, large).await["status"], 201);

    let text = "y".repeat(1 << 20);
    for number in 0..4 {
        let note = json!({
            "apiVersion": "notes.example/v1", "kind": "Note", "metadata": {"name": format!("n{number}")},
            "text": text,
        });
        assert_eq!(call(&api, "POST", NOTES, note).await["status"], 201);
    }
    let length = |object: &Value| object["text"].as_str().map(str::len);
    let list = call(&api, "GET", NOTES, Value::Null).await;
    let found = list["answer"]["items"].as_array().expect("items");
    assert_eq!(found.iter().map(length).collect::<Vec<_>>(), [Some(1 << 20); 4]);
    let watch = call(&api, "GET", &format!("{NOTES}?watch=1&timeoutSeconds=1"), Value::Null).await;
    let events = watch["answer"].as_array().expect("events");
    assert_eq!(events.iter().map(|event| length(&event["object"])).collect::<Vec<_>>(), [Some(1 << 20); 4]);

    // The response has no objects, so that the server need not keep them all.
    let deleted = call(&api, "DELETE", NOTES, Value::Null).await;
    let response = &deleted["answer"];
    assert_eq!(
        (&deleted["status"], &response["kind"], &response["status"]),
        (&json!(200), &json!("Status"), &json!("Success"))
    );
    let list = call(&api, "GET", NOTES, Value::Null).await;
    assert_eq!(list["answer"]["items"], json!([]));
}
