//! Certificates, from key pairs and TLS configurations (`tls`) to their rotation.
//!
//! This file has the cluster-wide ones: the cluster certificate and those of additional servers. The replicated table
//! is authoritative; each member installs its rows as files.

mod built_in_ca;
mod cluster_rotation;
mod install;
mod member_rotation;
pub(crate) mod own_certificate;
pub(crate) mod pem_files;
mod removal;
pub(crate) mod routes;
mod server_reports;
pub(crate) mod servers;
pub(crate) mod tls;

use std::collections::BTreeMap;
use std::fs;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use http::Method;
use microcluster_client::{self as client, CertificateExpiry, Client, ClusterAuthority, Secret, Timestamp};
use rusqlite::types::Type;
use rusqlite::{Connection, Row};
use tokio::sync::Notify;

pub(crate) use self::built_in_ca::put_first;
pub(crate) use self::cluster_rotation::cluster_pair;
pub(crate) use self::install::install_certificates;
pub(crate) use self::member_rotation::{SERVER, rotate_member_certificate};
use crate::certificates::tls::{
    BuiltInCa, CaSettings, Certificate, CertificateCell, FormerPairs, KeyPair, KeyPairError, SharedPair, install,
    limiting_ca, load,
};
use crate::db::{self, Consistency, Database, Transaction};
use crate::error::Error;
use crate::membership::local::LocalMember;
use crate::membership::observation::trust::TrustRefresher;
use crate::membership::tables::schema;
use crate::state_dir::{FileError, StateDir, read_file};
use crate::state_files;
use crate::tasks::{TaskLost, blocking};

/// The name of the cluster's own certificate.
pub(crate) const CLUSTER: &str = state_files::CLUSTER_PAIR;

/// Timeout for telling another member to install a new certificate. A member that misses the request learns of it from
/// the log.
const NOTIFY_REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Installs and renews the cluster-wide certificates and this member's own.
pub(crate) struct Certificates {
    local: Arc<LocalMember>,
    system_db: Database,
    trust_refresher: Arc<TrustRefresher>,
    /// This member's own certificate.
    server: CertificateCell,
    former: FormerPairs,
    pub ca: Arc<BuiltInCa>,
    /// Held while this member renews its own certificate.
    renewing: tokio::sync::Mutex<()>,
    /// Why the last attempt at a renewal failed.
    renewal_error: parking_lot::Mutex<Option<String>>,
    /// Wakes the task that checks for this member's next certificate.
    pub next_due: Notify,
    /// The rows of the table that are installed here.
    installed: tokio::sync::Mutex<Vec<CertificateRow>>,
    /// The CA of the installed cluster certificate.
    authority: parking_lot::Mutex<Option<ClusterAuthority>>,
    /// Wakes `install_certificates` after another certificate was installed.
    changed: Notify,
}

/// The validity period of a named certificate, or of the CA above it that expires first.
pub(crate) struct Validity {
    pub expiry: CertificateExpiry,
    pub valid_from: Timestamp,
    /// The subject of that CA.
    pub limited_by: Option<String>,
}

impl Validity {
    /// `authority` is the PEM of the operator's CA, or empty if that is unknown.
    pub fn of(name: &str, certificate: &Certificate, authority: &str) -> Validity {
        let (valid_from, expires_at, limited_by) = match limiting_ca(certificate, authority) {
            Some(ca) => (ca.valid_from, ca.expires_at, Some(ca.subject)),
            None => (certificate.valid_from, certificate.expires_at, None),
        };
        Validity { expiry: CertificateExpiry::new(name.to_owned(), expires_at), valid_from, limited_by }
    }
}

/// One row of the table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CertificateRow {
    /// `cluster`, or the name of an additional server.
    pub name: String,
    /// PEM, followed by the intermediate certificates.
    pub certificate: String,
    pub key: Secret,
    /// PEM, empty for none.
    pub authority: String,
    /// Only for `cluster`. A replacement keeps them.
    pub ca: CaSettings,
}

/// Why a certificate of the table was not installed here. `install_certificates` retries.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InstallError {
    #[error("cannot read the cluster-wide certificates")]
    Database(#[from] db::Error),
    #[error("the cluster-wide certificate {name} cannot be used")]
    KeyPair { name: String, source: KeyPairError },
    #[error("cannot derive the built-in CA from the cluster certificate")]
    BuiltInCa(#[source] KeyPairError),
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Lost(#[from] TaskLost),
}

impl CertificateRow {
    pub fn new(name: &str, shared: &SharedPair) -> Self {
        CertificateRow {
            name: name.into(),
            certificate: shared.pair.certificate.pem.clone(),
            key: shared.pair.key_pem().clone(),
            authority: shared.authority.clone(),
            ca: CaSettings::default(),
        }
    }

    fn from_row(row: &Row<'_>) -> rusqlite::Result<Self> {
        // Before a conversion, the table may lack the last two columns.
        let columns = row.as_ref().column_count();
        let json = if columns > 5 { row.get(5)? } else { "{}".to_owned() };
        let mut ca: CaSettings = serde_json::from_str(&json)
            .map_err(|e| rusqlite::Error::FromSqlConversionFailure(5, Type::Text, e.into()))?;
        ca.is_enabled = columns > 4 && row.get(4)?;
        let key = Secret::new(row.get::<_, String>(2)?);
        Ok(CertificateRow { name: row.get(0)?, certificate: row.get(1)?, key, authority: row.get(3)?, ca })
    }

    fn read(&self) -> Result<SharedPair, InstallError> {
        let pair = KeyPair::parse(&self.certificate, &self.key)
            .map_err(|source| InstallError::KeyPair { name: self.name.clone(), source })?;
        Ok(SharedPair { pair, authority: self.authority.clone() })
    }
}

/// All rows. The list is empty while this replica lacks the table.
pub(crate) fn all(db: &Connection) -> rusqlite::Result<Vec<CertificateRow>> {
    if !schema::has_table(db, "core_certificates")? {
        return Ok(Vec::new());
    }
    let mut statement = db.prepare_cached("SELECT * FROM core_certificates")?;
    let rows = statement.query_map((), CertificateRow::from_row)?;
    rows.collect()
}

/// Inserts a row, or replaces the row with the same name.
fn put(tx: &Transaction<'_>, row: &CertificateRow) -> Result<(), db::Error> {
    let values = (row.name.as_str(), row.certificate.as_str(), row.key.expose(), row.authority.as_str());
    tx.execute(PUT, values).map(|_| ())
}

impl Certificates {
    pub fn new(local: Arc<LocalMember>, trust_refresher: Arc<TrustRefresher>, server: CertificateCell) -> Certificates {
        Certificates {
            system_db: local.system_db.clone(),
            ca: Arc::new(BuiltInCa::new(local.cluster_certificate.clone())),
            local,
            trust_refresher,
            server,
            former: FormerPairs::default(),
            renewing: tokio::sync::Mutex::default(),
            renewal_error: parking_lot::Mutex::default(),
            next_due: Notify::new(),
            installed: tokio::sync::Mutex::default(),
            authority: parking_lot::Mutex::default(),
            changed: Notify::new(),
        }
    }

    /// Why this member cannot switch to its next certificate.
    pub fn renewal_error(&self) -> Option<String> {
        self.renewal_error.lock().clone()
    }

    /// The CA of the cluster certificate, if an operator has installed one.
    pub fn authority(&self) -> Option<ClusterAuthority> {
        self.authority.lock().clone()
    }

    /// Replaces a certificate on all members. When this returns, the members that responded in time have installed it;
    /// the others do so as soon as they have the log entry.
    pub async fn set(&self, name: &str, shared: &SharedPair) -> Result<(), InstallError> {
        let row = CertificateRow::new(name, shared);
        let values = (row.name, row.certificate, row.key.into_string(), row.authority);
        self.system_db.execute(PUT, values).await?;
        tracing::info!(name, fingerprint = %shared.pair.fingerprint(), "a certificate was replaced");
        self.install_everywhere(Some(name)).await
    }

    /// Installs the committed certificates here, and on the members that respond in time. With `only`, errors in the
    /// files of other certificates are ignored.
    pub async fn install_everywhere(&self, only: Option<&str>) -> Result<(), InstallError> {
        self.system_db.linearize().await?;
        let (installed, ()) = tokio::join!(self.install_rows(only), self.notify_members());
        installed.and(self.remove_unset(only).await)
    }

    /// Installs the certificates in the table that are not installed yet; returns whether a file changed.
    pub async fn install_all(&self) -> Result<bool, InstallError> {
        self.install_rows(None).await
    }

    async fn install_rows(&self, only: Option<&str>) -> Result<bool, InstallError> {
        let mut installed = self.installed.lock().await;
        let rows = self.system_db.read(Consistency::Local, all).await?;
        let (mut changed, mut failed) = (false, None);
        for row in rows {
            if installed.contains(&row) || only.is_some_and(|name| name != row.name) {
                continue;
            }
            if let Err(e) = self.keep_placed_key(&row, &installed).await {
                failed = Some(e);
                continue;
            }
            match self.install(&row).await {
                Ok(now) => {
                    changed |= now;
                    installed.retain(|other| other.name != row.name);
                    installed.push(row);
                }
                Err(e) => failed = Some(e),
            }
        }
        failed.map_or(Ok(changed), Err)
    }

    /// Installs all certificates in the table again, whatever the files contain.
    pub async fn reinstall_all(&self) -> Result<bool, InstallError> {
        self.installed.lock().await.clear();
        self.install_all().await
    }

    /// The validity of all certificates that this member uses: the cluster's, its own, and those of additional servers.
    pub async fn validities(&self) -> Vec<Validity> {
        let authority = self.authority().map(|authority| authority.certificate).unwrap_or_default();
        let mut all = vec![
            Validity::of(CLUSTER, &self.local.cluster_certificate.current().certificate, &authority),
            Validity::of(SERVER, &self.server.current().certificate, ""),
        ];
        // The installer runs on the application's runtime, which may be blocked. The files have the same certificates.
        let installed = self.installed.try_lock().map(|rows| rows.clone()).unwrap_or_default();
        for row in installed.iter().filter(|row| row.name != CLUSTER) {
            all.extend(
                Certificate::parse(&row.certificate)
                    .ok()
                    .map(|parsed| Validity::of(&row.name, &parsed, &row.authority)),
            );
        }
        let dir = self.local.dir.clone();
        // Unreadable files are skipped, because the additional servers report those errors.
        let local = blocking("local certificates", move || local_validities(&dir)).await.unwrap_or_default();
        for certificate in local {
            if !all.iter().any(|shared| shared.expiry.name == certificate.expiry.name) {
                all.push(certificate);
            }
        }
        all
    }

    /// The certificates of additional servers, for the response to a joiner.
    pub(crate) async fn additional(&self) -> Result<BTreeMap<String, client::KeyPair>, db::Error> {
        let rows = self.system_db.read(Consistency::Local, all).await?;
        let additional = rows.into_iter().filter(|row| row.name != CLUSTER);
        let public = |row: CertificateRow| client::KeyPair { cert: row.certificate, key: row.key, ca: row.authority };
        Ok(additional.map(|row| (row.name.clone(), public(row))).collect())
    }

    async fn install(&self, row: &CertificateRow) -> Result<bool, InstallError> {
        let shared = row.read()?;
        let (dir, name, installed) = (self.local.dir.clone(), row.name.clone(), shared.clone());
        let changed = blocking("certificate", move || install(&dir, &name, &installed, true)).await??;
        if changed {
            self.changed.notify_one();
        }
        if row.name == CLUSTER {
            *self.authority.lock() = describe_authority(&shared);
            // Even if the files are unchanged, the listener may still have an older certificate.
            self.local.cluster_certificate.set(shared.pair.clone());
            self.use_ca_settings(row.ca.clone()).await?;
            self.write_trust_file(shared).await?;
        }
        Ok(changed)
    }

    /// Asks the other members to install the certificates immediately.
    async fn notify_members(&self) {
        let tell = |client: Client| async move { client.query(Method::POST, "/core/internal/certificates", ()).await };
        self.local.notify_others("a new certificate", NOTIFY_REQUEST_TIMEOUT, tell).await;
    }
}

/// The validity of the certificates for additional servers in the state directory, by name.
fn local_validities(dir: &StateDir) -> Vec<Validity> {
    let mut names = dir.certificate_names().unwrap_or_default();
    names.sort();
    let validities = names.into_iter().filter_map(|name| {
        let paths = dir.key_pair(&name);
        let (text, authority) = (read_file(&paths.certificate).ok()??, read_file(&paths.authority).ok().flatten());
        Some(Validity::of(&name, &Certificate::parse(&text).ok()?, &authority.unwrap_or_default()))
    });
    validities.collect()
}

const PUT: &str = "INSERT INTO core_certificates (name, certificate, key, authority) VALUES (?1, ?2, ?3, ?4) \
                   ON CONFLICT (name) DO UPDATE SET certificate = excluded.certificate, key = excluded.key, \
                   authority = excluded.authority";

impl From<InstallError> for Error {
    fn from(error: InstallError) -> Error {
        match error {
            InstallError::Database(source) => source.into(),
            other => Error::of_file(&other),
        }
    }
}

/// Describes the CA of the cluster certificate, for clients that follow its renewals. `None` if it has no CA.
fn describe_authority(SharedPair { pair, authority }: &SharedPair) -> Option<ClusterAuthority> {
    if authority.is_empty() {
        return None;
    }
    // A CA may put loopback names into many certificates, so any other name identifies the cluster better.
    let is_loopback = |name: &String| name == "localhost" || name.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    let name = pair.certificate.server_names().map(|name| name.to_str().into_owned()).min_by_key(is_loopback)?;
    Some(ClusterAuthority::new(authority.clone(), name, pair.fingerprint()))
}

impl Certificates {
    /// Keeps a copy of the key that an operator has placed, before a cluster-wide key overwrites it. Does nothing if
    /// a daemon has generated the files, or if they hold a key from these rows.
    async fn keep_placed_key(&self, row: &CertificateRow, installed: &[CertificateRow]) -> Result<(), InstallError> {
        let (dir, name) = (self.local.dir.clone(), row.name.clone());
        let known: Vec<_> = installed.iter().chain([row]).map(|row| row.key.clone()).collect();
        let keep = move || {
            let paths = dir.key_pair(&name);
            let key = fs::read(&paths.key).unwrap_or_default();
            let is_expendable = key.is_empty()
                || known.iter().any(|known| known.expose().as_bytes() == key)
                // Only the link is replaced.
                || paths.is_additional && paths.key.is_symlink()
                || matches!(load(&dir, &name), Ok(Some(pair)) if pair.certificate.is_generated);
            if is_expendable { Ok(()) } else { dir.copy_aside_key_pair(&name) }
        };
        Ok(blocking("placed key", keep).await??)
    }
}
