//! Parses request bodies that hold one item or an array of items.

use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::response::{ErrorResponse, Result};

/// Reads a body. The content type does not matter.
pub(crate) fn json(body: &[u8]) -> Result<Value> {
    match serde_json::from_slice(body) {
        Ok(body) => Ok(body),
        Err(_) if body.is_empty() => Err(ErrorResponse::bad_request("the request has no body; JSON is needed")),
        Err(error) => Err(ErrorResponse::bad_request(format!("the body is not valid JSON: {error}"))),
    }
}

/// Reads one `what` or an array of them, at most `count_max`.
pub(crate) fn one_or_more<T: DeserializeOwned>(body: Value, what: &str, count_max: usize) -> Result<Vec<T>> {
    let bodies = match body {
        Value::Array(bodies) => bodies,
        body => vec![body],
    };
    if bodies.len() > count_max {
        return Err(ErrorResponse::bad_request(format!("a request may have at most {count_max} items of type {what}")));
    }
    let read = |(place, body)| {
        let read = serde_json::from_value(body);
        read.map_err(|error| ErrorResponse::bad_request(format!("{what} {place} cannot be read: {error}")))
    };
    (1..).zip(bodies).map(read).collect()
}
