//! Watch requests: streams the objects of a kind and then every change, one JSON object per line, or as
//! protobuf frames.
//!
//! A watch can resume from before the retained history if no change of its kind has been discarded since.

mod changed_object;

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use microcluster::axum::body::Bytes;
use microcluster::axum::http::StatusCode;
use microcluster::axum::response::IntoResponse as _;
use microcluster::{Response, WatchDeadline};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout_at};

use crate::kind::selector::Selector;
use crate::kind::table_output;
use crate::store::objects::{
    Changes, EventView, Freshness, Key, ObjectEvent, ObjectHistory, Query, Store, Stored, TextKey, ViewKey,
};
use crate::verb::list::columns;
use crate::verb::served_version::Served;
use crate::wire::api_error::{ApiError, Result};
use crate::wire::request::{Accept, Encoding, Form, IncludeObject, Parameters};
use crate::wire::response::{ApiResponse, Content};
use crate::wire::{memory, offload, protobuf};
use changed_object::{ChangedObject, convert_together};

/// The longest time that a client can ask for.
const TIMEOUT_MAX: Duration = Duration::from_hours(24);
const BOOKMARK_INTERVAL: Duration = Duration::from_mins(1);
/// Approximate maximum size of a batch of pending changes, including their previous objects.
const BATCH_BYTES: u64 = 64 << 10;
/// Only a webhook can tell which watch a change is for, so each call wakes them all. A watch that got nothing pauses
/// this long for each watch of the kind, about ten times what its turn costs. Later changes then share a turn and a
/// call.
const BYSTANDER_PAUSE: Duration = Duration::from_micros(600);
const BYSTANDER_PAUSE_MAX: Duration = Duration::from_millis(500);

/// The state of a watch between two chunks of its response.
struct Watching {
    store: Store,
    history: ObjectHistory,
    served: Served,
    view_key: ViewKey,
    namespace: Option<String>,
    selector: Selector,
    form: Form,
    is_protobuf: bool,
    include: IncludeObject,
    has_bookmarks: bool,
    phase: Phase,
    /// The columns of a table come with the first event alone.
    has_header: bool,
    ends_at: Instant,
    bookmark_at: Instant,
    /// Counts the watches of a kind that a webhook converts.
    watches: Option<Arc<()>>,
}

enum Phase {
    /// The objects at a version, after a key. The first page decides the version.
    Initial {
        freshness: Freshness,
        version: Option<u64>,
        after: Option<Key>,
        has_end: bool,
    },
    /// The changes after a version, which the watch does not follow yet.
    After(u64),
    Changes(Box<Changes>),
    Over,
}

/// Responds to a watch. Without a time from the client, it ends after `timeout`, and up to as much again.
pub(crate) async fn watch(
    store: &Store,
    history: &ObjectHistory,
    served: &Served,
    namespace: Option<String>,
    parameters: &Parameters,
    accept: Accept,
    timeout: Duration,
) -> Result<ApiResponse> {
    if accept.encoding == Encoding::Yaml {
        return Err(ApiError::not_acceptable("application/json"));
    }
    let options = parameters.for_watch()?;
    let selector = Selector::parse(&options.labels, &options.fields, &served.version().selectable)?;
    let has_end = options.sends_initial == Some(true);
    let initial = |freshness| Phase::Initial { freshness, version: None, after: None, has_end };
    let phase = match (options.version, options.sends_initial) {
        (None | Some(0), Some(false)) => Phase::After(store.version().await?),
        (None, _) => initial(Freshness::Newest),
        (Some(0), _) => initial(Freshness::Any),
        (Some(version), Some(true)) => initial(Freshness::Version(version)),
        (Some(version), _) => Phase::After(version),
    };
    // Jitter, so that clients do not all reconnect simultaneously.
    let random = timeout.mul_f64(1.0 + rand::random::<f64>());
    let timeout = options.timeout_seconds.map_or(random, Duration::from_secs).min(TIMEOUT_MAX);
    let is_protobuf = matches!(accept.encoding, Encoding::Protobuf { .. });
    let watching = Watching {
        store: store.clone(),
        history: history.clone(),
        served: served.clone(),
        view_key: ViewKey { api_version: served.api_version(), defined_at: served.kind.defined_at },
        namespace,
        selector,
        form: accept.form,
        is_protobuf,
        include: parameters.include_object()?,
        has_bookmarks: options.has_bookmarks,
        phase,
        has_header: false,
        ends_at: Instant::now() + timeout,
        bookmark_at: Instant::now() + BOOKMARK_INTERVAL,
        watches: served.kind.webhook.as_ref().map(|webhook| webhook.watches.clone()),
    };
    let deadline = WatchDeadline(watching.ends_at);
    let lines = futures_util::stream::unfold(watching, |mut watching| async move {
        let text = offload::spare(watching.next()).await?;
        Some((Ok::<_, std::io::Error>(text), watching))
    });
    let content_type = if is_protobuf { protobuf::WATCH_TYPE } else { "application/json" };
    let mut response = Response::endless(content_type, lines).into_response();
    response.extensions_mut().insert(deadline);
    let warnings = served.deprecation().into_iter().collect();
    Ok(ApiResponse { status: StatusCode::OK, content: Content::Response(response), warnings })
}

impl Watching {
    /// The next lines; `None` at the end of the watch.
    async fn next(&mut self) -> Option<Bytes> {
        loop {
            if let Phase::Over = self.phase {
                return None;
            }
            // An error after the head of the response is an event, and ends the watch.
            let text = self.read().await.unwrap_or_else(|failure| {
                self.phase = Phase::Over;
                self.encode("ERROR", failure.to_status().to_string().as_bytes())
            });
            if !text.is_empty() {
                return Some(text);
            }
        }
    }

    /// The next lines, if there are any. A client that does not take them costs no more than these.
    async fn read(&mut self) -> Result<Bytes> {
        match std::mem::replace(&mut self.phase, Phase::Over) {
            Phase::Initial { freshness, version, after, has_end } => {
                self.read_objects(freshness, version, after, has_end).await
            }
            Phase::After(version) => {
                let (store, history, kind) = (self.store.clone(), self.history.clone(), self.served.kind.clone());
                let place = (self.namespace.as_deref(), self.selector.name.as_deref());
                let changes = Changes::after(store, history, kind, place, version).await?;
                self.phase = Phase::Changes(Box::new(changes));
                Ok(Bytes::new())
            }
            Phase::Changes(changes) => self.follow(changes).await,
            Phase::Over => Ok(Bytes::new()),
        }
    }

    /// A page of the objects that the watch begins with.
    async fn read_objects(
        &mut self,
        freshness: Freshness,
        version: Option<u64>,
        after: Option<Key>,
        has_end: bool,
    ) -> Result<Bytes> {
        let query = Query::new(&self.served.kind.resource, self.namespace.clone(), &self.selector);
        let page = self.served.list(&self.store, freshness, Query { after, version, ..query }).await?;
        let mut text = Vec::new();
        for object in &page.objects {
            text.extend(self.event("ADDED", object)?);
        }
        if page.has_more {
            let (version, after) = (Some(page.version), page.objects.last().map(Stored::key));
            self.phase = Phase::Initial { freshness: Freshness::Any, version, after, has_end };
            return Ok(text.into());
        }
        if has_end && self.has_bookmarks {
            text.extend(self.bookmark(page.version, true));
        }
        self.phase = Phase::After(page.version);
        Ok(text.into())
    }

    /// Waits for the next changes. It returns without any when a bookmark or the end is due.
    async fn follow(&mut self, mut changes: Box<Changes>) -> Result<Bytes> {
        let now = Instant::now();
        if now >= self.ends_at {
            return Ok(Bytes::new());
        }
        if self.has_bookmarks && now >= self.bookmark_at {
            self.bookmark_at = now + BOOKMARK_INTERVAL;
            let text = self.bookmark(changes.version(), false);
            self.phase = Phase::Changes(changes);
            return Ok(text);
        }
        let until = if self.has_bookmarks { self.ends_at.min(self.bookmark_at) } else { self.ends_at };
        let mut batch = match timeout_at(until, changes.next()).await {
            Ok(Some(change)) => vec![change?],
            Ok(None) => return Ok(Bytes::new()),
            Err(_) => Vec::new(),
        };
        let (mut bytes, mut is_over) = (batch.iter().map(|change| change.bytes()).sum::<u64>(), false);
        while bytes < BATCH_BYTES && !is_over {
            match changes.next().now_or_never() {
                Some(Some(Ok(change))) => {
                    bytes += change.bytes();
                    batch.push(change);
                }
                Some(None) => is_over = true,
                // An error comes again.
                Some(Some(Err(_))) | None => break,
            }
        }
        offload::announce(batch.iter().map(|change| change.bytes() as usize).max().unwrap_or(0)).await;
        batch.retain(|change| {
            let is_elsewhere = self.namespace.as_ref().is_some_and(|namespace| *namespace != change.namespace);
            !is_elsewhere && self.selector.accepts_key(&change.namespace, &change.name)
        });
        let views: Vec<_> = batch.iter().map(|change| change.view(&self.view_key)).collect();
        let (_conversions, mut text) = (self.watches.is_some().then(|| self.convert(&batch, &views)), Bytes::new());
        for (change, view) in batch.iter().zip(&views) {
            let next = self.change(change, view).await?;
            if next.is_empty() {
                continue;
            }
            text = if text.is_empty() { next } else { [text, next].concat().into() };
        }
        if let Some(watches) =
            self.watches.as_ref().filter(|_| text.is_empty() && !batch.is_empty() && bytes < BATCH_BYTES)
        {
            let count = u32::try_from(Arc::strong_count(watches)).unwrap_or(u32::MAX);
            sleep(BYSTANDER_PAUSE.saturating_mul(count).min(BYSTANDER_PAUSE_MAX)).await;
        }
        if !is_over {
            self.phase = Phase::Changes(changes);
        }
        Ok(text)
    }

    /// Prepares the conversions that [`Watching::change`] will need.
    fn convert(&self, batch: &[Arc<ObjectEvent>], views: &[Arc<EventView>]) -> impl Send + use<> {
        let is_selective = self.selector.has_labels() || self.selector.has_declared_fields();
        let objects = batch.iter().zip(views).flat_map(|(change, view)| {
            let [previous, current] = ChangedObject::of(change, view);
            (is_selective || change.body.is_none()).then_some(previous).into_iter().chain([current])
        });
        let is_needed = |object: &ChangedObject<'_>| {
            !object.view.has_conversion() && (!is_selective || object.known_attributes(&self.served).is_none())
        };
        let objects = objects.filter(is_needed).collect();
        convert_together(&self.served, objects)
    }

    /// The line of a change. An object that the selectors accept from now on is a new one for the client.
    async fn change(&mut self, change: &ObjectEvent, view: &EventView) -> Result<Bytes> {
        let [previous, current] = ChangedObject::of(change, view);
        let was_selected = previous.is_selected(&self.served, &self.selector).await?;
        let (event, object) = match (was_selected, current.is_selected(&self.served, &self.selector).await?) {
            (false, true) => ("ADDED", current),
            (true, true) => ("MODIFIED", current),
            (true, false) => ("DELETED", previous),
            (false, false) => return Ok(Bytes::new()),
        };
        let key = TextKey { event, form: self.form, is_protobuf: self.is_protobuf };
        if let Some(text) = object.view.known_text(key) {
            return Ok(text);
        }
        let stored = object.converted(&self.served).await?;
        match self.form {
            // A row has the age of its object, and the first one has the columns too.
            Form::Table(_) => self.event(event, &stored),
            _ => object.view.text(key, || self.event(event, &stored)),
        }
    }

    fn event(&mut self, event: &str, stored: &Stored) -> Result<Bytes> {
        if let Form::Object | Form::Groups(_) = self.form {
            return Ok(self.encode(event, &self.served.text(stored)?));
        }
        memory::reserve_for_json(stored.body.as_bytes())?;
        let object = self.served.show(stored)?;
        let shown = self.shown(object, self.include);
        Ok(self.encode(event, shown.to_string().as_bytes()))
    }

    /// An object in the form that the client reads.
    fn shown(&mut self, object: Value, include: IncludeObject) -> Value {
        match self.form {
            Form::Object | Form::Groups(_) => object,
            Form::Metadata(meta) => table_output::metadata_only(&object, meta),
            Form::Table(meta) => {
                let is_first = !std::mem::replace(&mut self.has_header, true);
                table_output::single(object, &columns(&self.served), include, meta, is_first)
            }
        }
    }

    /// Tells the client a version from which it can continue.
    fn bookmark(&mut self, version: u64, is_initial_end: bool) -> Bytes {
        let mut metadata = json!({"resourceVersion": version.to_string(), "creationTimestamp": null});
        if is_initial_end {
            metadata["annotations"] = json!({"k8s.io/initial-events-end": "true"});
        }
        let (kind, api_version) = (&self.served.kind.names.kind, self.served.api_version());
        let object = json!({"kind": kind, "apiVersion": api_version, "metadata": metadata});
        // The metadata says what the bookmark is for, so a table has them too.
        let shown = self.shown(object, IncludeObject::Metadata);
        self.encode("BOOKMARK", shown.to_string().as_bytes())
    }

    /// The line or the frame of an event. `object` is JSON.
    fn encode(&self, event: &str, object: &[u8]) -> Bytes {
        match self.is_protobuf {
            true => protobuf::watch_frame(event, object).unwrap_or_default().into(),
            false => [br#"{"type":""#, event.as_bytes(), br#"","object":"#, object, b"}\n"].concat().into(),
        }
    }
}
