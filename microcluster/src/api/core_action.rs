//! The actions of the Core API: their defaults, and the options that applications do not have. A file of routes
//! imports all that its rows name from here.

use std::borrow::Cow;
use std::time::Duration;

use http::Method;

use super::action::{Action, IntoAction};
use super::openapi::{IntoOperation, OpenApiOperation, Parameter};
use super::rbac::Users;
use super::route::{
    Capacity, Confirmation, Forwarder, ListenerKind, OnDisconnect, OwnInputs, Owner, Placement, Tracking, UNIX,
    UNIX_AND_TLS, Visibility, WhileStopping,
};
use crate::membership::upgrade::Replica;
use crate::state::Need;

pub(crate) use super::chapter::Chapter;
pub(crate) use super::limits::body_limits::{CERTIFICATE_BODY_MAX, CONTROL_BODY_MAX, SQL_BODY_MAX};
pub(crate) use super::openapi::Success;
pub(crate) use super::rbac::{APPROVERS, VIEWERS};
pub(crate) use super::route::{EVERYWHERE, Route, RouteAccess, TLS};

/// The errors of a list with `?filter=`.
pub(crate) const FILTER_ERRORS: &[(u16, &str)] = &[
    (400, "The filter is invalid; the message lists the available fields."),
    (501, "The daemon was built without filter support."),
];

macro_rules! methods {
    ($($name:ident $method:ident),*) => {$(
        /// A core action that appears in the OpenAPI description.
        pub(crate) fn $name<M>(path: &'static str, summary: &str, handler: impl IntoOperation<M>) -> Action {
            core_action(Method::$method, path, Action::operation(summary.to_owned(), handler))
        }
    )*};
}

methods!(get GET, post POST, put PUT, patch PATCH, delete DELETE);

/// An action for members, on the control socket and the cluster address of a daemon that is a member. Except for GET,
/// the handler continues without its client.
pub(crate) fn core_action<M>(method: Method, path: &'static str, handler: impl IntoAction<M>) -> Action {
    handler.into_action().with(|route| {
        if method != Method::GET {
            (route.on_disconnect, route.confirmation) = (OnDisconnect::Complete, Confirmation::First);
        }
        // Among users, only admins may use a route unless its row allows more. Routes below `/core/internal` are for
        // calls between members.
        if path.starts_with("/core/1.0") {
            route.users = Users::admins_and(&[]);
        }
        route.owner = Owner::CoreApi;
        route.method = Some(method);
        route.path = Cow::Borrowed(path);
        route.listeners = Cow::Borrowed(UNIX_AND_TLS);
        route.need = Need::Member(Replica::Converted);
        route.stop = WhileStopping::UntilClosed;
        route.capacity = Capacity::Exempt;
        route.visibility = Visibility::Logged;
        // Only an application's handler is judged by the types of its extractors.
        route.tracking = Tracking::None;
        route.own_inputs = OwnInputs::default();
        route.body.may_be_collected = false;
    })
}

/// Who may use a core action, when, and how.
impl Action {
    pub(crate) fn on(self, listeners: &'static [ListenerKind]) -> Action {
        self.with(|route| route.listeners = Cow::Borrowed(listeners))
    }

    /// For the users of the control socket alone.
    pub(crate) fn on_socket(self) -> Action {
        self.on(UNIX).callers(RouteAccess::Socket)
    }

    /// Unlike [`Action::access`], this does not change which users may use the action.
    pub(crate) fn callers(self, access: RouteAccess) -> Action {
        self.with(|route| route.access = access)
    }

    /// In addition to admins, users in these groups may use the action.
    pub(crate) fn groups(self, groups: &[&str]) -> Action {
        self.with(|route| route.users = Users::admins_and(groups))
    }

    /// Admins and users with SQL permissions may use the action. Its handler must run their SQL with these permissions.
    pub(crate) fn sql_users(self) -> Action {
        self.with(|route| route.users = Users::WithSql)
    }

    pub(crate) fn all_users(self) -> Action {
        self.with(|route| route.users = Users::All)
    }

    pub(crate) fn need(self, need: Need) -> Action {
        self.with(|route| route.need = need)
    }

    pub(crate) fn leader_through(self, forwarder: Forwarder) -> Action {
        self.with(|route| route.placement = Placement::Leader(Some(forwarder)))
    }

    /// The handler's duration grows with the database, so a member that forwards the request sets no deadline.
    pub(crate) fn long(self) -> Action {
        self.timeout(Duration::MAX)
    }

    /// Operators and members need the action during an outage.
    pub(crate) fn without_quorum(self) -> Action {
        let confirmation = match self.route.on_disconnect {
            OnDisconnect::Cancel => Confirmation::WithDataOfUsers,
            OnDisconnect::Continue | OnDisconnect::Complete => Confirmation::FirstIfQuorum,
        };
        self.with(|route| route.confirmation = confirmation)
    }

    pub(crate) fn bounded(self) -> Action {
        self.with(|route| route.capacity = Capacity::Shared)
    }

    pub(crate) fn reserved(self) -> Action {
        self.with(|route| route.capacity = Capacity::Reserved)
    }

    /// The handler runs SQL under the request's idempotency key.
    pub(crate) fn keyed_sql(self) -> Action {
        self.with(|route| route.tracking = Tracking::Sql)
    }

    /// Cancels the handler when the client hangs up.
    pub(crate) fn attached(self) -> Action {
        let confirmation = match self.route.confirmation {
            Confirmation::FirstIfQuorum | Confirmation::WithDataOfUsers => Confirmation::WithDataOfUsers,
            Confirmation::First | Confirmation::WithData | Confirmation::AlsoIfForwarded => Confirmation::WithData,
        };
        self.with(|route| (route.on_disconnect, route.confirmation) = (OnDisconnect::Cancel, confirmation))
    }

    pub(crate) fn with_secrets(self) -> Action {
        self.with(|route| route.has_secrets = true)
    }
}

/// The parts of the description that do not come from the handler's types.
impl Action {
    pub(crate) fn details(self, details: &'static str) -> Action {
        self.document(|operation| operation.details = details)
    }

    /// Documents a string query parameter.
    pub(crate) fn query(self, name: &'static str, description: &'static str) -> Action {
        self.document(|operation| operation.parameters.push(Parameter { name, description, is_flag: false }))
    }

    /// Documents a boolean query parameter.
    pub(crate) fn flag(self, name: &'static str, description: &'static str) -> Action {
        self.document(|operation| operation.parameters.push(Parameter { name, description, is_flag: true }))
    }

    /// Documents the response of a handler that builds it by hand.
    pub(crate) fn returns(self, success: Success) -> Action {
        self.document(|operation| operation.success = success)
    }

    /// The media type and the JSON type of another response, which a parameter selects.
    pub(crate) fn or_returns(self, media_type: &'static str, json_type: &'static str) -> Action {
        self.document(|operation| operation.other_success = Some((media_type, json_type)))
    }

    /// Documents an error of the handler. The dispatcher's errors are derived from the row.
    pub(crate) fn fails(self, code: u16, reason: &'static str) -> Action {
        self.fails_with(&[(code, reason)])
    }

    pub(crate) fn fails_with(self, errors: &[(u16, &'static str)]) -> Action {
        self.document(|operation| operation.errors.extend(errors))
    }

    fn document(self, change: impl FnOnce(&mut OpenApiOperation)) -> Action {
        self.with(|route| route.describe(change))
    }
}
