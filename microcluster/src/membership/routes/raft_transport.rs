//! Handlers that open the Raft transport on an upgraded connection, and receive the notice of an upgrade.

use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use http::header::{CONNECTION, UPGRADE};
use http::{Method, StatusCode, Version};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;

use crate::api::context::RequestContext;
use crate::api::core_action::{Chapter, Route, RouteAccess, core_action};
use crate::db::{AsInternal, PROTOCOL};
use crate::error::{Error, Result};
use crate::membership::upgrade::Replica;
use crate::node::Node;
use crate::state::{Need, State};

pub(crate) fn routes() -> Vec<Route> {
    Chapter::Internal.routes([
        core_action(Method::POST, "/core/internal/database", transport_open)
            .callers(RouteAccess::Joiner)
            .need(Need::Node(Replica::Open))
            .reserved()
            .attached(),
        core_action(Method::PATCH, "/core/internal/database", upgrade_notice).need(Need::Member(Replica::Open)),
    ])
}

async fn transport_open(state: State, mut request: Request) -> Result<Response> {
    let node = state.joined_node()?;
    let protocol = request.headers().get(UPGRADE).cloned();
    let upgrade = request.extensions_mut().remove::<OnUpgrade>();
    let (Some(protocol), Some(upgrade), Version::HTTP_11) = (protocol, upgrade, request.version()) else {
        return Err(Error::bad_request(format!(
            "this route opens the Raft transport between members; it requires HTTP/1.1 with `Upgrade: {PROTOCOL}`"
        )));
    };
    if protocol != PROTOCOL {
        return Err(Error::bad_request(format!(
            "unsupported Raft transport {protocol:?}, expected {PROTOCOL}; do the members run the same version?"
        )));
    }
    let certificate = RequestContext::of(request.extensions())?.connection.certificate;
    let certificate = certificate.ok_or_else(|| {
        Error::bad_request("the Raft transport must be opened on the cluster address, with a client certificate")
    })?;
    node.transports.spawn_on(&state.runtimes().raft, "raft transport", {
        let node = node.clone();
        async move {
            let mut trust = node.trust.watch();
            let removed = trust.wait_for(|members| members.get(&certificate).is_none());
            tokio::select! {
                () = serve(&node, upgrade) => {}
                // The connection outlives its request, so it has to be closed when the member is removed.
                _ = removed => tracing::debug!(%certificate, "closed the Raft transport of a former member"),
            }
        }
    });
    Ok((StatusCode::SWITCHING_PROTOCOLS, [(CONNECTION, "Upgrade"), (UPGRADE, PROTOCOL)]).into_response())
}

/// A member was upgraded. The response is empty, without an envelope.
async fn upgrade_notice(state: State) -> Result<Response> {
    state.node()?.upgrades.wake();
    Ok(StatusCode::OK.into_response())
}

async fn serve(node: &Node, upgrade: OnUpgrade) {
    match upgrade.await {
        Ok(upgraded) => node.system_db.internal().serve_peer(Box::new(TokioIo::new(upgraded))).await,
        Err(e) => tracing::debug!(error = %e, "cannot open a Raft transport"),
    }
}
