//! The identity that keys and records belong to.

use microcluster_client::Fingerprint;

use crate::api::caller::Caller;
use crate::api::context::RequestContext;
use crate::error::Error;

/// All unauthenticated callers share the bounds of this owner. It has no keys.
pub(super) const ANONYMOUS: &str = "anonymous";

/// In a request's extensions: the digest of the name that an access check has given its client.
#[derive(Clone, Copy)]
pub(crate) struct AcceptedName(pub Fingerprint);

pub(crate) async fn of(context: &RequestContext, accepted: Option<AcceptedName>) -> Result<String, Error> {
    context.confirm_caller().await?;
    Ok(match (context.caller(), accepted) {
        // All members share one owner, because a job or an operator may repeat a request from another member.
        (Caller::Socket | Caller::Member(_), _) => "members".to_owned(),
        // The read confirms the credential, so it cannot return the ID of a later user with this name.
        (Caller::User(user), _) => format!("user {}", context.state.node()?.users.key_owner(&user).await?),
        (_, Some(AcceptedName(digest))) => format!("client {digest}"),
        (Caller::Certificate(_) | Caller::Anonymous, None) => ANONYMOUS.to_owned(),
    })
}

/// Whether the caller may see the requests of others.
pub(super) fn sees_all(caller: &Caller) -> bool {
    match caller {
        Caller::Socket | Caller::Member(_) => true,
        Caller::User(user) => user.is_admin(),
        Caller::Certificate(_) | Caller::Anonymous => false,
    }
}

/// The caller, for people.
pub(super) fn describe(context: &RequestContext) -> String {
    match context.caller() {
        Caller::Socket => "the control socket".to_owned(),
        Caller::Member(name) => format!("member {name}"),
        Caller::User(user) => format!("user {}", user.full_name()),
        Caller::Certificate(_) | Caller::Anonymous => format!("client {}", context.connection.peer),
    }
}
