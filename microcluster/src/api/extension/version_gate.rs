//! Actions that are new in a release and return 503 until the cluster is upgraded.

use std::sync::Arc;

use axum::response::IntoResponse;

use super::Action;
use crate::state::State;

impl Action {
    /// Requires that this many of the application's schema migrations have been applied. While a member [serves an
    /// older schema](crate::Builder::serves_schema_since), the action returns a 503 that names the members that the
    /// upgrade is waiting for.
    ///
    /// ```
    /// use microcluster::{Endpoint, Response, action};
    ///
    /// async fn racks_list() -> Response {
    ///     Response::empty()
    /// }
    ///
    /// let endpoint = Endpoint::new("racks").get(action(racks_list).needs_schema(2));
    /// # let _ = endpoint;
    /// ```
    pub fn needs_schema(self, version: u64) -> Action {
        self.needs(format!("version {version} of the schema"), move |state| state.schema_version() >= version)
    }

    /// Makes the action return 503 until all members have this [API extension](crate::Builder::api_extensions).
    pub fn needs_extension(self, name: impl Into<String>) -> Action {
        let name = name.into();
        self.needs(format!("the API extension {name}"), move |state| state.has_extension(&name))
    }

    fn needs(mut self, what: String, is_in: impl Fn(&State) -> bool + Send + Sync + 'static) -> Action {
        let need = Arc::new((what, is_in));
        self.gates.add(move |handler| {
            let need = need.clone();
            Arc::new(move |request, state| {
                let (handler, need) = (handler.clone(), need.clone());
                Box::pin(async move {
                    let (what, is_in) = &*need;
                    match state.check_upgraded(what, is_in).await {
                        Ok(()) => handler(request, state).await,
                        Err(error) => error.into_response(),
                    }
                })
            })
        });
        self
    }
}
