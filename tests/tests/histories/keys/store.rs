//! What the workload needs of a product with keys and versions.

use bytes::Bytes;
use http::Request;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use microcluster_client::{Client, Error};

use super::history::{Change, Item, Items};

/// How all keys of the workload begin. A product has other keys too.
pub const PREFIX: &str = "key";

/// A missing key is a 404, and a version other than `expected` a 404 or a 409.
pub trait Store: 'static {
    fn get(member: &Client, key: &str) -> impl Future<Output = Result<Item, Error>> + Send;
    fn list(member: &Client) -> impl Future<Output = Result<Items, Error>> + Send;
    /// Returns the new version.
    fn put(member: &Client, key: &str, value: u64, expected: u64) -> impl Future<Output = Result<u64, Error>> + Send;
    fn delete(member: &Client, key: &str, expected: u64) -> impl Future<Output = Result<(), Error>> + Send;
    /// The request for the changes after a version.
    fn follow(version: u64) -> Request<Bytes>;
    /// The change in a line of the response to that request, if the line has one.
    fn change(line: &str) -> Option<Change>;
}

/// The lines of a response that continues.
pub struct Lines {
    body: Incoming,
    received: Vec<u8>,
}

impl Lines {
    pub async fn open(member: &Client, request: Request<Bytes>) -> Option<Lines> {
        let response = member.forward(request).await.ok()?;
        assert!(!response.status().is_client_error(), "a member refuses a follower with {}", response.status());
        response.status().is_success().then(|| Lines { body: response.into_body(), received: Vec::new() })
    }

    /// The next complete lines; `None` when the connection has ended.
    pub async fn next(&mut self) -> Option<String> {
        self.received.extend_from_slice(&self.body.frame().await?.ok()?.into_data().ok()?);
        let complete = self.received.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
        let rest = self.received.split_off(complete);
        Some(String::from_utf8(std::mem::replace(&mut self.received, rest)).expect("text"))
    }
}
