//! The built-in groups for role-based access control (RBAC) of the Core API. Each route names its groups.

use crate::error::Error;
use crate::users::Credential;

/// The users that may use a route, in addition to the callers that its `RouteAccess` lets in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Users {
    None,
    All,
    /// Users in one of these groups.
    In(Vec<String>),
    /// Admins, and users in a group with SQL permissions.
    WithSql,
}

/// May use everything below `/core/1.0`, SQL and backups.
const ADMINS: &str = "admins";
/// May read everything that holds no secret. That excludes tokens, and SQL because the database contains the cluster's
/// key.
pub(crate) const VIEWERS: &str = "viewers";
/// May list, approve, reject and label machines.
pub(crate) const APPROVERS: &str = "approvers";

impl Users {
    /// Admins, and the users in `groups`.
    pub(super) fn admins_and(groups: &[&str]) -> Users {
        Users::In([ADMINS].iter().chain(groups).map(|group| (*group).to_owned()).collect())
    }
}

/// Whether a user may use a route.
pub(crate) fn check(users: &Users, is_core: bool, credential: &Credential) -> Result<(), Error> {
    let user = &credential.user;
    match users {
        Users::None => Err(Error::forbidden(
            "only members of the cluster may do this, not users: use a member's control socket; an application admits \
             users with `Access::User` or `Access::group`",
        )),
        Users::All => Ok(()),
        Users::WithSql if user.is_admin() => Ok(()),
        // `check_access` looks up the SQL permissions of other users itself.
        Users::WithSql => Err(Error::forbidden("this is for admins, and for users with SQL permissions")),
        Users::In(groups) if user.cluster_groups().any(|own| groups.iter().any(|group| group == own)) => Ok(()),
        Users::In(groups) if groups.iter().any(|group| user.is_in(group)) => match is_core {
            true => Err(Error::forbidden(
                "the groups of an application's own user do not count on the Core API; use a user of the cluster, or \
                 call `Builder::grants_built_in_groups` in the application",
            )),
            false => Ok(()),
        },
        Users::In(groups) => {
            let own: Vec<_> = user.groups.iter().map(|group| group.as_str()).collect();
            let own = if own.is_empty() { "no group".to_owned() } else { own.join(", ") };
            // This message is logged, so it must not contain a token's claims.
            let name = if user.issued.is_some() { "the user of this token" } else { user.name.as_str() };
            let message = format!("this is for users in {}; {name} is in {own}", groups.join(" or "));
            Err(Error::forbidden(credential.warning.iter().fold(message, |all, warning| format!("{all}; {warning}"))))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::api::route::RouteAccess;
    use crate::modules::route_table;

    /// A reviewer has to see which routes a group gets, so a change of the table must change this copy too.
    #[test]
    fn the_routes_of_viewers_and_approvers_equal_the_reviewed_copy() {
        let of = |group: &str| {
            let is_for = |users: &Users| matches!(users, Users::In(groups) if groups.iter().any(|name| name == group));
            let routes =
                route_table().into_iter().filter(|route| route.access != RouteAccess::Open && is_for(&route.users));
            let text = |route: &crate::api::Route| Some(format!("{} {}", route.method.as_ref()?, route.path));
            routes.filter_map(|route| text(&route)).collect::<BTreeSet<_>>()
        };
        let viewers = [
            "GET /core/1.0/ready",
            "GET /core/1.0/daemon/config",
            "GET /core/1.0/daemon/servers",
            "GET /core/1.0/daemon/servers/status",
            "GET /core/1.0/daemon/servers/names",
            "GET /core/1.0/daemon/status",
            "GET /core/1.0/daemon/probe",
            "GET /core/1.0/database/progress",
            "GET /core/1.0/metrics",
            "GET /core/1.0/events",
            "GET /core/1.0/cluster",
            "GET /core/1.0/cluster/{name}",
            "GET /core/1.0/settings",
            "GET /core/1.0/upgrade",
            "GET /core/1.0/registrations",
        ];
        assert_eq!(of(VIEWERS), viewers.map(String::from).into());
        let approvers = [
            "GET /core/1.0/cluster",
            "PATCH /core/1.0/cluster/{name}",
            "GET /core/1.0/registrations",
            "POST /core/1.0/registrations/{fingerprint}",
            "DELETE /core/1.0/registrations/{fingerprint}",
        ];
        assert_eq!(of(APPROVERS), approvers.map(String::from).into());
    }

    #[test]
    fn admins_have_nothing_below_internal_but_sql() {
        for route in route_table() {
            let is_for_users = route.users != Users::None;
            let is_sql = route.path == "/core/internal/sql" || route.path == "/core/internal/sql/session";
            let expected = route.path.starts_with("/core/1.0") || is_sql;
            assert_eq!(is_for_users, expected, "{}", route.path);
        }
    }
}
