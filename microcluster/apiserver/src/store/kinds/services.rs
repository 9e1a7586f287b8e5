//! Services. Each is allocated a unique cluster IP and node ports, although nothing listens on them.

use std::collections::{HashMap, HashSet};
use std::net::Ipv4Addr;
use std::ops::Range;

use serde_json::{Value, json};

use crate::kind::crd::Kind;
use crate::store::objects::{Condition, Freshness, Place, Store};
use crate::wire::api_error::{ApiError, Result};
use crate::wire::object::{as_map, items, items_mut, map, name, provide, text, timestamp, uid};
use crate::{Cause, FieldError};

/// The kind of services.
pub(crate) const SERVICES: &str = "services";

/// 10.96.0.0/12, without the first addresses, which people choose by hand, and without the last one.
const ADDRESSES: Range<u32> = Ipv4Addr::new(10, 96, 1, 0).to_bits()..Ipv4Addr::new(10, 111, 255, 255).to_bits();
const NODE_PORTS: Range<u32> = 30_000..32_768;
/// The address of a service that wants none.
const HEADLESS: &str = "None";

/// Whether a service with this spec has some field.
type Needs = fn(&Value) -> bool;

/// The fields that only some services have, and whether the server allocates them.
const DEPENDENT: [(&str, Needs, bool); 8] = [
    ("allocateLoadBalancerNodePorts", is_load_balancer, false),
    ("clusterIP", has_address, true),
    ("clusterIPs", has_address, false),
    ("externalTrafficPolicy", is_external, false),
    ("healthCheckNodePort", has_health_check, true),
    ("ipFamilies", has_address, true),
    ("ipFamilyPolicy", has_address, true),
    ("loadBalancerClass", is_load_balancer, false),
];

/// Keeps what the server has allocated if an update omits it. If the type changes, drops the fields of the former type
/// that the client has left as they were.
pub(super) fn carry_over(service: &mut Value, old: &Value) {
    let Some(spec) = service.get_mut("spec").filter(|spec| spec.is_object()) else { return };
    let old = &old["spec"];
    for (field, needs, is_allocated) in DEPENDENT.into_iter().filter(|(_, needs, _)| needs(old)) {
        if !needs(spec) && spec[field] == old[field] {
            remove(spec, &[field]);
        } else if needs(spec) && is_allocated {
            provide(spec, &[field], old[field].clone());
        }
    }
    follow_family_policy(spec, old);
    let (is_on_nodes, is_balanced, given) = (is_on_nodes(spec), is_load_balancer(spec), node_ports(spec));
    let (wants_ports, previous_ports, mut kept) = (wants_node_ports(spec), items(&old["ports"]), HashSet::new());
    for port in items_mut(spec, "ports") {
        let previous = previous_ports.iter().find(|previous| previous["name"] == port["name"]);
        let number =
            previous.and_then(|previous| previous["nodePort"].as_u64()).filter(|number| !given.contains(number));
        // Two ports can share a node port only while their protocols differ.
        if wants_ports && kept.insert((number, port["protocol"].clone())) {
            provide(port, &["nodePort"], number);
        } else if !is_on_nodes && port["nodePort"].as_u64().is_some_and(|number| node_ports(old).contains(&number)) {
            remove(port, &["nodePort"]);
        }
    }
    if !is_balanced && is_load_balancer(old) {
        map(service, "status").insert("loadBalancer".into(), json!({}));
    }
}

/// Hides the traffic policy of an external name from clients. It stays stored, and applies if the type changes.
pub(crate) fn hide_unused(kind: &Kind, object: &mut Value) {
    if kind.resource == SERVICES && !has_address(&object["spec"]) {
        map(object, "spec").remove("internalTrafficPolicy");
    }
}

/// Drops the second IP family if an update changes only the policy.
fn follow_family_policy(spec: &mut Value, old: &Value) {
    let is_due = spec["ipFamilyPolicy"] != old["ipFamilyPolicy"] && spec["ipFamilies"] == old["ipFamilies"];
    let Some(first) = old["ipFamilies"].get(0).filter(|_| is_due) else { return };
    if spec["ipFamilyPolicy"] == "SingleStack" {
        spec["ipFamilies"] = json!([first]);
    }
}

/// Gives a service the address and the ports that it lacks. The write has to meet the returned condition, because
/// another member may give away the same ones meanwhile. This runs before validation, so any field can have any type.
pub(crate) async fn allocate(
    store: &Store,
    kind: &Kind,
    service: &mut Value,
    old: Option<&Value>,
) -> Result<Condition> {
    let (subject, namespace) = (kind.content(name(service)), text(service, "/metadata/namespace").to_owned());
    let Some(spec) = service.get_mut("spec").filter(|spec| spec.is_object() && has_address(spec)) else {
        return Ok(Condition::None);
    };
    let wants_ports = wants_node_ports(spec);
    let lacks_port = wants_ports && items(&spec["ports"]).iter().any(|port| port["nodePort"].is_null());
    let lacks_health_check = has_health_check(spec) && spec["healthCheckNodePort"].is_null();
    let is_same = |old: &Value| old["clusterIP"] == spec["clusterIP"] && node_ports(old) == node_ports(spec);
    if !lacks_port
        && !lacks_health_check
        && !spec["clusterIP"].is_null()
        && old.is_some_and(|old| is_same(&old["spec"]))
    {
        list_address(spec);
        return Ok(Condition::None);
    }
    let (addresses, mut ports) = store.service_addresses(&namespace, &subject.name).await?;
    let taken = |field: String, what: &str| {
        let error = FieldError::new(field, Cause::Invalid, format!("provided {what} is already allocated"));
        ApiError::invalid(subject.clone(), vec![error])
    };
    if addresses.contains(text(spec, "/clusterIP")) {
        return Err(taken("spec.clusterIP".into(), "IP"));
    }
    let is_taken = |number: &Value| number.as_u64().is_some_and(|number| ports.contains(&number));
    if let Some(index) = items(&spec["ports"]).iter().position(|port| is_taken(&port["nodePort"])) {
        return Err(taken(format!("spec.ports[{index}].nodePort"), "port"));
    }
    let health_check = &spec["healthCheckNodePort"];
    let is_own = !health_check.is_null() && items(&spec["ports"]).iter().any(|port| port["nodePort"] == *health_check);
    if is_own || is_taken(health_check) {
        return Err(taken("spec.healthCheckNodePort".into(), "port"));
    }
    ports.extend(node_ports(spec));
    let full = |what: &str| ApiError::forbidden(format!("all {what} are in use: delete a service that has one"));
    let mut candidates = from_random(ADDRESSES).map(|bits| Ipv4Addr::from_bits(bits).to_string());
    let address = candidates.find(|address| !addresses.contains(address)).ok_or_else(|| full("addresses"))?;
    provide(spec, &["clusterIP"], address);
    list_address(spec);
    let mut free = from_random(NODE_PORTS).map(u64::from).filter(|number| !ports.contains(number));
    // The protocols of one port share its node port.
    let given =
        items(&spec["ports"]).iter().filter_map(|port| Some((port["port"].as_u64(), port["nodePort"].as_u64()?)));
    let mut shared: HashMap<Option<u64>, u64> = given.collect();
    for port in items_mut(spec, "ports").iter_mut().filter(|port| wants_ports && port["nodePort"].is_null()) {
        let number =
            shared.get(&port["port"].as_u64()).copied().or_else(|| free.next()).ok_or_else(|| full("node ports"))?;
        shared.insert(port["port"].as_u64(), number);
        provide(port, &["nodePort"], number);
    }
    if lacks_health_check {
        provide(spec, &["healthCheckNodePort"], free.next().ok_or_else(|| full("node ports"))?);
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
    service["spec"]["internalTrafficPolicy"] = "Cluster".into();
    list_address(&mut service["spec"]);
    store.create(place, &uid, service.to_string(), Condition::AddressesFree).await.map(drop)
}

/// All numbers of a range, from a random one on, so that two members seldom choose the same.
fn from_random(range: Range<u32>) -> impl Iterator<Item = u32> {
    let first = rand::random_range(range.clone());
    (first..range.end).chain(range.start..first)
}

/// Lists the address with its family. A service has one address here, also if it asks for one of each family.
fn list_address(spec: &mut Value) {
    // Validation rejects another list.
    let is_ipv6 = |address: &Value| address.as_str().is_some_and(|address| address.contains(':'));
    let is_dual_stack = matches!(
        items(&spec["clusterIPs"]),
        [first, second] if *first == spec["clusterIP"] && is_ipv6(first) != is_ipv6(second)
    );
    if spec["clusterIPs"].is_null() || is_dual_stack {
        spec["clusterIPs"] = json!([spec["clusterIP"]]);
    }
    // Without an address and a selector, a service can have endpoints of both families.
    if spec["clusterIP"] == HEADLESS && spec["selector"].is_null() {
        provide(spec, &["ipFamilyPolicy"], "RequireDualStack");
        provide(spec, &["ipFamilies"], json!(["IPv4"]));
        if let [first] = items(&spec["ipFamilies"])
            && spec["ipFamilyPolicy"] != "SingleStack"
        {
            spec["ipFamilies"] = json!([first, if first == "IPv4" { "IPv6" } else { "IPv4" }]);
        }
    }
    let family = if text(spec, "/clusterIP").contains(':') { "IPv6" } else { "IPv4" };
    provide(spec, &["ipFamilies"], json!([family]));
    provide(spec, &["ipFamilyPolicy"], "SingleStack");
}

fn has_address(spec: &Value) -> bool {
    spec["type"] != "ExternalName"
}

pub(super) fn is_load_balancer(spec: &Value) -> bool {
    spec["type"] == "LoadBalancer"
}

/// Whether clients outside of the cluster can reach the service.
pub(super) fn is_external(spec: &Value) -> bool {
    is_on_nodes(spec) || (has_address(spec) && !spec["externalIPs"].is_null())
}

fn has_health_check(spec: &Value) -> bool {
    is_load_balancer(spec) && spec["externalTrafficPolicy"] == "Local"
}

fn is_on_nodes(spec: &Value) -> bool {
    spec["type"] == "NodePort" || spec["type"] == "LoadBalancer"
}

fn wants_node_ports(spec: &Value) -> bool {
    is_on_nodes(spec) && spec["allocateLoadBalancerNodePorts"] != false
}

fn node_ports(spec: &Value) -> HashSet<u64> {
    let ports = items(&spec["ports"]).iter().map(|port| &port["nodePort"]);
    ports.chain([&spec["healthCheckNodePort"]]).filter_map(Value::as_u64).collect()
}

fn remove(object: &mut Value, fields: &[&str]) {
    as_map(object).retain(|field, _| !fields.contains(&field.as_str()));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_headless_service_without_a_selector_gets_the_second_family() {
        for (policy, families) in [(None, json!(["IPv6", "IPv4"])), (Some("SingleStack"), json!(["IPv6"]))] {
            let mut spec = json!({"clusterIP": HEADLESS, "ipFamilies": ["IPv6"], "ipFamilyPolicy": policy});
            list_address(&mut spec);
            assert_eq!(spec["ipFamilies"], families);
            assert_eq!(spec["ipFamilyPolicy"], policy.unwrap_or("RequireDualStack"));
        }
    }
}
