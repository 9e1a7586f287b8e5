//! Requests addressed to one member, by `?target=NAME` or by their handler.

use std::sync::Arc;

use axum::extract::Request;
use axum::response::Response;
use http::{Method, Uri};
use microcluster_client::internal::{QueryString, REQUIRE_TARGET};
use microcluster_client::{Address, Name};

use super::proxy::Proxied;
use crate::api::caller::is_forwarded;
use crate::api::context::{IgnoredTarget, RequestContext};
use crate::api::route::{Outcome, Route};
use crate::error::Error;
use crate::node::Node;
use crate::state::State;

/// The Go daemon's routes for the cluster as a whole. Its clients send one target with all their requests, and the
/// result does not depend on the member.
const CLUSTER_WIDE_GO_PATHS: [&str; 5] = [
    "/core/1.0/cluster",
    "/core/1.0/cluster/{name}",
    "/core/1.0/tokens/{name}",
    "/core/control/sql",
    "/core/control/tokens",
];

/// Rejects a request whose target neither the route nor its handler would honour.
pub(crate) fn check_ignored(route: &Route, state: &State, request: &mut Request) -> Result<(), Error> {
    // A CORS preflight has the URL of the request that follows it.
    if route.placement.is_target() || request.uri().query().is_none() || request.method() == Method::OPTIONS {
        return Ok(());
    }
    let rejection = match target(request.uri()) {
        Ok(Some(_)) if route.placement.is_leader() => {
            "this route always runs on the leader; omit the target".to_owned()
        }
        Ok(Some(name)) if state.name().as_ref() != Some(&name) => format!(
            "this route is not forwarded to a target; send the request to {name} itself{}",
            if route.is_core() { "" } else { ", or add `proxy_target()` to the route's action" }
        ),
        Ok(_) => return Ok(()),
        Err(error) => error.message().to_owned(),
    };
    // The client says that it means a member, and not a parameter of the handler.
    if request.headers().contains_key(REQUIRE_TARGET) {
        return Err(Error::bad_request(rejection));
    }
    if route.own_inputs.reads_query || route.is_core() && CLUSTER_WIDE_GO_PATHS.contains(&&*route.path) {
        return Ok(());
    }
    let advice = if route.is_core() { "" } else { "; a handler that reads `target` itself needs `reads_query()`" };
    let rejection = rejection + advice;
    let (Some(last_query), Some(context)) =
        (route.own_inputs.last_query, request.extensions_mut().get_mut::<RequestContext>())
    else {
        return Err(Error::bad_request(rejection));
    };
    context.ignored_target = Some(Arc::new(IgnoredTarget { last_query, rejection }));
    Ok(())
}

/// Forwards a request to its target, if that is another member.
pub(crate) async fn to_target(state: &State, request: Request) -> Result<Outcome, Error> {
    let Some(name) = target(request.uri())? else {
        return Ok(Outcome::Here(request));
    };
    // Also while this member does not serve, because the route's own need decides whether it runs then.
    if state.node().or_else(|_| state.joined_node()).is_ok_and(|node| node.name == name) {
        return Ok(Outcome::Here(request));
    }
    to_member(&state.node()?, &name, request).await.map(Outcome::Responded)
}

/// # Forwarding
impl State {
    /// Forwards a handler's request to the same route of another member, and returns that member's response, whatever
    /// its status. Use it if the request itself determines the member; for a member that the client names, see
    /// [`Action::proxy_target`](crate::Action::proxy_target).
    ///
    /// The other member sees the original [`Caller`](crate::Caller), and follows its [revocation](crate::Revocation).
    /// The route must be on [`Server::core_api`](crate::Server::core_api), and the request must still have its
    /// extensions. A request is forwarded at most once.
    ///
    /// ```
    /// use microcluster::axum::extract::Request;
    /// use microcluster::axum::response::{IntoResponse, Response};
    /// use microcluster::{Name, Path, Result, State};
    ///
    /// /// GET /1.0/consoles/{member}/{id}
    /// async fn console(state: State, Path((member, id)): Path<(Name, u32)>, request: Request) -> Result<Response> {
    ///     if state.name().as_ref() != Some(&member) {
    ///         return state.forward_to(&member, request).await;
    ///     }
    ///     Ok(format!("console {id}").into_response())
    /// }
    /// ```
    ///
    /// # Errors
    /// 404 if there is no such member or the request was already forwarded, 503 if the request has not reached the
    /// member, 429 if the client has too many forwarded requests, and 504 if the outcome is unknown.
    pub async fn forward_to(&self, member: &Name, request: Request) -> Result<Response, Error> {
        to_member(&self.node()?, member, request).await
    }
}

async fn to_member(node: &Arc<Node>, name: &Name, request: Request) -> Result<Response, Error> {
    if is_forwarded(&request) {
        // The sender mistook this member for another. A request is forwarded at most once.
        return Err(Error::not_found(format!("this is the member {}, not {name}", node.name)));
    }
    let address = address(node, name).await?;
    let request = Proxied::new(node, request, 0)?;
    tokio::select! {
        biased;
        response = request.send(name, address) => Ok(response?),
        error = request.unresponsive(name) => Err(error),
    }
}

/// The member that `?target=` names.
fn target(uri: &Uri) -> Result<Option<Name>, Error> {
    let name = QueryString::of(uri).value("target").map(|name| name.parse()).transpose();
    name.map_err(|e: microcluster_client::NameError| Error::bad_request(format!("invalid target: {e}")))
}

async fn address(node: &Arc<Node>, name: &Name) -> Result<Address, Error> {
    let find = || node.trust.current().iter().find(|member| member.name == *name).map(|member| member.address);
    if let Some(address) = find() {
        return Ok(address);
    }
    // The member may be new.
    node.system_db.linearize().await?;
    node.trust_refresher.refresh().await?;
    let unknown = || format!("there is no member named {name}; see `microctl cluster list`");
    find().ok_or_else(|| Error::not_found(unknown()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_query_names_the_target() {
        let named = |query: &str| target(&format!("/core/1.0/x{query}").parse().unwrap());
        assert_eq!(named("").unwrap(), None);
        assert_eq!(named("?target=").unwrap(), None);
        assert_eq!(named("?a=b&target=c2").unwrap(), Some("c2".parse().unwrap()));
        assert_eq!(named("?target=a_b").unwrap_err().status(), 400);
        assert_eq!(named("?target=../x").unwrap_err().status(), 400);
    }

    proptest::proptest! {
        #[test]
        fn a_target_always_comes_from_the_query(query in "[a-zA-Z0-9=&%.;_-]{0,60}(target=[!-~]{0,20})?") {
            if let Ok(uri) = format!("/core/1.0/x?{query}").parse()
                && let Ok(Some(name)) = target(&uri)
            {
                assert!(query.contains(&format!("target={name}")), "{query}");
            }
        }
    }
}
