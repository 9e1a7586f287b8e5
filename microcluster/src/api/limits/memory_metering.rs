//! Counts each request against the memory budget: its head, its body in raw and parsed form, and its response until the
//! last byte has left the daemon's buffers.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use futures_util::future::BoxFuture;
use http::StatusCode;
use hyper::body::{Frame, SizeHint};

use super::admission_control::client_key;
use super::backlog::Backlog;
use super::body_limits::rewrapped;
use crate::api::context::{BodyMeter, RequestContext};
use crate::api::request_scope::RequestScope;
use crate::api::route::{Capacity, Route, RouteAccess};
use crate::error::Error;
use crate::support::fair_share::ClientKey;
use crate::support::memory_budget::{Bound, JsonScan, Peak, RequestMemory};

/// A body up to this size is a part of the request's own state.
const SMALL_BYTES: u64 = 1 << 10;
/// A whole response up to this size is always sent, because an error would save little memory.
const ALWAYS_SENT_BYTES: usize = 16 << 10;
/// How many copies of a body exist at a time: as received, as parsed, and on its way to the log or another member.
const BODY_COPIES: usize = 3;

/// A request whose handler is running.
pub(crate) struct Metered {
    pub memory: RequestMemory,
    /// Whether the request may change something.
    is_mutating: bool,
    /// Health checks and `status` count, but are never rejected.
    is_reserved: bool,
    backlog: Option<Backlog>,
}

/// A request body. It is charged for the peak size of the chunks that its handler holds, so a handler that collects the
/// body pays for all of it, and one that streams it to a file for little.
struct Incoming {
    body: Body,
    memory: RequestMemory,
    scan: JsonScan,
    /// The cost of the chunks that are still in memory.
    live: Arc<AtomicUsize>,
}

struct Chunk {
    data: Bytes,
    cost: usize,
    live: Arc<AtomicUsize>,
}

/// A response body. Each chunk counts until the connection has written it.
struct Outgoing {
    body: Body,
    memory: RequestMemory,
    scope: RequestScope,
    /// The first frame, if it was read before the response started.
    first: Option<Result<Frame<Bytes>, axum::Error>>,
    failure: Option<BoxFuture<'static, axum::Error>>,
}

impl Metered {
    /// `None` for the requests with which members and operators keep the cluster running. `client` is that of the
    /// request's slot, if it needs one.
    pub fn admit(
        route: &Route,
        context: &mut RequestContext,
        client: Option<ClientKey>,
        request: &mut Request,
    ) -> Result<Option<Metered>, Error> {
        if !(route.capacity == Capacity::Shared || context.user.is_some() || route.access == RouteAccess::Open) {
            return Ok(None);
        }
        let client = Some(client.unwrap_or_else(|| client_key(context)));
        let budget = &context.state.budgets().memory;
        let target = request.uri().path_and_query().map_or(0, |target| target.as_str().len());
        let headers: usize = request.headers().values().map(|value| size_of_val(value) + value.len()).sum();
        // An admin must be able to cancel statements and remove users even while they hold their whole share.
        let bound = match route.capacity {
            Capacity::Reserved => Bound::None,
            Capacity::Shared => Bound::Share,
            Capacity::Exempt => Bound::Budget,
        };
        let memory = RequestMemory::new(budget.charge(client), bound, target + headers)?;
        let mut backlog = None;
        if !route.is_core() && !request.body().is_end_stream() {
            let length = request.body().size_hint().exact();
            context.body_meter = Some(BodyMeter { memory: memory.clone(), is_typed: route.body.is_typed, length });
        }
        if !is_small(request.body()) {
            meter_body(request, memory.clone(), route.body.is_typed);
            backlog = request.extensions_mut().remove::<Backlog>().inspect(|it| it.transfer(budget.charge(client)));
        }
        let (is_mutating, is_reserved) = (!request.method().is_safe(), route.capacity == Capacity::Reserved);
        Ok(Some(Metered { memory, is_mutating, is_reserved, backlog }))
    }

    /// Counts the handler's response, or replaces it with an error if it does not fit.
    pub fn respond(self, response: Response) -> Response {
        // Handlers report a body that the budget has cut off as a bad request.
        if response.status() == StatusCode::BAD_REQUEST
            && let Some(over) = self.memory.body_rejection().or_else(|| self.backlog.as_ref()?.rejection())
        {
            return Error::from(over).into_response();
        }
        if is_small(response.body()) {
            return response;
        }
        let (head, mut body) = response.into_parts();
        let has_length = body.size_hint().exact().is_some();
        // A response that is in memory as a whole can still be replaced, so it is counted before its head is sent.
        let polled = has_length.then(|| Pin::new(&mut body).poll_frame(&mut Context::from_waker(Waker::noop())));
        let first = match polled {
            Some(Poll::Ready(Some(Ok(frame)))) => Some(Ok(match frame.into_data() {
                Ok(data) => match self.hold_first(data, head.status) {
                    Ok(data) => Frame::data(data),
                    Err(error) => return error.into_response(),
                },
                Err(trailers) => trailers,
            })),
            Some(Poll::Ready(Some(Err(error)))) => Some(Err(error)),
            Some(Poll::Ready(None)) => return Response::from_parts(head, Body::empty()),
            Some(Poll::Pending) | None => None,
        };
        let (memory, scope) = (self.memory.clone(), RequestScope::after_handler());
        Response::from_parts(head, Body::new(Outgoing { body, memory, scope, first, failure: None }))
    }

    fn hold_first(&self, data: Bytes, status: StatusCode) -> Result<Bytes, Error> {
        let bound = match self.is_mutating {
            _ if self.is_reserved || data.len() <= ALWAYS_SENT_BYTES => Bound::None,
            true => Bound::Budget,
            false => Bound::Share,
        };
        self.memory.release_peaks();
        self.memory.hold(bound, data).map_err(|over| match self.is_mutating {
            true => crate::support::memory_budget::result_lost(
                over,
                &format!("the request was executed with the status {}", status.as_u16()),
            ),
            false => over.into(),
        })
    }
}

impl Drop for Metered {
    fn drop(&mut self) {
        self.memory.release_peaks();
    }
}

/// Counts the body as it is now, if a layer may have enlarged it. The request pays for the larger of both forms.
pub(crate) fn meter_replaced_body(request: &mut Request) {
    if !is_small(request.body())
        && let Ok(RequestContext { body_meter: Some(meter), .. }) = RequestContext::of(request.extensions())
        && (meter.length.is_none() || meter.length != request.body().size_hint().exact())
    {
        let BodyMeter { memory, is_typed, .. } = meter.clone();
        meter_body(request, memory, is_typed);
    }
}

fn meter_body(request: &mut Request, memory: RequestMemory, is_typed: bool) {
    let scan = if is_typed { JsonScan::of_structs() } else { JsonScan::of_tree() };
    let body = std::mem::take(request.body_mut());
    *request.body_mut() = rewrapped(Incoming { body, memory, scan, live: Arc::default() });
}

fn is_small(body: &Body) -> bool {
    body.size_hint().upper().is_some_and(|bytes| bytes <= SMALL_BYTES)
}

impl HttpBody for Incoming {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        Poll::Ready(frame.map(|frame| {
            map_data(frame?, |data| {
                let cost = BODY_COPIES * data.len() + size_of::<Chunk>() + self.scan.overhead(&data);
                let live = self.live.fetch_add(cost, Ordering::Relaxed) + cost;
                let chunk = Chunk { data, cost, live: Arc::clone(&self.live) };
                self.memory.raise(Peak::Body, live).map_err(axum::Error::new)?;
                Ok(Bytes::from_owner(chunk))
            })
        }))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl AsRef<[u8]> for Chunk {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl Drop for Chunk {
    fn drop(&mut self) {
        self.live.fetch_sub(self.cost, Ordering::Relaxed);
    }
}

impl HttpBody for Outgoing {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let Outgoing { body, memory, scope, first, failure } = self.get_mut();
        if let Some(delayed) = failure {
            let error = ready!(delayed.as_mut().poll(context));
            *failure = None;
            return Poll::Ready(Some(Err(error)));
        }
        if let Some(first) = first.take() {
            return Poll::Ready(Some(first));
        }
        // A stream reads the database and reserves memory on behalf of its client.
        let polled = scope.clone().enter_sync(|| Pin::new(body).poll_frame(context));
        memory.release_peaks();
        // The head is sent, so an error can only abort the response. The client sees that it is incomplete.
        let hold = |data| memory.hold(Bound::Share, data).map_err(axum::Error::new);
        let frame = ready!(polled).map(|frame| map_data(frame?, hold));
        let Some(Err(error)) = frame else { return Poll::Ready(frame) };
        *failure = Some(Box::pin(after_flush(error)));
        context.waker().wake_by_ref();
        Poll::Pending
    }

    fn is_end_stream(&self) -> bool {
        self.first.is_none() && self.failure.is_none() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let first = self.first.iter().flatten().find_map(Frame::data_ref).map_or(0, Bytes::len);
        self.body.size_hint() + SizeHint::with_exact(first as u64)
    }
}

/// At an error, hyper discards its buffer, which may hold the head. It flushes while the body is pending, but a socket
/// that has just moved to this runtime becomes writable only after the next poll of the I/O driver.
async fn after_flush(error: axum::Error) -> axum::Error {
    tokio::time::sleep(Duration::from_millis(10)).await;
    tokio::task::yield_now().await;
    error
}

fn map_data(
    frame: Frame<Bytes>,
    map: impl FnOnce(Bytes) -> Result<Bytes, axum::Error>,
) -> Result<Frame<Bytes>, axum::Error> {
    frame.into_data().map_or_else(Ok, |data| map(data).map(Frame::data))
}
