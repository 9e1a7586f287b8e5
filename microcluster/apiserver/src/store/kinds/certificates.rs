//! Requests for certificates. The server signs none, but a signer has to trust their requester and approver.

use serde_json::Value;

use crate::who::caller::Requester;
use crate::wire::object::{items, map};
use crate::{Cause, FieldError};

/// The kind of the requests.
pub(crate) const REQUESTS: &str = "certificatesigningrequests.certificates.k8s.io";

/// Writes the user into a new request, in place of what the client claims.
pub(crate) fn name_requester(request: &mut Value, user: &Requester) {
    let spec = map(request, "spec");
    spec.retain(|field, _| field != "uid" && field != "extra");
    spec.insert("username".into(), user.name.as_str().into());
    spec.insert("groups".into(), user.groups.iter().map(String::as_str).collect());
}

/// The right to write the status is not the right to approve.
pub(super) fn check_status(new: &Value, old: &Value) -> Option<FieldError> {
    fn decisions(request: &Value) -> impl Iterator<Item = &Value> {
        let conditions = items(&request["status"]["conditions"]).iter();
        conditions.filter(|condition| condition["type"] == "Approved" || condition["type"] == "Denied")
    }
    let message = "Approved and Denied change only through the subresource approval";
    decisions(new).ne(decisions(old)).then(|| FieldError::new("status.conditions", Cause::Forbidden, message))
}
