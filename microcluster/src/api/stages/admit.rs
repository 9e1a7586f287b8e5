//! Decides whether the server and the connection accept another request, whatever its caller may do.

use std::sync::LazyLock;

use tokio::sync::OwnedSemaphorePermit;

use super::exchange::Exchange;
use crate::api::caller::is_forwarded;
use crate::api::limits::admission_control::{is_reserved, on_connection};
use crate::api::origin_policy::OriginPolicy;
use crate::api::route::WhileStopping;
use crate::error::Error;
use crate::state::LifecycleError;

/// A permit for one of the few concurrent requests of an unauthenticated connection. Empty on other connections.
pub(super) struct ConnectionPermit(pub Option<OwnedSemaphorePermit>);

pub(super) async fn admit(
    Exchange { route, context, request, .. }: &mut Exchange<'_>,
) -> Result<ConnectionPermit, Error> {
    static OF_CORE_API: LazyLock<OriginPolicy> = LazyLock::new(OriginPolicy::default);
    context.origins.as_deref().unwrap_or(&OF_CORE_API).check(request, &context.connection)?;
    let is_reserved = is_reserved(route, request.uri(), &context.state, &context.connection);
    let permit = ConnectionPermit(if is_reserved { None } else { on_connection(context).await? });
    let is_stopped = route.stop == WhileStopping::Rejected && context.state.stopping().is_cancelled();
    // A stopping leader still serves forwarded requests, because there is no other leader yet.
    if is_stopped && !(route.placement.is_leader() && is_forwarded(request)) {
        return Err(LifecycleError::ShuttingDown.into());
    }
    Ok(permit)
}
