//! The kinds of objects: their fields as the routes and kubectl show them, and the rules for them.

mod dns;
mod function;
mod hpa;
mod job;
mod node;
mod pod;
mod replica_set;
mod service;
mod workflow;

use std::collections::BTreeMap;
use std::sync::LazyLock;

use kube::{CustomResourceExt, Resource};
use microcluster_apiserver::Kinds;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

pub use dns::{Dns, DnsPath, DnsSpec, DnsStatus};
pub use function::{Function, FunctionSpec};
pub use hpa::{Hpa, HpaSpec, HpaStatus, Metrics, Workload};
pub(crate) use job::NODE_LABEL;
pub use job::{Job, JobFile, JobFileSpec, JobSpec, JobStatus};
pub use node::{Node, NodeSpec, NodeStatus};
pub use pod::{Container, ContainerPort, ContainerStatus, Pod, PodSpec, PodStatus, Variable};
pub use replica_set::{Condition, PodTemplate, ReplicaSet, ReplicaSetSpec, ReplicaSetStatus};
pub use service::{Endpoint, Service, ServicePort, ServiceSpec, ServiceStatus};
pub use workflow::{Workflow, WorkflowSpec, WorkflowStatus};

/// A column that kubectl shows: its name, its type, and its field.
type Column = (&'static str, &'static str, &'static str);

/// A kind of objects, and how its JSON differs from what kubectl shows.
pub(crate) trait Kind: Resource<DynamicType = ()> + CustomResourceExt + Serialize + DeserializeOwned {
    /// The status; `()` for kinds without one.
    type Status: Default + Serialize;
    /// What kubectl shows in a list, beside the name and the age.
    const COLUMNS: &[Column] = &[];
    /// The field of the status with the time of its last write.
    const TIME: Option<&str> = None;
    /// Pointers to the fields with a file in base64.
    const FILES: &[&str] = &[];
    /// Pointers to the fields that a list leaves empty.
    const SECRETS: &[&str] = &[];
}

/// The metadata that the routes show.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Metadata {
    /// The server makes it.
    pub uuid: String,
    /// The name, which is unique in the namespace.
    pub name: String,
    /// Empty for nodes.
    pub namespace: String,
    /// What selectors look for.
    pub labels: BTreeMap<String, String>,
    /// Notes of programs.
    pub annotations: BTreeMap<String, String>,
}

/// Selects objects by their labels.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Selector {
    /// The labels that an object must have.
    pub match_labels: BTreeMap<String, String>,
}

/// Whether an object has all labels that a selector names. An empty selector selects no objects.
pub(crate) fn selects(selector: &BTreeMap<String, String>, object: &impl Resource) -> bool {
    !selector.is_empty() && has_all(object, selector)
}

/// Whether an object has all these labels.
pub(crate) fn has_all(object: &impl Resource, labels: &BTreeMap<String, String>) -> bool {
    let object_labels = object.meta().labels.as_ref();
    labels.iter().all(|(key, value)| object_labels.and_then(|object_labels| object_labels.get(key)) == Some(value))
}

/// The kinds and their rules, for the API server.
pub(crate) fn kinds() -> Kinds {
    let kinds = DEFINITIONS.values().fold(Kinds::new(), |kinds, definition| kinds.definition(definition));
    kinds.admit(service::admit).admit(dns::admit).admit(job::admit_file)
}

/// The schema of the objects of a kind.
pub(crate) fn schema<K: Kind>() -> &'static Value {
    &DEFINITIONS[K::crd_name()]["spec"]["versions"][0]["schema"]["openAPIV3Schema"]
}

static DEFINITIONS: LazyLock<BTreeMap<&'static str, Value>> = LazyLock::new(|| {
    BTreeMap::from([
        definition::<Node>(),
        definition::<Pod>(),
        definition::<Service>(),
        definition::<Job>(),
        definition::<JobFile>(),
        definition::<ReplicaSet>(),
        definition::<Dns>(),
        definition::<Hpa>(),
        definition::<Function>(),
        definition::<Workflow>(),
    ])
});

fn definition<K: Kind>() -> (&'static str, Value) {
    let mut definition = json!(K::crd());
    drop_defaults(&mut definition);
    // Clients of the first implementation use names such as `testNode1`. Names are parts of paths and labels, too.
    definition["metadata"]["annotations"] = json!({"microcluster/free-names": "true"});
    let version = &mut definition["spec"]["versions"][0];
    let columns = K::COLUMNS.iter().chain([&("Age", "date", ".metadata.creationTimestamp")]);
    let column = |(name, kind, path): &Column| json!({"name": name, "type": kind, "jsonPath": path});
    version["additionalPrinterColumns"] = columns.map(column).collect();
    let schema = &mut version["schema"]["openAPIV3Schema"];
    schema["x-kubernetes-validations"] = json!([{
        "rule": "self.metadata.name.matches('^[A-Za-z0-9]([A-Za-z0-9._-]{0,61}[A-Za-z0-9])?$')",
        "message": "a name has up to 63 letters and digits, and hyphens, dots and underscores between them",
    }]);
    if let Some(status) = schema["properties"].get_mut("status") {
        status["default"] = json!(K::Status::default());
    }
    (K::crd_name(), definition)
}

/// Stored objects have only what clients have written, because the types know the defaults.
fn drop_defaults(schema: &mut Value) {
    match schema {
        Value::Object(fields) => {
            fields.remove("default");
            fields.values_mut().for_each(drop_defaults);
        }
        Value::Array(items) => items.iter_mut().for_each(drop_defaults),
        _ => {}
    }
}
