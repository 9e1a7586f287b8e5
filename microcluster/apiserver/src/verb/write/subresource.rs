//! The part of an object that a request changes: the whole, or one subresource.

use serde_json::Value;

use crate::store::kinds::{self, compute_resources};
use crate::verb::served_version::Served;
use crate::verb::server_side_apply::Writer;
use crate::wire::object::copy;
use crate::wire::request::WriteParameters;

/// What a request changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Subresource {
    Object,
    /// The status alone.
    Status,
    /// The number of replicas, as a `Scale`.
    Scale,
    /// The status of a request for a certificate, with the right to decide on it.
    Approval,
    /// The node of a pod.
    Binding,
    /// The containers that are added to a running pod.
    EphemeralContainers,
    /// The CPU and memory of a running pod.
    Resize,
}

impl Subresource {
    /// The name in the path. Empty for the object itself.
    pub(super) fn subresource(self) -> &'static str {
        match self {
            Subresource::Object => "",
            Subresource::Status => "status",
            Subresource::Scale => "scale",
            Subresource::Approval => "approval",
            Subresource::Binding => "binding",
            Subresource::EphemeralContainers => "ephemeralcontainers",
            Subresource::Resize => "resize",
        }
    }

    /// The owner of what a request changes.
    pub(super) fn writer(self, options: &WriteParameters) -> Writer<'_> {
        Writer { manager: &options.manager, subresource: self.subresource() }
    }

    /// The current object with this part of the sent one. `None` if the request can change all but the status.
    pub(super) fn graft(self, served: &Served, current: &Value, sent: &Value, is_applied: bool) -> Option<Value> {
        if matches!(self, Subresource::Object | Subresource::Scale | Subresource::Binding) {
            return None;
        }
        let mut new = current.clone();
        let mut metadata: &[&str] = &[];
        match self {
            Subresource::EphemeralContainers => copy("ephemeralContainers", &sent["spec"], &mut new["spec"]),
            Subresource::Resize => compute_resources::copy_sizes(&sent["spec"], &mut new["spec"]),
            _ if is_applied => copy("status", sent, &mut new),
            _ => {
                copy("status", sent, &mut new);
                metadata = kinds::metadata_of_status(&served.kind);
            }
        }
        for field in metadata.iter().chain(&["managedFields"]) {
            copy(field, &sent["metadata"], &mut new["metadata"]);
        }
        Some(new)
    }
}
