//! Prepares a request for a mounted service, so that axum's extractors work as they do under `axum::serve` and `nest`.

use std::convert::Infallible;
use std::sync::LazyLock;

use axum::Router;
use axum::body::Body;
use axum::extract::{ConnectInfo, Request};
use axum::response::{IntoResponse, Response};
use futures_util::FutureExt;
use http::{Extensions, Uri};
use hyper::upgrade::OnUpgrade;
use tower::{ServiceExt, service_fn};

use super::context::RequestContext;
use super::limits::body_limits::limit_axum_extractors;
use super::route::Peer;

/// A request extension that shows that the router's path data was already removed. Layers may have added extensions
/// since.
#[derive(Clone, Copy)]
struct WithoutPath;

/// In the extensions of a request to a service: its URI before a mount or a nested router has removed a prefix.
#[derive(Clone)]
pub(crate) struct ServiceUri(pub Uri);

/// The request as a mounted service receives it.
pub(crate) fn for_service(request: Request) -> Request {
    let full = RequestContext::of(request.extensions()).ok().and_then(|context| context.full_uri.as_deref().cloned());
    let mut request = without_path(request);
    let uri = ServiceUri(full.as_ref().unwrap_or(request.uri()).clone());
    request.extensions_mut().insert(uri);
    if let Some(uri) = full {
        request.extensions_mut().extend(original_uri(uri));
    }
    request
}

/// Removes the router's path data from the request, because a mounted service does its own routing.
pub(crate) fn without_path(mut request: Request) -> Request {
    if request.extensions().get::<WithoutPath>().is_some() {
        return request;
    }
    let mut old = std::mem::take(request.extensions_mut());
    if let Some(context) = old.remove::<RequestContext>() {
        if let Peer::Network(address) = context.connection.peer {
            request.extensions_mut().insert(ConnectInfo(address));
        }
        request.extensions_mut().insert(context);
    }
    if let Some(upgrade) = old.remove::<OnUpgrade>() {
        request.extensions_mut().insert(upgrade);
    }
    request.extensions_mut().insert(WithoutPath);
    limit_axum_extractors(&mut request);
    request
}

/// The extensions that a router adds to a request for this URI. They include `OriginalUri`, a type that exists only if
/// the application enables axum's `original-uri` feature.
fn original_uri(uri: Uri) -> Extensions {
    static ECHO: LazyLock<Router> = LazyLock::new(|| {
        Router::new().fallback_service(service_fn(|request: Request| {
            std::future::ready(Ok::<Response, Infallible>(request.into_parts().0.extensions.into_response()))
        }))
    });
    let mut request = Request::new(Body::empty());
    *request.uri_mut() = uri;
    match ECHO.clone().oneshot(request).now_or_never() {
        Some(Ok(response)) => response.into_parts().0.extensions,
        _ => Extensions::new(),
    }
}
