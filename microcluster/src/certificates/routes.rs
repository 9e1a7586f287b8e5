//! Handlers that show, replace, renew and remove the certificates of the cluster, the member and its servers.

use http::Method;
use microcluster_client::{
    CaUpdate, CertificateKind, CertificateRenewal, ClusterTrust, Empty, KeyPair, Name, RenewedCertificate, Timestamp,
};

use crate::api::core_action::{CERTIFICATE_BODY_MAX, Chapter, Route, core_action, delete, get, patch, post, put};
use crate::api::envelope::{ApiResponse, EMPTY};
use crate::api::extract::{Body, PathName, StrictBody};
use crate::certificates::servers::ServerCertificateError;
use crate::certificates::tls::{self, Certificate, SharedPair, check, listener_names};
use crate::certificates::{CLUSTER, SERVER};
use crate::error::{Error, Result};
use crate::membership::upgrade::Replica;
use crate::state::{Need, State};
use crate::tasks::blocking;

/// Longest name of a server with its own certificate, because files are named after the server.
const NAME_LENGTH_MAX: usize = 200;

pub(crate) fn routes() -> Vec<Route> {
    Chapter::Certificates.routes([
        get("/core/1.0/cluster/certificates/{name}", "Show a certificate", certificate_show)
            .proxy_target()
            .all_users()
            .details(
                "Returns the certificate as PEM: `cluster` is the cluster certificate, `server` the member's own, and \
                 any other name that of an additional server on this member. A client that pins the member's \
                 certificate can fetch a new cluster certificate here.",
            )
            .fails(404, "The member has no such server, or the server has no certificate of its own."),
        // Before initialisation the handler replaces only the daemon's own certificate.
        put("/core/1.0/cluster/certificates/{name}", "Replace a certificate", certificate_set)
            .proxy_target()
            .allowed_before_init()
            .body_limit(CERTIFICATE_BODY_MAX)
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
        post("/core/1.0/cluster/certificates/{name}", "Renew a generated certificate", certificate_renew)
            .proxy_target()
            .allowed_before_init()
            .body_limit(CERTIFICATE_BODY_MAX)
            .details(
                "The name is `cluster`, `server` for this daemon's own certificate, or an additional server for its \
                 dedicated certificate on this daemon. The new certificate contains the current addresses of the \
                 listeners that present it. Clients that pin the old one then reject them. After renewing `cluster`, \
                 list the join tokens to get the valid ones with the new certificate. The built-in CA changes with it.",
            )
            .fails(400, "The daemon has no certificate of that name.")
            .fails(409, "The certificate was supplied by an operator, or the server has no dedicated certificate."),
        delete("/core/1.0/cluster/certificates/{name}", "Remove a custom certificate", certificate_unset)
            .proxy_target()
            .details(
                "On all members, an additional server returns to the cluster certificate or gets a new dedicated \
                 one. `cluster` and `server` get a new generated certificate. Without a custom certificate, nothing \
                 changes.",
            )
            .fails(400, "The daemon has no certificate of that name."),
        get("/core/1.0/trust", "Show what clients must trust", trust_show)
            .all_users()
            .details("Returns the content of `trust.pem`, and the state of the built-in CA."),
        patch("/core/1.0/trust", "Enable, disable or change the built-in CA", trust_update)
            .details(
                "While it is enabled, each member presents a certificate from this CA at those of its addresses and \
                 names that the cluster certificate lacks, or at all of them in the full mode. The CA stays the same, \
                 so clients keep their `trust.pem`. To see which clients of `cluster.crt` a change affects, \
                 send it as a dry run first, and compare `overridden_names`.",
            )
            .fails(400, "A name is reserved or a wildcard address, or there are more than 100.")
            .fails(409, "The CA is disabled or inactive, or a name to remove was not added.")
            .fails(409, "The CA cannot be enabled, because the cluster certificate was supplied by an operator."),
        core_action(Method::POST, "/core/internal/certificates", certificates_nudge).need(Need::Member(Replica::Open)),
    ])
}

async fn certificate_show(state: State, PathName(name): PathName) -> Result<ApiResponse<String>> {
    let node = state.node()?;
    match name.as_str() {
        CLUSTER => Ok(ApiResponse(node.cluster_certificate.current().certificate.pem)),
        SERVER => Ok(ApiResponse(state.server_certificate().current().certificate.pem)),
        _ => match state.server_certificates().selected(&name) {
            Some((CertificateKind::Dedicated | CertificateKind::Custom, Some(pair))) => {
                Ok(ApiResponse(pair.certificate.pem))
            }
            _ => Err(Error::not_found(format!(
                "this member has no server {name} with a certificate of its own; see `microctl servers list`"
            ))),
        },
    }
}

async fn certificate_set(
    state: State,
    PathName(name): PathName,
    Body(given): Body<KeyPair>,
) -> Result<ApiResponse<Empty>> {
    check_name(&state, &name)?;
    check_converted(&state)?;
    let shared = check(&given.cert, &given.key, &given.ca, Timestamp::now())?;
    match (name.as_str(), state.node()) {
        (SERVER, Ok(node)) => node.certificates.set_own(shared).await?,
        (SERVER, Err(_)) => state.set_server_certificate(shared).await?,
        (CLUSTER, node) => node?.certificates.set_cluster(shared).await?,
        (server, node) => {
            state.server_certificates().check_changeable(&name).await?;
            node?.certificates.set(server, &shared).await?;
        }
    }
    state.reload_server_certificates().await;
    Ok(EMPTY)
}

async fn certificate_unset(state: State, PathName(name): PathName) -> Result<ApiResponse<Empty>> {
    check_name(&state, &name)?;
    let node = state.node()?;
    match name.as_str() {
        CLUSTER => node.certificates.unset_cluster(state.fallback_names()).await?,
        SERVER => node.certificates.unset_own().await?,
        server => {
            state.server_certificates().check_changeable(&name).await?;
            node.certificates.unset(server).await?;
            state.server_certificates().unset(&name, state.servers().remove(&name)).await?;
        }
    }
    Ok(EMPTY)
}

/// Generates a new certificate.
async fn certificate_renew(
    state: State,
    PathName(name): PathName,
    StrictBody(renewal): StrictBody<CertificateRenewal>,
) -> Result<ApiResponse<RenewedCertificate>> {
    check_converted(&state)?;
    let (replaced, renewed) = match (name.as_str(), renewal.names) {
        (CLUSTER, names) => {
            return Ok(ApiResponse(state.node()?.certificates.renew_cluster(names, state.fallback_names()).await?));
        }
        (SERVER, None) => match state.node() {
            Ok(node) => node.certificates.renew_own().await?,
            Err(_) => renew_before_init(&state).await?,
        },
        (SERVER, Some(_)) => {
            return Err(Error::bad_request(
                "a member's own certificate has only the member's name; it cannot have additional names",
            ));
        }
        (_, names) => {
            check_name(&state, &name)?;
            state.server_certificates().renew(&name, state.servers().remove(&name), names).await?
        }
    };
    let names = renewed.all_names();
    Ok(ApiResponse(RenewedCertificate::new(renewed.pem, renewed.fingerprint, replaced.fingerprint, names)))
}

async fn trust_show(state: State) -> Result<ApiResponse<ClusterTrust>> {
    Ok(ApiResponse(state.node()?.certificates.trust().await?))
}

async fn trust_update(state: State, Body(update): Body<CaUpdate>) -> Result<ApiResponse<ClusterTrust>> {
    Ok(ApiResponse(state.node()?.certificates.change_ca(update).await?))
}

/// A certificate was replaced or removed. This member updates its files from the table.
async fn certificates_nudge(state: State) -> Result<ApiResponse<Empty>> {
    let node = state.node()?;
    node.system_db.linearize().await?;
    let followed = node.certificates.install_all().await.and(node.certificates.remove_unset(None).await);
    state.reload_server_certificates().await;
    followed?;
    Ok(EMPTY)
}

/// For the routes that also serve a daemon which is not a member.
fn check_converted(state: &State) -> Result<()> {
    if let Ok(node) = state.node() {
        node.upgrades.check(Replica::Converted)?;
    }
    Ok(())
}

/// Renews the daemon's own certificate for the listeners that present it until bootstrap or join.
async fn renew_before_init(state: &State) -> Result<(Certificate, Certificate)> {
    let replaced = state.server_certificate().current().certificate;
    let Some(name) = replaced.names().first().filter(|_| replaced.is_generated).cloned() else {
        return Err(Error::conflict(
            "this daemon did not generate its certificate; replace it with `microctl certificates set server`",
        ));
    };
    let mut listeners = state.addresses_presenting(&[CertificateKind::Member]);
    listeners.extend(state.settings().pre_init_listen);
    let generate = move || tls::KeyPair::generate_for(&name, &listener_names::of_pre_init_listeners(&listeners));
    let pair = blocking("server certificate", generate).await?.map_err(ServerCertificateError::from)?;
    state.set_server_certificate(SharedPair::own(pair.clone())).await?;
    Ok((replaced, pair.certificate))
}

/// Rejects names of servers that do not exist, because no server would use the certificate.
fn check_name(state: &State, name: &Name) -> Result<()> {
    let text = name.as_str();
    let servers = &state.settings().servers;
    if text != CLUSTER && text != SERVER && !servers.contains_key(name) {
        let possible: Vec<_> = [CLUSTER, SERVER].into_iter().chain(servers.keys().map(Name::as_str)).collect();
        let possible = possible.join(", ");
        return Err(Error::bad_request(format!("this daemon has no certificate {name}; it has {possible}")));
    }
    if text.len() > NAME_LENGTH_MAX {
        let message =
            format!("the name of a server with its own certificate can have at most {NAME_LENGTH_MAX} characters");
        return Err(Error::bad_request(message));
    }
    Ok(())
}
