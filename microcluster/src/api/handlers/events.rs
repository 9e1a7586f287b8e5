//! The handler for cluster events.

use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::HeaderMap;

use crate::api::envelope::ApiResponse;
use crate::api::extract::Flags;
use crate::api::streams::server_sent_events::{ServerSent, begins_after, stream_events};
use crate::error::Result;
use crate::events::StoredEvent;
use crate::state::State;

/// GET `/core/1.0/events`: server-sent events, or with `?newest=` a list.
pub async fn events_show(state: State, flags: Flags, headers: HeaderMap) -> Result<Response> {
    let node = state.node()?;
    if let Some(count) = flags.number("newest")? {
        return Ok(ApiResponse(node.events.newest(count).await?).into_response());
    }
    let after = begins_after(&headers, flags.number("after")?)?;
    Ok(stream_events(node.events.subscribe(after).await?))
}

impl ServerSent for StoredEvent {
    fn event(&self) -> Bytes {
        self.sent()
    }
}
