//! Limits openraft's warnings. It logs several for each attempt to reach a member that is down, dozens per second, and
//! an application's subscriber has no reason to filter a crate that it does not know.

use std::cell::RefCell;
use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tracing::dispatcher::{self, DefaultGuard};
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::Interest;
use tracing::{Dispatch, Event, Level, Metadata, Subscriber};
use tracing_core::callsite::Identifier;
use tracing_core::span::Current;

/// How often each of openraft's warnings and errors is logged at most.
const INTERVAL: Duration = Duration::from_mins(5);

thread_local! {
    static INSTALLED: RefCell<Option<DefaultGuard>> = const { RefCell::new(None) };
}

/// Passes everything but the repeated warnings to the application's subscriber.
struct LogLimit {
    inner: Dispatch,
    logged_at: Mutex<HashMap<Identifier, Instant>>,
}

/// Limits the warnings of the current thread until it exits.
pub(super) fn install() {
    // Without a subscriber, `tracing` passes its events to the `log` crate, and any subscriber would stop that.
    if tracing::event_enabled!(target: "openraft::replication", Level::ERROR) {
        let limit = LogLimit { inner: dispatcher::get_default(Dispatch::clone), logged_at: Mutex::default() };
        INSTALLED.set(Some(dispatcher::set_default(&Dispatch::new(limit))));
    }
}

fn is_limited(metadata: &Metadata<'_>) -> bool {
    metadata.is_event() && *metadata.level() <= Level::WARN && metadata.target().starts_with("openraft")
}

impl Subscriber for LogLimit {
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        if is_limited(metadata) { Interest::sometimes() } else { self.inner.register_callsite(metadata) }
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        let is_recent = || self.logged_at.lock().get(&metadata.callsite()).is_some_and(|at| at.elapsed() < INTERVAL);
        !(is_limited(metadata) && is_recent()) && self.inner.enabled(metadata)
    }

    /// `tracing` uses the highest hint of all subscribers, so the application's decides.
    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::OFF)
    }

    fn event(&self, event: &Event<'_>) {
        if is_limited(event.metadata()) {
            self.logged_at.lock().insert(event.metadata().callsite(), Instant::now());
        }
        self.inner.event(event);
    }

    fn new_span(&self, span: &Attributes<'_>) -> Id {
        self.inner.new_span(span)
    }

    fn record(&self, span: &Id, values: &Record<'_>) {
        self.inner.record(span, values);
    }

    fn record_follows_from(&self, span: &Id, follows: &Id) {
        self.inner.record_follows_from(span, follows);
    }

    fn enter(&self, span: &Id) {
        self.inner.enter(span);
    }

    fn exit(&self, span: &Id) {
        self.inner.exit(span);
    }

    fn clone_span(&self, span: &Id) -> Id {
        self.inner.clone_span(span)
    }

    fn try_close(&self, span: Id) -> bool {
        self.inner.try_close(span)
    }

    fn current_span(&self) -> Current {
        self.inner.current_span()
    }
}
