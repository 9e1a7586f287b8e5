//! Table cells of built-in kinds that a template cannot express.

use serde_json::Value;

use crate::kind::crd::ColumnValue::{self, Age, Cell};
use crate::kind::selector_string::label_text;
use crate::wire::object::{is_deleting, items, name, text};
use crate::wire::template::{NONE, Template};

/// The type and the value of the cell with this name, or of a template.
pub(super) fn find(cell: &str) -> Option<(&'static str, ColumnValue)> {
    Some(match cell {
        "age" => ("date", Age(|object| object["metadata"]["creationTimestamp"].clone())),
        "first-seen" => {
            ("date", Age(|event| first(event, &["/firstTimestamp", "/deprecatedFirstTimestamp", "/eventTime"])))
        }
        "last-schedule" => ("date", Age(|job| job["status"]["lastScheduleTime"].clone())),
        "last-seen" => ("date", Age(last_seen)),
        "active-jobs" => ("integer", Cell(|job| len(&job["status"]["active"]).into())),
        "data" => ("integer", Cell(|object| (len(&object["data"]) + len(&object["binaryData"])).into())),
        "event-count" => ("integer", Cell(event_count)),
        "secrets" => ("integer", Cell(|account| len(&account["secrets"]).into())),
        "webhooks" => ("integer", Cell(|configuration| len(&configuration["webhooks"]).into())),
        "event-message" => ("string", Cell(event_message)),
        "event-object" => ("string", Cell(event_object)),
        "event-source" => ("string", Cell(event_source)),
        "external-addresses" => ("string", Cell(external_addresses)),
        "name" => ("string", Cell(|object| name(object).into())),
        "node-roles" => ("string", Cell(node_roles)),
        "node-status" => ("string", Cell(node_status)),
        "pod-ready" => ("string", Cell(pod_ready)),
        "pod-restarts" => ("string", Cell(pod_restarts)),
        "pod-status" => ("string", Cell(pod_status)),
        "selector" => ("string", Cell(|object| or_none(label_text(&object["spec"]["selector"])))),
        "service-ports" => ("string", Cell(service_ports)),
        "versions" => ("string", Cell(versions)),
        template => ("string", ColumnValue::Template(Template::parse(template)?)),
    })
}

fn len(value: &Value) -> usize {
    value.as_object().map_or(items(value).len(), |map| map.len())
}

fn or_none(text: String) -> Value {
    if text.is_empty() { NONE.into() } else { text.into() }
}

/// The first field that the event has.
fn first(event: &Value, fields: &[&str]) -> Value {
    fields.iter().find_map(|field| event.pointer(field)).cloned().unwrap_or_default()
}

fn last_seen(event: &Value) -> Value {
    first(event, &["/series/lastObservedTime", "/lastTimestamp", "/deprecatedLastTimestamp", "/eventTime"])
}

fn event_count(event: &Value) -> Value {
    first(event, &["/series/count", "/count", "/deprecatedCount"]).as_i64().unwrap_or(1).into()
}

fn event_message(event: &Value) -> Value {
    first(event, &["/message", "/note"]).as_str().unwrap_or_default().trim().into()
}

fn event_object(event: &Value) -> Value {
    let about = first(event, &["/involvedObject", "/regarding"]);
    format!("{}/{}", text(&about, "/kind").to_lowercase(), text(&about, "/name")).into()
}

fn event_source(event: &Value) -> Value {
    let source = first(event, &["/source", "/deprecatedSource"]);
    match ["/component", "/host"].map(|field| text(&source, field)) {
        ["", _] => first(event, &["/reportingComponent", "/reportingController"]),
        [component, ""] => component.into(),
        [component, host] => format!("{component}, {host}").into(),
    }
}

fn external_addresses(service: &Value) -> Value {
    let balancers = items(&service["status"]["loadBalancer"]["ingress"]).iter();
    let balancers = balancers.flat_map(|ingress| [&ingress["ip"], &ingress["hostname"]]);
    let all = balancers.chain(items(&service["spec"]["externalIPs"])).chain([&service["spec"]["externalName"]]);
    match all.filter_map(Value::as_str).collect::<Vec<_>>().join(",") {
        none if none.is_empty() && service["spec"]["type"] == "LoadBalancer" => "<pending>".into(),
        addresses => or_none(addresses),
    }
}

fn service_ports(service: &Value) -> Value {
    let show = |port: &Value| {
        let on_nodes = port.get("nodePort").map(|number| format!(":{number}")).unwrap_or_default();
        format!("{}{on_nodes}/{}", port["port"], text(port, "/protocol"))
    };
    or_none(items(&service["spec"]["ports"]).iter().map(show).collect::<Vec<_>>().join(","))
}

fn node_roles(node: &Value) -> Value {
    let labels = node["metadata"]["labels"].as_object().into_iter().flatten();
    let roles = labels.filter_map(|(label, _)| label.strip_prefix("node-role.kubernetes.io/"));
    or_none(roles.collect::<Vec<_>>().join(","))
}

fn node_status(node: &Value) -> Value {
    let status = match items(&node["status"]["conditions"]).iter().find(|condition| condition["type"] == "Ready") {
        Some(ready) if ready["status"] == "True" => "Ready",
        Some(_) => "NotReady",
        None => "Unknown",
    };
    format!("{status}{}", if node["spec"]["unschedulable"] == true { ",SchedulingDisabled" } else { "" }).into()
}

fn containers(pod: &Value) -> impl Iterator<Item = &Value> {
    items(&pod["status"]["containerStatuses"]).iter()
}

fn pod_ready(pod: &Value) -> Value {
    let ready = containers(pod).filter(|container| container["ready"] == true).count();
    format!("{ready}/{}", len(&pod["spec"]["containers"])).into()
}

fn pod_restarts(pod: &Value) -> Value {
    containers(pod).filter_map(|container| container["restartCount"].as_i64()).sum::<i64>().to_string().into()
}

/// The reason of the first container that does not run, or that of the pod, or its phase.
fn pod_status(pod: &Value) -> Value {
    if is_deleting(pod) {
        return "Terminating".into();
    }
    let states = ["/state/waiting/reason", "/state/terminated/reason"];
    let reasons = containers(pod).flat_map(|container| states.map(|state| text(container, state)));
    let mut reasons = reasons.chain(["/status/reason", "/status/phase"].map(|field| text(pod, field)));
    reasons.find(|reason| !reason.is_empty()).into()
}

/// The versions of a definition, and what each is for.
fn versions(definition: &Value) -> Value {
    let shown = items(&definition["spec"]["versions"]).iter().map(|version| {
        let marks = [("storage", true, "storage"), ("served", false, "unserved"), ("deprecated", true, "deprecated")];
        let marks = marks.into_iter().filter(|(field, value, _)| version[field] == *value);
        let marks: Vec<&str> = marks.map(|(_, _, mark)| mark).collect();
        let name = text(version, "/name");
        if marks.is_empty() { name.to_owned() } else { format!("{name}({})", marks.join(",")) }
    });
    shown.collect::<Vec<_>>().join(",").into()
}
