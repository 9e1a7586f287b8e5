//! The calls about the cluster's certificate.

use http::Method;
use serde::Serialize;

use super::Client;
use crate::{BootstrapOptions, CertificateRenewal, ControlRequest, Error, Name, RenewedCertificate};

/// One JSON object with the fields of both.
#[derive(Serialize)]
struct Bootstrap<'a> {
    #[serde(flatten)]
    request: &'a ControlRequest,
    #[serde(flatten)]
    options: &'a BootstrapOptions,
}

impl Client {
    /// Begins a cluster, as [`Client::control`] does, with further options. A daemon of version 0.1.0 ignores them.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn bootstrap(&self, request: &ControlRequest, options: &BootstrapOptions) -> Result<(), Error> {
        self.with_hook_timeout().empty(Method::POST, "/core/control", Bootstrap { request, options }).await
    }

    /// A certificate, PEM: `cluster` is that of the cluster, `server` the own one of the member that answers.
    ///
    /// # Errors
    /// See [`Error`]; 404 for another name.
    pub async fn certificate(&self, name: &Name) -> Result<String, Error> {
        self.query(Method::GET, &format!("/core/1.0/cluster/certificates/{name}"), ()).await
    }

    /// Replaces the cluster's certificate by a new one, with the present addresses of the members. Clients that pin
    /// the old certificate then refuse the cluster, and so do joiners with an old token. [`Client::tokens`] returns
    /// the tokens for the new certificate.
    ///
    /// # Errors
    /// See [`Error`]; 409 when an operator has set the present certificate.
    pub async fn renew_cluster_certificate(&self, renewal: &CertificateRenewal) -> Result<RenewedCertificate, Error> {
        self.query(Method::POST, "/core/1.0/cluster/certificates/cluster", renewal).await
    }

    /// Replaces the own certificate of the member that answers by a new one. The member serves meanwhile.
    ///
    /// # Errors
    /// See [`Error`]; 409 when an operator has set the present certificate, 503 during an upgrade from a version that
    /// cannot do this.
    pub async fn renew_member_certificate(&self) -> Result<RenewedCertificate, Error> {
        self.query(Method::POST, "/core/1.0/cluster/certificates/server", CertificateRenewal::default()).await
    }
}
