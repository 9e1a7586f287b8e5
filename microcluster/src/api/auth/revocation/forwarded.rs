//! Names the credential behind a forwarded request, so that the member which handles it authenticates it again.

use std::sync::Arc;

use http::{HeaderMap, HeaderName, HeaderValue};
use microcluster_client::{CredentialKind, Fingerprint};

use super::rejection;
use crate::api::caller::{Caller, PASSED_ON};
use crate::api::context::RequestContext;
use crate::api::streams::websocket_close::End;
use crate::error::Error;
use crate::users::Credential;

const HEADER: HeaderName = HeaderName::from_static("microcluster-credential");
/// The expiry that is sent for a member's certificate: the end of the year 9999.
const NEVER: i64 = 253_402_300_799;
const KINDS: [CredentialKind; 3] = [CredentialKind::Token, CredentialKind::Certificate, CredentialKind::Session];

/// A user's credential or a member's certificate.
#[derive(Clone, Copy)]
pub(in crate::api) struct ForwardedCredential {
    pub fingerprint: Fingerprint,
    /// In Unix seconds.
    pub expires_at: i64,
}

impl ForwardedCredential {
    /// The credential of the client that has sent the request to this member.
    pub fn of(context: &RequestContext) -> Option<ForwardedCredential> {
        let (fingerprint, expires_at) = match (&context.user, context.connected()) {
            (Some(user), _) => (user.fingerprint, user.expires_at.unix_seconds()),
            (None, Caller::Member(_)) => (context.connection.certificate?, NEVER),
            (None, _) => return None,
        };
        Some(ForwardedCredential { fingerprint, expires_at })
    }

    pub fn write(credential: Option<ForwardedCredential>, headers: &mut HeaderMap) {
        headers.remove(HEADER);
        let text = credential.map(|known| format!("{} {}", known.fingerprint, known.expires_at));
        if let Some(Ok(value)) = text.map(HeaderValue::try_from) {
            headers.insert(HEADER, value);
        }
    }

    pub(super) fn read(headers: &HeaderMap) -> Option<ForwardedCredential> {
        // The access checks remove `PASSED_ON` unless a member has sent it.
        let value = headers.get(HEADER).filter(|_| headers.contains_key(PASSED_ON))?;
        let (fingerprint, expiry) = value.to_str().ok()?.split_once(' ')?;
        Some(ForwardedCredential { fingerprint: fingerprint.parse().ok()?, expires_at: expiry.parse().ok()? })
    }

    /// Finds the credential of a forwarded user, whom a stale member may have admitted. `None` for a credential of an
    /// issuer or of the application, which is not stored.
    pub async fn authenticate(context: &RequestContext, headers: &HeaderMap) -> Result<Option<Arc<Credential>>, Error> {
        let (Some(Caller::User(user)), Some(Self { fingerprint, .. })) = (&context.caller, Self::read(headers)) else {
            return Ok(None);
        };
        if !Credential::is_stored(user, fingerprint) {
            return Ok(None);
        }
        let node = context.state.joined_node()?;
        let is_of_user = |credential: &Arc<Credential>| credential.user == *user;
        let cached = KINDS.into_iter().find_map(|kind| node.users.cache.find(kind, &fingerprint, node.now()));
        if let Some(credential) = cached.filter(is_of_user) {
            return Ok(Some(credential));
        }
        for is_current in [false, true] {
            if is_current {
                node.users.catch_up().await?;
            }
            for kind in KINDS {
                match node.users.find_stored(kind, fingerprint).await? {
                    Some(credential) if is_of_user(&credential) => return Ok(Some(credential)),
                    // The cache may have the certificate's previous user.
                    Some(_) if is_current => {
                        node.users.refresh().await?;
                        let credential = node.users.cache.find(kind, &fingerprint, node.now()).filter(is_of_user);
                        // Otherwise the sender's cache has it, and the client's next attempt is recognised.
                        return credential.map(Some).ok_or_else(|| rejection(End::Unconfirmed));
                    }
                    _ => {}
                }
            }
        }
        Err(rejection(End::Revoked))
    }
}
