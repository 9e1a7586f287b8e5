//! Tells a caller which routes they may use, so that a user interface need not know what each group means.

use axum::Extension;

use crate::api::context::RequestContext;
use crate::api::core_action::{Chapter, Route, RouteAccess, get};
use crate::api::envelope::ApiResponse;
use crate::api::rbac;
use crate::api::rbac::Users;
use crate::error::Result;

pub(crate) fn routes() -> Vec<Route> {
    Chapter::Users.routes([get("/core/1.0/whoami/routes", "List the routes that the caller may use", routes_list)
        .all_users()
        .details("Returns the permitted routes of this reference, each as `METHOD PATH`.")])
}

async fn routes_list(Extension(context): Extension<RequestContext>) -> Result<ApiResponse<Vec<String>>> {
    let has_sql = match context.user.as_ref().filter(|credential| !credential.user.is_admin()) {
        Some(credential) => context.state.joined_node()?.users.cached_grants().await?.admits(&credential.user),
        None => true,
    };
    let is_permitted = |route: &Route| match (route.access, &context.user) {
        _ if !route.listeners.contains(&context.connection.listener) => false,
        _ if route.users == Users::WithSql => has_sql,
        (RouteAccess::Member | RouteAccess::Joiner, Some(user)) => {
            rbac::check(&route.users, route.is_core(), user).is_ok()
        }
        (RouteAccess::Socket, Some(_)) => false,
        // Any other caller of this route is a member, or uses the control socket.
        _ => true,
    };
    let documented = context.state.components().route_table().into_iter().filter(|route| route.openapi.is_some());
    let routes = documented.filter(is_permitted).filter_map(|route| Some(format!("{} {}", route.method?, route.path)));
    let mut routes: Vec<String> = routes.collect();
    routes.sort();
    Ok(ApiResponse(routes))
}
