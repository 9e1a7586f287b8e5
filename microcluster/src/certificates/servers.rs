//! The certificates of the additional servers. A server presents the key pair in its files, and otherwise the fallback:
//! the cluster certificate, or the daemon's own while it has no cluster.
//!
//! Clients may have pinned a generated certificate, so only an operator's command replaces one.

use std::collections::BTreeMap;
use std::sync::Arc;

use microcluster_client::{Address, CertificateKind, CertificateName, Name};
use parking_lot::RwLock;

use crate::certificates::tls::listener_names::ListenerNames;
use crate::certificates::tls::{
    self, BuiltInCa, Certificate, CertificateCell, KeyPair, KeyPairError, LoadError, SharedPair, SniPair,
    listener_names,
};
use crate::error::{Chain, Error};
use crate::state_dir::{FileError, StateDir};
use crate::tasks::{TaskLost, blocking};

pub(crate) struct ServerCertificates {
    dir: StateDir,
    member_certificate: CertificateCell,
    /// Independent of the lifecycle, so that the fallback stays the same while a member starts, moves or stops.
    membership: RwLock<Membership>,
    /// The servers that use TLS.
    servers: RwLock<BTreeMap<Name, TlsServer>>,
    /// Held from reading or writing the files until `servers` has the result.
    changing: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct Membership {
    /// The member's address and DNS name.
    names: Vec<CertificateName>,
    /// Has the cluster certificate.
    ca: Option<Arc<BuiltInCa>>,
}

#[derive(Clone, Default)]
pub(super) struct TlsServer {
    /// The server never uses the fallback.
    is_dedicated: bool,
    is_pre_init: bool,
    pub advertised_name: Option<CertificateName>,
    /// The last usable content of its files.
    pub pair: Option<KeyPair>,
    /// Whether `pair` came from the cluster's table.
    is_shared: bool,
    /// Why its files cannot be used.
    pub error: Option<String>,
    /// Its files that are symbolic links, with their targets.
    pub links: BTreeMap<String, String>,
    pub sni_pairs: Vec<SniPair>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ServerCertificateError {
    #[error("the server {0} does not use TLS, so it has no certificate")]
    NoTls(Name),
    #[error(
        "the certificate of the server {0} was supplied by an operator; replace it with `microctl certificates set \
         {0}`, or remove it with `microctl certificates unset {0}`"
    )]
    Custom(Name),
    #[error(
        "the server {0} has no certificate of its own; renew its fallback with `microctl certificates renew {1}`, or \
         install one with `microctl certificates set {0}`"
    )]
    Fallback(Name, &'static str),
    #[error("the server {0} has no certificate yet; it generates one when it first listens")]
    NotGenerated(Name),
    #[error("certificates/{0}.crt and its key are missing; restore them, or run `microctl certificates renew {0}`")]
    Missing(Name),
    #[error(transparent)]
    Load(#[from] LoadError),
    #[error(transparent)]
    Generate(#[from] KeyPairError),
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Lost(#[from] TaskLost),
}

type Result<T> = std::result::Result<T, ServerCertificateError>;

impl ServerCertificates {
    pub(crate) fn new(dir: StateDir, member_certificate: CertificateCell) -> ServerCertificates {
        let (membership, servers, changing) = Default::default();
        ServerCertificates { dir, member_certificate, membership, servers, changing }
    }

    /// Adds a server that uses TLS.
    pub fn register(
        &self,
        name: Name,
        is_dedicated: bool,
        is_pre_init: bool,
        advertised_name: Option<CertificateName>,
    ) {
        self.servers
            .write()
            .insert(name, TlsServer { is_dedicated, is_pre_init, advertised_name, ..TlsServer::default() });
    }

    /// Records the names of the member that the daemon is or becomes, and the certificates of its cluster.
    pub fn set_membership(&self, names: Vec<CertificateName>, ca: Option<Arc<BuiltInCa>>) {
        *self.membership.write() = Membership { names, ca };
    }

    /// Which certificate a server presents, and the pair if it exists yet. `None` for a server without TLS.
    pub fn selected(&self, name: &Name) -> Option<(CertificateKind, Option<KeyPair>)> {
        let TlsServer { is_dedicated, is_pre_init, pair, is_shared, .. } = self.server(name).ok()?;
        Some(match (pair, &self.membership.read().ca) {
            (Some(pair), _) if is_shared || !pair.certificate.is_generated => (CertificateKind::Custom, Some(pair)),
            (pair, _) if is_dedicated || pair.is_some() => (CertificateKind::Dedicated, pair),
            (_, None) if is_pre_init => (CertificateKind::Member, Some(self.member_certificate.current())),
            (_, ca) => (CertificateKind::Cluster, ca.as_ref().map(|ca| ca.cluster.current())),
        })
    }

    /// The built-in CA and a server's names, if that server falls back to the cluster certificate.
    pub fn built_in_ca(&self, name: &Name, address: Address) -> Option<(Arc<BuiltInCa>, ListenerNames)> {
        let (CertificateKind::Cluster, _) = self.selected(name)? else { return None };
        let advertised = self.server(name).ok()?.advertised_name;
        let membership = self.membership.read();
        Some((membership.ca.clone()?, ListenerNames::of_server(address, &membership.names, advertised)))
    }

    /// Reads the files of a server that is about to listen, and generates its first dedicated certificate.
    pub async fn prepare(&self, name: &Name, address: Address) -> Result<()> {
        let _changing = self.changing.lock().await;
        match self.read_files(name, Some(address)).await {
            // The server keeps its current pair, and `reload` reports the files.
            Err(_) if self.server(name)?.pair.is_some() => return Ok(()),
            read => read?,
        }
        if matches!(self.selected(name), Some((CertificateKind::Dedicated, None))) {
            self.generate(name, Some(address), Vec::new()).await?;
        }
        Ok(())
    }

    /// Reads the files of all servers. A server whose files cannot be used keeps its current certificate.
    pub async fn reload(&self, addresses: &BTreeMap<Name, Address>) {
        let _changing = self.changing.lock().await;
        let names: Vec<Name> = self.servers.read().keys().cloned().collect();
        for name in names {
            let Err(error) = self.read_files(&name, addresses.get(&name).copied()).await else { continue };
            let error = Chain(&error).to_string();
            let logged = self.servers.write().get_mut(&name).and_then(|server| server.error.replace(error.clone()));
            if logged.as_ref() != Some(&error) {
                tracing::error!(server = %name, error, "a certificate cannot be used; keeping the current one");
            }
        }
    }

    /// Replaces a dedicated certificate with one for the server's current address, and for either `names` or the names
    /// in the old one. Returns the old and the new certificate.
    pub async fn renew(
        &self,
        name: &Name,
        address: Option<Address>,
        names: Option<Vec<CertificateName>>,
    ) -> Result<(Certificate, Certificate)> {
        let _changing = self.changing.lock().await;
        let are_files_missing = match self.read_files(name, address).await {
            Err(ServerCertificateError::Missing(_)) => true,
            read => read.map(|()| false)?,
        };
        let replaced = match self.selected(name) {
            Some((CertificateKind::Cluster, _)) => Err(ServerCertificateError::Fallback(name.clone(), "cluster")),
            Some((CertificateKind::Member, _)) => Err(ServerCertificateError::Fallback(name.clone(), "server")),
            Some((CertificateKind::Custom, _)) if !are_files_missing => {
                Err(ServerCertificateError::Custom(name.clone()))
            }
            Some((_, Some(pair))) => Ok(pair.certificate),
            _ => Err(ServerCertificateError::NotGenerated(name.clone())),
        }?;
        let names = names.unwrap_or_else(|| listener_names::kept(&replaced));
        Ok((replaced, self.generate(name, address, names).await?))
    }

    /// Fails if this member could not follow a change of a server's certificate. Call it before the commit.
    pub async fn check_changeable(&self, name: &Name) -> Result<()> {
        let (dir, name) = (self.dir.clone(), name.clone());
        Ok(blocking("server certificate", move || tls::check_changeable(&dir, name.as_str())).await??)
    }

    /// Returns a server to its default, after the cluster has removed its row. Files that an operator has copied into
    /// this state directory are removed too.
    pub async fn unset(&self, name: &Name, address: Option<Address>) -> Result<()> {
        let _changing = self.changing.lock().await;
        let Ok(TlsServer { is_dedicated, .. }) = self.server(name) else { return Ok(()) };
        if !is_dedicated {
            let (dir, file_name) = (self.dir.clone(), name.clone());
            blocking("server certificate", move || tls::remove(&dir, file_name.as_str())).await??;
            return self.read_files(name, address).await;
        }
        let is_usable = match self.read_files(name, address).await {
            Err(ServerCertificateError::Missing(_) | ServerCertificateError::Load(_)) => false,
            read => read.map(|()| true)?,
        };
        if !is_usable || matches!(self.selected(name), Some((CertificateKind::Custom, _))) {
            self.generate(name, address, Vec::new()).await?;
        }
        Ok(())
    }

    /// Records the SNI certificates that a server has loaded, for the health record.
    pub fn set_sni_pairs(&self, name: &Name, pairs: Vec<SniPair>) {
        self.servers.write().entry(name.clone()).and_modify(|server| server.sni_pairs = pairs);
    }

    pub(super) fn server(&self, name: &Name) -> Result<TlsServer> {
        self.servers.read().get(name).cloned().ok_or_else(|| ServerCertificateError::NoTls(name.clone()))
    }

    pub(super) fn member_names(&self) -> Vec<CertificateName> {
        self.membership.read().names.clone()
    }

    async fn read_files(&self, name: &Name, address: Option<Address>) -> Result<()> {
        let (server, dir, file_name) = (self.server(name)?, self.dir.clone(), name.clone());
        let load = move || (tls::load_with_origin(&dir, file_name.as_str()), dir.key_pair(file_name.as_str()).links());
        let (loaded, links) = blocking("server certificate", load).await?;
        self.servers.write().entry(name.clone()).and_modify(|server| server.links = links);
        let (pair, is_shared) = loaded?;
        if pair.is_none() && server.pair.is_some() && server.is_dedicated {
            match (server.is_shared, is_shared) {
                (false, _) => return Err(ServerCertificateError::Missing(name.clone())),
                // The table still has the pair, and a reload or a restart installs it again.
                (true, true) => return Ok(()),
                // The cluster has removed the pair, or this daemon has left the cluster.
                (true, false) if address.is_some() => return self.generate(name, address, Vec::new()).await.map(drop),
                (true, false) => {}
            }
        }
        self.present(name, pair, is_shared);
        Ok(())
    }

    async fn generate(
        &self,
        name: &Name,
        address: Option<Address>,
        extra: Vec<CertificateName>,
    ) -> Result<Certificate> {
        let (dir, subject, member) = (self.dir.clone(), name.clone(), self.member_names());
        let pair = blocking("server certificate", move || -> Result<KeyPair> {
            let names = address.map(|address| listener_names::of_local_listener(address, &member)).unwrap_or_default();
            let pair = KeyPair::generate_for(subject.as_str(), &[names, extra].concat())?;
            tls::install(&dir, subject.as_str(), &SharedPair::own(pair.clone()), false)?;
            Ok(pair)
        })
        .await??;
        self.present(name, Some(pair.clone()), false);
        Ok(pair.certificate)
    }

    fn present(&self, name: &Name, pair: Option<KeyPair>, is_shared: bool) {
        let mut servers = self.servers.write();
        let Some(server) = servers.get_mut(name) else { return };
        match (server.pair.as_ref().map(KeyPair::fingerprint), pair.as_ref().map(KeyPair::fingerprint)) {
            (old, new) if old == new => {}
            (_, Some(fingerprint)) => tracing::info!(server = %name, %fingerprint, "a server has loaded a certificate"),
            (_, None) => tracing::info!(server = %name, "a server no longer has a certificate of its own"),
        }
        (server.pair, server.is_shared, server.error) = (pair, is_shared, None);
    }
}

impl From<ServerCertificateError> for Error {
    fn from(error: ServerCertificateError) -> Error {
        use ServerCertificateError::{Custom, Fallback, File, Generate, Load, Lost, Missing, NoTls, NotGenerated};
        match error {
            NoTls(_) | Custom(_) | Fallback(..) | NotGenerated(_) | Missing(_) => Error::conflict(error.to_string()),
            Load(_) => Error::conflict(format!(
                "{}; to discard the files, run `microctl certificates unset NAME`",
                Chain(&error)
            )),
            Generate(_) | File(_) => Error::of_file(&error),
            Lost(lost) => lost.into(),
        }
    }
}
