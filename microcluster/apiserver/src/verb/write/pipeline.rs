//! The steps of a creation or an update, in the order of Kubernetes.

use std::collections::BTreeSet;

use microcluster::axum::http::StatusCode;
use serde_json::Value;

use super::attempts::Attempts;
use super::decode::{apply_defaults, check_depth};
use super::subresource::Subresource;
use super::target::Target;
use super::{admission, admission_plugins, crd_lifecycle, delete};
use crate::kind::crd::{self, Trait};
use crate::kind::metadata_validation;
use crate::kind::schema::Nulls;
use crate::kind::warnings::{plugin_warnings, pod_warnings};
use crate::store::kinds::{self, compute_resources, namespaces, server_fields, services, signing_requests};
use crate::store::objects::{Condition, Freshness, Stored};
use crate::verb::server_side_apply::{is_same, record};
use crate::wire::api_error::{ApiError, Result, Subject};
use crate::wire::name_syntax::reject;
use crate::wire::object::{self, as_map, copy, finalizers, is_deleting, name, text, timestamp};
use crate::wire::request::WriteParameters;
use crate::wire::response::Written;
use crate::{Cause, FieldError};

/// The fields of the metadata that only the server sets.
const SERVER_METADATA: [&str; 6] =
    ["uid", "resourceVersion", "generation", "creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds"];

/// One attempt to create or update an object.
pub(super) struct Pipeline<'a> {
    pub target: &'a Target,
    pub part: Subresource,
    pub options: &'a WriteParameters,
    /// `None` for a creation.
    pub current: Option<&'a Current>,
    pub origin: &'a Origin,
}

/// The object that an update replaces.
pub(super) struct Current {
    pub stored: Stored,
    /// In the version of the request.
    pub object: Value,
}

/// Where the new object comes from.
pub(super) enum Origin {
    /// The client has sent it, or a patch for it.
    Sent,
    /// The same, but it names another kind than the path.
    OtherKind(FieldError),
    /// Server-side apply has merged it, and has recorded its managers.
    Applied,
}

pub(super) enum Outcome {
    Done(Written),
    /// Another object has the name that the client has chosen.
    NameTaken(String),
    /// Another write has changed the object, or has taken a generated name or an address. The caller can try again.
    Stale,
}

impl Pipeline<'_> {
    /// Runs all steps on a decoded object.
    pub async fn run(&self, mut object: Value) -> Result<Outcome> {
        let (target, old, is_dry_run) = (self.target, self.old(), self.options.dry_run);
        target.announce(self.current.map_or(0, |current| current.stored.body.len())).await;
        let is_unlabelled = object["metadata"]["labels"].is_null();
        // A scale and a binding are admitted as objects of their own.
        let is_reviewed = !matches!(self.part, Subresource::Scale | Subresource::Binding);

        // 1. Defaults and conversion.
        self.set_defaults(&mut object)?;
        // 2. Field ownership. The client owns the defaults, but nothing that a later step sets.
        self.record_ownership(&mut object);
        // 3. Built-in and mutating admission. The plugins run again on what policies and webhooks have changed.
        if is_reviewed && !matches!(self.origin, Origin::OtherKind(_)) {
            admission_plugins::admit(target, self.part, old, &mut object).await?;
            if target.mutate(old, &mut object, is_dry_run).await? {
                admission_plugins::admit(target, self.part, old, &mut object).await?;
            }
        }
        // 4. The server's fields, the application's rules, which rely on them, and allocation.
        let is_generated = name(&object).is_empty();
        self.set_server_fields(&mut object, is_unlabelled);
        self.run_rules(&mut object).await?;
        let condition = self.allocate(&mut object).await?;
        // 5. Validation. Validating admission then sees the object as it will be stored.
        self.validate(&object)?;
        self.finish(&mut object)?;
        self.warn(&object);
        if is_reviewed {
            target.review(old, &object, is_dry_run).await?;
        }
        // 6. Quota, which the write checks again in its transaction.
        match self.current {
            None => Ok(match self.insert(object, condition).await? {
                Outcome::NameTaken(_) if is_generated => Outcome::Stale,
                outcome => outcome,
            }),
            Some(current) => self.replace(current, object, condition).await,
        }
    }

    fn old(&self) -> Option<&Value> {
        self.current.map(|current| &current.object)
    }

    fn set_defaults(&self, object: &mut Value) -> Result<()> {
        self.reset_metadata(object);
        let nulls = match self.origin {
            // The defaults belong to the kind of the path.
            Origin::OtherKind(_) if self.current.is_none() => return Ok(()),
            // The manager owns a null that it applies, so validation has to see it.
            Origin::Applied if !self.target.served.kind.is_builtin() => Nulls::Keep,
            _ => Nulls::Drop,
        };
        apply_defaults(&self.target.served, object, nulls)
    }

    /// Discards what a client or a webhook has put into the server's metadata.
    fn reset_metadata(&self, object: &mut Value) {
        let old = self.old().map_or(&Value::Null, |old| &old["metadata"]);
        object::metadata(object);
        SERVER_METADATA.into_iter().for_each(|field| copy(field, old, &mut object["metadata"]));
    }

    fn record_ownership(&self, object: &mut Value) {
        if matches!(self.origin, Origin::Applied) || self.part == Subresource::Binding {
            return;
        }
        let (served, writer) = (&self.target.served, self.part.writer(self.options));
        match self.graft(object) {
            Some(mut changed) => {
                record(served, writer, self.old(), &mut changed);
                copy("managedFields", &changed["metadata"], &mut object["metadata"]);
            }
            None => record(served, writer, self.old(), object),
        }
    }

    /// For a subresource, the current object with that part of the new one.
    fn graft(&self, object: &Value) -> Option<Value> {
        self.part.graft(&self.target.served, self.old()?, object, matches!(self.origin, Origin::Applied))
    }

    /// Discards what the request cannot change, and sets what the server decides.
    fn set_server_fields(&self, object: &mut Value, is_unlabelled: bool) {
        let (kind, version) = (&self.target.served.kind, self.target.served.version());
        self.reset_metadata(object);
        if let Some(old) = self.old() {
            match self.graft(object) {
                Some(changed) => *object = changed,
                None if version.has_status && self.part != Subresource::Binding => copy("status", old, object),
                None => {}
            }
            return server_fields::update(kind, object, old, self.part.subresource());
        }
        // The clock of this member may be wrong.
        let now = self.target.store.now();
        let fields = object::metadata(object);
        fields.insert("uid".into(), object::uid().into());
        fields.insert("creationTimestamp".into(), timestamp(now).into());
        fields.extend(kind.has_generation().then(|| ("generation".into(), 1.into())));
        metadata_validation::generate_name(object);
        if version.has_status && !kind.has(Trait::CreatedWithStatus) {
            as_map(object).remove("status");
            let has_defaults = !matches!(self.origin, Origin::OtherKind(_));
            let status = has_defaults.then(|| version.schema.default_of("status")).flatten();
            as_map(object).extend(status.map(|status| ("status".into(), status)));
        }
        if let (signing_requests::REQUESTS, true, Some(admission)) =
            (&*kind.resource, kind.is_builtin(), &self.target.store.admission)
        {
            signing_requests::name_requester(object, &admission.user);
        }
        server_fields::creation(kind, object, now, is_unlabelled);
    }

    /// The schema says better what is wrong with an object that both it and the application's rules reject.
    async fn run_rules(&self, object: &mut Value) -> Result<()> {
        let admitted = self.target.run_rules(self.old(), Some(&mut *object), self.options.dry_run).await;
        let is_invalid = admitted.as_ref().is_err_and(|failure| failure.code == StatusCode::UNPROCESSABLE_ENTITY);
        if is_invalid && !self.target.served.version().schema.validate(object, self.old()).is_empty() {
            self.validate(object)?;
        }
        admitted
    }

    /// Returns the condition under which what it has allocated is still free.
    async fn allocate(&self, object: &mut Value) -> Result<Condition> {
        let Target { store, served, .. } = self.target;
        if served.kind.resource == services::SERVICES && self.part == Subresource::Object {
            return Box::pin(services::allocate(store, &served.kind, object, self.old())).await;
        }
        Ok(if self.current.is_none() && !served.kind.is_builtin() { Condition::Defined } else { Condition::None })
    }

    fn validate(&self, object: &Value) -> Result<()> {
        let served = &self.target.served;
        let mut errors = self.errors(object, self.old());
        if let Some(old) = self.old().filter(|_| !errors.is_empty() && served.kind.is_builtin()) {
            // A default that an earlier release did not store is no change.
            let mut complete = old.clone();
            apply_defaults(served, &mut complete, Nulls::Drop)?;
            if complete != *old {
                errors = self.errors(object, Some(&complete));
            }
        }
        if errors.is_empty() {
            return Ok(());
        }
        let subject = served.kind.content(name(object));
        // The response to a creation names the kind that the client has sent.
        let kind = if self.current.is_none() { text(object, "/kind").into() } else { subject.kind };
        Err(ApiError::invalid(Subject { kind, ..subject }, errors))
    }

    fn errors(&self, new: &Value, old: Option<&Value>) -> Vec<FieldError> {
        let (kind, version) = (&self.target.served.kind, self.target.served.version());
        let mut errors = Vec::new();
        if let Origin::OtherKind(error) = self.origin {
            errors.push(error.clone());
        }
        errors.extend(metadata_validation::check(new, kind.has_free_names));
        if !kind.is_builtin() {
            errors.extend(metadata_validation::check_finalizers(new, old));
        }
        match old {
            None => {
                errors.extend(version.validate(new, None));
                errors.extend(kinds::check(kind, new, None));
            }
            Some(old) => {
                errors.extend(kinds::check(kind, new, Some(old)));
                errors.extend(kinds::check_change(kind, self.part.subresource(), new, old));
                if self.part == Subresource::Resize {
                    errors.extend(compute_resources::check_resize(new, old));
                }
                errors.extend(new_finalizers(old, new));
                errors.extend(version.validate(new, Some(old)));
            }
        }
        // These checks compile the object. What an earlier release has accepted must not block other changes.
        if errors.is_empty() && kind.is_definition() && old.is_none_or(|old| new["spec"] != old["spec"]) {
            let is_own = self.target.store.admission.is_none();
            errors = crd::check(new, old, kind.builtin.unwrap_or_default(), is_own);
        }
        if errors.is_empty() && old.is_none_or(|old| admission::is_changed(kind, new, old)) {
            errors = admission::check(kind, new);
        }
        errors
    }

    /// Gives a valid object the fields of the storage version, and counts its generation.
    fn finish(&self, new: &mut Value) -> Result<()> {
        let served = &self.target.served;
        served.fit_to_storage(new);
        served.normalize_numbers(new);
        if let Some(old) = self.old() {
            if served.kind.has_generation() && self.is_other_generation(old, new) {
                let generation = old["metadata"]["generation"].as_i64().unwrap_or_default();
                object::metadata(new).insert("generation".into(), (generation + 1).into());
            }
            // The steps since the record may have undone the change.
            if is_same(new, old) {
                copy("managedFields", &old["metadata"], &mut new["metadata"]);
            }
        }
        check_depth(new, self.old())
    }

    /// Warns about ignored metadata, and about the pod spec of a new object or of one whose generation changes.
    fn warn(&self, new: &Value) {
        let is_changed = self.old().is_none_or(|old| old["metadata"]["generation"] != new["metadata"]["generation"]);
        let Target { store, served, .. } = self.target;
        if let Some(admission) = store.admission.as_ref().filter(|_| served.kind.is_builtin()) {
            let mut found = plugin_warnings(&served.kind.resource, self.old(), new);
            if is_changed {
                found.extend(pod_warnings(&served.kind.resource, new));
            }
            let warnings = &mut admission.remarks.lock().warnings;
            // An earlier attempt may have added them.
            warnings.retain(|warning| !found.contains(warning));
            warnings.extend(found);
        }
    }

    /// Whether anything has changed outside of the metadata, and outside of a status with a path of its own.
    fn is_other_generation(&self, old: &Value, new: &Value) -> bool {
        let (kind, has_status) = (&self.target.served.kind, self.target.served.version().has_status);
        let counts = |field: &&String| *field != "metadata" && !(has_status && *field == "status");
        let (Value::Object(before), Value::Object(after)) = (old, new) else { return false };
        match self.part {
            Subresource::Binding => false,
            Subresource::Object if server_fields::counts_metadata(kind, new, old) => true,
            _ => before.keys().chain(after.keys()).filter(counts).any(|field| before.get(field) != after.get(field)),
        }
    }

    /// Stores a new object. A missing namespace or a busy quota repeats only this step, so webhooks are called once.
    async fn insert(&self, mut object: Value, mut condition: Condition) -> Result<Outcome> {
        let Target { store, served, namespace, .. } = self.target;
        let name = name(&object).to_owned();
        let place = self.target.place(&name);
        let is_taken = async || store.read(Freshness::Newest, place).await.map(|stored| stored.is_some());
        let mut attempts = Attempts::across_objects(self.target);
        while attempts.next().await {
            if served.kind.is_definition() {
                condition = Condition::DefinitionsAt(crd_lifecycle::accept(store, &mut object).await?);
            }
            let charge = match self.target.charge(None, &object).await {
                // A client that repeats a request has to learn that its object exists.
                Err(_) if is_taken().await? => return Ok(Outcome::NameTaken(name.clone())),
                charge => charge?,
            };
            if self.options.dry_run {
                namespaces::provide(store, self.target.subject(&name), namespace, true).await?;
                let is_taken = is_taken().await?;
                return Ok(if is_taken { Outcome::NameTaken(name.clone()) } else { Outcome::Done(object.into()) });
            }
            let (uid, body) = (text(&object, "/metadata/uid"), self.target.to_body(&object, None).await?);
            if let Some(version) = store.create_charged(place, uid, body.clone(), condition, charge).await? {
                return Ok(Outcome::Done(self.target.written(object, body, version).await));
            }
            if is_taken().await? {
                return Ok(Outcome::NameTaken(name.clone()));
            }
            namespaces::provide(store, self.target.subject(&name), namespace, false).await?;
            if matches!(condition, Condition::Defined) && !crd_lifecycle::is_defined(self.target).await? {
                break;
            }
            if attempts.is_retry() && matches!(condition, Condition::AddressesFree) {
                return Ok(Outcome::Stale);
            }
        }
        Err(contended(self.target))
    }

    async fn replace(&self, current: &Current, mut new: Value, condition: Condition) -> Result<Outcome> {
        let (target, Current { stored, object: old }) = (self.target, current);
        if target.served.kind.is_definition() && self.part == Subresource::Object {
            crd_lifecycle::check_finalizer(target, old, &new).await?;
            crd_lifecycle::accept(&target.store, &mut new).await?;
        }
        // The status says what a node has done already, so no quota rejects it.
        let is_charged = matches!(self.part, Subresource::Object | Subresource::Resize);
        let charge = if is_charged { target.charge(Some(old), &new).await? } else { None };
        // Controllers come to rest because a change of nothing is no change.
        if self.options.dry_run || (new == *old && !has_previous_version(target, &stored.name).await?) {
            return Ok(Outcome::Done(new.into()));
        }
        if delete::is_released(&target.served.kind, &new) {
            let is_removed = delete::remove(target, stored).await?;
            return Ok(if is_removed { Outcome::Done(new.into()) } else { Outcome::Stale });
        }
        let (place, body) = (target.place(&stored.name), target.to_body(&new, Some(stored)).await?);
        let replaced =
            target.store.replace_if(place, stored.version, is_deleting(&new), body.clone(), condition, charge);
        let Some(version) = replaced.await? else { return Ok(Outcome::Stale) };
        if crd_lifecycle::is_emptying(target, &new) {
            delete::delete_objects(&target.store, &stored.name).await?;
        }
        Ok(Outcome::Done(target.written(new, body, version).await))
    }
}

impl Outcome {
    /// `None` if the caller has to try again.
    pub fn written(self) -> Option<Written> {
        if let Outcome::Done(written) = self { Some(written) } else { None }
    }
}

impl From<Option<FieldError>> for Origin {
    fn from(wrong_kind: Option<FieldError>) -> Origin {
        wrong_kind.map_or(Origin::Sent, Origin::OtherKind)
    }
}

impl Current {
    /// Reads an object that has to exist.
    pub async fn read(target: &Target, name: &str) -> Result<Current> {
        Current::new(target, target.read(Freshness::Newest, name).await?)
    }

    pub fn new(target: &Target, stored: Stored) -> Result<Current> {
        Ok(Current { object: target.served.show(&stored)?, stored })
    }

    /// A patch can name the version and the uid of the object that it is for. `kubectl apply` removes them after
    /// an exported manifest has been cleaned up.
    pub fn check_versions(&self, target: &Target, new: &Value) -> Result<()> {
        let version = text(new, "/metadata/resourceVersion");
        if version.is_empty() && !kinds::take_updates_of_any_version(&target.served.kind) {
            let error = FieldError::new("metadata.resourceVersion", Cause::Invalid, "must be specified for an update");
            return Err(ApiError::invalid(target.subject(&self.stored.name), vec![error]));
        }
        if !version.is_empty() && version != self.stored.version.to_string() {
            return Err(ApiError::modified(target.subject(&self.stored.name)));
        }
        if !["", text(&self.object, "/metadata/uid")].contains(&text(new, "/metadata/uid")) {
            let error = FieldError::new("metadata.uid", Cause::Invalid, "field is immutable");
            return Err(ApiError::invalid(target.served.kind.content(&self.stored.name), vec![error]));
        }
        Ok(())
    }

    /// Warns of the stored fields that a write has removed, because its version of the kind does not know them.
    pub fn lost_fields(&self, target: &Target, written: &Written) -> Vec<String> {
        if text(&written.object, "/metadata/resourceVersion") == text(&self.object, "/metadata/resourceVersion") {
            return Vec::new();
        }
        let version = &target.served.version().name;
        let warn = |field| format!("dropped the stored field \"{field}\", which {version} does not declare");
        target.served.unknown_fields(&self.stored).into_iter().map(warn).collect()
    }
}

/// The error of a creation that has lost its CRD, or has used up its attempts.
pub(super) fn contended(target: &Target) -> ApiError {
    let resource = &target.served.kind.resource;
    ApiError::unavailable(format!("the CRD of {resource}, the namespace or its quotas changed concurrently; try again"))
}

/// Whether a webhook converts the kind, and the object is stored in another version than new ones. Tools move such
/// objects to the new version by an update that changes nothing.
async fn has_previous_version(target: &Target, name: &str) -> Result<bool> {
    let kind = &target.served.kind;
    let Some(storage) = target.served.sibling(&kind.storage).filter(|_| kind.webhook.is_some()) else {
        return Ok(false);
    };
    let stored = target.store.read(Freshness::Any, target.place(name)).await?;
    Ok(stored.is_some_and(|stored| storage.needs_webhook(&stored.body)))
}

/// An object that is being deleted gets no further finalizers.
fn new_finalizers(current: &Value, new: &Value) -> Option<FieldError> {
    let before: BTreeSet<&str> = finalizers(current).into_iter().collect();
    let is_new = is_deleting(current) && finalizers(new).iter().any(|finalizer| !before.contains(finalizer));
    let detail = "no new finalizers can be added if the object is being deleted";
    is_new.then(|| reject("metadata.finalizers", Cause::Forbidden, None, detail))
}
