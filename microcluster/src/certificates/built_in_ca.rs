//! Stores and installs the settings of the built-in CA, and writes the file `trust.pem`.
//!
//! The settings are in the row of the cluster certificate, so a restore that keeps one keeps both.

use microcluster_client::{CaUpdate, CertificateName, ClusterTrust};

use super::{CLUSTER, CertificateRow, Certificates, InstallError, all, put};
use crate::certificates::tls::{CaSettings, Certificate, SharedPair, listener_names, with_generated_encoding};
use crate::db::{self, Consistency, Transaction};
use crate::error::Error;
use crate::state_dir::{MODE_PUBLIC, write_file};
use crate::tasks::{TaskLost, blocking};

const SELECT: &str = "SELECT * FROM core_certificates WHERE name = ?1";
const SET_ENABLED: &str = "UPDATE core_certificates SET is_ca_enabled = ?2 WHERE name = ?1";
const SET_SETTINGS: &str = "UPDATE core_certificates SET is_ca_enabled = ?2, ca_settings = ?3 WHERE name = ?1";

/// Inserts the certificate of a new cluster, and enables its CA in the partial mode.
pub(crate) fn put_first(tx: &Transaction<'_>, cluster: &CertificateRow) -> Result<(), db::Error> {
    put(tx, cluster)?;
    tx.execute(SET_ENABLED, (CLUSTER, 1_i64)).map(drop)
}

impl Certificates {
    /// What clients have to trust, according to the local replica.
    pub async fn trust(&self) -> Result<ClusterTrust, InstallError> {
        self.describe(self.cluster_row(Consistency::Local).await?)
    }

    /// Changes the settings on all members, like [`Certificates::set`].
    pub async fn change_ca(&self, update: CaUpdate) -> Result<ClusterTrust, Error> {
        let row = match update.is_dry_run {
            true => {
                let row = self.cluster_row(Consistency::Linearizable).await?;
                let certificate = row.read()?.pair.certificate;
                CertificateRow { ca: row.ca.updated(&update, &certificate)?, ..row }
            }
            false => self.store_ca(move |settings, cluster| settings.updated(&update, cluster)).await?,
        };
        Ok(self.describe(row)?)
    }

    /// Enables the full mode during a bootstrap.
    pub async fn bootstrap_ca(&self, names: Vec<CertificateName>) -> Result<(), Error> {
        self.store_ca(move |settings, _| settings.for_bootstrap(&names)).await.map(drop)
    }

    /// Installs a cluster certificate that an operator has supplied. If a daemon has generated that certificate, its
    /// key gets its original encoding back, because the built-in CA is derived from that encoding and must stay the
    /// same.
    pub async fn set_cluster(&self, mut shared: SharedPair) -> Result<(), InstallError> {
        if shared.pair.certificate.has_built_in_ca() {
            let row = self.cluster_row(Consistency::Linearizable).await?;
            let is_installed = Certificate::parse(&row.certificate)
                .is_ok_and(|installed| installed.fingerprint == shared.pair.fingerprint());
            shared.pair = match is_installed {
                true => CertificateRow { key: row.key, ..CertificateRow::new(CLUSTER, &shared) }.read()?.pair,
                false => with_generated_encoding(shared.pair),
            };
        }
        self.set(CLUSTER, &shared).await
    }

    /// Reads the settings before a member listens, so that its first client gets the right certificate.
    pub async fn load_ca_settings(&self) -> Result<(), InstallError> {
        Ok(self.use_ca_settings(self.cluster_row(Consistency::Local).await?.ca).await?)
    }

    pub(super) async fn use_ca_settings(&self, settings: CaSettings) -> Result<(), TaskLost> {
        let refreshed = self.refresh_machine_names(&settings).await;
        self.ca.set_settings(settings);
        refreshed
    }

    /// Reads the host name and the interface addresses again, if these settings use them.
    pub(super) async fn refresh_machine_names(&self, settings: &CaSettings) -> Result<(), TaskLost> {
        if settings.has_machine_names {
            self.ca.set_machine_names(blocking("machine names", listener_names::of_machine).await?);
        }
        Ok(())
    }

    /// The row in the table, or else the installed certificate.
    pub(super) async fn cluster_row(&self, consistency: Consistency) -> Result<CertificateRow, db::Error> {
        let row = self.system_db.read(consistency, all).await?.into_iter().find(|row| row.name == CLUSTER);
        Ok(row.unwrap_or_else(|| self.installed_row()))
    }

    pub(super) async fn write_trust_file(&self, cluster: SharedPair) -> Result<(), InstallError> {
        let (ca, dir) = (self.ca.clone(), self.local.dir.clone());
        let write = move || {
            let pem = ca.trust(cluster.pair, &cluster.authority, &ca.settings()).map_err(InstallError::BuiltInCa)?;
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

    /// Changes the settings in a transaction, so that concurrent changes keep each other's names.
    async fn store_ca(
        &self,
        change: impl Fn(CaSettings, &Certificate) -> Result<CaSettings, Error> + Send + Sync + 'static,
    ) -> Result<CertificateRow, Error> {
        let installed = self.installed_row();
        let store = move |tx: &Transaction<'_>| {
            let row = match tx.query_optional(SELECT, [CLUSTER], CertificateRow::from_row)? {
                Some(row) => row,
                None => put(tx, &installed).map(|()| installed.clone())?,
            };
            let certificate = Certificate::parse(&row.certificate).map_err(db::Error::other)?;
            let ca = match change(row.ca, &certificate) {
                Ok(ca) => ca,
                Err(rejected) => return Ok(Err(rejected)),
            };
            let json = serde_json::to_string(&ca).map_err(db::Error::other)?;
            tx.execute(SET_SETTINGS, (CLUSTER, i64::from(ca.is_enabled), json))?;
            Ok(Ok(CertificateRow { ca, ..row }))
        };
        let row = self.system_db.local_transaction(store).await??;
        tracing::info!(settings = ?row.ca, "the settings of the built-in CA were changed");
        self.install_everywhere(Some(CLUSTER)).await?;
        Ok(row)
    }

    fn installed_row(&self) -> CertificateRow {
        CertificateRow::new(CLUSTER, &SharedPair::own(self.ca.cluster.current()))
    }

    fn describe(&self, row: CertificateRow) -> Result<ClusterTrust, InstallError> {
        let (SharedPair { pair, authority }, settings) = (row.read()?, row.ca);
        let certificates = self.ca.trust(pair.clone(), &authority, &settings).map_err(InstallError::BuiltInCa)?;
        let mut trust = ClusterTrust::new(certificates, settings.is_enabled, settings.is_active(&pair.certificate));
        trust.has_custom_certificate = !pair.certificate.is_generated;
        trust.overridden_names = settings.overridden_names(&pair.certificate);
        trust.ca_certificate = self.ca.certificate(pair).map_err(InstallError::BuiltInCa)?;
        (trust.ca_mode, trust.has_machine_names) = (settings.mode, settings.has_machine_names);
        trust.added_names = settings.added_names;
        Ok(trust)
    }
}
