//! Certificate routes.

use super::row::{delete, get, patch, post, put};
use crate::api::handlers::certificates;
use crate::api::limits::body_limits::CERTIFICATE_BODY_MAX;
use crate::api::route::{Phase, Route};

pub(super) fn routes() -> Vec<Route> {
    vec![
        get("/core/1.0/cluster/certificates/{name}", "Show a certificate", certificates::certificate_show)
            .target()
            .all_users()
            .details(
                "Returns the certificate as PEM: `cluster` is the cluster certificate, `server` the member's own, and \
                 any other name that of an additional server on this member. A client that pins the member's \
                 certificate can fetch a new cluster certificate here.",
            )
            .fails(404, "The member has no such server, or the server has no certificate of its own."),
        // Before initialisation the handler replaces only the daemon's own certificate.
        put("/core/1.0/cluster/certificates/{name}", "Replace a certificate", certificates::certificate_set)
            .target()
            .phase(Phase::Always)
            .body_max(CERTIFICATE_BODY_MAX)
            .details(
                "The name is `cluster`, the name of an additional server, or `server` for this daemon's own \
                 certificate. All members use the new certificate without a restart. A member that is down receives \
                 it when it returns.",
            )
            .fails(400, "The daemon has no certificate of that name.")
            .fails(
                400,
                "The key pair is invalid: it is not PEM, the key does not match, or the certificate has expired or is \
                 not signed by the CA.",
            )
            .fails(
                409,
                "The name is `server`, and the certificate lacks this member's name or belongs to another member.",
            ),
        post("/core/1.0/cluster/certificates/{name}", "Renew a generated certificate", certificates::certificate_renew)
            .target()
            .phase(Phase::Always)
            .body_max(CERTIFICATE_BODY_MAX)
            .details(
                "The name is `cluster`, `server` for this daemon's own certificate, or an additional server for its \
                 dedicated certificate on this daemon. The new certificate contains the current addresses of the \
                 listeners that present it. Clients that pin the old one then reject them. After renewing `cluster`, \
                 list the join tokens to get the valid ones with the new certificate. The built-in CA changes with it.",
            )
            .fails(400, "The daemon has no certificate of that name.")
            .fails(409, "The certificate was supplied by an operator, or the server has no dedicated certificate."),
        delete("/core/1.0/cluster/certificates/{name}", "Remove a custom certificate", certificates::certificate_unset)
            .target()
            .details(
                "On all members, an additional server returns to the cluster certificate or gets a new dedicated \
                 one. `cluster` and `server` get a new generated certificate. Without a custom certificate, nothing \
                 changes.",
            )
            .fails(400, "The daemon has no certificate of that name."),
        get("/core/1.0/trust", "Show what clients must trust", certificates::trust_show)
            .all_users()
            .details("Returns the content of `trust.pem`, and the state of the built-in CA."),
        put("/core/1.0/trust", "Enable or disable the built-in CA", certificates::trust_set)
            .details(
                "While it is enabled, each member presents a certificate from this CA at those of its addresses and \
                 names that the cluster certificate lacks, or at all of them in the full mode. It keeps its mode.",
            )
            .fails(409, "The CA cannot be enabled, because the cluster certificate was supplied by an operator."),
        patch("/core/1.0/trust", "Change the names and the mode of the built-in CA", certificates::trust_update)
            .details(
                "The CA stays the same, so clients keep their `trust.pem`. To see which clients of `cluster.crt` a \
                 change affects, send it as a dry run first, and compare `overridden_names`.",
            )
            .fails(400, "A name is reserved or a wildcard address, or there are more than 100.")
            .fails(409, "The CA is disabled or inactive, or a name to remove was not added."),
    ]
}
