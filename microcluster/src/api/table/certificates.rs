//! The routes of certificates.

use super::row::{get, post, put};
use crate::api::handlers::certificates;
use crate::api::routes::{Phase, Route};

/// Enough for chains of certificates and a key.
const CERTIFICATE_BODY_MAX: usize = 256 << 10;

pub(super) fn routes() -> Vec<Route> {
    vec![
        get("/core/1.0/cluster/certificates/{name}", "Show a certificate", certificates::certificate_show)
            .all_users()
            .details(
                "As PEM: `cluster` is the cluster's, `server` the member's own. A client that pins the member's own \
                 certificate learns here of a new one of the cluster.",
            )
            .fails(404, "The name is neither `cluster` nor `server`."),
        // Before initialisation the handler replaces only the daemon's own certificate.
        put("/core/1.0/cluster/certificates/{name}", "Replace a certificate", certificates::certificate_set)
            .phase(Phase::Always)
            .body_max(CERTIFICATE_BODY_MAX)
            .details(
                "The name is `cluster`, an additional server, or `server` for this daemon's own certificate. All \
                 members use the new certificate without a restart. A member that is down gets it when it is back.",
            )
            .fails(400, "The daemon has no certificate of that name.")
            .fails(
                400,
                "The pair is invalid: not PEM, a key that does not fit, expired, or not signed by the authority.",
            )
            .fails(
                409,
                "The name is `server`, and the certificate lacks the name of this member, or belongs to another one.",
            ),
        post(
            "/core/1.0/cluster/certificates/{name}",
            "Make a new certificate for the cluster, or for this member",
            certificates::certificate_renew,
        )
        .body_max(CERTIFICATE_BODY_MAX)
        .details(
            "`server` is this member's own certificate. That of the `cluster` has the present addresses of the \
             members. Clients that pin the old one refuse the cluster from then on, and so do joiners with an old \
             token. The list of tokens shows the valid tokens with the new certificate.",
        )
        .fails(400, "The name is neither `cluster` nor `server`.")
        .fails(409, "The certificate was given to the cluster, not made by it."),
    ]
}
