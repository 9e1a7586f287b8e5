//! Creates objects.

use microcluster::axum::http::StatusCode;
use serde_json::{Value, json};

use super::apply::apply;
use super::{
    ATTEMPTS_MAX, Part, Target, admit, apply_defaults, check_depth, check_type, complete_type, definitions,
    drop_unknown, set_namespace,
};
use crate::FieldError;
use crate::kind::definition::Trait;
use crate::kind::metadata::{self, generate_name};
use crate::store::kinds::{self, certificates, namespaces, services};
use crate::store::objects::{Condition, Freshness};
use crate::verb::apply::record;
use crate::wire::answer::{Answer, Written};
use crate::wire::failure::{Failure, Result, Subject};
use crate::wire::object::{self, name, now, text, timestamp};
use crate::wire::request::{Document, WriteParameters};

/// Creates the object in the body.
pub(crate) async fn create(target: &Target, options: WriteParameters, document: Document) -> Result<Answer> {
    let served = &target.served;
    refuse_if_deleting(target)?;
    target.require_namespace().await?;
    target.announce(document.bytes).await;
    let Document { value: mut object, repeated, .. } = document;
    complete_type(served, &mut object);
    let wrong_kind = check_type(served, &object)?;
    let mut warnings: Vec<String> = served.deprecation().into_iter().collect();
    warnings.extend(drop_unknown(served, &mut object, &repeated, options.field_validation)?);
    warnings.extend(metadata::unite_owners(&mut object));
    warnings.extend(metadata::warnings(&object));
    warnings.extend(kinds::warning(&served.kind));
    set_namespace(target, &mut object)?;
    if wrong_kind.is_none() {
        target.add_account(&mut object).await?;
        target.mutate(None, &mut object, options.dry_run).await?;
    }
    // The defaults belong to the kind of the path.
    complete(target, &mut object, wrong_kind.is_none())?;
    target.admit(None, Some(&mut object), options.dry_run).await?;
    record(served, options.writer(Part::Object), None, &mut object);
    match insert(target, object, wrong_kind, options.dry_run).await? {
        Ok(written) => Ok(Answer { status: StatusCode::CREATED, warnings, ..Answer::written(written) }),
        Err(object) => Err(Failure::already_exists(target.subject(name(&object)))),
    }
}

/// Creates an object from the configuration of a manager. `None` if there is one with this name now.
pub(super) async fn create_applied(
    target: &Target,
    options: &WriteParameters,
    config: &Value,
) -> Result<Option<Written>> {
    refuse_if_deleting(target)?;
    target.require_namespace().await?;
    if !text(config, "/metadata/uid").is_empty() {
        let reason = "no object has the uid given in the configuration";
        return Err(Failure::conflict(target.subject(name(config)), reason));
    }
    let mut object = apply(target, options, Part::Object, &json!({}), config)?;
    target.add_account(&mut object).await?;
    target.mutate(None, &mut object, options.dry_run).await?;
    complete(target, &mut object, true)?;
    target.admit(None, Some(&mut object), options.dry_run).await?;
    Ok(insert(target, object, None, options.dry_run).await?.ok())
}

fn refuse_if_deleting(target: &Target) -> Result<()> {
    let kind = &target.served.kind;
    let message = || format!("cannot create {} while the CRD is being deleted", kind.resource);
    if kind.is_deleting { Err(Failure::forbidden(message())) } else { Ok(()) }
}

/// Sets the fields that the client has left to the server.
fn complete(target: &Target, object: &mut Value, has_defaults: bool) -> Result<()> {
    let (kind, version) = (&target.served.kind, target.served.version());
    begin(object, version.has_status && !kind.has(Trait::CreatedWithStatus), kind.has_generation());
    if has_defaults {
        apply_defaults(&target.served, object)?;
    }
    // The clock of this member may be wrong.
    object::metadata(object).insert("creationTimestamp".into(), timestamp(target.store.now()).into());
    if kind.is_definition() {
        definitions::complete(object);
    }
    if let (certificates::REQUESTS, true, Some(admission)) =
        (&*kind.resource, kind.is_builtin(), &target.store.admission)
    {
        certificates::name_requester(object, &admission.user);
    }
    kinds::complete(kind, object, None);
    Ok(())
}

/// Checks the object and stores it, perhaps with a generated name. Returns the object as an error if the name is taken.
async fn insert(
    target: &Target,
    mut object: Value,
    wrong_kind: Option<FieldError>,
    is_dry: bool,
) -> Result<Result<Written, Value>> {
    let is_generated = name(&object).is_empty();
    // Webhooks see each name once, also if the write needs several attempts.
    let mut is_new_name = true;
    for _ in 0..ATTEMPTS_MAX {
        if is_generated && is_new_name {
            object::metadata(&mut object).remove("name");
            generate_name(&mut object);
        }
        kinds::complete(&target.served.kind, &mut object, None);
        check(target, &object, wrong_kind.as_ref())?;
        target.served.drop_unstored(&mut object);
        check_depth(&object, None)?;
        if is_new_name {
            target.validate(None, &object, is_dry).await?;
        }
        match store(target, &mut object, is_dry).await? {
            Some(_) if is_dry => return Ok(Ok(object.into())),
            Some((version, body)) => return Ok(Ok(target.written(object, body, version).await)),
            None => is_new_name = target.store.read(Freshness::Newest, target.place(name(&object))).await?.is_some(),
        }
        if is_new_name && !is_generated {
            return Ok(Err(object));
        }
        namespaces::provide(&target.store, target.subject(name(&object)), &target.namespace, false).await?;
    }
    let resource = &target.served.kind.resource;
    let message = format!("the CRD of {resource}, the namespace or its quotas changed concurrently; try again");
    Err(Failure::unavailable(message))
}

/// Sets the fields that belong to the server.
fn begin(object: &mut Value, drops_status: bool, has_generation: bool) {
    let metadata = object::metadata(object);
    for field in ["resourceVersion", "generation", "deletionTimestamp", "deletionGracePeriodSeconds"] {
        metadata.remove(field);
    }
    metadata.insert("uid".into(), object::uid().into());
    if has_generation {
        metadata.insert("generation".into(), 1.into());
    }
    metadata.insert("creationTimestamp".into(), now().into());
    if let (true, Value::Object(object)) = (drops_status, object) {
        object.remove("status");
    }
}

fn check(target: &Target, object: &Value, wrong_kind: Option<&FieldError>) -> Result<()> {
    let (kind, version) = (&target.served.kind, target.served.version());
    let mut errors: Vec<FieldError> =
        wrong_kind.into_iter().cloned().chain(metadata::check(object, kind.has_free_names)).collect();
    errors.extend(version.validate(object, None));
    errors.extend(kinds::check(kind, object, None));
    if errors.is_empty() {
        errors =
            if kind.is_definition() { definitions::check(target, object, None) } else { admit::check(kind, object) };
    }
    if errors.is_empty() {
        return Ok(());
    }
    // The answer names the kind that the client has sent.
    let subject = Subject { kind: text(object, "/kind").into(), ..kind.content(name(object)) };
    Err(Failure::invalid(subject, errors))
}

/// Stores the object, except for a dry run, and returns its version and its text. `None` if the name is taken, or a
/// definition or a quota has changed meanwhile.
async fn store(target: &Target, object: &mut Value, is_dry: bool) -> Result<Option<(u64, String)>> {
    let kind = &target.served.kind;
    // The next attempt has to choose other addresses.
    let unallocated = (kind.resource == services::SERVICES).then(|| object.clone());
    let condition = if kind.is_definition() {
        Condition::DefinitionsAt(definitions::accept(&target.store, object).await?)
    } else if unallocated.is_some() {
        services::allocate(&target.store, kind, object, None).await?
    } else if kind.is_builtin() {
        Condition::None
    } else {
        Condition::Defined
    };
    let place = target.place(name(object));
    let charge = match target.charge(None, object).await {
        // A client that repeats a request has to learn that its object exists.
        Err(_) if target.store.read(Freshness::Newest, place).await?.is_some() => return Ok(None),
        charge => charge?,
    };
    if is_dry {
        namespaces::provide(&target.store, target.subject(name(object)), &target.namespace, true).await?;
        let is_taken = target.store.read(Freshness::Newest, place).await?.is_some();
        return Ok((!is_taken).then_some((0, String::new())));
    }
    let body = target.to_body(object, None).await?;
    let uid = text(object, "/metadata/uid");
    let version = target.store.create_charged(place, uid, body.clone(), condition, charge).await?;
    if let (None, Some(unallocated)) = (version, unallocated) {
        *object = unallocated;
    }
    Ok(version.map(|version| (version, body)))
}
