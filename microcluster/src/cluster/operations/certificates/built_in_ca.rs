//! The setting that enables the built-in CA, and the file `trust.pem`.
//!
//! The setting is in the row of the cluster certificate, so a restore that keeps one keeps both.

use microcluster_client::ClusterTrust;

use super::{CLUSTER, CertificateRow, Certificates, InstallError, RenewError, all};
use crate::db::{self, Consistency};
use crate::state_dir::{MODE_PUBLIC, write_file};
use crate::tasks::blocking;
use crate::tls::SharedPair;

const SET_ENABLED: &str = "UPDATE core_certificates SET is_ca_enabled = ?2 WHERE name = ?1";

impl Certificates {
    /// What clients have to trust, according to the local replica.
    pub async fn trust(&self) -> Result<ClusterTrust, InstallError> {
        let row = self.cluster_row(Consistency::Local).await?;
        let SharedPair { pair, authority } = row.read()?;
        let is_active = row.is_ca_enabled && pair.certificate.has_built_in_ca();
        let certificates = self.ca.trust(pair, &authority).map_err(InstallError::BuiltInCa)?;
        Ok(ClusterTrust::new(certificates, row.is_ca_enabled, is_active))
    }

    /// Enables or disables the built-in CA on all members, like [`Certificates::set`].
    pub async fn set_ca_enabled(&self, is_enabled: bool) -> Result<(), RenewError> {
        if is_enabled && !self.committed_cluster().await?.has_built_in_ca() {
            return Err(RenewError::NoBuiltInCa);
        }
        self.system_db.execute(SET_ENABLED, (CLUSTER, i64::from(is_enabled))).await?;
        tracing::info!(is_enabled, "the setting of the built-in CA was changed");
        Ok(self.install_everywhere(Some(CLUSTER)).await?)
    }

    /// Reads the setting before a member listens, so that its first client gets the right certificate.
    pub async fn load_ca_setting(&self) -> Result<(), db::Error> {
        self.ca.set_enabled(self.cluster_row(Consistency::Local).await?.is_ca_enabled);
        Ok(())
    }

    /// The row in the table, or else the installed certificate.
    pub(super) async fn cluster_row(&self, consistency: Consistency) -> Result<CertificateRow, db::Error> {
        let row = self.system_db.read(consistency, all).await?.into_iter().find(|row| row.name == CLUSTER);
        Ok(row.unwrap_or_else(|| CertificateRow::new(CLUSTER, &SharedPair::own(self.ca.cluster.current()))))
    }

    pub(super) async fn write_trust_file(&self, cluster: SharedPair) -> Result<(), InstallError> {
        let (ca, dir) = (self.ca.clone(), self.local.dir.clone());
        let write = move || {
            let pem = ca.trust(cluster.pair, &cluster.authority).map_err(InstallError::BuiltInCa)?;
            let (_locked, path) = (dir.lock_key_pairs(), dir.trust_file());
            // A reset may have overtaken this job.
            let is_reset = !dir.key_pair(CLUSTER).certificate.exists();
            if !is_reset && !std::fs::read(&path).is_ok_and(|present| present == pem.as_bytes()) {
                write_file(&path, pem.as_bytes(), MODE_PUBLIC)?;
            }
            Ok(())
        };
        blocking("trust file", write).await?
    }
}
