//! Logs a warning when a certificate expires soon, and an error when it has expired.

use std::time::Duration;

use microcluster_client::{CertificateExpiry, Timestamp};

use super::Validity;

/// How often the expiry dates are checked.
pub(super) const DATES_INTERVAL: Duration = Duration::from_secs(12 * 3600);
const SECONDS_PER_DAY: u64 = 86_400;

/// Why a certificate needs a warning.
#[derive(Debug, PartialEq, Eq)]
enum Expiry {
    Soon { days: u64 },
    Over,
}

/// Logs a warning if a certificate has expired or expires soon, with the remedy.
pub(super) fn warn(certificate: &Validity, now: Timestamp) {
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
