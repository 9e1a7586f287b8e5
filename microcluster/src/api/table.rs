//! The route table: every path of the Core API, with its listeners, access and phase.

use http::Method;

use super::groups::{APPROVERS, VIEWERS};
use super::handlers::{
    backup, certificates, cluster, control, control_sql, daemon, database, events, health, internal, log, metrics,
    registrations, repair, sql, tickets, tokens, users,
};
use super::openapi;
use super::routes::{Access, EVERYWHERE, Phase, Route, TLS, UNIX, UNIX_AND_TLS};

/// Enough for names, addresses and a token.
const CONTROL_BODY_MAX: usize = 64 << 10;
/// Enough for chains of certificates and a key.
const CERTIFICATE_BODY_MAX: usize = 256 << 10;
/// Enough for 16 MiB of SQL, because JSON writes a quote or a line end in two bytes.
const SQL_BODY_MAX: usize = 33 << 20;

/// All routes of the Core API.
pub(crate) fn table() -> Vec<Route> {
    use Access::{Joiner, Open, Socket, Token};
    use Method as M;
    use Phase::{Always, Joining, Repair};
    vec![
        Route::new(M::GET, "/", EVERYWHERE, daemon::roots_list).access(Open).phase(Always),
        Route::new(M::GET, "/core/1.0", EVERYWHERE, daemon::server_show).access(Open).phase(Always),
        Route::new(M::GET, "/core/1.0/openapi.json", EVERYWHERE, openapi::description_show).access(Open).phase(Always),
        Route::new(M::GET, "/core/1.0/ready", EVERYWHERE, daemon::ready_show).groups(&[VIEWERS]).phase(Always),
        Route::new(M::GET, "/core/1.0/daemon/config", UNIX_AND_TLS, daemon::config_show).groups(&[VIEWERS]).target(),
        Route::new(M::PUT, "/core/1.0/daemon/config", UNIX_AND_TLS, daemon::config_replace).target(),
        Route::new(M::PATCH, "/core/1.0/daemon/config", UNIX_AND_TLS, daemon::config_change).target(),
        Route::new(M::GET, "/core/1.0/daemon/servers", UNIX_AND_TLS, daemon::servers_list).groups(&[VIEWERS]).target(),
        Route::new(M::PUT, "/core/1.0/daemon/servers", UNIX_AND_TLS, daemon::servers_replace).target(),
        Route::new(M::GET, "/core/1.0/daemon/status", UNIX_AND_TLS, daemon::status_show).groups(&[VIEWERS]).target(),
        Route::new(M::GET, "/core/1.0/daemon/log", UNIX_AND_TLS, log::log_levels_show).phase(Always).target(),
        Route::new(M::PUT, "/core/1.0/daemon/log", UNIX_AND_TLS, log::log_levels_set).phase(Always).target(),
        Route::new(M::GET, "/core/1.0/metrics", UNIX_AND_TLS, metrics::metrics_show)
            .groups(&[VIEWERS])
            .phase(Always)
            .target(),
        Route::new(M::GET, "/core/1.0/events", UNIX_AND_TLS, events::events_show).groups(&[VIEWERS]),
        // A joiner looks up the owners of unknown certificates here.
        Route::new(M::GET, "/core/1.0/cluster", UNIX_AND_TLS, cluster::members_list)
            .groups(&[VIEWERS, APPROVERS])
            .access(Joiner),
        Route::new(M::GET, "/core/1.0/cluster/{name}", UNIX_AND_TLS, cluster::member_show).groups(&[VIEWERS]),
        Route::new(M::PATCH, "/core/1.0/cluster/{name}", UNIX_AND_TLS, cluster::member_change)
            .groups(&[APPROVERS])
            .body_max(CONTROL_BODY_MAX),
        Route::new(M::PUT, "/core/1.0/cluster/{name}/role", UNIX_AND_TLS, cluster::member_role_set)
            .body_max(CONTROL_BODY_MAX),
        Route::new(M::DELETE, "/core/1.0/cluster/{name}", UNIX_AND_TLS, cluster::member_remove).leader(),
        Route::new(M::GET, "/core/1.0/settings", UNIX_AND_TLS, cluster::settings_show).groups(&[VIEWERS]),
        Route::new(M::PATCH, "/core/1.0/settings", UNIX_AND_TLS, cluster::settings_change),
        Route::new(M::GET, "/core/1.0/upgrade", UNIX_AND_TLS, cluster::upgrade_show).groups(&[VIEWERS]),
        Route::new(M::POST, "/core/1.0/upgrade", UNIX_AND_TLS, cluster::upgrade_continue).body_max(CONTROL_BODY_MAX),
        Route::new(M::GET, "/core/1.0/cluster/certificates/{name}", UNIX_AND_TLS, certificates::certificate_show)
            .all_users(),
        // Before initialisation the handler replaces only the daemon's own certificate.
        Route::new(M::PUT, "/core/1.0/cluster/certificates/{name}", UNIX_AND_TLS, certificates::certificate_set)
            .phase(Always)
            .body_max(CERTIFICATE_BODY_MAX),
        Route::new(M::POST, "/core/1.0/cluster/certificates/{name}", UNIX_AND_TLS, certificates::certificate_renew)
            .body_max(CERTIFICATE_BODY_MAX),
        Route::new(M::GET, "/core/1.0/backup", UNIX_AND_TLS, backup::backup_take),
        // Phase::Member, because a restore can mend a product that waits for an upgrade.
        Route::new(M::POST, "/core/1.0/restore", UNIX_AND_TLS, backup::backup_restore).body_max(usize::MAX),
        Route::new(M::POST, "/core/1.0/database/verify", UNIX_AND_TLS, database::database_verify),
        Route::new(M::DELETE, "/core/1.0/tokens/{name}", UNIX_AND_TLS, tokens::token_revoke),
        Route::new(M::GET, "/core/1.0/tokens", UNIX_AND_TLS, tokens::join_tokens_list),
        Route::new(M::POST, "/core/1.0/tokens", UNIX_AND_TLS, tokens::join_token_add).body_max(CONTROL_BODY_MAX),
        Route::new(M::GET, "/core/1.0/tickets", UNIX_AND_TLS, tickets::tickets_list),
        Route::new(M::POST, "/core/1.0/tickets", UNIX_AND_TLS, tickets::ticket_add).body_max(CONTROL_BODY_MAX),
        Route::new(M::DELETE, "/core/1.0/tickets/{name}", UNIX_AND_TLS, tickets::ticket_revoke),
        Route::new(M::GET, "/core/1.0/registrations", UNIX_AND_TLS, registrations::registrations_list)
            .groups(&[VIEWERS, APPROVERS]),
        Route::new(M::POST, "/core/1.0/registrations/{fingerprint}", UNIX_AND_TLS, registrations::machine_approve)
            .groups(&[APPROVERS])
            .body_max(CONTROL_BODY_MAX),
        Route::new(M::DELETE, "/core/1.0/registrations/{fingerprint}", UNIX_AND_TLS, registrations::machine_refuse)
            .groups(&[APPROVERS]),
        Route::new(M::GET, "/core/1.0/users", UNIX_AND_TLS, users::users_list),
        Route::new(M::POST, "/core/1.0/users", UNIX_AND_TLS, users::user_add).body_max(CONTROL_BODY_MAX),
        Route::new(M::POST, "/core/1.0/users/accept", UNIX_AND_TLS, users::invitation_accept)
            .access(Token)
            .body_max(CONTROL_BODY_MAX),
        Route::new(M::POST, "/core/1.0/users/session", UNIX_AND_TLS, users::session_begin).all_users(),
        Route::new(M::DELETE, "/core/1.0/users/session", UNIX_AND_TLS, users::session_end).all_users(),
        Route::new(M::DELETE, "/core/1.0/users/{name}", UNIX_AND_TLS, users::user_remove),
        Route::new(
            M::DELETE,
            "/core/1.0/users/{name}/credentials/{fingerprint}",
            UNIX_AND_TLS,
            users::credential_revoke,
        ),
        Route::new(M::POST, "/core/control", UNIX, control::daemon_initialise)
            .access(Socket)
            .phase(Always)
            .body_max(CONTROL_BODY_MAX),
        Route::new(M::POST, "/core/control/shutdown", UNIX, control::daemon_shutdown).access(Socket).phase(Always),
        Route::new(M::POST, "/core/control/reset", UNIX, repair::daemon_reset)
            .access(Socket)
            .phase(Always)
            .body_max(CONTROL_BODY_MAX),
        Route::new(M::POST, "/core/control/address", UNIX, repair::address_set)
            .access(Socket)
            .body_max(CONTROL_BODY_MAX),
        Route::new(M::GET, "/core/control/tokens", UNIX, tokens::tokens_list).access(Socket),
        Route::new(M::POST, "/core/control/tokens", UNIX, tokens::token_add).access(Socket).body_max(CONTROL_BODY_MAX),
        Route::new(M::DELETE, "/core/control/tokens/{name}", UNIX, tokens::control_token_revoke).access(Socket),
        Route::new(M::GET, "/core/control/sql", UNIX, control_sql::control_sql_dump)
            .bounded()
            .access(Socket)
            .phase(Repair),
        Route::new(M::POST, "/core/control/sql", UNIX, control_sql::control_sql_run)
            .bounded()
            .access(Socket)
            .phase(Repair)
            .body_max(SQL_BODY_MAX)
            .untraced(),
        Route::new(M::POST, "/core/internal/cluster", UNIX_AND_TLS, cluster::joiner_admit)
            .access(Token)
            .leader()
            .body_max(CONTROL_BODY_MAX),
        Route::new(M::POST, "/core/internal/cluster/{name}/confirm", TLS, cluster::joiner_confirm)
            .access(Token)
            .leader()
            .body_max(CONTROL_BODY_MAX),
        Route::new(M::POST, "/core/internal/cluster/{name}/drop", TLS, cluster::joiner_drop)
            .access(Token)
            .leader()
            .body_max(CONTROL_BODY_MAX),
        Route::new(M::POST, "/core/internal/cluster/{name}/rebuild", TLS, cluster::member_readmit).leader(),
        Route::new(M::PUT, "/core/internal/cluster/{name}/address", TLS, repair::member_moved)
            .body_max(CONTROL_BODY_MAX),
        Route::new(M::PUT, "/core/internal/cluster/{name}", TLS, cluster::member_reset),
        // The leader knows which machines have asked.
        Route::new(M::POST, "/core/internal/registrations", TLS, registrations::machine_register)
            .access(Token)
            .leader()
            .body_max(CONTROL_BODY_MAX)
            .untraced(),
        // Open, because removed members ask here. The handler checks the certificate.
        Route::new(M::GET, "/core/internal/membership", TLS, cluster::membership_show).access(Open),
        Route::new(M::GET, "/core/internal/sql", UNIX_AND_TLS, sql::database_dump).bounded().admins().phase(Repair),
        // Attached, because the database finishes a write without its caller.
        Route::new(M::POST, "/core/internal/sql", UNIX_AND_TLS, sql::statements_run)
            .bounded()
            .admins()
            .phase(Repair)
            .body_max(SQL_BODY_MAX)
            .attached()
            .untraced(),
        Route::new(M::POST, "/core/internal/database", UNIX_AND_TLS, database::transport_open)
            .access(Joiner)
            .phase(Joining)
            .attached(),
        Route::new(M::PATCH, "/core/internal/database", UNIX_AND_TLS, database::upgrade_notice),
        Route::new(M::POST, "/core/internal/certificates", UNIX_AND_TLS, certificates::certificates_nudge),
        Route::new(M::POST, "/core/internal/heartbeat", UNIX_AND_TLS, internal::heartbeat_run),
        Route::new(M::POST, "/core/internal/hooks/{hook}", UNIX_AND_TLS, internal::hook_run).target(),
        Route::new(M::GET, "/core/internal/jobs", UNIX_AND_TLS, internal::jobs_show),
        Route::new(M::POST, "/core/internal/presence", UNIX_AND_TLS, internal::presence_show),
        Route::new(M::POST, "/core/internal/truststore", UNIX_AND_TLS, internal::trust_nudge),
        Route::new(M::DELETE, "/core/internal/truststore/{name}", UNIX_AND_TLS, internal::trust_nudge_removed),
        Route::new(M::POST, "/core/internal/users", TLS, users::users_nudge),
    ]
}

/// `/livez` and `/readyz`, without those that `routes` answer. They are served on every listener.
pub(super) fn health_routes(routes: &[Route]) -> Vec<Route> {
    let mut taken = matchit::Router::new();
    for route in routes {
        // Fails for the further methods of a path.
        taken.insert(&*route.path, ()).ok();
    }
    let all = [
        Route::new(Method::GET, "/livez", EVERYWHERE, health::live_show),
        Route::new(Method::GET, "/readyz", EVERYWHERE, health::ready_check),
    ];
    // Untraced, because they also answer while the daemon stops, and are asked often.
    let open = |route: Route| route.access(Access::Open).phase(Phase::Always).untraced();
    all.into_iter().filter(|route| taken.at(&route.path).is_err()).map(open).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;
    use crate::api::routes::ListenerKind;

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
        ("/core/1.0/ready", "GET", "utp", Access::Member, Phase::Always, Done::Here),
        ("/core/1.0/daemon/config", "GET", "ut", Access::Member, Phase::Member, Done::Target),
        ("/core/1.0/daemon/config", "PUT", "ut", Access::Member, Phase::Member, Done::Target),
        ("/core/1.0/daemon/config", "PATCH", "ut", Access::Member, Phase::Member, Done::Target),
        ("/core/1.0/daemon/servers", "GET", "ut", Access::Member, Phase::Member, Done::Target),
        ("/core/1.0/daemon/servers", "PUT", "ut", Access::Member, Phase::Member, Done::Target),
        ("/core/1.0/daemon/status", "GET", "ut", Access::Member, Phase::Member, Done::Target),
        ("/core/1.0/daemon/log", "GET", "ut", Access::Member, Phase::Always, Done::Target),
        ("/core/1.0/daemon/log", "PUT", "ut", Access::Member, Phase::Always, Done::Target),
        ("/core/1.0/metrics", "GET", "ut", Access::Member, Phase::Always, Done::Target),
        ("/core/1.0/events", "GET", "ut", Access::Member, Phase::Member, Done::Here),
        ("/core/1.0/cluster", "GET", "ut", Access::Joiner, Phase::Member, Done::Here),
        ("/core/1.0/cluster/{name}", "GET", "ut", Access::Member, Phase::Member, Done::Here),
        ("/core/1.0/cluster/{name}", "PATCH", "ut", Access::Member, Phase::Member, Done::Here),
        ("/core/1.0/cluster/{name}/role", "PUT", "ut", Access::Member, Phase::Member, Done::Here),
        ("/core/1.0/cluster/{name}", "DELETE", "ut", Access::Member, Phase::Member, Done::Leader),
        ("/core/1.0/settings", "GET", "ut", Access::Member, Phase::Member, Done::Here),
        ("/core/1.0/settings", "PATCH", "ut", Access::Member, Phase::Member, Done::Here),
        ("/core/1.0/upgrade", "GET", "ut", Access::Member, Phase::Member, Done::Here),
        ("/core/1.0/upgrade", "POST", "ut", Access::Member, Phase::Member, Done::Here),
        ("/core/1.0/cluster/certificates/{name}", "GET", "ut", Access::Member, Phase::Member, Done::Here),
        ("/core/1.0/cluster/certificates/{name}", "PUT", "ut", Access::Member, Phase::Always, Done::Here),
        ("/core/1.0/cluster/certificates/{name}", "POST", "ut", Access::Member, Phase::Member, Done::Here),
        ("/core/1.0/backup", "GET", "ut", Access::Member, Phase::Member, Done::Here),
        ("/core/1.0/restore", "POST", "ut", Access::Member, Phase::Member, Done::Here),
        ("/core/1.0/database/verify", "POST", "ut", Access::Member, Phase::Member, Done::Here),
        ("/core/1.0/tokens/{name}", "DELETE", "ut", Access::Member, Phase::Member, Done::Here),
        ("/core/1.0/tokens", "GET", "ut", Access::Member, Phase::Member, Done::Here),
        ("/core/1.0/tokens", "POST", "ut", Access::Member, Phase::Member, Done::Here),
        ("/core/1.0/tickets", "GET", "ut", Access::Member, Phase::Member, Done::Here),
        ("/core/1.0/tickets", "POST", "ut", Access::Member, Phase::Member, Done::Here),
        ("/core/1.0/tickets/{name}", "DELETE", "ut", Access::Member, Phase::Member, Done::Here),
        ("/core/1.0/registrations", "GET", "ut", Access::Member, Phase::Member, Done::Here),
        ("/core/1.0/registrations/{fingerprint}", "POST", "ut", Access::Member, Phase::Member, Done::Here),
        ("/core/1.0/registrations/{fingerprint}", "DELETE", "ut", Access::Member, Phase::Member, Done::Here),
        ("/core/1.0/users", "GET", "ut", Access::Member, Phase::Member, Done::Here),
        ("/core/1.0/users", "POST", "ut", Access::Member, Phase::Member, Done::Here),
        ("/core/1.0/users/accept", "POST", "ut", Access::Token, Phase::Member, Done::Here),
        ("/core/1.0/users/session", "POST", "ut", Access::Member, Phase::Member, Done::Here),
        ("/core/1.0/users/session", "DELETE", "ut", Access::Member, Phase::Member, Done::Here),
        ("/core/1.0/users/{name}", "DELETE", "ut", Access::Member, Phase::Member, Done::Here),
        ("/core/1.0/users/{name}/credentials/{fingerprint}", "DELETE", "ut", Access::Member, Phase::Member, Done::Here),
        ("/core/control", "POST", "u", Access::Socket, Phase::Always, Done::Here),
        ("/core/control/shutdown", "POST", "u", Access::Socket, Phase::Always, Done::Here),
        ("/core/control/reset", "POST", "u", Access::Socket, Phase::Always, Done::Here),
        ("/core/control/address", "POST", "u", Access::Socket, Phase::Member, Done::Here),
        ("/core/control/tokens", "GET", "u", Access::Socket, Phase::Member, Done::Here),
        ("/core/control/tokens", "POST", "u", Access::Socket, Phase::Member, Done::Here),
        ("/core/control/tokens/{name}", "DELETE", "u", Access::Socket, Phase::Member, Done::Here),
        ("/core/control/sql", "GET", "u", Access::Socket, Phase::Repair, Done::Here),
        ("/core/control/sql", "POST", "u", Access::Socket, Phase::Repair, Done::Here),
        ("/core/internal/cluster", "POST", "ut", Access::Token, Phase::Member, Done::Leader),
        ("/core/internal/cluster/{name}/confirm", "POST", "t", Access::Token, Phase::Member, Done::Leader),
        ("/core/internal/cluster/{name}/drop", "POST", "t", Access::Token, Phase::Member, Done::Leader),
        ("/core/internal/cluster/{name}/rebuild", "POST", "t", Access::Member, Phase::Member, Done::Leader),
        ("/core/internal/cluster/{name}/address", "PUT", "t", Access::Member, Phase::Member, Done::Here),
        ("/core/internal/cluster/{name}", "PUT", "t", Access::Member, Phase::Member, Done::Here),
        ("/core/internal/registrations", "POST", "t", Access::Token, Phase::Member, Done::Leader),
        ("/core/internal/membership", "GET", "t", Access::Open, Phase::Member, Done::Here),
        ("/core/internal/sql", "GET", "ut", Access::Member, Phase::Repair, Done::Here),
        ("/core/internal/sql", "POST", "ut", Access::Member, Phase::Repair, Done::Here),
        ("/core/internal/database", "POST", "ut", Access::Joiner, Phase::Joining, Done::Here),
        ("/core/internal/database", "PATCH", "ut", Access::Member, Phase::Member, Done::Here),
        ("/core/internal/certificates", "POST", "ut", Access::Member, Phase::Member, Done::Here),
        ("/core/internal/heartbeat", "POST", "ut", Access::Member, Phase::Member, Done::Here),
        ("/core/internal/hooks/{hook}", "POST", "ut", Access::Member, Phase::Member, Done::Target),
        ("/core/internal/jobs", "GET", "ut", Access::Member, Phase::Member, Done::Here),
        ("/core/internal/presence", "POST", "ut", Access::Member, Phase::Member, Done::Here),
        ("/core/internal/truststore", "POST", "ut", Access::Member, Phase::Member, Done::Here),
        ("/core/internal/truststore/{name}", "DELETE", "ut", Access::Member, Phase::Member, Done::Here),
        ("/core/internal/users", "POST", "t", Access::Member, Phase::Member, Done::Here),
    ];

    #[test]
    fn the_table_equals_the_reviewed_copy() {
        let letter = |kind: &ListenerKind| match kind {
            ListenerKind::Unix => 'u',
            ListenerKind::Tls => 't',
            ListenerKind::PreInit => 'p',
            ListenerKind::Additional => 'a',
        };
        let table = table();
        assert_eq!(table.len(), EXPECTED.len(), "every route has a row in this test");
        for (route, expected) in table.iter().zip(EXPECTED) {
            let listeners: String = route.listeners.iter().map(letter).collect();
            let done = match (route.leader, route.target) {
                (true, false) => Done::Leader,
                (false, true) => Done::Target,
                (false, false) => Done::Here,
                (true, true) => panic!("{} is for the leader and for a target", route.path),
            };
            let method = route.method.as_ref().map_or("any", Method::as_str);
            let row = (&*route.path, method, &*listeners, route.access, route.phase, done);
            assert_eq!(row, *expected);
        }
    }

    #[test]
    fn control_routes_are_served_on_the_socket_alone() {
        for route in table() {
            let is_socket = route.path.starts_with("/core/control");
            assert_eq!(route.access == Access::Socket, is_socket, "{}", route.path);
            assert_eq!(*route.listeners == *UNIX, is_socket, "{}", route.path);
        }
    }

    #[test]
    fn a_product_keeps_its_own_health_paths() {
        let left = |path: &'static str| {
            let own = Route::new(Method::GET, path, UNIX, daemon::roots_list);
            health_routes(&[own]).into_iter().map(|route| route.path).collect::<Vec<_>>()
        };
        assert_eq!(left("/livez"), ["/readyz"]);
        assert_eq!(left("/{*path}"), [""; 0]);
        assert_eq!(left("/1.0/{name}"), ["/livez", "/readyz"]);
    }

    #[test]
    fn no_route_is_in_the_table_twice() {
        let mut seen = HashSet::new();
        assert!(table().iter().all(|route| seen.insert((route.path.clone(), route.method.clone()))));
    }
}
