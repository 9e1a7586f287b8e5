//! Handles a request that runs although this member is not certain of its caller.
//!
//! Certainty about a client that the replica does not know takes a quorum read. An open route and an application's
//! check must work without one, so that read waits until something depends on it. It never changes the caller: if the
//! client turns out to be a member or a user, the request fails with 503, and its repetition is recognised.

use std::sync::Arc;

use http::StatusCode;
use microcluster_client::{CredentialKind, Fingerprint};

use super::member_authentication::CLIENT_TIMEOUT;
use crate::api::caller::Caller;
use crate::api::context::RequestContext;
use crate::error::Error;
use crate::membership::trust_store::TrustedAs;
use crate::node::Node;
use crate::users::Credential;

/// Why a caller that is anonymous or a bare certificate may be someone else.
#[derive(Clone)]
pub(crate) enum Doubt {
    /// The replica does not know the certificate, but may be stale.
    Certificate,
    /// The same, but the application's check has accepted the client as it is. Only a rejection needs certainty.
    AcceptedCertificate,
    /// This member could not evaluate the credential, for this reason.
    Unknown(Arc<str>),
}

impl RequestContext {
    /// Fails unless [`RequestContext::caller`] may be shown to a handler, another member or a request's record.
    pub(crate) async fn confirm_caller(&self) -> Result<(), Error> {
        match &self.doubt {
            None | Some(Doubt::AcceptedCertificate) => Ok(()),
            Some(Doubt::Certificate) => Box::pin(self.confirm_certificate()).await,
            Some(Doubt::Unknown(reason)) => Err(Error::unavailable(&**reason).retry_after(1)),
        }
    }

    /// Called before a 401 or 403, which clients treat as final. Fails if that may be due to stale state.
    pub(in crate::api) async fn confirm_rejection(&self) -> Result<(), Error> {
        match self.doubt {
            Some(Doubt::AcceptedCertificate) => self.confirm_certificate().await,
            _ => self.confirm_caller().await,
        }
    }

    /// Called before a user is rejected for its groups, because this member may have missed a change of them.
    pub(in crate::api) async fn confirm_groups(&self) -> Result<(), Error> {
        let stored = self.user.as_ref().filter(|it| Credential::is_stored(&it.user, it.fingerprint));
        let Some(credential) = stored else { return Ok(()) };
        let node = self.state.joined_node()?;
        if node.users.is_current(credential).await? {
            return Ok(());
        }
        node.users.refresh().await?;
        Err(outdated())
    }

    async fn confirm_certificate(&self) -> Result<(), Error> {
        let Caller::Certificate(certificate) = self.connected() else { return Ok(()) };
        if is_known(&*self.state.joined_node()?, certificate).await? { Err(outdated()) } else { Ok(()) }
    }
}

/// Whether clients treat this status as a final verdict on their credential.
pub(in crate::api) fn is_rejection(status: StatusCode) -> bool {
    matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN)
}

/// Whether the certificate is a member's or a user's in the newest state of the cluster.
async fn is_known(node: &Node, certificate: Fingerprint) -> Result<bool, Error> {
    node.trust_refresher.confirm(&certificate, CLIENT_TIMEOUT).await?;
    Ok(node.trust.trusted_as(&certificate) == Some(TrustedAs::Member)
        || node.users.find_stored(CredentialKind::Certificate, certificate).await?.is_some())
}

fn outdated() -> Error {
    Error::unavailable("this member has only just learned of a change to the client's access; try again").retry_after(1)
}
