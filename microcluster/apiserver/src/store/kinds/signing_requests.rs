//! Certificate signing requests (CSRs). A signer must be able to trust the recorded requester and approver.

mod sign;

use serde_json::Value;

use crate::auth::admission_rules::Admission;
use crate::auth::rbac::Action;
use crate::auth::requester::Requester;
use crate::wire::api_error::Result;
use crate::wire::object::{items, map, text};
use crate::{Cause, FieldError};

pub(crate) use sign::decide;

/// The kind of the requests.
pub(crate) const REQUESTS: &str = "certificatesigningrequests.certificates.k8s.io";

/// Writes the user into a new request, in place of what the client claims.
pub(crate) fn name_requester(request: &mut Value, user: &Requester) {
    let spec = map(request, "spec");
    spec.retain(|field, _| field != "uid" && field != "extra");
    spec.insert("username".into(), user.name.as_str().into());
    spec.insert("groups".into(), user.groups.iter().map(String::as_str).collect());
}

/// Checks that the user may approve or sign for the signer of the request, or for all signers of its domain.
pub(crate) async fn check_signer(admission: &Admission, old: &Value, new: &Value) -> Result<()> {
    let verb = match admission.subresource.as_deref() {
        Some("approval") => "approve",
        Some("status") if old["status"]["certificate"] != new["status"]["certificate"] => "sign",
        _ => return Ok(()),
    };
    let signer = text(old, "/spec/signerName");
    let action = |name: &str| Action::on_resource(verb, "certificates.k8s.io", "signers", None, Some(name));
    let domain = format!("{}/*", signer.split('/').next().unwrap_or_default());
    let Admission { rbac, state, user, .. } = admission;
    if rbac.allows(state, user, &action(&domain)).await? {
        return Ok(());
    }
    rbac.check(state, user, &action(signer)).await
}

/// The right to write the status is not the right to approve.
pub(super) fn check_status(new: &Value, old: &Value) -> Option<FieldError> {
    fn decisions(request: &Value) -> impl Iterator<Item = &Value> {
        let conditions = items(&request["status"]["conditions"]).iter();
        conditions.filter(|condition| condition["type"] == "Approved" || condition["type"] == "Denied")
    }
    let message = "Approved and Denied can only be changed through the approval subresource";
    decisions(new).ne(decisions(old)).then(|| FieldError::new("status.conditions", Cause::Forbidden, message))
}
