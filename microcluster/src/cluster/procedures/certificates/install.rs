//! Installs the certificates from the replicated table.

use std::sync::Arc;
use std::time::Duration;

use super::expiry_warnings::{DATES_INTERVAL, warn};
use super::{Certificates, InstallError};
use crate::db::AsInternal;
use crate::supervisor::{RetryPolicy, Task};

/// Pause after a change, so that a busy database does not cause a read for every write.
const PAUSE: Duration = Duration::from_millis(100);
/// How soon the built-in CA follows a change of the machine's host name or addresses.
const MACHINE_NAMES_INTERVAL: Duration = Duration::from_secs(60);

/// Installs the certificates whenever the table changes, until the tasks are stopped.
pub(crate) async fn install_certificates(certificates: Arc<Certificates>, task: Arc<Task>) {
    task.set_policy(RetryPolicy::reported_elsewhere(RetryPolicy::DEFAULT.backoff));
    let mut changes = certificates.system_db.watch(["core_certificates"]);
    let mut dates = tokio::time::interval(DATES_INTERVAL);
    loop {
        let installed = certificates.install_all().await;
        let settings = certificates.ca.settings();
        let refreshed = certificates.refresh_machine_names(&settings).await;
        certificates.system_db.internal().disk().note("install a cluster-wide certificate", &installed);
        let removed = certificates.remove_unset(None).await;
        // A missing quorum is not a storage fault, and the status reports it anyway.
        if !matches!(removed, Err(InstallError::Database(_))) {
            certificates.system_db.internal().disk().note("remove a cluster-wide certificate", &removed);
        }
        task.note(installed.and(removed).and(refreshed.map_err(InstallError::from)));
        tokio::time::sleep(PAUSE).await;
        tokio::select! {
            () = task.retry_due() => {}
            () = tokio::time::sleep(MACHINE_NAMES_INTERVAL), if settings.has_machine_names => {}
            changed = changes.changed() => if changed.is_err() { return },
            () = certificates.changed.notified() => dates.reset_immediately(),
            _ = dates.tick() => for certificate in certificates.validities().await {
                warn(&certificate, certificates.local.now());
            },
        }
    }
}
