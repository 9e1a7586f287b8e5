//! Resource quotas: computes the usage of a namespace, and checks whether a write fits.

mod check;
mod usage;

use microcluster::db::rusqlite;
use microcluster_rules::formats::quantity_nanos;
use serde_json::{Map, Value, json};

use super::compute_resources::{Amounts, ONE, add, show};
use crate::store::objects::{Charge, Place, QUOTAS, Snapshot, Store};
use crate::wire::api_error::{ApiError, Result, Subject};
use crate::wire::object::name;
pub(super) use check::check;
use usage::{CLASS_ANNOTATION, counted_kind, is_in_scope, is_measured, unspecified, usage};

/// A whole limit, in the unit of shares. Shares make limits of all sizes and units fit one counter.
const WHOLE: f64 = (1 << 24) as f64;

/// Checks a write against the quotas of its namespace. `None` if it adds to no usage.
pub(crate) async fn charge(
    store: &Store,
    place: Place<'_>,
    subject: Subject,
    old: Option<&Value>,
    new: &Value,
) -> Result<Option<Charge>> {
    let class = |object: &'_ Value| object["metadata"]["annotations"][CLASS_ANNOTATION].clone();
    if old.is_some_and(|old| !is_measured(place.resource) || (old["spec"] == new["spec"] && class(old) == class(new))) {
        return Ok(None);
    }
    if !store.has_quotas(place.namespace).await? {
        return Ok(Some(Charge::default()));
    }
    let (resource, old, new) = (place.resource.to_owned(), old.cloned(), new.clone());
    let verdict = store.measure(place.namespace, move |snapshot| judge(snapshot, &resource, old.as_ref(), &new));
    verdict.await?.map(Some).map_err(|reason| ApiError::forbidden_for(subject, &reason))
}

/// The status that a quota should have.
pub(crate) async fn status(store: &Store, namespace: &str, quota: Value) -> Result<Value> {
    let read = move |snapshot: &Snapshot<'_>| {
        let mut kinds: Vec<&str> = limits(&quota).filter_map(|(key, _)| counted_kind(key)).collect();
        kinds.sort_unstable();
        kinds.dedup();
        let mut sums = Amounts::new();
        for resource in kinds {
            sums.extend(used(snapshot, &quota, resource)?);
        }
        let known = limits(&quota).filter(|(key, _)| counted_kind(key).is_some());
        let show = |(key, limit): (&String, &Value)| (key.clone(), show(amount(&sums, key), limit).into());
        let mut status = json!({"hard": quota["spec"]["hard"], "used": known.map(show).collect::<Map<_, _>>()});
        crate::wire::object::as_map(&mut status).retain(|_, map| map.as_object().is_some_and(|map| !map.is_empty()));
        Ok(status)
    };
    store.measure(namespace, read).await
}

/// The charge of a write, or the reason why a quota rejects it, in the words of Kubernetes.
fn judge(
    snapshot: &Snapshot<'_>,
    resource: &str,
    old: Option<&Value>,
    new: &Value,
) -> rusqlite::Result<Result<Charge, String>> {
    let mut quotas = Vec::new();
    snapshot.each(QUOTAS, |quota| quotas.push(quota))?;
    let (mut share, mut space) = (0, i64::MAX);
    for quota in quotas.iter().filter(|quota| is_in_scope(quota, resource, new)) {
        let keys = limits(quota).map(|(key, _)| key.as_str());
        if let Some(missing) = unspecified(resource, new, keys).filter(|_| old.is_none()) {
            return Ok(Err(format!("failed quota: {}: must specify {missing}", name(quota))));
        }
        let before = old.filter(|old| is_in_scope(quota, resource, old)).map(|old| usage(resource, old));
        let (before, after) = (before.unwrap_or_default(), usage(resource, new));
        let added = |key: &str| amount(&after, key).saturating_sub(amount(&before, key));
        let growing: Vec<_> = limits(quota).filter(|(key, _)| added(key) > 0).collect();
        if growing.is_empty() {
            continue;
        }
        let sums = used(snapshot, quota, resource)?;
        let mut exceeded = Vec::new();
        for (key, limit) in growing {
            let hard = limit.as_str().and_then(quantity_nanos).unwrap_or_default();
            let left = hard.saturating_sub(amount(&sums, key)).saturating_sub(added(key));
            if left < 0 {
                exceeded
                    .push([added(key), amount(&sums, key), hard].map(|nanos| format!("{key}={}", show(nanos, limit))));
                continue;
            }
            // Both round against the write, also beyond the error of the division.
            share = share.max((added(key) as f64 / hard as f64 * WHOLE) as i64 + 2);
            space = space.min((left as f64 / hard as f64 * WHOLE) as i64);
        }
        if !exceeded.is_empty() {
            let column = |index: usize| exceeded.iter().map(|row| row[index].as_str()).collect::<Vec<_>>().join(",");
            let (quota, [requested, used, limited]) = (name(quota), [0, 1, 2].map(column));
            return Ok(Err(format!(
                "exceeded quota: {quota}, requested: {requested}, used: {used}, limited: {limited}"
            )));
        }
    }
    snapshot.charge(resource, share, space).map(Ok)
}

/// What the objects of a kind use that are in the scope of a quota.
fn used(snapshot: &Snapshot<'_>, quota: &Value, resource: &str) -> rusqlite::Result<Amounts> {
    if !is_measured(resource) {
        let count = if is_in_scope(quota, resource, &Value::Null) { snapshot.count(resource)? } else { 0 };
        return Ok(usage(resource, &Value::Null).into_keys().map(|key| (key, i128::from(count) * ONE)).collect());
    }
    let mut sums = Amounts::new();
    snapshot.each(resource, |object| {
        if is_in_scope(quota, resource, &object) {
            add(&mut sums, usage(resource, &object));
        }
    })?;
    Ok(sums)
}

fn limits(quota: &Value) -> impl Iterator<Item = (&String, &Value)> {
    quota["spec"]["hard"].as_object().into_iter().flatten()
}

fn amount(amounts: &Amounts, key: &str) -> i128 {
    amounts.get(key).copied().unwrap_or_default()
}
