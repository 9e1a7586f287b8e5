//! API discovery: lists the groups, versions and resources.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::auth::rbac::ReviewKind;
use crate::kind::crd::{CLUSTER_GROUP, Kind, KindVersion, Write};
use crate::store::kinds::pods::PODS;
use crate::store::kinds::signing_requests;
use crate::store::objects::{ACCOUNTS, NAMESPACES};
use crate::verb::kind_snapshot::Catalog;
use crate::wire::object::api_version;

const VERBS: [&str; 8] = ["delete", "deletecollection", "get", "list", "patch", "create", "update", "watch"];
const PART_VERBS: &[&str] = &["get", "patch", "update"];
const CREATE: &[&str] = &["create"];

/// `/api`: the versions of the group without a name, and the server's address for all clients.
pub(crate) fn core_versions(kinds: &Catalog, address: Option<String>) -> Value {
    let addresses: Vec<Value> =
        address.iter().map(|address| json!({"clientCIDR": "0.0.0.0/0", "serverAddress": address})).collect();
    json!({"kind": "APIVersions", "versions": kinds.versions(""), "serverAddressByClientCIDRs": addresses})
}

/// `/apis`
pub(crate) fn groups(kinds: &Catalog) -> Value {
    let groups: Vec<Value> = all_groups(kinds).into_iter().filter_map(|name| group(kinds, name)).collect();
    json!({"kind": "APIGroupList", "apiVersion": "v1", "groups": groups})
}

/// One group with its versions; `None` if no kind is in it.
pub(crate) fn group(kinds: &Catalog, name: &str) -> Option<Value> {
    let entry = |version: &str| json!({"groupVersion": api_version(name, version), "version": version});
    let versions: Vec<Value> = all_versions(kinds, name).into_iter().map(entry).collect();
    let preferred = versions.first()?.clone();
    Some(json!({
        "kind": "APIGroup", "apiVersion": "v1", "name": name, "versions": versions, "preferredVersion": preferred,
    }))
}

/// The resources of a group in one version; `None` if there are none.
pub(crate) fn resources(kinds: &Catalog, group: &str, version: &str) -> Option<Value> {
    let mut resources = Vec::new();
    for (kind, served) in kinds.served(group, version) {
        resources.push(resource(kind));
        for part in parts(kind, served) {
            let mut entry = json!({
                "name": format!("{}/{}", kind.names.plural, part.name),
                "singularName": "",
                "namespaced": kind.is_namespaced,
                "kind": part.kind,
                "verbs": part.verbs,
            });
            if let Some(group) = part.group {
                (entry["group"], entry["version"]) = (group.into(), "v1".into());
            }
            resources.push(entry);
        }
    }
    resources.extend(reviews(kinds, group, version).map(|review| {
        json!({
            "name": review.plural,
            "singularName": review.kind.to_lowercase(),
            "namespaced": review.is_namespaced,
            "kind": review.kind,
            "verbs": CREATE,
        })
    }));
    let list = json!({
        "kind": "APIResourceList", "apiVersion": "v1", "groupVersion": api_version(group, version),
        "resources": resources,
    });
    (!resources.is_empty()).then_some(list)
}

/// Groups with all their resources in one response. `is_core` chooses between `/api` and `/apis`.
pub(crate) fn aggregated(kinds: &Catalog, is_core: bool, meta: &str) -> Value {
    let names = if is_core { kinds.groups().filter(|name| name.is_empty()).collect() } else { all_groups(kinds) };
    let items = names.into_iter().map(|group| {
        let entry = |version: &str| {
            let served = kinds.served(group, version).map(|(kind, served)| aggregated_resource(kind, served, version));
            let resources: Vec<Value> = served.chain(reviews(kinds, group, version).map(aggregated_review)).collect();
            json!({"version": version, "resources": resources, "freshness": "Current"})
        };
        let versions: Vec<Value> = all_versions(kinds, group).into_iter().map(entry).collect();
        let metadata = if group.is_empty() { json!({}) } else { json!({"name": group}) };
        json!({"metadata": metadata, "versions": versions})
    });
    json!({
        "kind": "APIGroupDiscoveryList",
        "apiVersion": format!("apidiscovery.k8s.io/{meta}"),
        "metadata": {},
        "items": items.collect::<Vec<_>>(),
    })
}

/// A part of an object with a path of its own.
struct PartOf<'a> {
    name: &'a str,
    kind: &'a str,
    /// The group of the kind, if it is another one. The version is v1 there.
    group: Option<&'static str>,
    verbs: &'static [&'static str],
}

fn parts<'a>(kind: &'a Kind, version: &KindVersion) -> impl Iterator<Item = PartOf<'a>> {
    let verbs = if kind.takes(Write::Update) { PART_VERBS } else { &PART_VERBS[..1] };
    let status = PartOf { name: "status", kind: &kind.names.kind, group: None, verbs };
    let scale = PartOf { name: "scale", kind: "Scale", group: Some("autoscaling"), verbs };
    let token = PartOf { name: "token", kind: "TokenRequest", group: Some("authentication.k8s.io"), verbs: CREATE };
    let binding = PartOf { name: "binding", kind: "Binding", group: None, verbs: CREATE };
    let eviction = PartOf { name: "eviction", kind: "Eviction", group: Some("policy"), verbs: CREATE };
    let is_request = kind.resource == signing_requests::REQUESTS && kind.is_builtin();
    let all = [
        is_request.then_some(PartOf { name: "approval", ..status }),
        (kind.resource == PODS).then_some(binding),
        (kind.resource == PODS).then_some(PartOf { name: "ephemeralcontainers", ..status }),
        (kind.resource == PODS).then_some(eviction),
        (kind.resource == PODS).then_some(PartOf { name: "resize", ..status }),
        version.has_status.then_some(status),
        version.scale.is_some().then_some(scale),
        (kind.resource == ACCOUNTS).then_some(token),
    ];
    let action = |name: &'a String| PartOf { name, kind: &kind.names.kind, group: None, verbs: CREATE };
    all.into_iter().flatten().chain(kind.actions.iter().map(action))
}

/// Namespaces are deleted one by one.
fn verbs(kind: &Kind) -> Vec<&'static str> {
    let is_possible = |verb: &&str| match *verb {
        "create" => kind.takes(Write::Create),
        "patch" | "update" => kind.takes(Write::Update),
        "delete" => kind.takes(Write::Delete),
        "deletecollection" => kind.takes(Write::Delete) && kind.resource != NAMESPACES,
        _ => true,
    };
    VERBS.into_iter().filter(is_possible).collect()
}

fn resource(kind: &Kind) -> Value {
    let names = &kind.names;
    let mut entry = json!({
        "name": names.plural,
        "singularName": names.singular,
        "namespaced": kind.is_namespaced,
        "kind": names.kind,
        "verbs": verbs(kind),
    });
    if kind.computed.is_none() {
        entry["storageVersionHash"] = storage_hash(kind).into();
    }
    add_lists(&mut entry, kind);
    entry
}

/// Changes when objects are stored in another version. Tools compare it, and write all objects again.
fn storage_hash(kind: &Kind) -> String {
    let stored = format!("{}/{}/{}", kind.group, kind.storage, kind.names.kind);
    STANDARD.encode(&Sha256::digest(stored)[..8])
}

fn aggregated_resource(kind: &Kind, served: &KindVersion, version: &str) -> Value {
    let names = &kind.names;
    let kind_of = |name: &str| json!({"group": kind.group, "version": version, "kind": name});
    let subresources: Vec<Value> = parts(kind, served)
        .map(|part| {
            let other = part.group.map(|group| json!({"group": group, "version": "v1", "kind": part.kind}));
            let kind = other.unwrap_or_else(|| kind_of(part.kind));
            json!({"subresource": part.name, "responseKind": kind, "verbs": part.verbs})
        })
        .collect();
    let mut entry = json!({
        "resource": names.plural,
        "responseKind": kind_of(&names.kind),
        "scope": if kind.is_namespaced { "Namespaced" } else { "Cluster" },
        "singularResource": names.singular,
        "verbs": verbs(kind),
    });
    add_lists(&mut entry, kind);
    if !subresources.is_empty() {
        entry["subresources"] = subresources.into();
    }
    entry
}

fn aggregated_review(review: &ReviewKind) -> Value {
    json!({
        "resource": review.plural,
        "responseKind": {"group": review.group, "version": "v1", "kind": review.kind},
        "scope": if review.is_namespaced { "Namespaced" } else { "Cluster" },
        "singularResource": review.kind.to_lowercase(),
        "verbs": CREATE,
    })
}

/// The review kinds of a group.
fn reviews(kinds: &Catalog, group: &str, version: &str) -> impl Iterator<Item = &'static ReviewKind> {
    kinds.reviews.iter().copied().filter(move |review| review.group == group && version == "v1")
}

/// The named groups, including those that have only review kinds.
pub(crate) fn all_groups(kinds: &Catalog) -> Vec<&str> {
    let mut names: Vec<&str> = kinds.groups().filter(|name| !name.is_empty()).collect();
    names.extend(kinds.reviews.iter().map(|review| review.group));
    names.sort_unstable();
    names.dedup();
    // Of two kinds with one name, kubectl takes the first. So a client's definition hides no kind of the server, but an
    // application can have members of its own.
    let is_own = |name: &str| {
        kinds.reviews.iter().any(|review| review.group == name)
            || kinds.of_group(name).iter().any(|kind| kind.is_builtin())
    };
    names.sort_by_cached_key(|name| (*name == CLUSTER_GROUP, !is_own(name)));
    names
}

pub(crate) fn all_versions<'a>(kinds: &'a Catalog, group: &str) -> Vec<&'a str> {
    let versions = kinds.versions(group);
    if versions.is_empty() && reviews(kinds, group, "v1").next().is_some() { vec!["v1"] } else { versions }
}

fn add_lists(entry: &mut Value, kind: &Kind) {
    for (field, list) in [("shortNames", &kind.names.short), ("categories", &kind.names.categories)] {
        if !list.is_empty() {
            entry[field] = json!(list);
        }
    }
}
