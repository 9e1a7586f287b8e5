//! A checked-in table of who may use each route, and invariants for all routes.

use std::collections::HashSet;

use http::Method;

use crate::api::core_action::core_action;
use crate::api::health_checks;
use crate::api::route::{ListenerKind, Placement, RouteAccess, UNIX};
use crate::membership::upgrade::Replica;
use crate::modules::route_table;
use crate::state::Need;

const ALWAYS: Need = Need::Nothing;
const JOINER: Need = Need::Node(Replica::Open);
const MEMBER: Need = Need::Member(Replica::Open);
const CONVERTED: Need = Need::Member(Replica::Converted);
const REPAIRABLE: Need = Need::Member(Replica::Repairable);

/// The member that runs the handler.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Done {
    /// The member that received the request.
    Here,
    Leader,
    /// The member that `?target=` names.
    Target,
}

/// Path, method, listeners (u: socket, t: cluster address, p: pre-init address), access, need, and the member that
/// runs the handler. A reviewer has to see every change of access, so this copy must change too.
const EXPECTED: &[(&str, &str, &str, RouteAccess, Need, Done)] = &[
    ("/", "GET", "utp", RouteAccess::Open, ALWAYS, Done::Here),
    ("/core/1.0", "GET", "utp", RouteAccess::Open, ALWAYS, Done::Target),
    ("/core/1.0/openapi.json", "GET", "utp", RouteAccess::Open, ALWAYS, Done::Here),
    ("/core/1.0/ready", "GET", "utp", RouteAccess::Member, ALWAYS, Done::Target),
    ("/core/1.0/daemon/config", "GET", "ut", RouteAccess::Member, CONVERTED, Done::Target),
    ("/core/1.0/daemon/config", "PUT", "ut", RouteAccess::Member, CONVERTED, Done::Target),
    ("/core/1.0/daemon/config", "PATCH", "ut", RouteAccess::Member, CONVERTED, Done::Target),
    ("/core/1.0/daemon/servers", "GET", "ut", RouteAccess::Member, CONVERTED, Done::Target),
    ("/core/1.0/daemon/servers", "PUT", "ut", RouteAccess::Member, CONVERTED, Done::Target),
    ("/core/1.0/daemon/servers", "PATCH", "ut", RouteAccess::Member, ALWAYS, Done::Target),
    ("/core/1.0/daemon/servers/status", "GET", "ut", RouteAccess::Member, ALWAYS, Done::Target),
    ("/core/1.0/daemon/servers/names", "GET", "ut", RouteAccess::Member, ALWAYS, Done::Target),
    ("/core/1.0/daemon/status", "GET", "ut", RouteAccess::Member, MEMBER, Done::Target),
    ("/core/1.0/daemon/probe", "GET", "ut", RouteAccess::Member, MEMBER, Done::Target),
    ("/core/1.0/daemon/debug", "GET", "ut", RouteAccess::Member, MEMBER, Done::Target),
    ("/core/1.0/daemon/profile", "GET", "ut", RouteAccess::Member, ALWAYS, Done::Target),
    ("/core/1.0/daemon/log", "GET", "ut", RouteAccess::Member, ALWAYS, Done::Target),
    ("/core/1.0/daemon/log", "PUT", "ut", RouteAccess::Member, ALWAYS, Done::Target),
    ("/core/1.0/metrics", "GET", "ut", RouteAccess::Member, ALWAYS, Done::Target),
    ("/core/1.0/events", "GET", "ut", RouteAccess::Member, CONVERTED, Done::Here),
    ("/core/1.0/cluster", "GET", "ut", RouteAccess::Joiner, MEMBER, Done::Here),
    ("/core/1.0/cluster/{name}", "GET", "ut", RouteAccess::Member, MEMBER, Done::Here),
    ("/core/1.0/cluster/{name}", "PATCH", "ut", RouteAccess::Member, CONVERTED, Done::Here),
    ("/core/1.0/cluster/{name}/role", "PUT", "ut", RouteAccess::Member, CONVERTED, Done::Here),
    ("/core/1.0/cluster/{name}", "DELETE", "ut", RouteAccess::Member, CONVERTED, Done::Leader),
    ("/core/1.0/leader/{name}", "PUT", "ut", RouteAccess::Member, CONVERTED, Done::Leader),
    ("/core/1.0/settings", "GET", "ut", RouteAccess::Member, CONVERTED, Done::Here),
    ("/core/1.0/settings", "PATCH", "ut", RouteAccess::Member, CONVERTED, Done::Here),
    ("/core/1.0/upgrade", "GET", "ut", RouteAccess::Member, MEMBER, Done::Target),
    ("/core/1.0/upgrade", "POST", "ut", RouteAccess::Member, CONVERTED, Done::Here),
    ("/core/1.0/cluster/certificates/{name}", "GET", "ut", RouteAccess::Member, CONVERTED, Done::Target),
    ("/core/1.0/cluster/certificates/{name}", "PUT", "ut", RouteAccess::Member, ALWAYS, Done::Target),
    ("/core/1.0/cluster/certificates/{name}", "POST", "ut", RouteAccess::Member, ALWAYS, Done::Target),
    ("/core/1.0/cluster/certificates/{name}", "DELETE", "ut", RouteAccess::Member, CONVERTED, Done::Target),
    ("/core/1.0/trust", "GET", "ut", RouteAccess::Member, CONVERTED, Done::Here),
    ("/core/1.0/trust", "PATCH", "ut", RouteAccess::Member, CONVERTED, Done::Here),
    ("/core/1.0/backup", "GET", "ut", RouteAccess::Member, CONVERTED, Done::Target),
    ("/core/1.0/backup/flush", "POST", "ut", RouteAccess::Member, CONVERTED, Done::Leader),
    ("/core/1.0/backup/take-over", "POST", "ut", RouteAccess::Member, CONVERTED, Done::Leader),
    ("/core/1.0/restore", "POST", "ut", RouteAccess::Member, CONVERTED, Done::Target),
    ("/core/1.0/database/verify", "POST", "ut", RouteAccess::Member, CONVERTED, Done::Here),
    ("/core/1.0/database/repair/{name}", "POST", "ut", RouteAccess::Member, CONVERTED, Done::Leader),
    ("/core/1.0/database/repair-warnings", "DELETE", "ut", RouteAccess::Member, CONVERTED, Done::Here),
    ("/core/1.0/database/progress", "GET", "ut", RouteAccess::Member, ALWAYS, Done::Target),
    ("/core/1.0/database/activity", "GET", "ut", RouteAccess::Member, CONVERTED, Done::Here),
    ("/core/1.0/database/activity/{id}", "DELETE", "ut", RouteAccess::Member, CONVERTED, Done::Here),
    ("/core/control/bench", "POST", "u", RouteAccess::Socket, CONVERTED, Done::Here),
    ("/core/1.0/tokens/{name}", "DELETE", "ut", RouteAccess::Member, CONVERTED, Done::Here),
    ("/core/1.0/tokens", "GET", "ut", RouteAccess::Member, CONVERTED, Done::Here),
    ("/core/1.0/tokens", "POST", "ut", RouteAccess::Member, CONVERTED, Done::Here),
    ("/core/1.0/tickets", "GET", "ut", RouteAccess::Member, CONVERTED, Done::Here),
    ("/core/1.0/tickets", "POST", "ut", RouteAccess::Member, CONVERTED, Done::Here),
    ("/core/1.0/tickets/{name}", "DELETE", "ut", RouteAccess::Member, CONVERTED, Done::Here),
    ("/core/1.0/registrations", "GET", "ut", RouteAccess::Member, CONVERTED, Done::Here),
    ("/core/1.0/registrations/{fingerprint}", "POST", "ut", RouteAccess::Member, CONVERTED, Done::Here),
    ("/core/1.0/registrations/{fingerprint}", "DELETE", "ut", RouteAccess::Member, CONVERTED, Done::Here),
    ("/core/1.0/issuers", "GET", "ut", RouteAccess::Open, ALWAYS, Done::Here),
    ("/core/1.0/whoami", "GET", "ut", RouteAccess::Member, CONVERTED, Done::Here),
    ("/core/1.0/whoami/renewal", "POST", "ut", RouteAccess::Member, CONVERTED, Done::Here),
    ("/core/1.0/whoami/routes", "GET", "ut", RouteAccess::Member, CONVERTED, Done::Here),
    ("/core/1.0/sql-grants", "GET", "ut", RouteAccess::Member, CONVERTED, Done::Here),
    ("/core/1.0/sql-grants/{group}", "PUT", "ut", RouteAccess::Member, CONVERTED, Done::Here),
    ("/core/1.0/sql-grants/{group}", "DELETE", "ut", RouteAccess::Member, CONVERTED, Done::Here),
    ("/core/1.0/users", "GET", "ut", RouteAccess::Member, CONVERTED, Done::Here),
    ("/core/1.0/users", "POST", "ut", RouteAccess::Member, CONVERTED, Done::Here),
    ("/core/1.0/users/accept", "POST", "ut", RouteAccess::Token, CONVERTED, Done::Here),
    ("/core/1.0/users/session", "POST", "ut", RouteAccess::Member, CONVERTED, Done::Here),
    ("/core/1.0/users/session", "DELETE", "ut", RouteAccess::Member, CONVERTED, Done::Here),
    ("/core/1.0/users/{name}", "DELETE", "ut", RouteAccess::Member, CONVERTED, Done::Here),
    ("/core/1.0/users/{name}/groups", "PUT", "ut", RouteAccess::Member, CONVERTED, Done::Here),
    ("/core/1.0/users/{name}/credentials/{fingerprint}", "DELETE", "ut", RouteAccess::Member, CONVERTED, Done::Here),
    ("/core/control", "POST", "u", RouteAccess::Socket, ALWAYS, Done::Here),
    ("/core/control/restore", "POST", "u", RouteAccess::Socket, ALWAYS, Done::Here),
    ("/core/control/shutdown", "POST", "u", RouteAccess::Socket, ALWAYS, Done::Here),
    ("/core/control/stop", "POST", "u", RouteAccess::Socket, ALWAYS, Done::Here),
    ("/core/control/reset", "POST", "u", RouteAccess::Socket, ALWAYS, Done::Here),
    ("/core/control/address", "POST", "u", RouteAccess::Socket, MEMBER, Done::Here),
    ("/core/control/tokens", "GET", "u", RouteAccess::Socket, CONVERTED, Done::Here),
    ("/core/control/tokens", "POST", "u", RouteAccess::Socket, CONVERTED, Done::Here),
    ("/core/control/tokens/{name}", "DELETE", "u", RouteAccess::Socket, CONVERTED, Done::Here),
    ("/core/control/sql", "GET", "u", RouteAccess::Socket, REPAIRABLE, Done::Here),
    ("/core/control/sql", "POST", "u", RouteAccess::Socket, REPAIRABLE, Done::Here),
    ("/core/internal/cluster", "POST", "ut", RouteAccess::Token, CONVERTED, Done::Leader),
    ("/core/internal/cluster/{name}/confirm", "POST", "t", RouteAccess::Token, CONVERTED, Done::Leader),
    ("/core/internal/cluster/{name}/drop", "POST", "t", RouteAccess::Token, CONVERTED, Done::Leader),
    ("/core/internal/cluster/{name}/rebuild", "POST", "t", RouteAccess::Member, CONVERTED, Done::Here),
    ("/core/internal/cluster/{name}/address", "PUT", "t", RouteAccess::Member, MEMBER, Done::Here),
    ("/core/internal/cluster/{name}", "PUT", "t", RouteAccess::Member, CONVERTED, Done::Here),
    ("/core/internal/registrations", "POST", "t", RouteAccess::Token, CONVERTED, Done::Leader),
    ("/core/internal/unattended", "GET", "ut", RouteAccess::Member, ALWAYS, Done::Here),
    ("/core/internal/membership", "GET", "t", RouteAccess::Open, MEMBER, Done::Here),
    ("/core/internal/sql", "GET", "ut", RouteAccess::Member, REPAIRABLE, Done::Target),
    ("/core/internal/sql", "POST", "ut", RouteAccess::Member, REPAIRABLE, Done::Target),
    ("/core/internal/sql/session", "POST", "ut", RouteAccess::Member, REPAIRABLE, Done::Target),
    ("/core/internal/database", "POST", "ut", RouteAccess::Joiner, JOINER, Done::Here),
    ("/core/internal/database", "PATCH", "ut", RouteAccess::Member, MEMBER, Done::Here),
    ("/core/internal/certificates", "POST", "ut", RouteAccess::Member, MEMBER, Done::Here),
    ("/core/internal/heartbeat", "POST", "ut", RouteAccess::Member, CONVERTED, Done::Here),
    ("/core/internal/hooks/{hook}", "POST", "ut", RouteAccess::Member, CONVERTED, Done::Target),
    ("/core/internal/votes", "GET", "ut", RouteAccess::Member, JOINER, Done::Here),
    ("/core/internal/votes", "POST", "ut", RouteAccess::Member, CONVERTED, Done::Leader),
    ("/core/internal/jobs", "GET", "ut", RouteAccess::Member, CONVERTED, Done::Here),
    ("/core/internal/member-jobs", "POST", "ut", RouteAccess::Member, CONVERTED, Done::Here),
    ("/core/1.0/operations", "GET", "ut", RouteAccess::Member, CONVERTED, Done::Here),
    ("/core/1.0/operations", "DELETE", "ut", RouteAccess::Member, CONVERTED, Done::Here),
    ("/core/1.0/operations/support", "GET", "ut", RouteAccess::Member, CONVERTED, Done::Here),
    ("/core/1.0/operations/{id}/cancel", "POST", "ut", RouteAccess::Member, CONVERTED, Done::Here),
    ("/core/1.0/operations/{id}/abandon", "POST", "ut", RouteAccess::Member, CONVERTED, Done::Here),
    ("/core/internal/requests", "GET", "ut", RouteAccess::Member, CONVERTED, Done::Here),
    ("/core/internal/disconnects/{id}", "POST", "ut", RouteAccess::Member, CONVERTED, Done::Here),
    ("/core/internal/backup", "GET", "ut", RouteAccess::Member, CONVERTED, Done::Here),
    ("/core/internal/presence", "POST", "ut", RouteAccess::Member, CONVERTED, Done::Here),
    ("/core/internal/truststore", "POST", "ut", RouteAccess::Member, MEMBER, Done::Here),
    ("/core/internal/truststore/{name}", "DELETE", "ut", RouteAccess::Member, MEMBER, Done::Here),
    ("/core/internal/users", "POST", "t", RouteAccess::Member, MEMBER, Done::Here),
    ("/core/internal/revocation", "POST", "t", RouteAccess::Member, MEMBER, Done::Here),
];

#[test]
fn the_table_equals_the_reviewed_copy() {
    let letter = |kind: &ListenerKind| match kind {
        ListenerKind::Unix => 'u',
        ListenerKind::Tls => 't',
        ListenerKind::PreInit => 'p',
        ListenerKind::Additional => 'a',
    };
    let table = route_table();
    assert_eq!(table.len(), EXPECTED.len(), "every route has a row in this test");
    for route in &table {
        let listeners: String = route.listeners.iter().map(letter).collect();
        let done = match route.placement {
            Placement::Leader(_) => Done::Leader,
            Placement::Target => Done::Target,
            Placement::Here => Done::Here,
        };
        let method = route.method.as_ref().map_or("any", Method::as_str);
        let row = (&*route.path, method, &*listeners, route.access, route.need, done);
        assert!(EXPECTED.contains(&row), "{row:?} is not in the reviewed copy");
    }
}

#[test]
fn control_routes_are_served_on_the_socket_alone() {
    for route in route_table() {
        let is_socket = route.path.starts_with("/core/control");
        assert_eq!(route.access == RouteAccess::Socket, is_socket, "{}", route.path);
        assert_eq!(*route.listeners == *UNIX, is_socket, "{}", route.path);
    }
}

#[test]
fn a_product_keeps_its_own_health_paths() {
    let left = |path: &'static str| {
        let route = core_action(Method::GET, path, health_checks::live_show).into_route();
        health_checks::routes_beside(&[route]).into_iter().map(|route| route.path).collect::<Vec<_>>()
    };
    assert_eq!(left("/livez"), ["/readyz"]);
    assert_eq!(left("/{*path}"), [""; 0]);
    assert_eq!(left("/1.0/{name}"), ["/livez", "/readyz"]);
}

#[test]
fn no_route_is_in_the_table_twice() {
    let mut seen = HashSet::new();
    assert!(route_table().iter().all(|route| seen.insert((route.path.clone(), route.method.clone()))));
}
