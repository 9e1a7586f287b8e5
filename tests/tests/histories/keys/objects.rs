//! The API server: keys are ConfigMaps with a label, lists come in pages, and the changes are a watch.

use bytes::Bytes;
use http::{Method, Request};
use microcluster_client::{Client, Error};
use serde_json::{Value, json};

use super::history::{Change, Item, Items};
use super::store::{PREFIX, Store};
use crate::histories::kubernetes::{self, version_of};

const CONFIG_MAPS: &str = "/api/v1/namespaces/keys/configmaps";
/// Fewer objects than there are keys.
const PAGE: usize = 5;

pub struct Objects;

impl Store for Objects {
    async fn get(member: &Client, key: &str) -> Result<Item, Error> {
        Ok(item(&kubernetes::send(member, Method::GET, &format!("{CONFIG_MAPS}/{key}"), None).await?))
    }

    async fn list(member: &Client) -> Result<Items, Error> {
        let (mut items, mut continuation) = (Items::new(), String::new());
        loop {
            let path = format!("{CONFIG_MAPS}?labelSelector={PREFIX}&limit={PAGE}&continue={continuation}");
            let page = kubernetes::send(member, Method::GET, &path, None).await?;
            items.extend(page["items"].as_array().unwrap().iter().map(|object| (name(object), item(object))));
            match page["metadata"]["continue"].as_str() {
                None | Some("") => return Ok(items),
                Some(token) => continuation = token.to_owned(),
            }
        }
    }

    async fn put(member: &Client, key: &str, value: u64, expected: u64) -> Result<u64, Error> {
        let object = json!({
            "apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {"name": key, "labels": {PREFIX: ""}}, "data": {"value": value.to_string()},
        });
        kubernetes::write(member, CONFIG_MAPS, object, expected).await
    }

    async fn delete(member: &Client, key: &str, expected: u64) -> Result<(), Error> {
        let options = json!({"preconditions": {"resourceVersion": expected.to_string()}});
        kubernetes::send(member, Method::DELETE, &format!("{CONFIG_MAPS}/{key}"), Some(options)).await.map(drop)
    }

    fn follow(version: u64) -> Request<Bytes> {
        Request::get(format!("{CONFIG_MAPS}?labelSelector={PREFIX}&watch=true&resourceVersion={version}"))
            .body(Bytes::new())
            .unwrap()
    }

    fn change(line: &str) -> Option<Change> {
        let event: Value = serde_json::from_str(line).unwrap();
        let object = &event["object"];
        if event["type"] == "ERROR" {
            assert!(object["code"].as_u64() >= Some(500), "a member ends a watch with {object}");
            return None;
        }
        let value = (event["type"] != "DELETED").then(|| item(object).value);
        Some(Change { version: version_of(object), key: name(object), value })
    }
}

fn name(object: &Value) -> String {
    object["metadata"]["name"].as_str().unwrap().to_owned()
}

fn item(object: &Value) -> Item {
    Item { version: version_of(object), value: object["data"]["value"].as_str().unwrap().parse().unwrap() }
}
