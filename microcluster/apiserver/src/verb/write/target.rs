//! The kind and the namespace that a request changes, with their storage and their admission.

use std::sync::Arc;

use serde_json::Value;

use super::admission::{AdmissionRequest, Admitter};
use super::write_queues::WriteQueues;
use crate::auth::admission_rules::Candidate;
use crate::kind::crd::Builtin;
use crate::kind::selector::Selector;
use crate::store::kinds::signing_requests::{REQUESTS, check_signer};
use crate::store::kinds::{self, quotas};
use crate::store::objects::{Charge, Freshness, Key, NAMESPACES, Page, Place, Query, Store, Stored};
use crate::verb::served_version::Served;
use crate::wire::api_error::{ApiError, Result, Subject};
use crate::wire::object::{name, text};
use crate::wire::response::{ApiResponse, Content, Written};
use crate::wire::{memory, offload};

/// The most attempts of a change that the server makes itself, or that the application stores.
pub(super) const ATTEMPTS_MAX: usize = 10;
/// The cost of validating a CRD, or an object by CEL rules, relative to other work on it.
const RULES_FACTOR: usize = 16;
const DEFINITION_FACTOR: usize = 1000;

/// The objects that a request changes.
#[derive(Clone)]
pub(crate) struct Target {
    pub store: Store,
    pub served: Served,
    /// Empty for kinds without namespaces.
    pub namespace: String,
    /// The webhooks, policies and quotas; `None` without Kubernetes' kinds, and for changes of the server itself.
    pub admitter: Option<Arc<Admitter>>,
    pub features: Features,
    /// `None` for changes of the server itself.
    pub queues: Option<Arc<WriteQueues>>,
}

/// The optional behaviour of a server with Kubernetes' kinds.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Features {
    /// Whether deletions wait for nodes and controllers, as in Kubernetes: pods terminate gracefully, claims and
    /// volumes get their protection finalizers, and an eviction waits for the status of its disruption budget.
    pub is_graceful: bool,
    /// The built-in admission plugins that a test has switched off.
    pub skips_priority: bool,
    pub skips_protection: bool,
    pub skips_tolerations: bool,
}

impl Target {
    /// For changes that the server makes itself.
    pub fn new(store: Store, served: Served, namespace: impl Into<String>) -> Target {
        Target {
            store,
            served,
            namespace: namespace.into(),
            admitter: None,
            features: Features::default(),
            queues: None,
        }
    }

    /// The same for a built-in kind.
    pub fn built_in(store: Store, resource: &str, namespace: &str) -> Result<Target> {
        let kind = Builtin::Kubernetes.kinds().iter().find(|kind| kind.resource == resource);
        let missing = || ApiError::internal(format!("{resource} is not built in"));
        Ok(Target::new(store, kind.cloned().and_then(Served::stored).ok_or_else(missing)?, namespace))
    }

    /// Reads an object for a request in this version.
    pub async fn find(&self, freshness: Freshness, name: &str) -> Result<Option<Stored>> {
        let mut stored = self.store.read(freshness, self.place(name)).await?;
        stored.iter().try_for_each(|stored| memory::reserve_for_json(stored.body.as_bytes()))?;
        self.convert_stored(stored.as_mut_slice()).await?;
        Ok(stored)
    }

    /// The same for an object that has to exist.
    pub async fn read(&self, freshness: Freshness, name: &str) -> Result<Stored> {
        self.find(freshness, name).await?.ok_or_else(|| ApiError::not_found(self.subject(name)))
    }

    /// The next objects that a selector accepts.
    pub(super) async fn page(&self, selector: &Selector, after: Option<Key>, limit: Option<usize>) -> Result<Page> {
        let namespace = Some(self.namespace.clone()).filter(|namespace| !namespace.is_empty());
        let query = Query { after, limit, ..Query::new(&self.served.kind.resource, namespace, selector) };
        if self.store.admission.is_none() && selector.is_empty() {
            return self.store.list(Freshness::Newest, query).await;
        }
        self.served.list(&self.store, Freshness::Newest, query).await
    }

    /// Changes of the server itself need only the metadata, and thus no conversion webhook.
    pub(super) async fn convert_stored(&self, objects: &mut [Stored]) -> Result<()> {
        if self.store.admission.is_some() { self.served.convert_stored(objects).await } else { Ok(()) }
    }

    /// The text to store for an object. `replaced` is the stored object that it takes the place of.
    pub(super) async fn to_body(&self, object: &Value, replaced: Option<&Stored>) -> Result<String> {
        let is_converted = self.served.kind.webhook.is_some() && self.store.admission.is_some();
        match self.served.sibling(&self.served.kind.storage).filter(|_| is_converted) {
            Some(storage) => storage.to_body(&storage.convert(object).await?, None),
            None => self.served.to_body(object, replaced),
        }
    }

    /// The response for an object that was stored as `body`. It shows what a conversion webhook has made of the object.
    pub(super) async fn written(&self, mut object: Value, body: String, version: u64) -> Written {
        crate::wire::object::metadata(&mut object).insert("resourceVersion".into(), version.to_string().into());
        if !self.served.needs_webhook(&body) {
            return Written { text: self.served.stored_text(&body, version), object };
        }
        let mut stored = [Stored { version, namespace: self.namespace.clone(), name: name(&object).into(), body }];
        let converted = self.served.convert_stored(&mut stored).await.and_then(|()| self.served.show(&stored[0]));
        // The write is done, so a failure of the webhook does not fail the request.
        converted.unwrap_or(object).into()
    }

    /// Checks the quotas of the namespace. The write has to carry the result, which repeats the check.
    pub(super) async fn charge(&self, old: Option<&Value>, new: &Value) -> Result<Option<Charge>> {
        let kind = &self.served.kind;
        if self.admitter.is_none() || !kind.is_namespaced || kind.computed.is_some() {
            return Ok(None);
        }
        Box::pin(quotas::charge(&self.store, self.place(name(new)), self.subject(name(new)), old, new)).await
    }

    pub fn place<'a>(&'a self, name: &'a str) -> Place<'a> {
        Place { resource: &self.served.kind.resource, namespace: &self.namespace, name }
    }

    /// The response to a change, with the object as the application shows it from now on, if the application answers
    /// for it.
    pub async fn shown(&self, response: ApiResponse) -> Result<ApiResponse> {
        let (Content::Value(object) | Content::Written(Written { object, .. })) = &response.content else {
            return Ok(response);
        };
        // A dry run has no version of its own.
        let is_done = self.store.computed(&self.served.kind.resource).is_some()
            && !text(object, "/metadata/resourceVersion").is_empty();
        let stored = if is_done { self.store.read(Freshness::Any, self.place(name(object))).await? } else { None };
        match stored {
            Some(stored) => Ok(ApiResponse { content: Content::Value(self.served.show(&stored)?), ..response }),
            None => Ok(response),
        }
    }

    /// Announces the work on an object of the given size.
    pub async fn announce(&self, bytes: usize) {
        if !self.served.version().schema.is_ready() {
            // To read a schema takes as long as a large object.
            offload::announce(usize::MAX).await;
        }
        let factor = match self.served.kind.is_definition() {
            true => DEFINITION_FACTOR,
            false if self.served.version().schema.has_rules() => RULES_FACTOR,
            false => 1,
        };
        offload::announce(bytes.saturating_mul(factor)).await;
    }

    pub fn subject(&self, name: &str) -> Subject {
        self.served.kind.subject(name)
    }

    /// Runs the application's rules, and the check that nobody gives away more permissions than they have. The rules
    /// can change the new object. Without a new object it is a deletion.
    pub(super) async fn run_rules(
        &self,
        old: Option<&Value>,
        mut new: Option<&mut Value>,
        is_dry_run: bool,
    ) -> Result<()> {
        let (kind, version) = (&self.served.kind, self.served.version());
        let Some(admission) = &self.store.admission else { return Ok(()) };
        if old.is_none() {
            admission.check_creation().await?;
        }
        if let (true, Some(old), Some(new)) = (kind.is_builtin() && kind.resource == REQUESTS, old, new.as_deref()) {
            check_signer(admission, old, new).await?;
        }
        if !admission.concerns(&kind.resource) {
            return Ok(());
        }
        let object = new.as_deref().or(old).cloned().unwrap_or_default();
        let candidate = Candidate {
            resource: &kind.resource,
            namespace: &self.namespace,
            old,
            new: new.as_deref_mut(),
            has_status: version.has_status,
            is_dry_run,
        };
        let admitted = admission.admit(candidate, kind.content(name(&object))).await;
        if let Some(new) = new.filter(|new| **new != object) {
            kinds::apply_defaults(kind, new);
        }
        admitted
    }

    /// Whether webhooks or policies may apply.
    pub(super) fn is_reviewed(&self) -> bool {
        self.admitter.as_ref().is_some_and(|admitter| admitter.reviews(&self.served.kind))
    }

    /// Lets policies and webhooks change the new object, which is null for a deletion. Returns whether they did.
    pub(super) async fn mutate(&self, old: Option<&Value>, new: &mut Value, is_dry_run: bool) -> Result<bool> {
        match self.attempt(old, new, is_dry_run) {
            Some((admitter, attempt)) => Box::pin(admitter.mutate(&attempt, new)).await,
            None => Ok(false),
        }
    }

    /// Lets policies and webhooks reject the new object, which is null for a deletion.
    pub(super) async fn review(&self, old: Option<&Value>, new: &Value, is_dry_run: bool) -> Result<()> {
        match self.attempt(old, new, is_dry_run) {
            Some((admitter, attempt)) => Box::pin(admitter.validate(&attempt, new)).await,
            None => Ok(()),
        }
    }

    /// Does both for a subresource whose body has a type of its own, and returns the body as it is admitted.
    pub async fn admit_part(
        &self,
        (api_version, kind): (&str, &str),
        name: &str,
        old: Option<&Value>,
        sent: &Value,
        is_dry_run: bool,
    ) -> Result<Value> {
        let mut new = sent.clone();
        if let Some((admitter, attempt)) = self.attempt(old, sent, is_dry_run).filter(|_| sent.is_object()) {
            let attempt = AdmissionRequest { name: name.into(), is_part: true, ..attempt };
            (new["apiVersion"], new["kind"]) = (api_version.into(), kind.into());
            Box::pin(admitter.mutate(&attempt, &mut new)).await?;
            Box::pin(admitter.validate(&attempt, &new)).await?;
        }
        Ok(new)
    }

    /// Rejects an object in a missing namespace, if the server does not create namespaces.
    pub(super) async fn require_namespace(&self) -> Result<()> {
        let is_needed = self.admitter.as_ref().is_some_and(|admitter| admitter.is_bare);
        let place = Place { resource: NAMESPACES, namespace: "", name: &self.namespace };
        if !is_needed || self.namespace.is_empty() || self.store.read(Freshness::Newest, place).await?.is_some() {
            return Ok(());
        }
        let subject = Subject { kind: NAMESPACES.into(), name: self.namespace.clone(), ..Subject::default() };
        Err(ApiError::not_found(subject))
    }

    fn attempt<'a>(
        &'a self,
        old: Option<&'a Value>,
        new: &Value,
        is_dry_run: bool,
    ) -> Option<(&'a Admitter, AdmissionRequest<'a>)> {
        let admitter = self.admitter.as_deref().filter(|_| self.is_reviewed())?;
        let operation = match old {
            None => "CREATE",
            Some(_) if new.is_null() => "DELETE",
            Some(_) => "UPDATE",
        };
        let attempt = AdmissionRequest {
            admission: &admitter.admission,
            registry: &admitter.registry,
            options: &admitter.options,
            is_bare: admitter.is_bare,
            store: &self.store,
            served: &self.served,
            namespace: &self.namespace,
            operation,
            name: name(old.unwrap_or(new)).to_owned(),
            old,
            is_dry_run,
            is_part: false,
            namespace_object: Default::default(),
        };
        Some((admitter, attempt))
    }
}
