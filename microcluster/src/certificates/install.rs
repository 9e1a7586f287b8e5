//! Installs the certificates from the replicated table, and warns of those that expire soon.

use std::sync::Arc;
use std::time::Duration;

use microcluster_client::{CertificateExpiry, Timestamp};
use tokio::time::Interval;

use super::{Certificates, InstallError, Validity};
use crate::db::{AsInternal, Watch};
use crate::supervisor::{Attempt, Period, Periodic, RetryPolicy, Schedule, Task};

/// Pause after a change, so that a busy database does not cause a read for every write.
const PAUSE: Duration = Duration::from_millis(100);
/// How soon the built-in CA follows a change of the machine's host name or addresses.
const MACHINE_NAMES_INTERVAL: Duration = Duration::from_mins(1);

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
                warn_of_expiry(&certificate, certificates.local.now());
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

/// How often the expiry dates are checked.
const DATES_INTERVAL: Duration = Duration::from_hours(12);
const SECONDS_PER_DAY: u64 = 86_400;

/// Why a certificate needs a warning.
#[derive(Debug, PartialEq, Eq)]
enum Expiry {
    Soon { days: u64 },
    Over,
}

/// Logs a warning if a certificate has expired or expires soon, with the remedy.
fn warn_of_expiry(certificate: &Validity, now: Timestamp) {
    let CertificateExpiry { name, expires_at, .. } = &certificate.expiry;
    let remedy = match name.as_str() {
        "server" => "the members still accept it from each other; replace it with `microctl certificates set server`",
        _ => "replace it with `microctl certificates set`, or a generated one with `microctl certificates renew`",
    };
    let ca = certificate.limited_by.as_deref();
    let what = if ca.is_some() { "the CA of a certificate" } else { "a certificate" };
    match expiry(certificate, now) {
        Some(Expiry::Over) => tracing::error!(name, ca, %expires_at, "{what} has expired; {remedy}"),
        Some(Expiry::Soon { days }) => tracing::warn!(name, ca, %expires_at, days, "{what} expires soon; {remedy}"),
        None => {}
    }
}

fn expiry(Validity { expiry, valid_from, .. }: &Validity, now: Timestamp) -> Option<Expiry> {
    let soon = |left: Duration| Expiry::Soon { days: left.as_secs() / SECONDS_PER_DAY };
    expiry.is_due(Some(*valid_from), now).then(|| expiry.expires_at.since(now).map_or(Expiry::Over, soon))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_begin_a_month_or_a_quarter_of_the_lifetime_before_the_expiry() {
        let day = |number: i64| Timestamp::from_unix_seconds(1_900_000_000 + number * 86_400).unwrap_or_default();
        let warning = |from, until| {
            let certificate = CertificateExpiry::new("server".into(), day(until));
            expiry(&Validity { expiry: certificate, valid_from: day(from), limited_by: None }, day(0))
        };
        assert_eq!(warning(-365, 31), None);
        assert_eq!(warning(-365, 29), Some(Expiry::Soon { days: 29 }));
        assert_eq!(warning(0, 7), None);
        assert_eq!(warning(-5, 2), None);
        assert_eq!(warning(-6, 1), Some(Expiry::Soon { days: 1 }));
        assert_eq!(warning(-7, -1), Some(Expiry::Over));
    }
}
