//! The tables store only the SHA-256 hashes of tokens, invitations and cookies.

use microcluster_client::{CredentialKind, Fingerprint, Secret};

use super::Credential;

/// The prefix of every bearer token. It distinguishes them from an application's own tokens, and makes a leaked token
/// searchable.
pub(crate) const TOKEN_PREFIX: &str = "mcu_";

impl Credential {
    /// The kind and the fingerprint of the credential to which a bearer token or the cookie of a browser belongs.
    pub fn of_secret(kind: CredentialKind, secret: &str) -> Option<(CredentialKind, Fingerprint)> {
        let secret = match kind {
            CredentialKind::Token => secret.strip_prefix(TOKEN_PREFIX)?,
            _ => secret,
        };
        Some((kind, Fingerprint::of_der(secret.as_bytes())))
    }
}

/// The hash under which the tables store a secret.
pub(super) fn hash(secret: &Secret) -> Fingerprint {
    Fingerprint::of_der(secret.expose().as_bytes())
}
