//! `tower` middleware layers around an application's actions.

use std::convert::Infallible;
use std::fmt;
use std::sync::Arc;

use axum::extract::Request;
use axum::response::IntoResponse;
use axum::routing::{MethodRouter, Route, any_service};
use tower::{Layer, Service, ServiceExt, service_fn};

use crate::api::{self, Handler, RequestContext};

type Wrap = dyn Fn(Handler) -> Handler + Send + Sync;

/// The layers of some resources, the innermost first.
#[derive(Clone, Default)]
pub(crate) struct Layers(Vec<Arc<Wrap>>);

impl Layers {
    pub fn add(&mut self, layer: impl Fn(Handler) -> Handler + Send + Sync + 'static) {
        self.0.push(Arc::new(layer));
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The handler with all layers. That of a mounted service sees what they add to a request.
    pub fn around(&self, handler: Handler, is_mounted: bool) -> Handler {
        if self.is_empty() {
            return handler;
        }
        let layered = self.0.iter().fold(handler, |inner, wrap| wrap(inner));
        if !is_mounted {
            return layered;
        }
        Arc::new(move |request, state| layered(api::without_path(request), state))
    }
}

impl fmt::Debug for Layers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} layers", self.0.len())
    }
}

pub(crate) fn wrap<L>(layer: L, handler: Handler) -> Handler
where
    L: Layer<Route> + Clone + Send + Sync + 'static,
    L::Service: Service<Request> + Clone + Send + Sync + 'static,
    <L::Service as Service<Request>>::Response: IntoResponse + 'static,
    <L::Service as Service<Request>>::Error: Into<Infallible> + 'static,
    <L::Service as Service<Request>>::Future: Send + 'static,
{
    let inner = service_fn(move |request: Request| {
        let handler = handler.clone();
        async move {
            // A layer could have made a request of its own.
            let state = RequestContext::of(request.extensions()).map(|context| context.state.clone());
            Ok::<_, Infallible>(match state {
                Ok(state) => handler(request, state).await,
                Err(error) => error.into_response(),
            })
        }
    });
    let service: MethodRouter = any_service(inner).layer(layer);
    Arc::new(move |request, _state| {
        let service = service.clone();
        Box::pin(async move {
            let Ok(response) = service.oneshot(request).await;
            api::fit_to_status(response)
        })
    })
}
