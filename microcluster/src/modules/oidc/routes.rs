//! The handler that lists the issuers for single sign-on.

use std::sync::Arc;

use axum::Extension;
use microcluster_client::Issuer;

use super::Issuers;
use crate::api::core_action::{Chapter, Route, RouteAccess, get};
use crate::api::envelope::ApiResponse;

pub(crate) fn routes() -> Vec<Route> {
    Chapter::Users.routes([get("/core/1.0/issuers", "List the OpenID Connect (OIDC) issuers", issuers_list)
        .callers(RouteAccess::Open)
        .allowed_before_init()
        .details("Returns the settings that a client needs to obtain a token that this member accepts.")])
}

async fn issuers_list(Extension(issuers): Extension<Option<Arc<Issuers>>>) -> ApiResponse<Vec<Issuer>> {
    ApiResponse(issuers.map(|issuers| issuers.public()).unwrap_or_default())
}
