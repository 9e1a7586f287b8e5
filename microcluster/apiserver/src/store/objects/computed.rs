//! Objects that the application provides. Each member diffs successive lists and numbers the changes, so that
//! pagination and watches work as for stored objects.
//!
//! Resource versions are local to a member. A client that switches members gets an "expired" error and relists.

mod cache;
mod watches;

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
use crate::auth::admission_rules::{Admission, Change};
use crate::kind::crd::Write;
use crate::store::application_source::AnySource;
use crate::wire::api_error::{ApiError, Result, Subject};
use crate::wire::json_diff::without_nulls;
use crate::wire::nesting_limit::readable;
use crate::wire::object::{map, metadata, name, text, uid_of};
use cache::{CachedComputation, FullName};
use watches::Following;

pub(crate) use watches::ComputedChanges;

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

/// The objects that a request changes.
#[derive(Clone, Copy)]
pub(crate) struct Writer<'a> {
    pub objects: &'a Computed,
    pub state: &'a State,
    pub admission: Option<&'a Admission>,
}

impl Writer<'_> {
    /// Has the application add an object, and returns its version. `None` if the name is taken.
    pub async fn create(&self, place: Place<'_>, body: &str) -> Result<Option<u64>> {
        match self.objects.read(self.state, place).await? {
            Some(_) => Ok(None),
            None => self.write(place, Write::Create, None, Some(body)).await.map(Some),
        }
    }

    /// Has the application change an object that still has the version `from`, or delete it if there is no new one.
    /// Returns the new version, or `None` if the object has changed meanwhile.
    pub async fn replace(&self, place: Place<'_>, from: u64, new: Option<&String>) -> Result<Option<u64>> {
        let old = self.objects.read(self.state, place).await?.filter(|old| old.version == from);
        let Some(old) = old else { return Ok(None) };
        let write = if new.is_some() { Write::Update } else { Write::Delete };
        self.write(place, write, Some(&old), new.map(String::as_str)).await.map(Some)
    }

    async fn write(&self, place: Place<'_>, write: Write, old: Option<&Stored>, new: Option<&str>) -> Result<u64> {
        let resource = self.objects.resource();
        let allowed = self.admission.filter(|_| self.objects.writes().contains(&write));
        let Some(admission) = allowed else {
            let message = format!("the application does not support this write to {resource}");
            return Err(ApiError::method_not_allowed(message));
        };
        let read = |body: &str| {
            let mut object: Value = serde_json::from_str(body).unwrap_or_default();
            // That of a stored object would say which definition has checked it.
            metadata(&mut object).remove("resourceVersion");
            object
        };
        let change = Change {
            resource: resource.to_owned(),
            subresource: admission.subresource.clone(),
            old: old.map(|old| read(&old.body)),
            new: new.map(read),
            user: admission.user.clone(),
            is_dry_run: false,
            state: self.state.clone(),
        };
        let (kind, group) = resource.split_once('.').unwrap_or((resource, ""));
        let subject = Subject { group: group.into(), kind: kind.into(), name: place.name.into() };
        self.objects.source.write(change).await.map_err(|rejected| rejected.into_failure(subject))?;
        match self.objects.read(self.state, place).await? {
            Some(object) => Ok(object.version),
            None => Ok(self.objects.known.lock().version()),
        }
    }
}
