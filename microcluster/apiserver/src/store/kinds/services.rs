//! Services. Each is allocated a unique cluster IP and node ports, although nothing listens on them.

use std::collections::HashSet;
use std::net::{IpAddr, Ipv4Addr};
use std::ops::Range;

use serde_json::{Value, json};

use crate::kind::definition::Kind;
use crate::store::objects::{Condition, Freshness, Place, Store};
use crate::wire::failure::{Failure, Result};
use crate::wire::object::{as_map, items, items_mut, map, name, provide, text, timestamp, uid};
use crate::wire::validation::is_dns_label;
use crate::{Cause, FieldError};

/// The kind of services.
pub(crate) const SERVICES: &str = "services";

/// 10.96.0.0/12, without the first addresses, which people choose by hand, and without the last one.
const ADDRESSES: Range<u32> = Ipv4Addr::new(10, 96, 1, 0).to_bits()..Ipv4Addr::new(10, 111, 255, 255).to_bits();
const NODE_PORTS: Range<u32> = 30_000..32_768;
/// The address of a service that wants none.
const HEADLESS: &str = "None";

/// Sets the defaults of the type of a service. What the server has given it stays, as long as its type needs that.
pub(super) fn complete(service: &mut Value, old: Option<&Value>) {
    let Some(spec) = service.get_mut("spec").filter(|spec| spec.is_object()) else { return };
    let old = old.map_or(&Value::Null, |old| &old["spec"]);
    if spec["sessionAffinity"] == "ClientIP" {
        provide(spec, &["sessionAffinityConfig", "clientIP", "timeoutSeconds"], 10_800);
    } else {
        remove(spec, &["sessionAffinityConfig"]);
    }
    if spec["type"] == "ExternalName" {
        remove(spec, &["clusterIP", "clusterIPs", "internalTrafficPolicy", "ipFamilies", "ipFamilyPolicy"]);
    } else {
        for address in [spec["clusterIPs"][0].clone(), old["clusterIP"].clone()] {
            provide(spec, &["clusterIP"], address);
        }
        let family = if text(spec, "/clusterIP").contains(':') { "IPv6" } else { "IPv4" };
        provide(spec, &["internalTrafficPolicy"], "Cluster");
        provide(spec, &["ipFamilies"], json!([family]));
        provide(spec, &["ipFamilyPolicy"], "SingleStack");
    }
    if spec["type"] == "LoadBalancer" {
        provide(spec, &["allocateLoadBalancerNodePorts"], true);
    } else {
        remove(spec, &["allocateLoadBalancerNodePorts"]);
    }
    if is_on_nodes(spec) || !spec["externalIPs"].is_null() {
        provide(spec, &["externalTrafficPolicy"], "Cluster");
    } else {
        remove(spec, &["externalTrafficPolicy"]);
    }
    let (is_on_nodes, given) = (is_on_nodes(spec), node_ports(spec));
    for port in items_mut(spec, "ports") {
        let former = items(&old["ports"]).iter().find(|former| former["name"] == port["name"]);
        match former.and_then(|former| former["nodePort"].as_u64()) {
            Some(number) if is_on_nodes && !given.contains(&number) => provide(port, &["nodePort"], number),
            Some(number) if !is_on_nodes && port["nodePort"] == number => remove(port, &["nodePort"]),
            _ => {}
        }
    }
}

pub(super) fn check(service: &Value, old: Option<&Value>) -> Vec<FieldError> {
    let mut errors = Vec::new();
    let mut refuse = |field: &str, cause, message: &str| errors.push(FieldError::new(field, cause, message));
    let (spec, address) = (&service["spec"], text(service, "/spec/clusterIP"));
    if !is_dns_label(name(service)) {
        refuse("metadata.name", Cause::Invalid, "must be at most 63 lowercase letters, digits and hyphens");
    }
    if !["", HEADLESS].contains(&address) && address.parse::<IpAddr>().is_err() {
        refuse("spec.clusterIP", Cause::Invalid, "must be an IP address, or None");
    }
    let former = old.map_or("", |old| text(old, "/spec/clusterIP"));
    if !former.is_empty() && !address.is_empty() && address != former {
        refuse("spec.clusterIP", Cause::Invalid, "field is immutable");
    }
    let ports = items(&spec["ports"]);
    if spec["type"] == "ExternalName" && spec["externalName"].is_null() {
        refuse("spec.externalName", Cause::Required, "Required value");
    } else if spec["type"] != "ExternalName" && address != HEADLESS && ports.is_empty() {
        refuse("spec.ports", Cause::Required, "Required value");
    }
    for (index, port) in ports.iter().enumerate() {
        if ports.len() > 1 && port["name"].is_null() {
            refuse(&format!("spec.ports[{index}].name"), Cause::Required, "is required with multiple ports");
        }
        let Some(number) = port["nodePort"].as_i64() else { continue };
        let field = format!("spec.ports[{index}].nodePort");
        if !is_on_nodes(spec) {
            refuse(&field, Cause::Forbidden, "requires the type NodePort or LoadBalancer");
        } else if !u32::try_from(number).is_ok_and(|number| NODE_PORTS.contains(&number)) {
            refuse(&field, Cause::Invalid, "must be from 30000 to 32767");
        }
    }
    errors
}

/// Gives a valid service the address and the ports that it lacks. The write has to meet the returned condition, because
/// another member may give away the same ones meanwhile.
pub(crate) async fn allocate(
    store: &Store,
    kind: &Kind,
    service: &mut Value,
    old: Option<&Value>,
) -> Result<Condition> {
    let (subject, namespace) = (kind.content(name(service)), text(service, "/metadata/namespace").to_owned());
    let spec = &service["spec"];
    let wants_ports = is_on_nodes(spec) && spec["allocateLoadBalancerNodePorts"] != false;
    let lacks_port = wants_ports && items(&spec["ports"]).iter().any(|port| port["nodePort"].is_null());
    let is_same = |old: &Value| old["clusterIP"] == spec["clusterIP"] && node_ports(old) == node_ports(spec);
    let is_complete = !lacks_port && !spec["clusterIP"].is_null() && old.is_some_and(|old| is_same(&old["spec"]));
    if spec["type"] == "ExternalName" {
        return Ok(Condition::None);
    }
    if is_complete {
        list_address(service);
        return Ok(Condition::None);
    }
    let (addresses, mut ports) = store.service_addresses(&namespace, &subject.name).await?;
    let taken = |field: String, what: &str| {
        let error = FieldError::new(field, Cause::Invalid, format!("provided {what} is already allocated"));
        Failure::invalid(subject.clone(), vec![error])
    };
    if addresses.contains(text(spec, "/clusterIP")) {
        return Err(taken("spec.clusterIP".into(), "IP"));
    }
    let is_taken = |port: &Value| port["nodePort"].as_u64().is_some_and(|number| ports.contains(&number));
    if let Some(index) = items(&spec["ports"]).iter().position(is_taken) {
        return Err(taken(format!("spec.ports[{index}].nodePort"), "port"));
    }
    ports.extend(node_ports(spec));
    let full = |what: &str| Failure::forbidden(format!("all {what} are in use: delete a service that has one"));
    let mut candidates = from_random(ADDRESSES).map(|bits| Ipv4Addr::from_bits(bits).to_string());
    let address = candidates.find(|address| !addresses.contains(address)).ok_or_else(|| full("addresses"))?;
    provide(service, &["spec", "clusterIP"], address);
    list_address(service);
    let mut free = from_random(NODE_PORTS).filter(|number| !ports.contains(&u64::from(*number)));
    for port in items_mut(&mut service["spec"], "ports") {
        if wants_ports && port["nodePort"].is_null() {
            provide(port, &["nodePort"], free.next().ok_or_else(|| full("node ports"))?);
        }
    }
    Ok(Condition::AddressesFree)
}

/// Creates the service `kubernetes`, which programs expect in the namespace `default`, unless it is there.
pub(crate) async fn provide_kubernetes(store: &Store) -> Result<()> {
    let place = Place { resource: SERVICES, namespace: "default", name: "kubernetes" };
    if store.read(Freshness::Newest, place).await?.is_some() {
        return Ok(());
    }
    let uid = uid();
    let mut service = json!({
        "apiVersion": "v1", "kind": "Service",
        "metadata": {
            "name": place.name, "namespace": place.namespace, "uid": uid, "creationTimestamp": timestamp(store.now()),
            "labels": {"component": "apiserver", "provider": "kubernetes"},
        },
        "spec": {"clusterIP": "10.96.0.1", "ports": [{"name": "https", "port": 443, "targetPort": 6443}]},
    });
    complete(&mut service, None);
    list_address(&mut service);
    store.create(place, &uid, service.to_string(), Condition::AddressesFree).await.map(drop)
}

/// All numbers of a range, from a random one on, so that two members seldom choose the same.
fn from_random(range: Range<u32>) -> impl Iterator<Item = u32> {
    let first = rand::random_range(range.clone());
    (first..range.end).chain(range.start..first)
}

/// A service has one address here, also if it asks for one of each family.
fn list_address(service: &mut Value) {
    let addresses = json!([service["spec"]["clusterIP"]]);
    map(service, "spec").insert("clusterIPs".into(), addresses);
}

fn is_on_nodes(spec: &Value) -> bool {
    spec["type"] == "NodePort" || spec["type"] == "LoadBalancer"
}

fn node_ports(spec: &Value) -> HashSet<u64> {
    items(&spec["ports"]).iter().filter_map(|port| port["nodePort"].as_u64()).collect()
}

fn remove(object: &mut Value, fields: &[&str]) {
    as_map(object).retain(|field, _| !fields.contains(&field.as_str()));
}
