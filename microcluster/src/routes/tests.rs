//! A checked-in table of who may use each route, and invariants for all routes.

use std::collections::HashSet;

use http::Method;

use crate::api::core_action::core_action;
use crate::api::health_checks;
use crate::api::route::{Access, ListenerKind, Phase, Placement, UNIX};
use crate::modules::route_table;

/// The member that runs the handler.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Done {
    /// The member that received the request.
    Here,
    Leader,
    /// The member that `?target=` names.
    Target,
}

/// Path, method, listeners (u: socket, t: cluster address, p: pre-init address), access, phase, and the member that
/// runs the handler. A reviewer has to see every change of access, so this copy must change too.
const EXPECTED: &[(&str, &str, &str, Access, Phase, Done)] = &[
    ("/", "GET", "utp", Access::Open, Phase::Always, Done::Here),
    ("/core/1.0", "GET", "utp", Access::Open, Phase::Always, Done::Here),
    ("/core/1.0/openapi.json", "GET", "utp", Access::Open, Phase::Always, Done::Here),
    ("/core/1.0/ready", "GET", "utp", Access::Member, Phase::Always, Done::Target),
    ("/core/1.0/daemon/config", "GET", "ut", Access::Member, Phase::Member, Done::Target),
    ("/core/1.0/daemon/config", "PUT", "ut", Access::Member, Phase::Member, Done::Target),
    ("/core/1.0/daemon/config", "PATCH", "ut", Access::Member, Phase::Member, Done::Target),
    ("/core/1.0/daemon/servers", "GET", "ut", Access::Member, Phase::Member, Done::Target),
    ("/core/1.0/daemon/servers", "PUT", "ut", Access::Member, Phase::Member, Done::Target),
    ("/core/1.0/daemon/servers", "PATCH", "ut", Access::Member, Phase::Always, Done::Target),
    ("/core/1.0/daemon/servers/status", "GET", "ut", Access::Member, Phase::Always, Done::Target),
    ("/core/1.0/daemon/servers/names", "GET", "ut", Access::Member, Phase::Always, Done::Target),
    ("/core/1.0/daemon/status", "GET", "ut", Access::Member, Phase::Converting, Done::Target),
    ("/core/1.0/daemon/probe", "GET", "ut", Access::Member, Phase::Converting, Done::Target),
    ("/core/1.0/daemon/debug", "GET", "ut", Access::Member, Phase::Converting, Done::Target),
    ("/core/1.0/daemon/profile", "GET", "ut", Access::Member, Phase::Always, Done::Target),
    ("/core/1.0/daemon/log", "GET", "ut", Access::Member, Phase::Always, Done::Target),
    ("/core/1.0/daemon/log", "PUT", "ut", Access::Member, Phase::Always, Done::Target),
    ("/core/1.0/metrics", "GET", "ut", Access::Member, Phase::Always, Done::Target),
    ("/core/1.0/events", "GET", "ut", Access::Member, Phase::Member, Done::Here),
    ("/core/1.0/cluster", "GET", "ut", Access::Joiner, Phase::Converting, Done::Here),
    ("/core/1.0/cluster/{name}", "GET", "ut", Access::Member, Phase::Converting, Done::Here),
    ("/core/1.0/cluster/{name}", "PATCH", "ut", Access::Member, Phase::Member, Done::Here),
    ("/core/1.0/cluster/{name}/role", "PUT", "ut", Access::Member, Phase::Member, Done::Here),
    ("/core/1.0/cluster/{name}", "DELETE", "ut", Access::Member, Phase::Member, Done::Leader),
    ("/core/1.0/leader/{name}", "PUT", "ut", Access::Member, Phase::Member, Done::Leader),
    ("/core/1.0/settings", "GET", "ut", Access::Member, Phase::Member, Done::Here),
    ("/core/1.0/settings", "PATCH", "ut", Access::Member, Phase::Member, Done::Here),
    ("/core/1.0/upgrade", "GET", "ut", Access::Member, Phase::Converting, Done::Target),
    ("/core/1.0/upgrade", "POST", "ut", Access::Member, Phase::Member, Done::Here),
    ("/core/1.0/cluster/certificates/{name}", "GET", "ut", Access::Member, Phase::Member, Done::Target),
    ("/core/1.0/cluster/certificates/{name}", "PUT", "ut", Access::Member, Phase::Always, Done::Target),
    ("/core/1.0/cluster/certificates/{name}", "POST", "ut", Access::Member, Phase::Always, Done::Target),
    ("/core/1.0/cluster/certificates/{name}", "DELETE", "ut", Access::Member, Phase::Member, Done::Target),
    ("/core/1.0/trust", "GET", "ut", Access::Member, Phase::Member, Done::Here),
    ("/core/1.0/trust", "PUT", "ut", Access::Member, Phase::Member, Done::Here),
    ("/core/1.0/trust", "PATCH", "ut", Access::Member, Phase::Member, Done::Here),
    ("/core/1.0/backup", "GET", "ut", Access::Member, Phase::Member, Done::Target),
    ("/core/1.0/backup/flush", "POST", "ut", Access::Member, Phase::Member, Done::Leader),
    ("/core/1.0/backup/take-over", "POST", "ut", Access::Member, Phase::Member, Done::Leader),
    ("/core/1.0/restore", "POST", "ut", Access::Member, Phase::Member, Done::Target),
    ("/core/1.0/database/verify", "POST", "ut", Access::Member, Phase::Member, Done::Here),
    ("/core/1.0/database/repair/{name}", "POST", "ut", Access::Member, Phase::Member, Done::Leader),
    ("/core/1.0/database/repair-warnings", "DELETE", "ut", Access::Member, Phase::Member, Done::Here),
    ("/core/1.0/database/progress", "GET", "ut", Access::Member, Phase::Always, Done::Target),
    ("/core/1.0/database/activity", "GET", "ut", Access::Member, Phase::Member, Done::Here),
    ("/core/1.0/database/activity/{id}", "DELETE", "ut", Access::Member, Phase::Member, Done::Here),
    ("/core/control/bench", "POST", "u", Access::Socket, Phase::Member, Done::Here),
    ("/core/1.0/tokens/{name}", "DELETE", "ut", Access::Member, Phase::Member, Done::Here),
    ("/core/1.0/tokens", "GET", "ut", Access::Member, Phase::Member, Done::Here),
    ("/core/1.0/tokens", "POST", "ut", Access::Member, Phase::Member, Done::Here),
    ("/core/1.0/tickets", "GET", "ut", Access::Member, Phase::Member, Done::Here),
    ("/core/1.0/tickets", "POST", "ut", Access::Member, Phase::Member, Done::Here),
    ("/core/1.0/tickets/{name}", "DELETE", "ut", Access::Member, Phase::Member, Done::Here),
    ("/core/1.0/registrations", "GET", "ut", Access::Member, Phase::Member, Done::Here),
    ("/core/1.0/registrations/{fingerprint}", "POST", "ut", Access::Member, Phase::Member, Done::Here),
    ("/core/1.0/registrations/{fingerprint}", "DELETE", "ut", Access::Member, Phase::Member, Done::Here),
    ("/core/1.0/issuers", "GET", "ut", Access::Open, Phase::Always, Done::Here),
    ("/core/1.0/whoami", "GET", "ut", Access::Member, Phase::Member, Done::Here),
    ("/core/1.0/whoami/renewal", "POST", "ut", Access::Member, Phase::Member, Done::Here),
    ("/core/1.0/whoami/routes", "GET", "ut", Access::Member, Phase::Member, Done::Here),
    ("/core/1.0/sql-grants", "GET", "ut", Access::Member, Phase::Member, Done::Here),
    ("/core/1.0/sql-grants/{group}", "PUT", "ut", Access::Member, Phase::Member, Done::Here),
    ("/core/1.0/sql-grants/{group}", "DELETE", "ut", Access::Member, Phase::Member, Done::Here),
    ("/core/1.0/users", "GET", "ut", Access::Member, Phase::Member, Done::Here),
    ("/core/1.0/users", "POST", "ut", Access::Member, Phase::Member, Done::Here),
    ("/core/1.0/users/accept", "POST", "ut", Access::Token, Phase::Member, Done::Here),
    ("/core/1.0/users/session", "POST", "ut", Access::Member, Phase::Member, Done::Here),
    ("/core/1.0/users/session", "DELETE", "ut", Access::Member, Phase::Member, Done::Here),
    ("/core/1.0/users/{name}", "DELETE", "ut", Access::Member, Phase::Member, Done::Here),
    ("/core/1.0/users/{name}/groups", "PUT", "ut", Access::Member, Phase::Member, Done::Here),
    ("/core/1.0/users/{name}/credentials/{fingerprint}", "DELETE", "ut", Access::Member, Phase::Member, Done::Here),
    ("/core/control", "POST", "u", Access::Socket, Phase::Always, Done::Here),
    ("/core/control/restore", "GET", "u", Access::Socket, Phase::Always, Done::Here),
    ("/core/control/restore", "POST", "u", Access::Socket, Phase::Always, Done::Here),
    ("/core/control/shutdown", "POST", "u", Access::Socket, Phase::Always, Done::Here),
    ("/core/control/stop", "POST", "u", Access::Socket, Phase::Always, Done::Here),
    ("/core/control/reset", "POST", "u", Access::Socket, Phase::Always, Done::Here),
    ("/core/control/address", "POST", "u", Access::Socket, Phase::Converting, Done::Here),
    ("/core/control/tokens", "GET", "u", Access::Socket, Phase::Member, Done::Here),
    ("/core/control/tokens", "POST", "u", Access::Socket, Phase::Member, Done::Here),
    ("/core/control/tokens/{name}", "DELETE", "u", Access::Socket, Phase::Member, Done::Here),
    ("/core/control/sql", "GET", "u", Access::Socket, Phase::CurrentOrFailedUpgrade, Done::Here),
    ("/core/control/sql", "POST", "u", Access::Socket, Phase::CurrentOrFailedUpgrade, Done::Here),
    ("/core/internal/cluster", "POST", "ut", Access::Token, Phase::Member, Done::Leader),
    ("/core/internal/cluster/{name}/confirm", "POST", "t", Access::Token, Phase::Member, Done::Leader),
    ("/core/internal/cluster/{name}/drop", "POST", "t", Access::Token, Phase::Member, Done::Leader),
    ("/core/internal/cluster/{name}/rebuild", "POST", "t", Access::Member, Phase::Member, Done::Here),
    ("/core/internal/cluster/{name}/address", "PUT", "t", Access::Member, Phase::Converting, Done::Here),
    ("/core/internal/cluster/{name}", "PUT", "t", Access::Member, Phase::Member, Done::Here),
    ("/core/internal/registrations", "POST", "t", Access::Token, Phase::Member, Done::Leader),
    ("/core/internal/membership", "GET", "t", Access::Open, Phase::Converting, Done::Here),
    ("/core/internal/sql", "GET", "ut", Access::Member, Phase::CurrentOrFailedUpgrade, Done::Here),
    ("/core/internal/sql", "POST", "ut", Access::Member, Phase::CurrentOrFailedUpgrade, Done::Target),
    ("/core/internal/sql/session", "POST", "ut", Access::Member, Phase::CurrentOrFailedUpgrade, Done::Target),
    ("/core/internal/database", "POST", "ut", Access::Joiner, Phase::Joining, Done::Here),
    ("/core/internal/database", "PATCH", "ut", Access::Member, Phase::Converting, Done::Here),
    ("/core/internal/certificates", "POST", "ut", Access::Member, Phase::Converting, Done::Here),
    ("/core/internal/heartbeat", "POST", "ut", Access::Member, Phase::Member, Done::Here),
    ("/core/internal/hooks/{hook}", "POST", "ut", Access::Member, Phase::Member, Done::Target),
    ("/core/internal/votes", "GET", "ut", Access::Member, Phase::Joining, Done::Here),
    ("/core/internal/votes", "POST", "ut", Access::Member, Phase::Member, Done::Leader),
    ("/core/internal/jobs", "GET", "ut", Access::Member, Phase::Member, Done::Here),
    ("/core/internal/member-jobs", "POST", "ut", Access::Member, Phase::Member, Done::Here),
    ("/core/1.0/operations", "GET", "ut", Access::Member, Phase::Member, Done::Here),
    ("/core/1.0/operations", "DELETE", "ut", Access::Member, Phase::Member, Done::Here),
    ("/core/1.0/operations/support", "GET", "ut", Access::Member, Phase::Member, Done::Here),
    ("/core/1.0/operations/{id}/abandon", "POST", "ut", Access::Member, Phase::Member, Done::Here),
    ("/core/internal/requests", "GET", "ut", Access::Member, Phase::Member, Done::Here),
    ("/core/internal/disconnects/{id}", "POST", "ut", Access::Member, Phase::Member, Done::Here),
    ("/core/internal/backup", "GET", "ut", Access::Member, Phase::Member, Done::Here),
    ("/core/internal/presence", "POST", "ut", Access::Member, Phase::Member, Done::Here),
    ("/core/internal/truststore", "POST", "ut", Access::Member, Phase::Converting, Done::Here),
    ("/core/internal/truststore/{name}", "DELETE", "ut", Access::Member, Phase::Converting, Done::Here),
    ("/core/internal/users", "POST", "t", Access::Member, Phase::Converting, Done::Here),
    ("/core/internal/revocation", "POST", "t", Access::Member, Phase::Converting, Done::Here),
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
        let row = (&*route.path, method, &*listeners, route.access, route.phase, done);
        assert!(EXPECTED.contains(&row), "{row:?} is not in the reviewed copy");
    }
}

#[test]
fn control_routes_are_served_on_the_socket_alone() {
    for route in route_table() {
        let is_socket = route.path.starts_with("/core/control");
        assert_eq!(route.access == Access::Socket, is_socket, "{}", route.path);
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
