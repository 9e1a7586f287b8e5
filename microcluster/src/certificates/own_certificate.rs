//! Generates, replaces and reloads this daemon's own certificate.

use microcluster_client::{Address, Fingerprint, Name, Timestamp};

use crate::certificates::tls::{Generate, KeyPair, LoadError, SharedPair, install, listener_names, load};
use crate::daemon::CoreShared;
use crate::error::Chain;
use crate::node::Node;
use crate::state::{InitError, State};
use crate::state_dir::{StateDir, read_file, remove_file};
use crate::tasks::blocking;

/// The name in the first certificate, if the machine's name cannot be used.
const NAME_UNKNOWN: &str = "microcluster";

/// Loads this daemon's own key pair, or generates it at the first start. If an operator's pair cannot be used, this
/// fails: the pair is not replaced. `listeners` present it before bootstrap or join.
pub(crate) fn load_or_make_server(dir: &StateDir, machine: &str, listeners: &[Address]) -> Result<KeyPair, LoadError> {
    if let Some(pair) = load(dir, "server")? {
        return Ok(pair);
    }
    let name = if machine.parse::<Name>().is_ok() { machine } else { NAME_UNKNOWN };
    let path = dir.key_pair("server").certificate;
    let pair = KeyPair::generate_for(name, &listener_names::of_pre_init_listeners(listeners))
        .map_err(|source| LoadError::KeyPair { path, source })?;
    install(dir, "server", &SharedPair::own(pair.clone()), false)?;
    Ok(pair)
}

/// Checks that this daemon's certificate is valid now and carries the member's name, or that the daemon may generate a
/// new one. It never replaces an operator's certificate.
fn check_server_can_carry(state: &State, current: &KeyPair, name: &Name) -> Result<(), InitError> {
    if current.certificate.is_generated {
        return Ok(());
    }
    let path = state.dir().key_pair("server").certificate.display().to_string();
    if let Err(reason) = current.certificate.check_dates(Timestamp::now()) {
        return Err(InitError::CertificateDates { path, reason });
    }
    if current.certificate.carries(name.as_str()) {
        return Ok(());
    }
    let names = current.certificate.names().join(", ");
    Err(InitError::CertificateName { path, name: name.clone(), names })
}

/// Returns a certificate that is valid now and carries the member's name. Generates it if necessary, or if the daemon
/// was a member with it, but never replaces an operator's certificate.
pub(crate) async fn ensure_server_carries(state: &State, name: &Name) -> Result<KeyPair, InitError> {
    // From the files, which an operator or a hook may have replaced or removed since the start.
    let dir = state.dir().clone();
    let (stored, retired) =
        blocking("server certificate", move || (load(&dir, "server"), read_file(&dir.retired_certificate()))).await?;
    let retired = retired?.and_then(|pem| Fingerprint::of_pem(&pem).ok());
    if let Some(current) = stored.map_err(|e| InitError::CertificateFiles { reason: Chain(&e).to_string() })? {
        // Copies of that key from before the removal must not become members again.
        let is_retired = current.certificate.is_generated && retired == Some(current.fingerprint());
        let is_valid = current.certificate.check_dates(Timestamp::now()).is_ok();
        if current.certificate.carries(name.as_str()) && is_valid && !is_retired {
            state.server_certificate().set(current.clone());
            return Ok(current);
        }
        check_server_can_carry(state, &current, name)?;
    }
    let (dir, certificate_name) = (state.dir().clone(), name.clone());
    let pair = blocking("server certificate", move || -> Result<KeyPair, InitError> {
        let pair = KeyPair::generate(&Generate { name: certificate_name.as_str(), addresses: &[] })?;
        install(&dir, "server", &SharedPair::own(pair.clone()), false)?;
        remove_file(&dir.retired_certificate())?;
        Ok(pair)
    })
    .await??;
    state.server_certificate().set(pair.clone());
    Ok(pair)
}

impl CoreShared {
    /// Installs the cluster-wide certificates, so that they are in use by the time a bootstrap or a join returns.
    pub(crate) async fn install_shared_certificates(&self, node: &Node) {
        if let Err(error) = node.certificates.install_all().await {
            // The task `certificates` retries, and reports the failure in the status.
            tracing::warn!(error = %Chain(&error), "cannot install the cluster-wide certificates yet");
        }
        self.state.reload_server_certificates().await;
    }

    /// Reads the daemon's own certificate again, and has a member look for its next one. If the certificate cannot be
    /// used, the one in use is kept.
    pub(crate) async fn reload_server_certificate(&self) {
        let dir = self.state.dir().clone();
        let Ok(loaded) = blocking("certificates", move || load(&dir, "server")).await else { return };
        let member = self.state.joined_node();
        if let Ok(node) = &member {
            node.certificates.next_due.notify_one();
        }
        match loaded {
            Ok(Some(pair)) => {
                let is_other = pair.fingerprint() != self.state.server_certificate().current().fingerprint();
                if member.is_ok() && is_other {
                    tracing::error!(
                        "ignoring the changed server.crt: the other members know this member by its current \
                         certificate. Restore that file before the next start, and provide the new pair as \
                         server_next.crt and server_next.key"
                    );
                } else {
                    self.state.server_certificate().set(pair);
                }
            }
            Ok(None) => tracing::error!("server.crt is missing; keeping the current certificate"),
            Err(e) => tracing::error!(error = %Chain(&e), "server.crt cannot be used; keeping the current certificate"),
        }
    }

    /// Reads the cluster's certificate and those of the additional servers again. May wait for a server that is
    /// closing.
    pub(crate) async fn reload_shared_certificates(&self) {
        if let Ok(node) = self.state.joined_node() {
            match node.certificates.reinstall_all().await {
                Ok(true) => tracing::warn!(
                    "a certificate in the state directory differed from the cluster's and was overwritten; to \
                     change it on all members use `microctl certificates set`"
                ),
                Ok(false) => {}
                Err(e) => {
                    tracing::error!(error = %Chain(&e), "cannot install a cluster-wide certificate on this member")
                }
            }
        }
        self.servers.reload_certificates().await;
        tracing::info!("the certificates were reloaded");
    }
}
