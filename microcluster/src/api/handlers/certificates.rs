//! Handlers that replace the daemon's own certificate and those shared by all members.

use microcluster_client::{CertificateRenewal, Empty, KeyPair, Name, RenewedCertificate, Timestamp};

use crate::api::envelope::{ApiResponse, EMPTY};
use crate::api::extract::{Body, PathName};
use crate::cluster::certificates::{CLUSTER, SERVER};
use crate::error::{Error, Result};
use crate::state::State;
use crate::tls::check;

/// Longest name of a server with its own certificate, because files are named after the server.
const NAME_LENGTH_MAX: usize = 200;

/// GET `/core/1.0/cluster/certificates/{name}`
pub async fn certificate_show(state: State, PathName(name): PathName) -> Result<ApiResponse<String>> {
    let node = state.node()?;
    match name.as_str() {
        CLUSTER => Ok(ApiResponse(node.cluster_certificate.current().certificate.pem)),
        SERVER => Ok(ApiResponse(state.server_certificate().current().certificate.pem)),
        other => Err(Error::not_found(format!("{other} is neither {CLUSTER} nor {SERVER}"))),
    }
}

/// PUT `/core/1.0/cluster/certificates/{name}`
pub async fn certificate_set(
    state: State,
    PathName(name): PathName,
    Body(given): Body<KeyPair>,
) -> Result<ApiResponse<Empty>> {
    check_name(&state, &name)?;
    let shared = check(&given.cert, &given.key, &given.ca, Timestamp::now())?;
    match (name.as_str(), state.node()) {
        (SERVER, Ok(node)) => node.certificates.set_own(shared).await?,
        (SERVER, Err(_)) => state.set_server_certificate(shared).await?,
        (name, node) => node?.certificates.set(name, &shared).await?,
    }
    Ok(EMPTY)
}

/// POST `/core/1.0/cluster/certificates/{name}`: the cluster, or this member, makes itself a new certificate.
pub async fn certificate_renew(
    state: State,
    PathName(name): PathName,
    Body(renewal): Body<CertificateRenewal>,
) -> Result<ApiResponse<RenewedCertificate>> {
    let (replaced, renewed) = match (name.as_str(), renewal.names) {
        (CLUSTER, names) => state.node()?.certificates.renew_cluster(names).await?,
        (SERVER, None) => state.node()?.certificates.renew_own().await?,
        (SERVER, Some(_)) => {
            return Err(Error::bad_request(
                "a member's own certificate has only the member's name; it cannot have additional names",
            ));
        }
        _ => {
            let message =
                format!("only the certificates {CLUSTER} and {SERVER} can be regenerated; replace {name} with PUT");
            return Err(Error::bad_request(message));
        }
    };
    let names = renewed.all_names();
    Ok(ApiResponse(RenewedCertificate::new(renewed.pem, renewed.fingerprint, replaced.fingerprint, names)))
}

/// POST `/core/internal/certificates`: a certificate was replaced. This member installs it from the database.
pub async fn certificates_nudge(state: State) -> Result<ApiResponse<Empty>> {
    let node = state.node()?;
    node.system_db.linearize().await?;
    node.certificates.install_all().await?;
    Ok(EMPTY)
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
