//! The handler for cluster events.

use std::sync::Arc;

use axum::Extension;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::HeaderMap;

use crate::api::core_action::{Chapter, Route, Success, VIEWERS, get};
use crate::api::envelope::ApiResponse;
use crate::api::extract::Flags;
use crate::error::Result;
use crate::modules::feeds::events::{Events, StoredEvent};
use crate::modules::feeds::readers::Readers;
use crate::modules::feeds::server_sent_events::{ServerSent, begins_after, stream_events};
use crate::state::State;

pub(crate) fn routes() -> Vec<Route> {
    Chapter::Cluster.routes([get("/core/1.0/events", "Stream cluster events", events_show)
        .groups(&[VIEWERS])
        .details(
            "Reports members that join, leave, change role, become unresponsive or recover, as well as leader \
                 changes, certificate changes and upgrades.",
        )
        .query(
            "after",
            "The number of the last event that the client has seen. Equivalent to the `Last-Event-ID` header. \
                 Without either, the stream starts with the first event after the request.",
        )
        .query("newest", "Returns this many of the newest events, up to 1,000, as a JSON list instead of a stream.")
        .returns(Success::Text(
            "text/event-stream",
            "Server-sent events. The `data` of each event is JSON with `number`, `at`, `kind`, `member` and \
                 `detail`.",
        ))
        .or_returns("application/json", "array")
        .fails(400, "`after` or `newest` is not a number.")
        .fails(410, "Events after that number are no longer retained.")])
}

/// Server-sent events, or with `?newest=` a list.
async fn events_show(
    state: State,
    Extension(readers): Extension<Arc<Readers>>,
    flags: Flags,
    headers: HeaderMap,
) -> Result<Response> {
    let node = state.node()?;
    let events = Events::on(&node);
    if let Some(count) = flags.number("newest")? {
        return Ok(ApiResponse(events.newest(count).await?).into_response());
    }
    let after = begins_after(&headers, flags.number("after")?)?;
    Ok(stream_events(events.subscribe(&readers.on(&node).events, after).await?))
}

impl ServerSent for StoredEvent {
    fn event(&self) -> Bytes {
        self.sent()
    }
}
