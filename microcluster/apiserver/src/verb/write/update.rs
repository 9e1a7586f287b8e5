//! Updates and patches objects and their status.

use std::collections::BTreeSet;

use serde_json::Value;

use super::apply::apply_config;
use super::create::create;
use super::delete::remove;
use super::patch::{Edit, Patch};
use super::{
    ATTEMPTS_MAX, Target, Unknown, admit, apply_defaults, check_depth, check_growth, check_type, complete_type,
    definitions, drop_unknown, set_namespace,
};
use crate::kind::definition::Trait;
use crate::kind::metadata;
use crate::store::kinds::{self, namespaces, services};
use crate::store::objects::{Condition, Freshness, Stored};
use crate::verb::apply::{Writer, is_same, record};
use crate::wire::answer::{Answer, Written};
use crate::wire::failure::{Failure, Result};
use crate::wire::object::{copy, finalizers, is_deleting, map, name, text};
use crate::wire::request::{Document, FieldValidation, WriteParameters};
use crate::{Cause, FieldError};

/// What a request changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    Object,
    /// The status alone.
    Status,
    /// The number of replicas, as a `Scale`.
    Scale,
    /// The status of a request for a certificate, with the right to decide on it.
    Approval,
    /// The node of a pod.
    Binding,
    /// The containers that are added to a running pod.
    EphemeralContainers,
}

/// An object before and after a change.
pub(super) struct Change {
    pub stored: Stored,
    pub current: Value,
    pub new: Value,
    /// Whether `new` has the record of its managers already.
    pub is_applied: bool,
}

impl WriteParameters {
    /// The owner of what the request changes.
    pub fn writer(&self, part: Part) -> Writer<'_> {
        let subresource = match part {
            Part::Object => "",
            Part::Status => "status",
            Part::Scale => "scale",
            Part::Approval => "approval",
            Part::Binding => "binding",
            Part::EphemeralContainers => "ephemeralcontainers",
        };
        Writer { manager: &self.manager, subresource }
    }
}

/// Replaces an object by the one in the body, which names the version that it is based on. Some core kinds need no
/// version, and of some of them, a missing object is created.
pub(crate) async fn replace(
    target: &Target,
    name: &str,
    part: Part,
    options: WriteParameters,
    document: Document,
) -> Result<Answer> {
    target.announce(document.bytes).await;
    let Document { value: mut new, repeated, bytes } = document;
    complete_type(&target.served, &mut new);
    let wrong_kind = check_type(&target.served, &new)?;
    check_name(&new, name)?;
    set_namespace(target, &mut new)?;
    let mut warnings: Vec<String> = target.served.deprecation().into_iter().collect();
    warnings.extend(drop_unknown(&target.served, &mut new, &repeated, options.field_validation)?);
    warnings.extend(metadata::unite_owners(&mut new));
    let (kind, subject) = (&target.served.kind, || target.subject(name));
    let [given, uid] = ["/metadata/resourceVersion", "/metadata/uid"].map(|field| text(&new, field).to_owned());
    for _ in 0..ATTEMPTS_MAX {
        let stored = target.find(Freshness::Newest, name).await?;
        let Some(stored) = stored else {
            if part != Part::Object || !kind.has(Trait::CreatedByUpdate) {
                return Err(Failure::not_found(subject()));
            }
            return create(target, options, Document { value: new, repeated, bytes }).await;
        };
        let current = target.served.show(&stored)?;
        let found_uid = text(&current, "/metadata/uid");
        if !uid.is_empty() && uid != found_uid {
            return Err(Failure::other_uid(subject(), &uid, found_uid));
        }
        if given.is_empty() && !kinds::take_updates_of_any_version(kind) {
            let (field, message) = ("metadata.resourceVersion".into(), "must be specified for an update".into());
            return Err(Failure::invalid(subject(), vec![FieldError { field, cause: Cause::Invalid, message }]));
        }
        if !given.is_empty() && given != stored.version.to_string() {
            return Err(Failure::modified(subject()));
        }
        let lost = Lost::of(target, &stored);
        let change = Change { stored, current, new: new.clone(), is_applied: false };
        if let Some(changed) = settle(target, part, &options, change, wrong_kind.clone()).await? {
            warnings.extend(lost.warnings(target, &changed));
            return Ok(Answer { warnings, ..Answer::written(changed) });
        }
    }
    Err(Failure::modified(subject()))
}

/// Applies a patch. If the object changes meanwhile, the patch is applied again, unless it names a version.
pub(crate) async fn patch(
    target: &Target,
    name: &str,
    part: Part,
    options: WriteParameters,
    patch: &Patch,
) -> Result<Answer> {
    let edit = match patch {
        Patch::Edit(edit) => edit,
        Patch::Apply(config) => return apply_config(target, name, part, options, config).await,
    };
    for _ in 0..ATTEMPTS_MAX {
        let stored = target.read(Freshness::Newest, name).await?;
        let current = target.served.show(&stored)?;
        let mut new = current.clone();
        edit.apply(&mut new)?;
        check_growth(&stored, &current, &new)?;
        let wrong_kind = check_type(&target.served, &new)?;
        check_name(&new, name)?;
        set_namespace(target, &mut new)?;
        let mut warnings: Vec<String> = target.served.deprecation().into_iter().collect();
        warnings.extend(unknown_of_patch(target, &mut new, edit, options.field_validation)?);
        warnings.extend(metadata::unite_owners(&mut new));
        check_versions(target, &stored, &current, &new)?;
        let lost = Lost::of(target, &stored);
        let change = Change { stored, current, new, is_applied: false };
        if let Some(changed) = settle(target, part, &options, change, wrong_kind).await? {
            warnings.extend(lost.warnings(target, &changed));
            return Ok(Answer { warnings, ..Answer::written(changed) });
        }
    }
    Err(Failure::modified(target.subject(name)))
}

fn unknown_of_patch(target: &Target, new: &mut Value, edit: &Edit, validation: FieldValidation) -> Result<Vec<String>> {
    drop_unknown(&target.served, new, edit.repeated(), validation).map_err(|unknown| match unknown {
        Unknown::Fields(message) => {
            let error = FieldError::new("patch", Cause::Invalid, format!("strict decoding error: {message}"));
            Failure::patch(error.to_string(), vec![error])
        }
        Unknown::Failure(failure) => failure,
    })
}

/// What a write through a version of the kind removes from the stored object, because the version does not know it.
pub(super) struct Lost {
    fields: Vec<String>,
    from: u64,
}

impl Lost {
    pub fn of(target: &Target, stored: &Stored) -> Lost {
        Lost { fields: target.served.unknown_fields(stored), from: stored.version }
    }

    /// None if nothing was written.
    pub fn warnings(self, target: &Target, written: &Written) -> Vec<String> {
        let is_same = text(&written.object, "/metadata/resourceVersion") == self.from.to_string();
        let version = &target.served.version().name;
        let warn = |field| format!("dropped the stored field \"{field}\", which {version} does not declare");
        self.fields.into_iter().filter(|_| !is_same).map(warn).collect()
    }
}

/// A patch can name the version and the uid of the object that it is for.
pub(super) fn check_versions(target: &Target, stored: &Stored, current: &Value, new: &Value) -> Result<()> {
    if text(new, "/metadata/resourceVersion") != stored.version.to_string() {
        return Err(Failure::modified(target.subject(&stored.name)));
    }
    if text(new, "/metadata/uid") != text(current, "/metadata/uid") {
        let message = "field is immutable".into();
        let error = FieldError { field: "metadata.uid".into(), cause: Cause::Invalid, message };
        return Err(Failure::invalid(target.served.kind.content(&stored.name), vec![error]));
    }
    Ok(())
}

pub(super) fn check_name(object: &Value, expected: &str) -> Result<()> {
    match name(object) {
        found if found == expected => Ok(()),
        actual => {
            Err(Failure::bad_request(format!("the object has the name {actual:?}, but the path has {expected:?}")))
        }
    }
}

/// Completes the new object, checks it and stores it. `None` if the stored one has changed meanwhile.
pub(super) async fn settle(
    target: &Target,
    part: Part,
    options: &WriteParameters,
    change: Change,
    wrong_kind: Option<FieldError>,
) -> Result<Option<Written>> {
    target.announce(change.stored.body.len()).await;
    let Change { stored, current, mut new, is_applied } = change;
    let (kind, version) = (&target.served.kind, target.served.version());
    let name = stored.name.as_str();
    // A scale and a binding are admitted as objects of their own.
    let is_reviewed = !matches!(part, Part::Scale | Part::Binding);
    if is_reviewed && wrong_kind.is_none() {
        target.mutate(Some(&current), &mut new, options.dry_run).await?;
    }
    new = restrict(target, part, &current, new, is_applied);
    keep_metadata(&current, &mut new);
    match part {
        // The other fields have the defaults of the stored version, which can differ.
        Part::Status => {
            let mut complete = new.clone();
            apply_defaults(&target.served, &mut complete)?;
            copy("status", &complete, &mut new);
        }
        _ => apply_defaults(&target.served, &mut new)?,
    }
    if kind.is_definition() {
        definitions::complete(&mut new);
        definitions::keep_finalizer(&current, &mut new);
    }
    kinds::complete(kind, &mut new, Some(&current));
    target.admit(Some(&current), Some(&mut new), options.dry_run).await?;
    let mut errors: Vec<FieldError> = wrong_kind.into_iter().collect();
    errors.extend(metadata::check(&new, kind.has_free_names));
    errors.extend(kinds::check(kind, &new, Some(&current)));
    errors.extend(kinds::check_change(kind, options.writer(part).subresource, &new, &current));
    errors.extend(new_finalizers(&current, &new));
    errors.extend(version.validate(&new, Some(&current)));
    // What an earlier release has accepted must not be in the way of other changes.
    if kind.is_definition() && errors.is_empty() && new["spec"] != current["spec"] {
        errors = definitions::check(target, &new, Some(&current));
    }
    if errors.is_empty() && admit::is_changed(kind, &new, &current) {
        errors = admit::check(kind, &new);
    }
    if !errors.is_empty() {
        return Err(Failure::invalid(kind.content(name), errors));
    }
    target.served.drop_unstored(&mut new);
    if kind.has_generation() && is_other_generation(&current, &new, version.has_status) {
        let generation = current["metadata"]["generation"].as_i64().unwrap_or_default();
        map(&mut new, "metadata").insert("generation".into(), (generation + 1).into());
    }
    match is_applied {
        true if is_same(&new, &current) => new = current.clone(),
        true => {}
        false => record(&target.served, options.writer(part), Some(&current), &mut new),
    }
    if kind.is_definition() && part == Part::Object {
        definitions::accept(&target.store, &mut new).await?;
    }
    let condition = match kind.resource.as_str() {
        services::SERVICES => services::allocate(&target.store, kind, &mut new, Some(&current)).await?,
        _ => Condition::None,
    };
    check_depth(&new, Some(&current))?;
    if is_reviewed {
        target.validate(Some(&current), &new, options.dry_run).await?;
    }
    // The status says what a node has done already, so no quota refuses it.
    let charge = if part == Part::Object { target.charge(Some(&current), &new).await? } else { None };
    // Controllers come to rest because a change of nothing is no change.
    if options.dry_run || (new == current && !has_former_version(target, name).await?) {
        return Ok(Some(new.into()));
    }
    if is_deleting(&new) && finalizers(&new).is_empty() && !namespaces::has_content(kind, &new) {
        return Ok(remove(target, &stored).await?.then(|| new.into()));
    }
    let (place, body) = (target.place(name), target.to_body(&new, Some(&stored)).await?);
    let replaced = target.store.replace_if(place, stored.version, is_deleting(&new), body.clone(), condition, charge);
    let Some(version) = replaced.await? else { return Ok(None) };
    if definitions::is_emptying(target, &new) {
        definitions::delete_objects(&target.store, name).await?;
    }
    Ok(Some(target.written(new, body, version).await))
}

/// Whether a webhook converts the kind, and the object is stored in another version than new ones. Tools move such
/// objects to the new version by an update that changes nothing.
async fn has_former_version(target: &Target, name: &str) -> Result<bool> {
    let kind = &target.served.kind;
    let Some(storage) = target.served.sibling(&kind.storage).filter(|_| kind.webhook.is_some()) else {
        return Ok(false);
    };
    let stored = target.store.read(Freshness::Any, target.place(name)).await?;
    Ok(stored.is_some_and(|stored| storage.needs_webhook(&stored.body)))
}

/// The current object with the part of the sent one that the request can change.
fn restrict(target: &Target, part: Part, current: &Value, mut sent: Value, is_applied: bool) -> Value {
    match part {
        Part::Object | Part::Scale if target.served.version().has_status => {
            copy("status", current, &mut sent);
            sent
        }
        Part::Object | Part::Scale | Part::Binding => sent,
        Part::Status | Part::Approval | Part::EphemeralContainers => {
            let mut new = current.clone();
            match part {
                Part::EphemeralContainers => copy("ephemeralContainers", &sent["spec"], &mut new["spec"]),
                _ => copy("status", &sent, &mut new),
            }
            let metadata = if is_applied { &["managedFields"] } else { kinds::metadata_of_status(&target.served.kind) };
            metadata.iter().for_each(|field| copy(field, &sent["metadata"], &mut new["metadata"]));
            new
        }
    }
}

/// Keeps the fields that belong to the server.
fn keep_metadata(current: &Value, new: &mut Value) {
    let current = &current["metadata"];
    let new = &mut new["metadata"];
    for field in
        ["uid", "resourceVersion", "generation", "creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds"]
    {
        copy(field, current, new);
    }
}

/// Whether anything outside of the metadata has changed, and outside of a status with a path of its own.
fn is_other_generation(current: &Value, new: &Value, has_status: bool) -> bool {
    let counts = |field: &&String| *field != "metadata" && !(has_status && *field == "status");
    let (Value::Object(old), Value::Object(changed)) = (current, new) else { return false };
    old.keys().chain(changed.keys()).filter(counts).any(|field| old.get(field) != changed.get(field))
}

/// An object that is being deleted gets no further finalizers.
fn new_finalizers(current: &Value, new: &Value) -> Option<FieldError> {
    let before: BTreeSet<&str> = finalizers(current).into_iter().collect();
    let is_new = is_deleting(current) && finalizers(new).iter().any(|finalizer| !before.contains(finalizer));
    let message = "no new finalizers can be added if the object is being deleted".into();
    is_new.then(|| FieldError { field: "metadata.finalizers".into(), cause: Cause::Forbidden, message })
}
