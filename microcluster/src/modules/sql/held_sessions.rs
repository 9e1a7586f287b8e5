//! The SQL sessions that a member holds between two requests, because they have a transaction or changed pragmas.

use std::time::Duration;

use http::StatusCode;
use microcluster_db::internal::support::expiring_map::ExpiringMap;

use crate::api::auth::revocation::Revocation;
use crate::db::Session;
use crate::error::{Error, Result};
use crate::support::fair_share::{ClientKey, FairShare, Share};
use crate::tasks::Tasks;

const SESSIONS_MAX: usize = 256;
/// Long enough for a person at a prompt. A transaction with the write lock also has the write timeouts.
const IDLE_TIMEOUT: Duration = Duration::from_mins(10);

pub(crate) struct HeldSessions {
    slots: FairShare,
    held: ExpiringMap<Key, OpenSession>,
}

/// The owner and the ID of a session.
type Key = (ClientKey, String);

/// A session with its revocation signal and its slot. Dropping it rolls its transaction back.
pub(super) struct OpenSession {
    pub session: Session,
    /// The revocation signal of the request whose permissions the session has.
    pub revocation: Revocation,
    slot: Share,
}

impl Default for HeldSessions {
    fn default() -> Self {
        HeldSessions { slots: FairShare::new(SESSIONS_MAX), held: ExpiringMap::default() }
    }
}

impl HeldSessions {
    /// Takes a slot for a new session, because a request cannot be rejected after its statements have run.
    pub(super) fn admit(&self, owner: ClientKey, session: Session, revocation: Revocation) -> Result<OpenSession> {
        let message = "this member has too many open SQL sessions; close some, or use another member";
        let slot = self.slots.take(owner).ok_or_else(|| Error::new(StatusCode::TOO_MANY_REQUESTS, message))?;
        Ok(OpenSession { session, revocation, slot })
    }

    /// Keeps a session until its next request, its timeout, its revocation or the shutdown. Returns its new ID.
    pub(super) fn hold(&self, open: OpenSession, tasks: &Tasks) -> String {
        let id = format!("{:032x}", rand::random::<u128>());
        let (key, revocation, owner) = ((open.slot.client, id.clone()), open.revocation.clone(), tasks.clone());
        let expiry = async move {
            tokio::select! {
                () = tokio::time::sleep(IDLE_TIMEOUT) => {}
                () = revocation.revoked() => {}
                () = owner.stopping() => {}
            }
        };
        tasks.spawn("SQL session", self.held.hold(key, open, expiry));
        id
    }

    /// Removes a session, so that a repeated request cannot run outside the transaction that it was meant for.
    pub(super) fn take(&self, owner: ClientKey, id: &str) -> Result<OpenSession> {
        let message = "the SQL session has expired: it was idle for 10 minutes, its access was revoked, or its member \
                       restarted";
        self.held.take(&(owner, id.to_owned())).ok_or_else(|| Error::new(StatusCode::GONE, message))
    }
}
