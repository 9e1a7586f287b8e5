//! Internal routes for members, joining daemons and registering machines. Clients do not use them.

use http::Method;

use crate::api::handlers::{
    certificates, cluster, database, internal, operations, other_side, rebuild, registrations, reset_and_address, users,
};
use crate::api::limits::body_limits::CONTROL_BODY_MAX;
use crate::api::route::{Access, Phase, Route, TLS};

pub(super) fn routes() -> Vec<Route> {
    let with_token = |route: Route| route.access(Access::Token).leader().body_max(CONTROL_BODY_MAX);
    vec![
        with_token(Route::new(Method::POST, "/core/internal/cluster", cluster::joiner_admit)),
        with_token(Route::new(Method::POST, "/core/internal/cluster/{name}/confirm", cluster::joiner_confirm)).on(TLS),
        with_token(Route::new(Method::POST, "/core/internal/cluster/{name}/drop", cluster::joiner_drop)).on(TLS),
        Route::new(Method::POST, "/core/internal/cluster/{name}/rebuild", rebuild::member_readmit).on(TLS),
        Route::new(Method::PUT, "/core/internal/cluster/{name}/address", reset_and_address::member_moved)
            .phase(Phase::Converting)
            .on(TLS)
            .body_max(CONTROL_BODY_MAX),
        Route::new(Method::PUT, "/core/internal/cluster/{name}", cluster::member_reset).on(TLS),
        // Only the leader records the machines' polls.
        with_token(Route::new(Method::POST, "/core/internal/registrations", registrations::machine_register))
            .on(TLS)
            .untraced(),
        // Open, because removed members and the other side of a recovery ask here. The handler checks the certificate.
        Route::new(Method::GET, "/core/internal/membership", other_side::side_show)
            .phase(Phase::Converting)
            .on(TLS)
            .access(Access::Open),
        Route::new(Method::POST, "/core/internal/database", database::transport_open)
            .access(Access::Joiner)
            .phase(Phase::Joining)
            .reserved()
            .attached(),
        Route::new(Method::PATCH, "/core/internal/database", database::upgrade_notice).phase(Phase::Converting),
        Route::new(Method::POST, "/core/internal/certificates", certificates::certificates_nudge)
            .phase(Phase::Converting),
        Route::new(Method::POST, "/core/internal/heartbeat", internal::heartbeat_run),
        Route::new(Method::POST, "/core/internal/hooks/{hook}", internal::hook_run).target(),
        Route::new(Method::GET, "/core/internal/votes", internal::candidacy_show).phase(Phase::Joining).reserved(),
        Route::new(Method::POST, "/core/internal/votes", internal::votes_transfer).leader(),
        Route::new(Method::GET, "/core/internal/jobs", internal::jobs_show),
        Route::new(Method::POST, "/core/internal/member-jobs", internal::member_job_wait).attached(),
        Route::new(Method::GET, "/core/internal/requests", operations::requests_list).reserved(),
        Route::new(Method::POST, "/core/internal/disconnects/{id}", internal::disconnect_signal).untraced().attached(),
        Route::new(Method::GET, "/core/internal/backup", internal::backup_phase_show),
        Route::new(Method::POST, "/core/internal/presence", internal::presence_show).untraced().attached(),
        Route::new(Method::POST, "/core/internal/truststore", internal::trust_nudge).phase(Phase::Converting),
        Route::new(Method::DELETE, "/core/internal/truststore/{name}", internal::trust_nudge_removed)
            .phase(Phase::Converting),
        Route::new(Method::POST, "/core/internal/users", users::users_nudge).phase(Phase::Converting).on(TLS),
        Route::new(Method::POST, "/core/internal/revocation", users::revocation_announce)
            .phase(Phase::Converting)
            .on(TLS),
    ]
}
