//! Objects that the application provides. Each member diffs successive lists and numbers the changes, so that
//! pagination and watches work as for stored objects.
//!
//! Resource versions are local to a member. A client that switches members gets an "expired" error and relists.

mod cache;
mod watches;
mod write;

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::{Arc, Weak};
use std::time::Instant;

use microcluster::State;
use microcluster::changes::Kept;
use parking_lot::Mutex;
use serde_json::Value;
use sha2::{Digest, Sha256};
use tokio::sync::watch;

use super::list::{BYTES_MAX, COUNTED_MAX, OBJECTS_MAX};
use super::{Page, Place, Query, Stored};
use crate::kind::crd::Write;
use crate::store::application_source::AnySource;
use crate::wire::api_error::{ApiError, Result};
use crate::wire::json_diff::without_nulls;
use crate::wire::nesting_limit::readable;
use crate::wire::object::{map, name, text, uid_of};

use cache::{CachedComputation, FullName};
pub(crate) use watches::ComputedChanges;
use watches::Following;
pub(crate) use write::Writer;

/// The largest history of a kind, because it is in memory. A watch that is further behind begins again.
const HISTORY_BYTES_MAX: u64 = 16 << 20;

/// The objects of one kind, as this member has listed them last.
#[derive(Debug)]
pub(crate) struct Computed {
    source: AnySource,
    kept: Kept,
    known: Mutex<CachedComputation>,
    /// When the newest finished list began. Only one list runs at a time.
    listed: tokio::sync::Mutex<Option<Instant>>,
    /// The newest version, for watches.
    newest: watch::Sender<u64>,
    following: Mutex<Weak<Following>>,
}

impl Computed {
    /// `kept` says how much of the history stays.
    pub fn new(source: AnySource, kept: Kept) -> Arc<Computed> {
        Arc::new(Computed {
            source,
            kept: Kept { bytes: kept.bytes.min(HISTORY_BYTES_MAX), ..kept },
            known: Mutex::default(),
            listed: tokio::sync::Mutex::default(),
            newest: watch::Sender::default(),
            following: Mutex::default(),
        })
    }

    /// The plural name of the kind with its group.
    pub fn resource(&self) -> &str {
        &self.source.resource
    }

    /// What clients can change.
    pub fn writes(&self) -> &'static [Write] {
        self.source.writes
    }

    /// The object as it is now.
    pub async fn read(&self, state: &State, place: Place<'_>) -> Result<Option<Stored>> {
        self.refresh(state).await?;
        let objects = self.known.lock().objects();
        Ok(objects.get(&(place.namespace.to_owned(), place.name.to_owned())).map(|object| Stored::clone(object)))
    }

    /// The version of the objects as they are now.
    pub async fn version(&self, state: &State) -> Result<u64> {
        self.refresh(state).await?;
        Ok(self.known.lock().version())
    }

    /// A page of the objects as they are now, or as they were at a version of this member.
    pub async fn list(&self, state: &State, query: &Query) -> Result<Page> {
        if query.version.is_none() {
            self.refresh(state).await?;
        }
        let (version, objects) = {
            let known = self.known.lock();
            let version = query.version.unwrap_or(known.version());
            (version, known.objects_at(version).ok_or_else(|| ApiError::expired(None))?)
        };
        let is_wanted = |key: &FullName| {
            query.namespace.as_ref().is_none_or(|wanted| *wanted == key.0)
                && query.selector.name.as_ref().is_none_or(|wanted| *wanted == key.1)
        };
        let after = query.after.clone().map(|after| (after.namespace, after.name));
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        let mut page = Page { version, ..Page::default() };
        let (limit, mut bytes) = (query.limit.unwrap_or(usize::MAX).min(OBJECTS_MAX), 0);
        let mut rest = objects.range((start, Bound::Unbounded)).filter(|(key, _)| is_wanted(key));
        while let Some((_, object)) = rest.next() {
            if !query.selector.accepts(&object.body) {
                continue;
            }
            if page.objects.len() == limit || bytes > BYTES_MAX {
                page.has_more = true;
                let remaining = 1 + rest.take(COUNTED_MAX).count() as u64;
                page.remaining = Some(remaining).filter(|remaining| *remaining <= COUNTED_MAX as u64);
                break;
            }
            bytes += object.body.len();
            page.objects.push(Stored::clone(object));
        }
        Ok(page)
    }

    /// Lists the objects again. Requests that come while a list runs share the next one.
    async fn refresh(&self, state: &State) -> Result<()> {
        let asked_at = Instant::now();
        let mut listed = self.listed.lock().await;
        if listed.is_some_and(|begun| begun >= asked_at) {
            return Ok(());
        }
        let begun = Instant::now();
        let objects = self.source.list(state).await?;
        let objects: BTreeMap<FullName, String> =
            objects.into_iter().filter_map(|object| self.complete(object)).collect();
        let version = {
            let mut known = self.known.lock();
            known.take_over(&self.source.resource, objects, &self.kept);
            known.version()
        };
        *listed = Some(begun);
        self.newest.send_if_modified(|newest| std::mem::replace(newest, version) != version);
        Ok(())
    }

    /// The object with the metadata that clients expect, as text.
    fn complete(&self, object: Value) -> Option<(FullName, String)> {
        let mut object = without_nulls(&object);
        let name = name(&object).to_owned();
        if name.is_empty() {
            tracing::error!(resource = self.source.resource, "the application listed an object without a name");
            return None;
        }
        let namespace = match text(&object, "/metadata/namespace") {
            _ if !self.source.is_namespaced => String::new(),
            "" => "default".to_owned(),
            namespace => namespace.to_owned(),
        };
        let created = text(&object, "/metadata/creationTimestamp").to_owned();
        let metadata = map(&mut object, "metadata");
        metadata.remove("resourceVersion");
        match namespace.is_empty() {
            true => drop(metadata.remove("namespace")),
            false => drop(metadata.insert("namespace".into(), namespace.as_str().into())),
        }
        if !metadata.contains_key("uid") {
            // The same on all members, and another one after the object was created again.
            let digest = Sha256::digest(format!("{}/{namespace}/{name}/{created}", self.source.resource));
            let number = digest.iter().take(16).fold(0, |number, byte| number << 8 | u128::from(*byte));
            metadata.insert("uid".into(), uid_of(number).into());
        }
        Some(((namespace, name), readable(object.to_string())))
    }
}
