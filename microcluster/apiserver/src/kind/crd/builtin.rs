//! Loads the built-in kinds, which need no stored CRD, from the kind table.

pub(super) mod autoscaler;

use std::sync::{Arc, LazyLock};

use serde_json::Value;

use super::lazy_schema::LazySchema;
use super::row::{Row, Trait};
use super::{Column, Kind, KindVersion, Names, Scale};
use crate::kind::conversion::Conversions;
use crate::kind::crd::ColumnValue::{self, Age, Cell};
use crate::kind::selector::Selectable;
use crate::kind::selector_string::label_text;
use crate::wire::object::{api_version, is_deleting, items, name, text};
use crate::wire::request::parse_yaml;
use crate::wire::template::{NONE, Template};
use crate::wire::types::Type;

/// The group that has the same events as the group without a name.
const EVENTS_GROUP: &str = "events.k8s.io";
/// The fields of events in the group without a name, and their names in the other group.
const EVENT_FIELDS: [(&str, &str); 7] = [
    ("involvedObject", "regarding"),
    ("message", "note"),
    ("reportingComponent", "reportingController"),
    ("source", "deprecatedSource"),
    ("firstTimestamp", "deprecatedFirstTimestamp"),
    ("lastTimestamp", "deprecatedLastTimestamp"),
    ("count", "deprecatedCount"),
];

// A test checks that all rows become kinds.
static COMMON: LazyLock<Vec<Row>> = LazyLock::new(|| rows(include_str!("builtin/common.yaml")).unwrap_or_default());
static KUBERNETES: LazyLock<Vec<Row>> =
    LazyLock::new(|| rows(include_str!("builtin/kubernetes.yaml")).unwrap_or_default());

/// Which kinds a server has without definitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Builtin {
    /// Those that controllers need.
    #[default]
    Common,
    /// Also workloads, services, storage and the others that Kubernetes has.
    Kubernetes,
}

impl Builtin {
    pub fn kinds(self) -> &'static [Arc<Kind>] {
        static OF_COMMON: LazyLock<Vec<Arc<Kind>>> = LazyLock::new(|| Builtin::Common.read(&[]));
        static OF_KUBERNETES: LazyLock<Vec<Arc<Kind>>> = LazyLock::new(|| Builtin::Kubernetes.read(&KUBERNETES));
        match self {
            Builtin::Common => &OF_COMMON,
            Builtin::Kubernetes => &OF_KUBERNETES,
        }
    }

    pub fn find(self, group: &str, plural: &str) -> Option<&'static Arc<Kind>> {
        self.kinds().iter().find(|kind| kind.names.plural == plural && kind.group == group)
    }

    /// Whether one of the kinds takes the place of the definition with this name.
    pub fn has(self, definition: &str) -> bool {
        definition.split_once('.').is_some_and(|(plural, group)| self.find(group, plural).is_some())
    }

    fn read(self, further: &'static [Row]) -> Vec<Arc<Kind>> {
        let kinds = COMMON.iter().chain(further).filter_map(kind).chain(members());
        kinds.map(|kind| Arc::new(Kind { builtin: Some(self), ..kind })).collect()
    }
}

fn rows(text: &str) -> Result<Vec<Row>, String> {
    let document = parse_yaml(text.as_bytes()).map_err(|failure| failure.to_string())?;
    serde_json::from_value(document.value).map_err(|error| error.to_string())
}

fn kind(row: &'static Row) -> Option<Kind> {
    let (stored_as, name) = row.type_name.rsplit_once('.')?;
    let (group, version) = stored_as.split_once('/').unwrap_or(("", stored_as));
    let of = Type::find(stored_as, name)?;
    let has = |wanted| row.traits.contains(&wanted);
    let path = |parent: &str, field: &str| vec![parent.to_owned(), field.to_owned()];
    let scale = || Scale {
        replicas: path("spec", "replicas"),
        status_replicas: path("status", "replicas"),
        selector: Some(path("spec", "selector")),
    };
    let shows_events = group == EVENTS_GROUP;
    let served = |version: &str| {
        Some(KindVersion {
            name: version.into(),
            is_served: true,
            deprecation: None,
            schema: LazySchema::of_type(Type::find(&api_version(group, version), name)?),
            columns: row.columns.iter().map(|words| column(words)).collect::<Option<_>>()?,
            has_status: has(Trait::Status),
            scale: has(Trait::Scale).then(scale),
            selectable: if shows_events { selectable_of_events()? } else { selectable(row, of)? },
        })
    };
    let (versions, conversions) = match name {
        autoscaler::KIND => (vec![served(version)?, served("v1")?], autoscaler::conversions()),
        _ => (vec![served(version)?], Conversions::default()),
    };
    Some(Kind {
        resource: if group.is_empty() || shows_events { row.plural.clone() } else { format!("{}.{group}", row.plural) },
        group: group.into(),
        names: Names {
            plural: row.plural.clone(),
            singular: name.to_lowercase(),
            kind: name.into(),
            list: format!("{name}List"),
            short: row.short.clone(),
            categories: row.categories.clone(),
        },
        is_namespaced: !has(Trait::Cluster),
        storage: version.into(),
        versions,
        is_established: true,
        is_deleting: false,
        builtin: None,
        row: Some((row, of)),
        computed: None,
        has_free_names: has(Trait::FreeNames),
        renamed: if shows_events { &EVENT_FIELDS } else { &[] },
        defined_at: 0,
        is_from_backup: false,
        conversions,
        webhook: None,
        actions: Vec::new(),
    })
}

/// Kubernetes does not have this kind, so it is described like those of an application.
fn members() -> Option<Kind> {
    let definition: Value = serde_json::from_str(include_str!("builtin/members.json")).ok()?;
    Some(Kind { is_established: true, computed: Some(&[]), ..Kind::parse(&definition).ok()? })
}

fn column(words: &[String]) -> Option<Column> {
    let [heading, cell, marks @ ..] = words else { return None };
    let (type_name, value) = find(cell)?;
    let format = if cell == "name" { "name".into() } else { String::new() };
    let priority = i64::from(marks.iter().any(|mark| mark == "wide"));
    Some(Column { format, priority, ..Column::new(heading, type_name, value) })
}

fn selectable(row: &Row, of: &Type) -> Option<Vec<Selectable>> {
    let read = |text: &String| {
        let (name, path) = text.split_once('=').unwrap_or((text, text));
        let zero = of.field_at(path)?.zero().filter(|zero| !zero.is_string());
        let missing = zero.map(|zero| zero.to_string()).unwrap_or_default();
        Some(Selectable { name: name.into(), missing, ..Selectable::new(path) })
    };
    row.selectable.iter().map(read).collect()
}

/// Selectors read stored events, which have the fields of the group without a name.
fn selectable_of_events() -> Option<Vec<Selectable>> {
    let rename = |field: Selectable| {
        let renamed = EVENT_FIELDS.iter().find_map(|(old, new)| {
            let rest = field.name.strip_prefix(old).filter(|rest| rest.is_empty() || rest.starts_with('.'))?;
            Some(format!("{new}{rest}"))
        });
        Selectable { name: renamed.unwrap_or(field.name), ..field }
    };
    let stored = COMMON.iter().find(|row| row.type_name == "v1.Event")?;
    Some(selectable(stored, Type::find("v1", "Event")?)?.into_iter().map(rename).collect())
}

/// The type and the value of the cell with this name, or of a template.
fn find(cell: &str) -> Option<(&'static str, ColumnValue)> {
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Schema;

    #[test]
    fn each_row_is_a_kind() {
        for text in [include_str!("builtin/common.yaml"), include_str!("builtin/kubernetes.yaml")] {
            rows(text).unwrap();
        }
        for row in COMMON.iter().chain(KUBERNETES.iter()) {
            let kind = kind(row).unwrap_or_else(|| panic!("{row:?}"));
            for version in &kind.versions {
                Schema::of_kubernetes(&version.schema.source()).unwrap();
            }
        }
        assert_eq!(Builtin::Kubernetes.kinds().len(), COMMON.len() + KUBERNETES.len() + 1);
    }

    #[test]
    fn both_groups_have_the_same_events() {
        let events = Builtin::Common.find(EVENTS_GROUP, "events").unwrap();
        assert_eq!(events.resource, "events");
        let expected = Selectable { name: "regarding.name".into(), ..Selectable::new("involvedObject.name") };
        assert!(events.versions[0].selectable.contains(&expected), "{events:?}");
    }
}
