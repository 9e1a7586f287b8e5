//! Checks shared by create, update, patch and delete.

pub(crate) mod admit;
mod apply;
mod create;
mod definitions;
mod delete;
mod patch;
mod pods;
mod scale;
mod update;

use std::sync::Arc;

use microcluster::axum::http::StatusCode;
use serde_json::Value;

use crate::kind::definition::Builtin;
use crate::kind::metadata;
use crate::store::kinds::certificates::{REQUESTS, check_signer};
use crate::store::kinds::{self, quotas};
use crate::store::objects::{Charge, Freshness, Place, Store, Stored};
use crate::verb::served::Served;
use crate::who::admission::Candidate;
use crate::wire::answer::{Answer, Content, Written};
use crate::wire::depth::{self, DEPTH_MAX, TOO_DEEP};
use crate::wire::failure::{Failure, Result, Subject};
use crate::wire::object::{api_version, name, text};
use crate::wire::request::FieldValidation;
use crate::wire::worker;
use crate::{Cause, FieldError};

use admit::Admitter;
pub(crate) use create::create;
pub(crate) use delete::{
    delete, delete_all, delete_collection, delete_free, finalize, is_free, release, with_default_policy,
};
pub(crate) use patch::Patch;
pub(crate) use pods::{bind, evict};
pub(crate) use scale::{patch_scale, read_scale, replace_scale, scale_row};
pub(crate) use update::{Part, patch, replace};

/// How often a change is tried again after the object has changed meanwhile.
const ATTEMPTS_MAX: usize = 10;
/// To check an object by rules, or a definition, takes so many times as long as other work on it.
const RULES_FACTOR: usize = 16;
const DEFINITION_FACTOR: usize = 1000;
/// Patches do not make an object larger that has more bytes than this. A write of the database has room for twice as
/// many, so such an object can always be changed and deleted.
const PATCHED_BYTES_MAX: usize = 8 << 20;

/// The objects that a request changes.
#[derive(Clone)]
pub(crate) struct Target {
    pub store: Store,
    pub served: Served,
    /// Empty for kinds without namespaces.
    pub namespace: String,
    /// The webhooks, policies and quotas; `None` without Kubernetes' kinds, and for changes of the server itself.
    pub admitter: Option<Arc<Admitter>>,
}

impl Target {
    /// For changes that the server makes itself.
    pub fn new(store: Store, served: Served, namespace: impl Into<String>) -> Target {
        Target { store, served, namespace: namespace.into(), admitter: None }
    }

    /// The same for a kind that every server has.
    pub fn built_in(store: Store, resource: &str, namespace: &str) -> Result<Target> {
        let kind = Builtin::Common.kinds().iter().find(|kind| kind.resource == resource);
        let served = kind.cloned().and_then(Served::stored);
        Ok(Target::new(
            store,
            served.ok_or_else(|| Failure::internal(format!("{resource} is not built in")))?,
            namespace,
        ))
    }

    /// Reads an object for a request in this version.
    pub async fn find(&self, freshness: Freshness, name: &str) -> Result<Option<Stored>> {
        let mut stored = self.store.read(freshness, self.place(name)).await?;
        self.convert_stored(stored.as_mut_slice()).await?;
        Ok(stored)
    }

    /// The same for an object that has to exist.
    pub async fn read(&self, freshness: Freshness, name: &str) -> Result<Stored> {
        self.find(freshness, name).await?.ok_or_else(|| Failure::not_found(self.subject(name)))
    }

    /// Changes of the server itself need only the metadata, and thus no conversion webhook.
    async fn convert_stored(&self, objects: &mut [Stored]) -> Result<()> {
        if self.store.admission.is_some() { self.served.convert_stored(objects).await } else { Ok(()) }
    }

    /// The text to store for an object. `replaced` is the stored object that it takes the place of.
    async fn to_body(&self, object: &Value, replaced: Option<&Stored>) -> Result<String> {
        let is_converted = self.served.kind.webhook.is_some() && self.store.admission.is_some();
        match self.served.sibling(&self.served.kind.storage).filter(|_| is_converted) {
            Some(storage) => storage.to_body(&storage.convert(object).await?, None),
            None => self.served.to_body(object, replaced),
        }
    }

    /// The answer for an object that was stored as `body`. It shows what a conversion webhook has made of the object.
    async fn written(&self, mut object: Value, body: String, version: u64) -> Written {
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
    async fn charge(&self, old: Option<&Value>, new: &Value) -> Result<Option<Charge>> {
        let kind = &self.served.kind;
        if self.admitter.is_none() || !kind.is_namespaced || kind.computed.is_some() {
            return Ok(None);
        }
        Box::pin(quotas::charge(&self.store, self.place(name(new)), self.subject(name(new)), old, new)).await
    }

    pub fn place<'a>(&'a self, name: &'a str) -> Place<'a> {
        Place { resource: &self.served.kind.resource, namespace: &self.namespace, name }
    }

    /// The answer to a change, with the object as the product shows it from now on, if the product answers for it.
    pub async fn shown(&self, answer: Answer) -> Result<Answer> {
        let (Content::Value(object) | Content::Written(Written { object, .. })) = &answer.content else {
            return Ok(answer);
        };
        // A dry run has no version of its own.
        let is_done = self.store.computed(&self.served.kind.resource).is_some()
            && !text(object, "/metadata/resourceVersion").is_empty();
        let stored = if is_done { self.store.read(Freshness::Any, self.place(name(object))).await? } else { None };
        match stored {
            Some(stored) => Ok(Answer { content: Content::Value(self.served.show(&stored)?), ..answer }),
            None => Ok(answer),
        }
    }

    /// Announces the work on an object of so many bytes.
    pub async fn announce(&self, bytes: usize) {
        if !self.served.version().schema.is_ready() {
            // To read a schema takes as long as a large object.
            worker::announce(usize::MAX).await;
        }
        let factor = match self.served.kind.is_definition() {
            true => DEFINITION_FACTOR,
            false if self.served.version().schema.has_rules() => RULES_FACTOR,
            false => 1,
        };
        worker::announce(bytes.saturating_mul(factor)).await;
    }

    pub fn subject(&self, name: &str) -> Subject {
        self.served.kind.subject(name)
    }

    /// Runs the rules of the product, and the check that nobody gives away more rights than they have. The rules can
    /// change the new object. Without a new object it is a deletion.
    pub async fn admit(&self, old: Option<&Value>, new: Option<&mut Value>, is_dry_run: bool) -> Result<()> {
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
            new,
            has_status: version.has_status,
            is_dry_run,
        };
        match admission.admit(candidate, kind.content(name(&object))).await {
            // The schema says better what is wrong with an object that it refuses too.
            Err(failure)
                if failure.code == StatusCode::UNPROCESSABLE_ENTITY
                    && !version.schema.validate(&object, old).is_empty() =>
            {
                Ok(())
            }
            admitted => admitted,
        }
    }
}

/// Clients may leave out the type of an object of a built-in kind, because the path says it.
fn complete_type(served: &Served, object: &mut Value) {
    let Some(object) = object.as_object_mut().filter(|_| served.kind.is_builtin()) else { return };
    for (field, value) in [("apiVersion", served.api_version()), ("kind", served.kind.names.kind.clone())] {
        if object.get(field).is_none_or(|given| given.as_str() == Some("")) {
            object.insert(field.into(), value.into());
        }
    }
}

/// Refuses an object with more levels than objects may have, unless an earlier release has stored it so.
fn check_depth(new: &Value, old: Option<&Value>) -> Result<()> {
    let is_deep = !depth::fits(new, DEPTH_MAX) && old.is_none_or(|old| depth::fits(old, DEPTH_MAX));
    if is_deep { Err(Failure::bad_request(TOO_DEEP)) } else { Ok(()) }
}

/// Refuses a patch that adds to a very large object. The limit for bodies does not hold for what several patches add.
fn check_growth(stored: &Stored, current: &Value, new: &Value) -> Result<()> {
    let bytes = |object: &Value| object.to_string().len();
    if stored.body.len() <= PATCHED_BYTES_MAX || bytes(new) <= bytes(current) {
        return Ok(());
    }
    Err(Failure::too_large(format!("the object exceeds {PATCHED_BYTES_MAX} bytes, so a patch may only shrink it")))
}

/// Sets the defaults, and refuses an object that they make very large.
fn apply_defaults(served: &Served, object: &mut Value) -> Result<()> {
    kinds::normalize(&served.kind, object);
    let message = "the schema's defaults would make the object too large: too many values need defaults";
    if served.version().schema.complete(object) { Ok(()) } else { Err(Failure::too_large(message)) }
}

/// Checks that the body is an object of the kind, and says if only the name of the kind is wrong.
fn check_type(served: &Served, object: &Value) -> Result<Option<FieldError>> {
    if !object.is_object() {
        return Err(Failure::bad_request("the body must be an object"));
    }
    let (given, kind) = (text(object, "/apiVersion"), text(object, "/kind"));
    if given.is_empty() || kind.is_empty() {
        return Err(Failure::bad_request("the object must have apiVersion and kind"));
    }
    if given != served.api_version() {
        let message = format!("the object has the apiVersion {given}, but the path has {}", served.api_version());
        let mut failure = Failure::bad_request(message);
        let (versions, group) = (&served.kind.versions, given.split_once('/').map_or("", |(group, _)| group));
        if group == served.kind.group
            && !versions.iter().any(|version| given == api_version(&served.kind.group, &version.name))
        {
            failure.warnings = Box::new([format!("{} has no version {given}", served.kind.resource)]);
        }
        return Err(failure);
    }
    let own = &served.kind.names.kind;
    let wrong = FieldError { field: "kind".into(), cause: Cause::Invalid, message: format!("must be {own}") };
    Ok((kind != own).then_some(wrong))
}

/// Drops unknown fields. The result says which, or it is an error if the client wants none.
fn drop_unknown(
    served: &Served,
    object: &mut Value,
    repeated: &[String],
    validation: FieldValidation,
) -> Result<Vec<String>, Unknown> {
    let unknown = prune(served, object)?.into_iter().map(|field| format!("unknown field \"{field}\""));
    let messages: Vec<String> = unknown.chain(repeated.iter().cloned()).collect();
    match validation {
        FieldValidation::Ignore => Ok(Vec::new()),
        FieldValidation::Warn => Ok(messages),
        FieldValidation::Strict if messages.is_empty() => Ok(messages),
        FieldValidation::Strict => Err(Unknown::Fields(messages.join(", "))),
    }
}

/// Checks the types of the metadata, drops unknown fields, and returns their paths.
fn prune(served: &Served, object: &mut Value) -> Result<Vec<String>> {
    kinds::check_input(&served.kind, object)?;
    let mut unknown = metadata::normalize(object)?;
    unknown.extend(served.version().schema.prune(object));
    Ok(unknown)
}

/// Why an object cannot be read.
enum Unknown {
    /// It has unknown or repeated fields, and the client wants none.
    Fields(String),
    Failure(Failure),
}

impl From<Failure> for Unknown {
    fn from(failure: Failure) -> Unknown {
        Unknown::Failure(failure)
    }
}

impl From<Unknown> for Failure {
    fn from(unknown: Unknown) -> Failure {
        match unknown {
            Unknown::Fields(message) => Failure::bad_request(format!("strict decoding error: {message}")),
            Unknown::Failure(failure) => failure,
        }
    }
}

/// Sets the namespace of the path, and refuses another one.
fn set_namespace(target: &Target, object: &mut Value) -> Result<()> {
    let given = text(object, "/metadata/namespace");
    let metadata = |object| crate::wire::object::metadata(object);
    if target.namespace.is_empty() {
        metadata(object).remove("namespace");
        return Ok(());
    }
    if !given.is_empty() && given != target.namespace {
        let message = format!("the object has the namespace {given:?}, but the path has {:?}", target.namespace);
        return Err(Failure::bad_request(message));
    }
    metadata(object).insert("namespace".into(), target.namespace.as_str().into());
    Ok(())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn patches_do_not_add_to_a_very_large_object() {
        let object = |bytes: usize| json!({ "data": "a".repeat(bytes) });
        let stored = |object: &Value| Stored {
            version: 1,
            namespace: String::new(),
            name: "a".into(),
            body: object.to_string(),
        };
        let (small, large) = (object(PATCHED_BYTES_MAX / 2), object(PATCHED_BYTES_MAX));
        check_growth(&stored(&small), &small, &large).unwrap();
        check_growth(&stored(&large), &large, &small).unwrap();
        check_growth(&stored(&large), &large, &large).unwrap();
        let refused = check_growth(&stored(&large), &large, &object(PATCHED_BYTES_MAX + 1)).unwrap_err();
        assert_eq!(refused.code, StatusCode::PAYLOAD_TOO_LARGE);
    }
}
