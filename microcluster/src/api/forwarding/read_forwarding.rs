//! Moves a linearizable read to the leader if this member is slow to catch up, as it is while it repeats a large write.
//!
//! The read starts here. If it stalls, the whole request is forwarded, so the leader checks the caller's access on the
//! state that it reads. If the leader cannot serve the request, the read continues here.

use std::pin::Pin;
use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::extract::Request;
use axum::response::Response;
use http::StatusCode;
use http::request::Parts;
use microcluster_client::internal::QueryString;
use tokio::sync::Notify;

use crate::api::caller::is_forwarded;
use crate::api::context::RequestContext;
use crate::db::{AsInternal, Database, Level};

/// A request that the leader may serve instead of this member.
#[derive(Debug, Default)]
#[cfg_attr(not(feature = "internal"), allow(unreachable_pub))]
pub struct MovableRead(Option<(Box<Request>, Arc<Notify>)>);

/// Which member has served a [`MovableRead`].
#[derive(Debug)]
#[cfg_attr(not(feature = "internal"), allow(unreachable_pub))]
pub enum Served<T> {
    /// The output of the local read.
    Here(T),
    /// The leader's response.
    ByLeader(Response),
}

/// In the extensions of the leader's response. If that is a rejection, the leader has confirmed it on the newest state.
#[derive(Clone, Copy)]
pub(in crate::api) struct FromLeader;

#[cfg_attr(not(feature = "internal"), allow(unreachable_pub))]
impl MovableRead {
    /// For a request without any effect, whose reads use `database`. The default value stays on this member.
    pub fn new(head: Parts, body: Bytes, database: &mut Database) -> MovableRead {
        let (request, stall) = (Box::new(Request::from_parts(head, Body::from(body))), Arc::new(Notify::new()));
        *database = database.internal().reporting_stalls(Arc::clone(&stall));
        MovableRead(Some((request, stall)))
    }

    /// Runs `local`, unless it stalls and the leader responds.
    pub async fn serve<T>(self, mut local: Pin<&mut impl Future<Output = T>>) -> Served<T> {
        if let Some((request, stall)) = self.0 {
            tokio::select! {
                biased;
                output = local.as_mut() => return Served::Here(output),
                () = stall.notified() => {}
            }
            if let Some(mut response) = Box::pin(forward(*request)).await {
                response.extensions_mut().insert(FromLeader);
                return Served::ByLeader(response);
            }
        }
        Served::Here(local.await)
    }
}

/// `None` if the request has to stay here, or the leader has not served it.
async fn forward(request: Request) -> Option<Response> {
    let context = RequestContext::of(request.extensions()).ok()?;
    let (state, node) = (context.state.clone(), context.state.node().ok()?);
    let is_pinned = is_forwarded(&request) || QueryString::of(request.uri()).value("target").is_some();
    // Only this member can repeat the application's own authentication, and its state is older than the leader's.
    let needs_local_check = context.user.as_ref().is_some_and(|credential| credential.is_of_application());
    // Only for 0.2.0: its members encode some values differently, and stream no results.
    let is_upgraded = node.system_db.internal().has_version(Level::EXACT_GUARDS);
    let status = node.system_db.status();
    if is_pinned || needs_local_check || !is_upgraded || status.leader == Some(node.id) {
        return None;
    }
    let leader = status.leader_peer()?.name.parse().ok()?;
    let response = state.forward_to(&leader, request).await.ok()?;
    // The leader may not have the route.
    let is_unserved = matches!(response.status(), StatusCode::NOT_FOUND | StatusCode::TOO_MANY_REQUESTS);
    (!is_unserved && !response.status().is_server_error()).then_some(response)
}
