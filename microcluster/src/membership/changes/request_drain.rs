//! Lets a member that is being removed finish the application's requests.

use std::time::Duration;

use http::Method;
use microcluster_client::RunningRequest;

use crate::db::ResponseTimeout;
use crate::membership::local::LocalMember;
use crate::membership::tables::members::MemberRow;

/// The member limits the wait by its own drain timeout. This only ends a call that it never responds to.
const CALL_TIMEOUT: Duration = Duration::from_hours(1);

/// Waits up to the member's drain timeout, and returns a warning for each request that is still running.
pub(super) async fn drain(local: &LocalMember, row: &MemberRow) -> Vec<String> {
    if !row.role.is_full() {
        return Vec::new();
    }
    let (name, client) = (&row.identity.name, local.client(row.identity.address).timeout(CALL_TIMEOUT));
    let call = client.query::<Vec<RunningRequest>>(Method::GET, "/core/internal/requests?drain=1", ());
    let warnings = match local.while_responsive(row, ResponseTimeout::REQUEST, call).await {
        Some(Ok(requests)) => requests.iter().map(|request| format!("the removal interrupts {request}")).collect(),
        Some(Err(error)) => vec![format!("cannot tell whether the removal interrupts requests on {name}: {error}")],
        None => vec![format!("cannot tell whether the removal interrupts requests on {name}: it does not respond")],
    };
    warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    warnings
}
