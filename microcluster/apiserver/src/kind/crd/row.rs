//! A row of the kind table: the properties of a built-in kind other than its fields.

use serde::Deserialize;

/// One kind, as the files in `builtin/` have it.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Row {
    /// The apiVersion, a dot and the kind, which is a name in the table of types.
    #[serde(rename = "type")]
    pub type_name: String,
    pub plural: String,
    #[serde(default)]
    pub short: Vec<String>,
    #[serde(default)]
    pub categories: Vec<String>,
    #[serde(default)]
    pub traits: Vec<Trait>,
    /// The paths of the fields that clients can select by. `name=path` where a selector has another name.
    #[serde(default)]
    pub selectable: Vec<String>,
    /// The heading of each column, a template or the name of a cell in `builtin.rs`, and `wide` for a column
    /// that only `kubectl get -o wide` shows.
    #[serde(default)]
    pub columns: Vec<Vec<String>>,
}

/// How a kind differs from the plainest one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Trait {
    /// Objects are in no namespace.
    Cluster,
    /// The status has a path of its own.
    Status,
    /// `spec.replicas` has a path of its own.
    Scale,
    /// The server counts the changes of what an object describes.
    Generation,
    /// Names need not be host names.
    FreeNames,
    /// An update has to name the version that it is based on.
    NeedsVersion,
    /// An update creates a missing object.
    CreatedByUpdate,
    /// A new object keeps the status that the client sends.
    CreatedWithStatus,
    /// A client's deletion without a propagation policy leaves the dependents.
    Orphans,
    /// Kubernetes rejects or changes requests by such objects. This server only stores them, and warns of that.
    NotEnforced,
}
