//! Builder methods for the rows of the route table.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use http::Method;

use crate::api::openapi::{IntoOperation, Parameter, Success};
use crate::api::rbac::Users;
use crate::api::route::{
    Access, BodyRules, Capacity, Confirmation, Forwarder, Handler, ListenerKind, OnDisconnect, OwnInputs, Owner, Phase,
    Placement, Route, Tracking, UNIX, UNIX_AND_TLS, Visibility, WhileStopping, erase,
};
use crate::state::State;

macro_rules! methods {
    ($($name:ident $method:ident),*) => {$(
        /// Like [`Route::new`], for a route that appears in the OpenAPI description.
        pub(super) fn $name<M>(path: &'static str, summary: &str, handler: impl IntoOperation<M>) -> Route {
            let described = handler.into_operation(summary.to_owned());
            Route { openapi: Some(Arc::new(described.operation)), ..usual(Method::$method, path, described.handler) }
        }
    )*};
}

methods!(get GET, post POST, put PUT, patch PATCH, delete DELETE);

fn usual(method: Method, path: &'static str, handler: Handler) -> Route {
    let (on_disconnect, confirmation) = match method {
        Method::GET => (OnDisconnect::Cancel, Confirmation::WithData),
        _ => (OnDisconnect::Complete, Confirmation::First),
    };
    Route {
        owner: Owner::CoreApi,
        on_disconnect,
        confirmation,
        // Among users, only admins may use a route unless its row allows more. Routes below `/core/internal` are for
        // calls between members.
        users: if path.starts_with("/core/1.0") { Users::admins_and(&[]) } else { Users::None },
        method: Some(method),
        path: Cow::Borrowed(path),
        listeners: Cow::Borrowed(UNIX_AND_TLS),
        access: Access::Member,
        check: None,
        preflight: None,
        is_idempotent: false,
        tracking: Tracking::None,
        phase: Phase::Member,
        stop: WhileStopping::UntilClosed,
        placement: Placement::Here,
        own_inputs: OwnInputs::default(),
        capacity: Capacity::Exempt,
        body: BodyRules::default(),
        timeout: None,
        visibility: Visibility::Logged,
        has_secrets: false,
        handler,
        watched: None,
        errors: None,
        openapi: None,
    }
}

/// Who may use a route, when, and how.
impl Route {
    /// A route for members, on the control socket and the cluster address of a daemon that is a member. Except for GET,
    /// the handler continues without its client.
    pub(in crate::api) fn new<H, T>(method: Method, path: &'static str, handler: H) -> Route
    where
        H: axum::handler::Handler<T, State>,
        T: 'static,
    {
        usual(method, path, erase(handler))
    }

    pub(super) fn on(self, listeners: &'static [ListenerKind]) -> Route {
        Route { listeners: Cow::Borrowed(listeners), ..self }
    }

    /// For the users of the control socket alone.
    pub(super) fn on_socket(self) -> Route {
        self.on(UNIX).access(Access::Socket)
    }

    pub(in crate::api) fn access(self, access: Access) -> Route {
        Route { access, ..self }
    }

    /// In addition to admins, users in these groups may use the route.
    pub(super) fn groups(self, groups: &[&str]) -> Route {
        Route { users: Users::admins_and(groups), ..self }
    }

    /// Admins alone may use the route, in addition to the callers that its `access` admits.
    pub(super) fn admins(self) -> Route {
        self.groups(&[])
    }

    /// Admins and users with SQL permissions may use the route. Its handler must run their SQL with these permissions.
    pub(super) fn sql_users(self) -> Route {
        Route { users: Users::WithSql, ..self }
    }

    /// All users may use the route.
    pub(super) fn all_users(self) -> Route {
        Route { users: Users::All, ..self }
    }

    pub(in crate::api) fn phase(self, phase: Phase) -> Route {
        Route { phase, ..self }
    }

    pub(super) fn leader(self) -> Route {
        Route { placement: Placement::Leader(None), ..self }
    }

    pub(super) fn leader_through(self, forwarder: Forwarder) -> Route {
        Route { placement: Placement::Leader(Some(forwarder)), ..self }
    }

    /// The handler's duration grows with the database, so a member that forwards the request sets no deadline.
    pub(super) fn long(self) -> Route {
        Route { timeout: Some(Duration::MAX), ..self }
    }

    pub(super) fn target(self) -> Route {
        Route { placement: Placement::Target, ..self }
    }

    /// Operators and members need the route during an outage.
    pub(super) fn without_quorum(self) -> Route {
        let confirmation = match self.on_disconnect {
            OnDisconnect::Cancel => Confirmation::WithDataOfUsers,
            OnDisconnect::Continue | OnDisconnect::Complete => Confirmation::FirstIfQuorum,
        };
        Route { confirmation, ..self }
    }

    pub(super) fn bounded(self) -> Route {
        Route { capacity: Capacity::Shared, ..self }
    }

    pub(super) fn reserved(self) -> Route {
        Route { capacity: Capacity::Reserved, ..self }
    }

    pub(in crate::api) fn body_max(self, bytes: usize) -> Route {
        Route { body: BodyRules { bytes_max: bytes, ..self.body }, ..self }
    }

    pub(super) fn typed_body(self) -> Route {
        Route { body: BodyRules { is_typed: true, ..self.body }, ..self }
    }

    /// The handler runs SQL under the request's idempotency key.
    pub(super) fn keyed_sql(self) -> Route {
        Route { tracking: Tracking::Sql, ..self }
    }

    /// Cancels the handler when the client hangs up.
    pub(super) fn attached(self) -> Route {
        let confirmation = match self.confirmation {
            Confirmation::FirstIfQuorum | Confirmation::WithDataOfUsers => Confirmation::WithDataOfUsers,
            Confirmation::First | Confirmation::WithData | Confirmation::AlsoIfForwarded => Confirmation::WithData,
        };
        Route { on_disconnect: OnDisconnect::Cancel, confirmation, ..self }
    }

    pub(super) fn untraced(self) -> Route {
        Route { visibility: Visibility::Hidden, ..self }
    }

    pub(super) fn with_secrets(self) -> Route {
        Route { has_secrets: true, ..self }
    }
}

/// The parts of the description that do not come from the handler's types.
impl Route {
    pub(super) fn details(self, details: &'static str) -> Route {
        self.describe(|operation| operation.details = details)
    }

    /// Documents a string query parameter.
    pub(super) fn query(self, name: &'static str, description: &'static str) -> Route {
        self.describe(|operation| operation.parameters.push(Parameter { name, description, is_flag: false }))
    }

    /// Documents a boolean query parameter.
    pub(super) fn flag(self, name: &'static str, description: &'static str) -> Route {
        self.describe(|operation| operation.parameters.push(Parameter { name, description, is_flag: true }))
    }

    /// Documents the response of a handler that builds it by hand.
    pub(super) fn returns(self, success: Success) -> Route {
        self.describe(|operation| operation.success = success)
    }

    /// The media type and the JSON type of another response, which a parameter selects.
    pub(super) fn or_returns(self, media_type: &'static str, json_type: &'static str) -> Route {
        self.describe(|operation| operation.other_success = Some((media_type, json_type)))
    }

    /// Documents an error of the handler. The dispatcher's errors are derived from the row.
    pub(super) fn fails(self, code: u16, reason: &'static str) -> Route {
        self.fails_with(&[(code, reason)])
    }

    pub(super) fn fails_with(self, errors: &[(u16, &'static str)]) -> Route {
        self.describe(|operation| operation.errors.extend(errors))
    }
}
