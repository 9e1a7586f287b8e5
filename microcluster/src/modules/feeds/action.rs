//! Serves a change feed over HTTP as server-sent events.

use bytes::Bytes;
use http::HeaderMap;
use microcluster_client::Change;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::api::action::{Action, action};
use crate::api::extension::Response;
use crate::api::extension::extract::Query;
use crate::api::{OpenApiOperation, Success};
use crate::error::Error;
use crate::modules::feeds::FeedChange;
use crate::modules::feeds::server_sent_events::{ServerSent, begins_after, stream_events};
use crate::state::State;

#[derive(Deserialize, JsonSchema)]
struct Begin {
    /// The number of the last change that the client has seen.
    after: Option<u64>,
}

/// Returns a GET action that streams a [change feed](crate::Builder::feed) as server-sent events. An event's `id` is
/// the sequence number of the change, and its `data` is a [`Change`](microcluster_client::Change) as JSON.
///
/// The stream resumes after the number in `?after=` or in the `Last-Event-ID` header, which browsers send when they
/// reconnect. Without a number, it starts with the first change after the request. The response is a 410 if changes
/// after the number are no longer retained. Rust clients subscribe with
/// [`Client::follow`](microcluster_client::Client::follow).
///
/// ```
/// use microcluster::{Access, Endpoint, Resources, feed};
///
/// // GET /1.0/watch?after=17
/// let resources = Resources::at("1.0").endpoint(Endpoint::new("watch").get(feed("inventory").access(Access::Open)));
/// # let _ = resources;
/// ```
pub fn feed(name: impl Into<String>) -> Action {
    let name = name.into();
    let operation = OpenApiOperation {
        id: format!("{name}_follow"),
        summary: format!("Stream the changes of the feed {name}"),
        query: vec![Begin::json_schema],
        success: Success::Events(|generator| generator.subschema_for::<Change>()),
        ..OpenApiOperation::default()
    };
    let follow = action(move |state: State, headers: HeaderMap, Query(begin): Query<Begin>| {
        let name = name.clone();
        async move {
            let follower = match begins_after(&headers, begin.after)? {
                Some(after) => state.feed_after(&name, after).await?,
                None => state.feed(&name).await?,
            };
            Ok::<_, Error>(Response::from(stream_events(follower)))
        }
    });
    follow.described(operation)
}

impl ServerSent for FeedChange {
    fn event(&self) -> Bytes {
        FeedChange::event(self)
    }
}
