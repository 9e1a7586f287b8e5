//! Calls that read and rotate certificates, and bootstrap with certificate options.

use http::Method;
use serde::Serialize;

use super::Client;
use crate::{
    BootstrapOptions, CaUpdate, CertificateRenewal, ClusterTrust, ControlRequest, Empty, Error, KeyPair, Name,
    RenewedCertificate,
};

/// One JSON object with the fields of both.
#[derive(Serialize)]
pub(super) struct Bootstrap<'a> {
    #[serde(flatten)]
    pub request: &'a ControlRequest,
    #[serde(flatten)]
    pub options: &'a BootstrapOptions,
}

/// # Certificates
impl Client {
    /// Bootstraps a cluster like [`Client::control`], with additional options.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn bootstrap(&self, request: &ControlRequest, options: &BootstrapOptions) -> Result<(), Error> {
        self.long_post::<Empty>("/core/control", Bootstrap { request, options }).await.map(drop)
    }

    /// Returns a certificate as PEM: `cluster` for the cluster certificate, `server` for the responding member's own,
    /// or the name of one of that member's additional servers.
    ///
    /// # Errors
    /// See [`Error`]; 404 if there is no such server, or it has no certificate of its own.
    pub async fn certificate(&self, name: &Name) -> Result<String, Error> {
        self.query(Method::GET, &format!("/core/1.0/cluster/certificates/{name}"), ()).await
    }

    /// Returns the certificates with which other clients verify the members, and the state of the built-in CA.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn cluster_trust(&self) -> Result<ClusterTrust, Error> {
        self.query(Method::GET, "/core/1.0/trust", ()).await
    }

    /// Enables or disables the built-in CA, or changes its names or its mode. The CA stays the same, so clients keep
    /// their `trust.pem`.
    ///
    /// # Errors
    /// See [`Error`]; 409 if the CA is inactive or a name to remove was not added.
    pub async fn change_built_in_ca(&self, update: &CaUpdate) -> Result<ClusterTrust, Error> {
        self.query(Method::PATCH, "/core/1.0/trust", update).await
    }

    /// Rotates the cluster certificate. The new one lists the members' current addresses. Clients that
    /// pin the old certificate reject the cluster afterwards, as do daemons that join with an old
    /// token. [`Client::tokens`] returns the tokens updated for the new certificate.
    ///
    /// # Errors
    /// See [`Error`]; 409 if the current certificate was supplied by an operator.
    pub async fn renew_cluster_certificate(&self, renewal: &CertificateRenewal) -> Result<RenewedCertificate, Error> {
        self.query(Method::POST, "/core/1.0/cluster/certificates/cluster", renewal).await
    }

    /// Generates a new dedicated certificate for an additional server of the responding daemon, valid for the server's
    /// current address. Clients that pin the old certificate reject the server afterwards.
    ///
    /// # Errors
    /// See [`Error`]; 409 if the server presents an operator's certificate or the fallback.
    pub async fn renew_dedicated_certificate(
        &self,
        server: &Name,
        renewal: &CertificateRenewal,
    ) -> Result<RenewedCertificate, Error> {
        self.query(Method::POST, &format!("/core/1.0/cluster/certificates/{server}"), renewal).await
    }

    /// Undoes [`Client::set_certificate`]. An additional server returns to the fallback, or gets a new dedicated
    /// certificate. `cluster` and `server` get a new generated one. Does nothing if no certificate was set.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn unset_certificate(&self, name: &Name) -> Result<(), Error> {
        self.empty(Method::DELETE, &format!("/core/1.0/cluster/certificates/{name}"), ()).await
    }

    /// Rotates the responding member's own certificate without downtime.
    ///
    /// # Errors
    /// See [`Error`]; 409 if the current certificate was supplied by an operator, 503 during an upgrade
    /// from a version without this feature.
    pub async fn renew_member_certificate(&self) -> Result<RenewedCertificate, Error> {
        self.query(Method::POST, "/core/1.0/cluster/certificates/server", CertificateRenewal::default()).await
    }

    /// Replaces a certificate. `server` is replaced on the responding daemon only; `cluster` and the
    /// certificates of additional servers are replaced on all members.
    ///
    /// # Errors
    /// See [`Error`]; 400 for an invalid key pair, 409 for a `server` certificate that lacks the member's name.
    pub async fn set_certificate(&self, name: &Name, pair: &KeyPair) -> Result<(), Error> {
        self.empty(Method::PUT, &format!("/core/1.0/cluster/certificates/{name}"), pair).await
    }
}
