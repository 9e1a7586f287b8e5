//! Installs the certificates from the replicated table, and warns before they expire.

use std::sync::Arc;
use std::time::Duration;

use microcluster_client::{CertificateExpiry, Timestamp};

use crate::cluster::node::Node;
use crate::error::Chain;
use crate::tasks::Tasks;

/// Pause after a change, so that a busy database does not cause a read for every write.
const PAUSE: Duration = Duration::from_millis(100);
/// Pause before a retry.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// How often the expiry dates are checked.
const DATES_INTERVAL: Duration = Duration::from_secs(12 * 3600);
/// How long before the expiry the warnings begin.
const EXPIRY_WARNING: Duration = Duration::from_secs(30 * SECONDS_PER_DAY);
const SECONDS_PER_DAY: u64 = 86_400;

/// Why a certificate needs a warning.
#[derive(Debug, PartialEq, Eq)]
enum Expiry {
    Soon { days: u64 },
    Over,
}

/// Follows the table until the tasks are stopped.
pub(crate) async fn keep_certificates(node: Arc<Node>, tasks: Tasks) {
    tokio::select! {
        () = tasks.stopping() => {}
        () = follow(&node) => {}
    }
}

async fn follow(node: &Node) {
    let mut changes = node.db.watch(["core_certificates"]);
    let mut dates = tokio::time::interval(DATES_INTERVAL);
    loop {
        let installed = node.install_certificates().await;
        if let Err(e) = &installed {
            tracing::error!(error = %Chain(e), "cannot install a cluster-wide certificate");
        }
        tokio::time::sleep(PAUSE).await;
        tokio::select! {
            () = tokio::time::sleep(RETRY_PAUSE), if installed.is_err() => {}
            changed = changes.changed() => if changed.is_err() { return },
            () = node.certificates.changed.notified() => dates.reset_immediately(),
            _ = dates.tick() => {
                let expires_at = node.certificates.server.current().certificate.expires_at;
                let server = CertificateExpiry { name: "server".into(), expires_at };
                let others = node.expiry().await;
                others.iter().chain([&server]).for_each(|certificate| warn(certificate, node.now()));
            }
        }
    }
}

/// Logs a warning if a certificate has expired or expires soon, with the remedy.
fn warn(certificate: &CertificateExpiry, now: Timestamp) {
    let CertificateExpiry { name, expires_at } = certificate;
    let remedy = match name.as_str() {
        "server" => "the members still accept it from each other; replace it with `microctl certificates set server`",
        _ => "replace it with `microctl certificates set`",
    };
    match expiry(*expires_at, now) {
        Some(Expiry::Over) => tracing::error!(name, %expires_at, "a certificate has expired; {remedy}"),
        Some(Expiry::Soon { days }) => tracing::warn!(name, %expires_at, days, "a certificate expires soon; {remedy}"),
        None => {}
    }
}

fn expiry(expires_at: Timestamp, now: Timestamp) -> Option<Expiry> {
    match expires_at.since(now) {
        None => Some(Expiry::Over),
        Some(left) if left < EXPIRY_WARNING => Some(Expiry::Soon { days: left.as_secs() / SECONDS_PER_DAY }),
        Some(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_begin_a_month_before_the_expiry() {
        let now = Timestamp::from_unix_seconds(1_900_000_000).unwrap_or_default();
        let after = |days: u64| now.checked_add(Duration::from_secs(days * SECONDS_PER_DAY)).unwrap_or_default();
        assert_eq!(expiry(after(31), now), None);
        assert_eq!(expiry(after(29), now), Some(Expiry::Soon { days: 29 }));
        assert_eq!(expiry(after(0), after(1)), Some(Expiry::Over));
    }
}
