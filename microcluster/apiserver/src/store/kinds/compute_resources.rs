//! The compute resources of pods: their sums, defaults, QoS class and resizing.

use std::collections::BTreeMap;

use microcluster_rules::formats::{canonical_quantity, quantity_nanos};
use serde_json::Value;

use crate::wire::object::{as_map, copy, items, items_mut, provide, text};
use crate::wire::types::{Type, ValueType};
use crate::{Cause, FieldError};

/// Amounts in billionths, by the keys that quotas have.
pub(super) type Amounts = BTreeMap<String, i128>;

pub(super) const ONE: i128 = 1_000_000_000;
const MILLI: i128 = ONE / 1000;
/// The resources that decide the QoS class, that a pod can have as a whole, and that can be resized.
const PRIMARY: [&str; 2] = ["cpu", "memory"];
const CONTAINERS: [&str; 2] = ["containers", "initContainers"];
const LISTS: [&str; 2] = ["limits", "requests"];

/// Rounds the quantities in some maps of an object up to thousandths.
pub(super) fn round(object: &mut Value, maps: &[&str]) {
    for map in maps {
        for amount in object.get_mut(*map).and_then(Value::as_object_mut).into_iter().flat_map(|map| map.values_mut()) {
            // Quantities are canonical by now, so only these forms can be finer.
            let text = amount.as_str().filter(|text| text.ends_with(['n', 'u']) || text.contains("e-"));
            if let Some(nanos) = text.and_then(quantity_nanos).filter(|nanos| nanos % MILLI != 0) {
                *amount = show((nanos / MILLI + nanos.signum()).saturating_mul(MILLI), amount).into();
            }
        }
    }
}

/// Rewrites the quantities of one object so that equal amounts have the same text.
pub(super) fn use_decimal_units(of: &Type, object: &mut Value) {
    for field in of.fields.iter().filter(|field| matches!(field.value, ValueType::Quantity)) {
        let amounts: Vec<&mut Value> = match object.get_mut(field.name) {
            Some(Value::Object(amounts)) => amounts.values_mut().collect(),
            amount => amount.into_iter().collect(),
        };
        for amount in amounts {
            if let Some(nanos) = amount.as_str().and_then(quantity_nanos) {
                *amount = show(nanos, &Value::Null).into();
            }
        }
    }
}

/// Whether a pod has CPU or memory of its own, which then count in place of those of its containers.
pub(super) fn has_pod_resources(spec: &Value) -> bool {
    LISTS.iter().any(|list| PRIMARY.iter().any(|name| !spec["resources"][list][name].is_null()))
}

/// A pod with limits of its own requests what its containers request, or else its limits.
pub(super) fn default_pod_requests(spec: &mut Value) {
    if !spec["resources"]["limits"].is_object() {
        return;
    }
    let sums = container_amounts(spec, "requests");
    for name in PRIMARY {
        let example = containers(spec)
            .map(|container| &container["resources"]["requests"][name])
            .find(|amount| amount.is_string());
        let sum = sums.get(name).zip(example).map(|(sum, example)| Value::from(show(*sum, example)));
        let request = sum.unwrap_or_else(|| spec["resources"]["limits"][name].clone());
        provide(spec, &["resources", "requests", name], request);
    }
}

pub(super) fn quality_of_service(spec: &Value) -> &'static str {
    let owners: Vec<&Value> = if has_pod_resources(spec) { vec![spec] } else { containers(spec).collect() };
    let amount = |amount: &Value| amount.as_str().and_then(quantity_nanos).unwrap_or_default();
    let pairs =
        owners.iter().flat_map(|owner| PRIMARY.map(|name| LISTS.map(|list| amount(&owner["resources"][list][name]))));
    if pairs.clone().all(|pair| pair == [0, 0]) {
        "BestEffort"
    } else if pairs.clone().all(|[limit, request]| limit > 0 && request == limit) {
        "Guaranteed"
    } else {
        "Burstable"
    }
}

/// Copies what the subresource `resize` can change from one pod spec to another. Other containers are copied as they
/// are, so that [`check_resize`] rejects them.
pub(crate) fn copy_sizes(sent: &Value, spec: &mut Value) {
    copy("resources", sent, spec);
    for list in CONTAINERS {
        if names(&sent[list]).ne(names(&spec[list])) {
            copy(list, sent, spec);
        }
        for (container, sent) in items_mut(spec, list).iter_mut().zip(items(&sent[list])) {
            ["resizePolicy", "resources"].into_iter().for_each(|field| copy(field, sent, container));
        }
    }
}

/// Checks a change through the subresource `resize`, in the words of Kubernetes.
pub(crate) fn check_resize(new: &Value, old: &Value) -> Vec<FieldError> {
    let (new, old, mut errors) = (&new["spec"], &old["spec"], Vec::new());
    if quality_of_service(new) != quality_of_service(old) {
        errors.push(FieldError::new("spec", Cause::Invalid, "Pod QOS Class may not change as a result of resizing"));
    }
    let mut forbid = |field: &str, reason: &str| {
        errors.push(FieldError::new(field, Cause::Forbidden, format!("Forbidden: {reason}")));
    };
    let mut owners = vec![("spec".to_owned(), new, old)];
    for list in CONTAINERS {
        if names(&new[list]).ne(names(&old[list])) {
            forbid(
                &format!("spec.{list}"),
                "containers may not be added or removed on resize, nor renamed or reordered",
            );
            continue;
        }
        for (index, (new, old)) in items(&new[list]).iter().zip(items(&old[list])).enumerate() {
            if list == "initContainers" && old["restartPolicy"] != "Always" && new["resources"] != old["resources"] {
                forbid("spec", "resources for non-sidecar init containers are immutable");
            }
            owners.push((format!("spec.{list}[{index}]"), new, old));
        }
    }
    for (path, new, old) in owners {
        if without_primary(&new["resources"]) != without_primary(&old["resources"]) {
            forbid("spec", "only cpu and memory resources are mutable");
        }
        for list in LISTS {
            let has = |owner: &Value, name: &str| !owner["resources"][list][name].is_null();
            if PRIMARY.into_iter().any(|name| has(old, name) && !has(new, name)) {
                forbid(&format!("{path}.resources.{list}"), &format!("resource {list} cannot be removed"));
            }
        }
    }
    errors
}

/// The other limits and requests, and the claims.
fn without_primary(resources: &Value) -> [Value; 3] {
    let [limits, requests] = LISTS.map(|list| {
        let mut others = resources[list].clone();
        as_map(&mut others).retain(|name, _| !PRIMARY.contains(&name.as_str()));
        others
    });
    [limits, requests, resources["claims"].clone()]
}

fn containers(spec: &Value) -> impl Iterator<Item = &Value> {
    CONTAINERS.into_iter().flat_map(move |list| items(&spec[list]))
}

fn names(containers: &Value) -> impl Iterator<Item = &str> {
    items(containers).iter().map(|container| text(container, "/name"))
}

/// The most that the containers of a pod need at one time. `list` is `requests` or `limits`.
fn container_amounts(spec: &Value, list: &str) -> Amounts {
    let of = |container: &Value| own_amounts(container, list);
    let (mut running, mut peak) = (Amounts::new(), Amounts::new());
    // These start one after the other. Only those that restart keep running.
    for container in items(&spec["initContainers"]) {
        let mut with_container = running.clone();
        add(&mut with_container, of(container));
        if container["restartPolicy"] == "Always" {
            running.clone_from(&with_container);
        }
        merge(&mut peak, with_container, i128::max);
    }
    items(&spec["containers"]).iter().for_each(|container| add(&mut running, of(container)));
    merge(&mut peak, running, i128::max);
    peak
}

/// The same with the amounts of the pod itself in their place, and with its overhead.
pub(super) fn pod_amounts(spec: &Value, list: &str) -> Amounts {
    let mut peak = container_amounts(spec, list);
    peak.extend(own_amounts(spec, list));
    let mut overhead = amounts(&spec["overhead"]);
    overhead.retain(|key, amount| *amount >= 0 && (list == "requests" || peak.contains_key(key)));
    add(&mut peak, overhead);
    peak
}

fn own_amounts(owner: &Value, list: &str) -> Amounts {
    let mut amounts = amounts(&owner["resources"][list]);
    // A negative amount would make space for other containers.
    amounts.retain(|_, amount| *amount >= 0);
    amounts
}

/// Reads a map of quantities.
pub(super) fn amounts(map: &Value) -> Amounts {
    let entries = map.as_object().into_iter().flatten();
    entries.filter_map(|(key, amount)| Some((key.clone(), quantity_nanos(amount.as_str()?)?))).collect()
}

pub(super) fn add(sums: &mut Amounts, amounts: Amounts) {
    merge(sums, amounts, i128::saturating_add);
}

pub(super) fn merge(into: &mut Amounts, amounts: Amounts, combine: fn(i128, i128) -> i128) {
    for (key, amount) in amounts {
        let entry = into.entry(key).or_default();
        *entry = combine(*entry, amount);
    }
}

/// An amount in binary units if an example has them.
pub(super) fn show(nanos: i128, example: &Value) -> String {
    let is_binary = example.as_str().is_some_and(|example| example.ends_with('i')) && nanos % (1024 * ONE) == 0;
    let text = if is_binary { format!("{}Ki", nanos / (1024 * ONE)) } else { format!("{nanos}n") };
    canonical_quantity(&text).unwrap_or(text)
}
