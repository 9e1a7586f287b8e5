//! The `NamespaceClaim` kind: a user's request for a namespace.

use std::borrow::Cow;
use std::collections::BTreeMap;

use k8s_openapi::ClusterResourceScope;
use kube::Resource;
use kube::core::{ObjectMeta, TypeMeta};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The annotation that names the user who gets the namespace.
pub const OWNER: &str = "owner";
/// The label of a namespace or a quota that names its claim.
pub(super) const FROM_CLAIM: &str = "fromClaim";

const GROUP: &str = "claim.tmax.io";
const VERSION: &str = "v1alpha1";
const PLURAL: &str = "namespaceclaims";

/// A user's request for a namespace.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NamespaceClaim {
    /// The kind and its version.
    #[serde(flatten)]
    pub types: TypeMeta,
    /// The name of the claim, and the annotation [`OWNER`].
    pub metadata: ObjectMeta,
    /// The name of the namespace.
    #[serde(default)]
    pub resource_name: String,
    /// The requested resources.
    #[serde(default)]
    pub spec: ClaimSpec,
    /// `limitCpu` and `limitMemory`, which manifests for the original server set outside `spec`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub spec_limit: BTreeMap<String, String>,
    /// The decision on the claim.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub status: Option<ClaimStatus>,
}

/// The resource limits that the user requests.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ClaimSpec {
    /// Limits by resource name, such as `limits.cpu: 4`.
    #[serde(default)]
    pub hard: BTreeMap<String, Value>,
}

/// The decision on a claim, and its reason.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ClaimStatus {
    /// The phase of the claim.
    pub status: ClaimPhase,
    /// The reason for the phase.
    pub reason: String,
    /// When the phase last changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_transition_time: Option<String>,
    /// The UID of the namespace created for the claim. Set once the owner has been granted access.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace_uid: Option<String>,
}

/// The phase of a claim.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClaimPhase {
    /// An operator has to approve or reject it.
    #[default]
    Awaiting,
    /// The owner gets the namespace, or has it.
    Approved,
    /// An operator has rejected it.
    Rejected,
    /// The namespace cannot be made.
    Error,
    /// The owner had the namespace, and it was deleted.
    #[serde(rename = "Namespace Deleted")]
    NamespaceDeleted,
}

impl NamespaceClaim {
    /// Creates a claim for a namespace.
    #[must_use]
    pub fn new(name: &str, namespace: &str, owner: &str) -> NamespaceClaim {
        let annotations = BTreeMap::from([(OWNER.to_owned(), owner.to_owned())]);
        NamespaceClaim {
            types: TypeMeta::resource::<NamespaceClaim>(),
            metadata: ObjectMeta { name: Some(name.into()), annotations: Some(annotations), ..ObjectMeta::default() },
            resource_name: namespace.into(),
            ..NamespaceClaim::default()
        }
    }

    /// The user who gets the namespace.
    #[must_use]
    pub fn owner(&self) -> &str {
        let annotations = self.metadata.annotations.as_ref();
        annotations.and_then(|annotations| annotations.get(OWNER)).map_or("", String::as_str)
    }

    /// The phase of the claim.
    #[must_use]
    pub fn phase(&self) -> ClaimPhase {
        self.status.as_ref().map_or(ClaimPhase::Awaiting, |status| status.status)
    }

    /// Whether the claim is waiting for approval or for its namespace.
    #[must_use]
    pub fn waits(&self) -> bool {
        let has_namespace = self.status.as_ref().is_some_and(|status| status.namespace_uid.is_some());
        match self.phase() {
            ClaimPhase::Awaiting => true,
            ClaimPhase::Approved => !has_namespace,
            ClaimPhase::Rejected | ClaimPhase::Error | ClaimPhase::NamespaceDeleted => false,
        }
    }
}

impl Resource for NamespaceClaim {
    type DynamicType = ();
    type Scope = ClusterResourceScope;

    fn kind((): &()) -> Cow<'_, str> {
        "NamespaceClaim".into()
    }

    fn group((): &()) -> Cow<'_, str> {
        GROUP.into()
    }

    fn version((): &()) -> Cow<'_, str> {
        VERSION.into()
    }

    fn plural((): &()) -> Cow<'_, str> {
        PLURAL.into()
    }

    fn meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

/// The definition of the kind, for the API server. `resourceName` is next to `spec`, as in the first implementation.
pub(crate) fn definition() -> Value {
    let column = |name, path| json!({"name": name, "type": "string", "jsonPath": path});
    json!({
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("{PLURAL}.{GROUP}")},
        "spec": {
            "group": GROUP,
            "scope": "Cluster",
            "names": {"plural": PLURAL, "singular": "namespaceclaim", "kind": "NamespaceClaim", "shortNames": ["nsc"]},
            "versions": [{
                "name": VERSION,
                "served": true,
                "storage": true,
                "subresources": {"status": {}},
                "additionalPrinterColumns": [
                    column("Namespace", ".resourceName"),
                    column("Owner", ".metadata.annotations.owner"),
                    column("Status", ".status.status"),
                    column("Reason", ".status.reason"),
                ],
                "schema": {"openAPIV3Schema": {
                    "type": "object",
                    "required": ["resourceName"],
                    "properties": {
                        "resourceName": {"type": "string", "minLength": 1},
                        "spec": {
                            "type": "object",
                            "properties": {"hard": {
                                "type": "object",
                                "additionalProperties": {"x-kubernetes-int-or-string": true},
                            }},
                        },
                        "specLimit": {
                            "type": "object",
                            "properties": {"limitCpu": {"type": "string"}, "limitMemory": {"type": "string"}},
                        },
                        "status": {
                            "type": "object",
                            "properties": {
                                "status": {
                                    "type": "string",
                                    "enum": ["Awaiting", "Approved", "Rejected", "Error", "Namespace Deleted"],
                                },
                                "reason": {"type": "string"},
                                "lastTransitionTime": {"type": "string", "format": "date-time"},
                                "namespaceUid": {"type": "string"},
                            },
                        },
                    },
                }},
            }],
        },
    })
}
