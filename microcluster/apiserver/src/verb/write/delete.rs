//! Deletes objects. An object with finalizers is only marked, and is removed together with its last finalizer. A pod
//! with a grace period is only marked too, and its node removes it.

use std::sync::Arc;

use microcluster::axum::http::StatusCode;
use serde_json::{Value, json};

use super::attempts::{Attempts, names_version};
use super::crd_lifecycle;
use super::target::{ATTEMPTS_MAX, Features, Target};
use crate::kind::crd::{self, Kind, Trait};
use crate::kind::selector::Selector;
use crate::store::kinds::pods::{self, PODS};
use crate::store::kinds::{namespaces, priority_classes};
use crate::store::objects::{CLEANUP, Freshness, NAMESPACES, Page, Place, Store, Stored};
use crate::verb::kind_registry::read_kind;
use crate::verb::served_version::Served;
use crate::verb::server_side_apply::disown_changed;
use crate::wire::api_error::{ApiError, Result};
use crate::wire::object::{finalizers, is_deleting, map, parse_time, text, timestamp};
use crate::wire::request::{DeleteOptions, ListParameters};
use crate::wire::response::{ApiResponse, Content};

/// The most bytes of the objects in the response to the deletion of a collection. Beyond that, the response is only
/// that it is done, which is as good for clients.
const RESPONSE_BYTES_MAX: usize = 4 << 20;

/// The kinds for whose deletion Kubernetes responds with the object, and not with a `Status`.
const RETURNED: [&str; 16] = [
    "csidrivers.storage.k8s.io",
    "csinodes.storage.k8s.io",
    "deviceclasses.resource.k8s.io",
    "persistentvolumeclaims",
    "persistentvolumes",
    PODS,
    "podtemplates",
    "resourceclaims.resource.k8s.io",
    "resourceclaimtemplates.resource.k8s.io",
    "resourcequotas",
    "resourceslices.resource.k8s.io",
    "serviceaccounts",
    "services",
    "storageclasses.storage.k8s.io",
    "volumeattachments.storage.k8s.io",
    "volumeattributesclasses.storage.k8s.io",
];

/// The result of deleting one object.
pub(super) struct Deletion {
    response: Value,
    /// Whether the object still exists. The response can show the finalizers that a removed object had.
    is_pending: bool,
}

/// The options of a client, with the propagation policy of the kind if they name none.
pub(crate) fn with_default_policy(kind: &Kind, options: DeleteOptions) -> DeleteOptions {
    let finalizer = options
        .finalizer
        .or((options.is_legacy_cascade && kind.resource == NAMESPACES).then_some("foregroundDeletion"));
    DeleteOptions { finalizer, default_finalizer: kind.has(Trait::Orphans).then_some("orphan"), ..options }
}

/// Deletes one object.
pub(crate) async fn delete(target: &Target, name: &str, options: &DeleteOptions) -> Result<ApiResponse> {
    let mut attempts = Attempts::new(target, name).with_precondition(options.version.is_some());
    while attempts.next().await {
        let stored = target.read(Freshness::Newest, name).await?;
        if let Some(Deletion { response, is_pending }) = delete_stored(target, &stored, options).await? {
            let warnings = target.served.deprecation().into_iter().collect();
            let status = if is_pending && options.is_legacy_cascade { StatusCode::ACCEPTED } else { StatusCode::OK };
            return Ok(ApiResponse { status, warnings, ..ApiResponse::ok(response) });
        }
    }
    Err(ApiError::modified(target.subject(name)))
}

/// Deletes all objects that the selectors accept, and responds with the list of them, unless that is long.
pub(crate) async fn delete_collection(
    target: &Target,
    list: &ListParameters,
    options: &DeleteOptions,
) -> Result<ApiResponse> {
    let served = &target.served;
    if served.kind.resource == NAMESPACES {
        return Err(ApiError::method_not_allowed("namespaces must be deleted individually"));
    }
    let selector = Selector::parse(&list.labels, &list.fields, &served.version().selectable)?;
    // As text, because values take several times as much memory.
    let (mut items, mut count, mut after) = (Vec::new(), 0, None);
    loop {
        let page = target.page(&selector, after, list.limit.map(|limit| limit - count)).await?;
        delete_page(target, &page, options).await?;
        for stored in &page.objects {
            if items.len() <= RESPONSE_BYTES_MAX {
                if count > 0 {
                    items.push(b',');
                }
                items.extend(served.text(stored)?);
            }
            count += 1;
        }
        after = page.objects.last().map(Stored::key);
        if !page.has_more || list.limit.is_some_and(|limit| count >= limit) {
            let warnings = served.deprecation().into_iter().collect();
            if items.len() > RESPONSE_BYTES_MAX {
                return Ok(ApiResponse { warnings, ..ApiResponse::ok(served.all_deleted()) });
            }
            let metadata = json!({"continue": "", "resourceVersion": page.version.to_string()});
            let (kind, api_version) = (&served.kind.names.list, served.api_version());
            let mut head = json!({"kind": kind, "apiVersion": api_version, "metadata": metadata}).to_string();
            head.pop();
            head.push_str(",\"items\":[");
            items.splice(..0, head.into_bytes());
            items.extend(b"]}");
            return Ok(ApiResponse { status: StatusCode::OK, content: Content::Json(items), warnings });
        }
    }
}

/// Deletes all objects of a kind in a namespace. Objects with finalizers are only marked.
pub(crate) async fn delete_all(target: &Target) -> Result<()> {
    let (mut after, mut failed) = (None, None);
    let options = DeleteOptions { is_background: true, ..DeleteOptions::default() };
    loop {
        let page = target.page(&Selector::default(), after, None).await?;
        // The other pages continue.
        failed = delete_page(target, &page, &options).await.err().or(failed);
        after = page.objects.last().map(Stored::key);
        if !page.has_more {
            return failed.map_or(Ok(()), Err);
        }
    }
}

/// Deletes the terminating pods again, which ends the grace period of those whose node is gone.
pub(crate) async fn delete_abandoned_pods(store: &Store, features: Features) -> Result<()> {
    for stored in store.deleting(PODS).await? {
        let target = Target { features, ..Target::built_in(store.clone(), PODS, &stored.namespace)? };
        for _ in 0..ATTEMPTS_MAX {
            let Some(newest) = target.find(Freshness::Newest, &stored.name).await? else { break };
            // A new pod may have the name by now.
            let is_waiting = pods::grace_seconds(&target.served.show(&newest)?) > 0;
            if !is_waiting || delete_stored(&target, &newest, &DeleteOptions::default()).await?.is_some() {
                break;
            }
        }
    }
    Ok(())
}

/// Deletes the objects of a page. One that cannot be deleted does not hold up the others.
async fn delete_page(target: &Target, page: &Page, options: &DeleteOptions) -> Result<()> {
    let (mut free, mut failed) = (Vec::new(), None);
    let admission = target.store.admission.as_ref();
    let has_rules = admission.is_some_and(|admission| admission.concerns(&target.served.kind.resource));
    let is_simple =
        !options.dry_run && with_policy(Vec::new(), options).is_empty() && !has_rules && !target.is_reviewed();
    for stored in &page.objects {
        match target.served.show(stored) {
            Ok(object) if is_simple && is_free(target, &object) => free.push(stored),
            Ok(_) => failed = delete_again(target, &stored.name, options).await.err().or(failed),
            Err(failure) => failed = Some(failure),
        }
    }
    if !delete_free(target, &free).await? {
        for stored in free {
            failed = delete_again(target, &stored.name, options).await.err().or(failed);
        }
    }
    failed.map_or(Ok(()), Err)
}

/// Whether a deletion can take the object away immediately.
pub(crate) fn is_free(target: &Target, object: &Value) -> bool {
    let kind = &target.served.kind;
    let may_run = target.features.is_graceful && kind.resource == PODS && !object["spec"]["nodeName"].is_null();
    finalizers(object).is_empty() && !may_run && !kind.is_definition() && !namespaces::has_content(kind, object)
}

/// Whether an object is being deleted, and waits for nothing: no finalizer, no content and no node.
pub(super) fn is_released(kind: &Kind, object: &Value) -> bool {
    is_deleting(object)
        && finalizers(object).is_empty()
        && pods::grace_seconds(object) == 0
        && !namespaces::has_content(kind, object)
}

/// Deletes free objects of a kind together. `false` if some of them have changed meanwhile, and are still there.
pub(crate) async fn delete_free(target: &Target, objects: &[&Stored]) -> Result<bool> {
    if objects.is_empty() {
        return Ok(true);
    }
    let keys = objects.iter().map(|stored| (stored.namespace.clone(), stored.name.clone(), stored.version)).collect();
    let deleted = target.store.delete_all(&target.served.kind.resource, keys).await?;
    Ok(deleted == objects.len())
}

/// Sets the finalizers of a namespace, as the body has them.
pub(crate) async fn finalize(target: &Target, name: &str, body: &Value) -> Result<ApiResponse> {
    let finalizers = &body["spec"]["finalizers"];
    if !finalizers.is_null() && !finalizers.as_array().is_some_and(|list| list.iter().all(Value::is_string)) {
        return Err(ApiError::bad_request("spec.finalizers must be a list of strings"));
    }
    let mut attempts = Attempts::new(target, name).with_precondition(names_version(body));
    while attempts.next().await {
        let stored = target.read(Freshness::Newest, name).await?;
        // A stale list would bring back the finalizer that another controller has removed.
        if !["", &stored.version.to_string()].contains(&text(body, "/metadata/resourceVersion")) {
            break;
        }
        let change = |object: &mut Value| {
            let finalizers = finalizers.as_array().cloned().unwrap_or_default();
            map(object, "spec").insert("finalizers".into(), finalizers.into());
        };
        let current = target.served.show(&stored)?;
        let mut object = current.clone();
        change(&mut object);
        target.review(Some(&current), &object, false).await?;
        if release(target, &stored, change).await? {
            // Only the stored object needs an empty list, which keeps the default away.
            map(&mut object, "spec").retain(|_, list| *list != json!([]));
            disown_changed(&target.served, &current, &mut object);
            return Ok(ApiResponse::ok(object));
        }
    }
    Err(ApiError::modified(target.subject(name)))
}

/// Changes the finalizers of an object. If it is being deleted, it goes with the last one. `false` if the object has
/// changed meanwhile.
pub(crate) async fn release(target: &Target, stored: &Stored, change: impl FnOnce(&mut Value)) -> Result<bool> {
    let old = target.served.show(stored)?;
    let mut object = old.clone();
    change(&mut object);
    if is_released(&target.served.kind, &object) {
        return remove(target, stored).await;
    }
    if finalizers(&object).is_empty() {
        map(&mut object, "metadata").remove("finalizers");
    }
    // A write would wake the collector again.
    if object == old {
        return Ok(true);
    }
    disown_changed(&target.served, &old, &mut object);
    let body = target.served.to_body(&object, Some(stored))?;
    let place = target.place(&stored.name);
    let is_replaced = target.store.replace(place, stored.version, is_deleting(&object), body).await?.is_some();
    if is_replaced && crd_lifecycle::is_emptying(target, &object) {
        delete_objects(&target.store, &stored.name).await?;
    }
    Ok(is_replaced)
}

/// Takes an object away. `false` if it has changed meanwhile.
pub(super) async fn remove(target: &Target, stored: &Stored) -> Result<bool> {
    let is_deleted = target.store.delete(target.place(&stored.name), stored.version).await?;
    if is_deleted && target.served.kind.is_deleting {
        crd_lifecycle::accept_again(&target.store, &target.served.kind.group).await?;
    }
    Ok(is_deleted)
}

/// Deletes the objects of a kind whose definition is being deleted. Objects with finalizers are only marked, and the
/// definition goes with the last one of them.
pub(super) async fn delete_objects(store: &Store, resource: &str) -> Result<()> {
    while store.clean_up(resource).await? > 0 {}
    match read_kind(store, resource).await? {
        Some(kind) => mark_all(store, kind).await,
        None => crd_lifecycle::accept_again(store, resource.split_once('.').map_or("", |(_, group)| group)).await,
    }
}

/// Marks all objects of a kind whose definition is being deleted.
async fn mark_all(store: &Store, kind: Arc<Kind>) -> Result<()> {
    let Some(served) = Served::stored(kind) else { return Ok(()) };
    // The objects go with their definition, whatever the rules for them say.
    let store = store.clone().with_admission(None).for_client(None);
    let mut target = Target::new(store, served, "");
    let mut after = None;
    loop {
        let page = target.page(&Selector::default(), after, None).await?;
        for stored in &page.objects {
            target.namespace.clone_from(&stored.namespace);
            delete_again(&target, &stored.name, &DeleteOptions::default()).await?;
        }
        target.namespace.clear();
        after = page.objects.last().map(Stored::key);
        if !page.has_more {
            return Ok(());
        }
    }
}

/// Deletes an object of a list. It may be gone already.
async fn delete_again(target: &Target, name: &str, options: &DeleteOptions) -> Result<()> {
    match Box::pin(delete(target, name, options)).await {
        Err(failure) if failure.code.as_u16() != 404 => Err(failure),
        _ => Ok(()),
    }
}

/// Deletes or marks an object. `None` if it has changed meanwhile.
pub(super) async fn delete_stored(
    target: &Target,
    stored: &Stored,
    options: &DeleteOptions,
) -> Result<Option<Deletion>> {
    let kind = &target.served.kind;
    let (name, place) = (stored.name.as_str(), target.place(&stored.name));
    let mut object = target.served.show(stored)?;
    let uid = text(&object, "/metadata/uid").to_owned();
    if let Some(wanted) = options.uid.as_ref().filter(|wanted| **wanted != uid) {
        return Err(ApiError::other_uid(kind.content(name), wanted, &uid));
    }
    if let Some(wanted) = options.version.as_ref().filter(|wanted| **wanted != stored.version.to_string()) {
        let reason = format!(
            "Precondition failed: ResourceVersion in precondition: {wanted}, ResourceVersion in object meta: {}",
            stored.version
        );
        return Err(ApiError::conflict(kind.content(name), &reason));
    }
    namespaces::check_deletion(kind, name)?;
    priority_classes::check_deletion(kind, name)?;
    target.mutate(Some(&object), &mut Value::Null, options.dry_run).await?;
    target.run_rules(Some(&object), None, options.dry_run).await?;
    target.review(Some(&object), &Value::Null, options.dry_run).await?;
    let (grace, was_deleting) = (grace_period(target, &object, options).await?, is_deleting(&object));
    let mut kept: Vec<String> = finalizers(&object).into_iter().map(Into::into).collect();
    // As in Kubernetes, the policy stays while a pod waits for its node, or a namespace for its content.
    let is_waiting = (grace > 0 && grace == pods::grace_seconds(&object)) || namespaces::has_content(kind, &object);
    // The objects of a built-in kind stay without the definition that an earlier version needed.
    if kind.is_definition() && !kind.builtin.is_some_and(|builtin| builtin.has(name)) {
        kept.extend((!was_deleting && !finalizers(&object).contains(&CLEANUP)).then(|| CLEANUP.into()));
    } else if !(was_deleting && is_waiting) {
        kept = with_policy(kept, options);
    }
    let is_removed = kept.is_empty() && grace == 0 && !namespaces::has_content(kind, &object);
    let is_marked = !was_deleting || finalizers(&object) != kept || grace != pods::grace_seconds(&object);
    if is_marked && (!is_removed || kind.resource == PODS) {
        mark(target, &mut object, kept, grace, options);
    }
    if is_removed {
        let is_returned = kind.is_builtin() && RETURNED.contains(&kind.resource.as_str());
        let response = if is_returned { object } else { target.served.deleted(name, &uid) };
        return Ok(
            (options.dry_run || remove(target, stored).await?).then_some(Deletion { response, is_pending: false })
        );
    }
    if options.dry_run {
        return Ok(Some(Deletion { response: object, is_pending: true }));
    }
    if is_marked {
        let body = target.to_body(&object, Some(stored)).await?;
        let version = target.store.replace(place, stored.version, true, body).await?;
        let Some(version) = version else { return Ok(None) };
        map(&mut object, "metadata").insert("resourceVersion".into(), version.to_string().into());
    }
    // A repeated deletion continues after a crash.
    if crd_lifecycle::is_emptying(target, &object) {
        delete_objects(&target.store, name).await?;
    }
    Ok(Some(Deletion { response: object, is_pending: true }))
}

/// The finalizers with that of the propagation policy. The newest explicit policy replaces any other.
fn with_policy(mut finalizers: Vec<String>, options: &DeleteOptions) -> Vec<String> {
    let is_policy = |finalizer: &String| ["foregroundDeletion", "orphan"].contains(&finalizer.as_str());
    let is_explicit = options.is_background || options.finalizer.is_some();
    let wanted = if is_explicit { options.finalizer } else { options.default_finalizer };
    finalizers.retain(|finalizer| !is_explicit || !is_policy(finalizer) || wanted == Some(finalizer));
    if !finalizers.iter().any(is_policy) {
        finalizers.extend(wanted.map(Into::into));
    }
    finalizers
}

/// The seconds that a node gets to stop the object. 0 for all but pods.
async fn grace_period(target: &Target, object: &Value, options: &DeleteOptions) -> Result<i64> {
    if !target.features.is_graceful || target.served.kind.resource != PODS {
        return Ok(0);
    }
    let seconds = pods::grace_period(object, options.grace_seconds);
    // The garbage collector does not wait for a node that does not exist, because nothing would end the wait.
    let node = Place { resource: "nodes", namespace: "", name: text(object, "/spec/nodeName") };
    let is_abandoned =
        seconds > 0 && target.store.admission.is_none() && target.store.read(Freshness::Newest, node).await?.is_none();
    Ok(if is_abandoned { 0 } else { seconds })
}

/// Shows that an object is being deleted, and what it waits for.
fn mark(target: &Target, object: &mut Value, finalizers: Vec<String>, grace: i64, options: &DeleteOptions) {
    let (kind, now, was_deleting) = (&target.served.kind, target.store.now(), is_deleting(object));
    // A shorter period counts from the first deletion too.
    let seconds = |count: i64| time::Duration::seconds(count.min(i32::MAX.into()));
    let deadline = parse_time(text(object, "/metadata/deletionTimestamp"));
    let begun = deadline.and_then(|deadline| deadline.checked_sub(seconds(pods::grace_seconds(object)))).unwrap_or(now);
    let generation = object["metadata"]["generation"].as_i64();
    let metadata = map(object, "metadata");
    match finalizers.is_empty() {
        true => metadata.remove("finalizers"),
        false => metadata.insert("finalizers".into(), finalizers.into()),
    };
    metadata.insert("deletionTimestamp".into(), timestamp(begun.saturating_add(seconds(grace))).into());
    metadata.extend((kind.resource != NAMESPACES).then(|| ("deletionGracePeriodSeconds".into(), grace.into())));
    if was_deleting {
        return;
    }
    metadata.extend(generation.map(|generation| ("generation".into(), (generation + 1).into())));
    namespaces::mark(kind, object);
    if kind.is_definition() {
        crd::terminate(object);
    }
    if options.is_eviction {
        pods::mark_evicted(object, now);
    }
}
