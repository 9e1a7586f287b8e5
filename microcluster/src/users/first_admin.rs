//! The first admin of a cluster: the holder of the certificate that is passed to the bootstrap.

use std::fmt::Display;

use microcluster_client::{CredentialKind, Fingerprint, Name, Timestamp};

use super::ADMINS;
use super::credential_expiry::CERTIFICATE_LIFETIME;
use super::table::{self, CredentialGrant, CredentialRow};
use crate::certificates::tls::Certificate;
use crate::db::{self, Transaction};
use crate::error::Error;

/// The name of the first admin, whose certificate is passed to the bootstrap.
const OWNER: &str = "owner";

/// The credential of the first admin, for a new cluster.
#[derive(Clone, Debug)]
pub(crate) struct FirstAdminCredential {
    fingerprint: Fingerprint,
    expires_at: Timestamp,
}

impl FirstAdminCredential {
    /// Parses the first admin's certificate. Access expires with the certificate, or after a year if that is sooner.
    pub fn parse(pem: &str) -> Result<FirstAdminCredential, Error> {
        let unusable =
            |e: &dyn Display| Error::bad_request(format!("the certificate of the owner cannot be used: {e}"));
        let certificate = Certificate::parse(pem).map_err(|e| unusable(&e))?;
        let now = Timestamp::now();
        certificate.check_dates(now).map_err(|e| unusable(&e))?;
        let latest = now.checked_add(CERTIFICATE_LIFETIME).unwrap_or(certificate.expires_at);
        Ok(FirstAdminCredential {
            fingerprint: certificate.fingerprint,
            expires_at: certificate.expires_at.min(latest),
        })
    }

    /// Inserts the first admin.
    pub fn insert(&self, tx: &Transaction<'_>) -> Result<(), db::Error> {
        // Both are valid names.
        let (Ok(name), Ok(group)) = (OWNER.parse::<Name>(), ADMINS.parse::<Name>()) else { return Ok(()) };
        let now = Timestamp::now();
        let credential = CredentialRow::new(CredentialKind::Certificate, self.fingerprint, now, self.expires_at);
        table::grant(tx, &CredentialGrant { user: name, groups: vec![group], credential }, now)?;
        Ok(())
    }
}
