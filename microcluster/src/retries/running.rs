//! The application's mutating requests whose handlers are running on this member.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::Request;
use http::Method;
use microcluster_client::RunningRequest;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::owner;
use crate::api::caller::Caller;
use crate::api::context::RequestContext;
use crate::api::route::Route;

/// A request is reported from this age on.
const LONG: Duration = Duration::from_secs(10);
/// A drain ignores requests that began after it until they are this old, because the member still serves meanwhile.
const BRIEF: Duration = Duration::from_secs(1);
const DRAIN_PAUSE: Duration = Duration::from_millis(20);

#[derive(Default)]
pub(crate) struct RunningHandlers(Mutex<HandlerSlots>);

/// The limit of concurrent requests bounds both lists.
#[derive(Default)]
struct HandlerSlots {
    all: Vec<Option<RunningHandler>>,
    free: Vec<usize>,
}

#[derive(Clone)]
struct RunningHandler {
    route: Arc<Route>,
    method: Method,
    context: RequestContext,
    started_at: Instant,
}

/// Lists a handler until it is dropped.
pub(crate) struct ListedHandler<'a>(&'a RunningHandlers, usize);

impl RunningHandlers {
    pub(crate) fn enter(&self, route: &Arc<Route>, request: &Request) -> Option<ListedHandler<'_>> {
        let (context, method) = (RequestContext::of(request.extensions()).ok()?.clone(), request.method().clone());
        let handler = RunningHandler { route: Arc::clone(route), method, context, started_at: Instant::now() };
        let mut slots = self.0.lock();
        let index = slots.free.pop().unwrap_or_else(|| {
            slots.all.push(None);
            slots.all.len() - 1
        });
        slots.all[index] = Some(handler);
        Some(ListedHandler(self, index))
    }

    pub fn all(&self) -> Vec<RunningRequest> {
        self.list(|_| true)
    }

    /// The long requests, as `viewer` may see them.
    pub fn long(&self, viewer: &Caller) -> Vec<RunningRequest> {
        RunningHandlers::seen_by(viewer, self.list(|handler| handler.started_at.elapsed() >= LONG))
    }

    pub fn seen_by(viewer: &Caller, mut requests: Vec<RunningRequest>) -> Vec<RunningRequest> {
        if !owner::sees_all(viewer) {
            requests.iter_mut().for_each(|request| request.caller.clear());
        }
        requests
    }

    /// Waits before this member's removal, and returns the requests that outlast `timeout`.
    pub async fn drain(&self, timeout: Duration) -> Vec<RunningRequest> {
        let drain_started_at = Instant::now();
        loop {
            let remaining = self.list(|RunningHandler { context, started_at, .. }| {
                // Such a handler may be waiting for this very removal.
                !context.calls.as_ref().is_some_and(|calls| calls.removes_member())
                    && (*started_at <= drain_started_at || started_at.elapsed() >= BRIEF)
            });
            if remaining.is_empty() || drain_started_at.elapsed() >= timeout {
                return remaining;
            }
            tokio::time::sleep(DRAIN_PAUSE).await;
        }
    }

    /// The oldest first.
    fn list(&self, is_wanted: impl Fn(&RunningHandler) -> bool) -> Vec<RunningRequest> {
        let handlers = self.0.lock().all.iter().flatten().filter(|handler| is_wanted(handler)).cloned().collect();
        describe(handlers)
    }
}

fn describe(mut handlers: Vec<RunningHandler>) -> Vec<RunningRequest> {
    handlers.sort_unstable_by_key(|handler| handler.started_at);
    let describe = |RunningHandler { route, method, context, started_at }| {
        let mut request = RunningRequest::default();
        request.member = context.state.name().map_or_else(|| "this daemon".to_owned(), |name| name.to_string());
        (request.route, request.caller) = (format!("{method} {}", route.path), owner::describe(&context));
        request.elapsed_ms = u64::try_from(started_at.elapsed().as_millis()).unwrap_or(u64::MAX);
        request
    };
    handlers.into_iter().map(describe).collect()
}

impl Drop for ListedHandler<'_> {
    fn drop(&mut self) {
        let mut slots = self.0.0.lock();
        slots.free.push(self.1);
        let handler = slots.all[self.1].take();
        // Its destructors run without the lock.
        drop(slots);
        drop(handler);
    }
}
