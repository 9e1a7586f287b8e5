//! Replaces this daemon's own certificate before a cluster knows it: while the daemon is uninitialised, and during the
//! hooks that precede a bootstrap or join.

use tokio::sync::Mutex;

use super::{InitError, LifecycleError, State};
use crate::certificates::tls::{SharedPair, install};
use crate::error::{Chain, Error};
use crate::tasks::blocking;

/// Whether those hooks are running. Locked during a replacement, so that no bootstrap or join misses one.
#[derive(Default)]
pub(super) struct CertificateWindow(Mutex<bool>);

impl State {
    /// Installs a key pair from an operator or a hook.
    pub(crate) async fn set_server_certificate(&self, new: SharedPair) -> Result<(), Error> {
        let is_in_hooks = self.0.certificate_window.0.lock().await;
        match self.member() {
            Err(LifecycleError::Uninitialised) => {}
            Err(LifecycleError::Initialising) if *is_in_hooks => {}
            Err(other) => return Err(other.into()),
            Ok(node) => {
                return Err(Error::conflict(format!(
                    "the daemon has just become the member {}; set its certificate again",
                    node.name
                )));
            }
        }
        let (dir, key_pair) = (self.dir().clone(), new.clone());
        blocking("server certificate", move || install(&dir, "server", &key_pair, false))
            .await?
            .map_err(|e| Error::internal(format!("cannot store the certificate: {}", Chain(&e))))?;
        tracing::info!(fingerprint = %new.pair.fingerprint(), "the server certificate was replaced");
        self.server_certificate().set(new.pair);
        Ok(())
    }

    /// Runs hooks that may replace the certificate. Afterwards no replacement is under way.
    pub(crate) async fn with_replaceable_certificate(
        &self,
        hooks: impl Future<Output = Result<(), InitError>>,
    ) -> Result<(), InitError> {
        *self.0.certificate_window.0.lock().await = true;
        let outcome = hooks.await;
        *self.0.certificate_window.0.lock().await = false;
        outcome
    }
}
