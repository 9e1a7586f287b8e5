//! When a certificate or a user's credential is close enough to its expiry for a warning.

use std::time::Duration;

use super::{CertificateExpiry, CredentialKind, CredentialRecord, Timestamp, UserRecord};

impl CertificateExpiry {
    /// Whether the certificate needs a replacement: it has expired, or has less than 30 days and less than a quarter of
    /// its lifetime left. If `valid_from` is unknown, only the 30 days count.
    #[must_use]
    pub fn is_due(&self, valid_from: Option<Timestamp>, now: Timestamp) -> bool {
        const NOTICE_MAX: Duration = Duration::from_secs(30 * 86_400);
        let lifetime = valid_from.and_then(|start| self.expires_at.since(start));
        let notice = lifetime.map_or(NOTICE_MAX, |lifetime| NOTICE_MAX.min(lifetime / 4));
        self.expires_at.since(now).is_none_or(|left| left < notice)
    }
}

impl UserRecord {
    /// Returns the certificates and tokens that expire soon or expired recently, and have no later
    /// replacement of the same kind. "Soon" means the last quarter of the lifetime, up to 30 days.
    /// Credentials with a lifetime under a week are short-lived by design and are not reported.
    #[must_use]
    #[doc(alias = "expiring")]
    pub fn ending(&self, now: Timestamp) -> Vec<&CredentialRecord> {
        const DAY: Duration = Duration::from_secs(24 * 3600);
        let is_followed = |one: &CredentialRecord| {
            self.credentials.iter().any(|other| other.kind == one.kind && other.expires_at > one.expires_at)
        };
        let is_ending = |credential: &&CredentialRecord| {
            let time = credential.expires_at.since(credential.created_at).unwrap_or_default();
            let is_soon = match credential.expires_at.since(now) {
                Some(left) => left < (time / 4).min(30 * DAY),
                None => now.since(credential.expires_at).is_some_and(|ago| ago < 30 * DAY),
            };
            let gives_access = matches!(credential.kind, CredentialKind::Certificate | CredentialKind::Token);
            gives_access && time >= 7 * DAY && is_soon && !is_followed(credential)
        };
        self.credentials.iter().filter(is_ending).collect()
    }
}
