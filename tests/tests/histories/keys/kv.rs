//! The example `kvd`: each write is an interactive transaction, and the changes are a feed.

use bytes::Bytes;
use http::{Method, Request};
use microcluster_client::{Client, Error};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;

use super::history::{Change, Item, Items};
use super::store::{PREFIX, Store};

pub struct Kv;

#[derive(Deserialize)]
struct Row {
    key: String,
    value: String,
    revision: u64,
}

#[derive(Deserialize)]
struct Event {
    number: u64,
    key: String,
    row: Option<Row>,
}

impl Row {
    fn item(&self) -> Item {
        Item { version: self.revision, value: self.value.parse().unwrap() }
    }
}

impl Store for Kv {
    async fn get(member: &Client, key: &str) -> Result<Item, Error> {
        Ok(member.query::<Row>(Method::GET, &format!("/1.0/kv/{key}"), ()).await?.item())
    }

    async fn list(member: &Client) -> Result<Items, Error> {
        let rows: Vec<Row> = member.query(Method::GET, &format!("/1.0/kv?prefix={PREFIX}"), ()).await?;
        Ok(rows.iter().map(|row| (row.key.clone(), row.item())).collect())
    }

    async fn put(member: &Client, key: &str, value: u64, expected: u64) -> Result<u64, Error> {
        let body = json!({"value": value.to_string(), "if_revision": expected});
        member.query(Method::PUT, &format!("/1.0/kv/{key}"), body).await
    }

    async fn delete(member: &Client, key: &str, expected: u64) -> Result<(), Error> {
        member.query::<IgnoredAny>(Method::DELETE, &format!("/1.0/kv/{key}?if_revision={expected}"), ()).await.map(drop)
    }

    fn follow(version: u64) -> Request<Bytes> {
        let request = Request::get("/1.0/watch").header("accept", "text/event-stream");
        request.header("last-event-id", version).body(Bytes::new()).unwrap()
    }

    fn change(line: &str) -> Option<Change> {
        let data = line.strip_prefix("data: ")?;
        let Event { number, key, row } = serde_json::from_str(data).unwrap_or_else(|error| panic!("{error}: {line}"));
        Some(Change { version: number, key, value: row.map(|row| row.item().value) })
    }
}
