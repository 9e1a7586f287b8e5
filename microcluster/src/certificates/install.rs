//! Installs the certificates from the replicated table.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Interval;

use super::expiry_warnings::{DATES_INTERVAL, warn};
use super::{Certificates, InstallError};
use crate::db::{AsInternal, Watch};
use crate::supervisor::{Attempt, Period, Periodic, RetryPolicy, Schedule, Task};

/// Pause after a change, so that a busy database does not cause a read for every write.
const PAUSE: Duration = Duration::from_millis(100);
/// How soon the built-in CA follows a change of the machine's host name or addresses.
const MACHINE_NAMES_INTERVAL: Duration = Duration::from_secs(60);

/// Installs the certificates whenever the table changes, until the tasks are stopped.
pub(crate) async fn install_certificates(certificates: Arc<Certificates>, task: Arc<Task>) {
    let (changes, dates) =
        (certificates.system_db.watch_rows(["core_certificates"]), tokio::time::interval(DATES_INTERVAL));
    task.repeat(Installation { certificates, changes, dates, are_dates_due: false, has_machine_names: false }).await;
}

struct Installation {
    certificates: Arc<Certificates>,
    changes: Watch,
    /// When to warn of certificates that expire soon.
    dates: Interval,
    are_dates_due: bool,
    has_machine_names: bool,
}

impl Periodic for Installation {
    const SCHEDULE: Schedule = Schedule {
        pause: PAUSE,
        policy: RetryPolicy::reported_elsewhere(RetryPolicy::DEFAULT.backoff),
        ..Schedule::ESSENTIAL
    };

    fn period(&self) -> Period {
        if self.has_machine_names { Period::After(MACHINE_NAMES_INTERVAL) } else { Period::Never }
    }

    async fn triggered(&mut self) -> bool {
        tokio::select! {
            changed = self.changes.changed() => return changed.is_ok(),
            () = self.certificates.changed.notified() => self.dates.reset_immediately(),
            _ = self.dates.tick() => self.are_dates_due = true,
        }
        true
    }

    async fn run(&mut self) -> Attempt {
        let certificates = &self.certificates;
        if std::mem::take(&mut self.are_dates_due) {
            for certificate in certificates.validities().await {
                warn(&certificate, certificates.local.now());
            }
        }
        let installed = certificates.install_all().await;
        let settings = certificates.ca.settings();
        self.has_machine_names = settings.has_machine_names;
        let refreshed = certificates.refresh_machine_names(&settings).await;
        certificates.system_db.internal().disk().note("install a cluster-wide certificate", &installed);
        let removed = certificates.remove_unset(None).await;
        // A missing quorum is not a storage fault, and the status reports it anyway.
        if !matches!(removed, Err(InstallError::Database(_))) {
            certificates.system_db.internal().disk().note("remove a cluster-wide certificate", &removed);
        }
        installed.and(removed).and(refreshed.map_err(InstallError::from)).into()
    }
}
