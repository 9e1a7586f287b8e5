//! The rules that apply between an application's layers and its handler, because a layer may replace either body.

use std::sync::Arc;

use super::context::RequestContext;
use super::limits::memory_metering::meter_replaced_body;
use super::route::Handler;
use super::streams::stream_shutdown::{end_when, is_endless};

pub(crate) fn behind_layers(handler: Handler) -> Handler {
    Arc::new(move |mut request, state| {
        meter_replaced_body(&mut request);
        let context = RequestContext::of(request.extensions()).ok().cloned();
        let response = handler(request, state);
        Box::pin(async move {
            let response = response.await;
            match context.filter(|_| is_endless(&response)) {
                Some(context) => end_when(response, context.streams_closing()),
                None => response,
            }
        })
    })
}
