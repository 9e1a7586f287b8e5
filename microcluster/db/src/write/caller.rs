//! The caller of a write: its permissions, its deadlines, and how operators recognise it.

use std::fmt::Display;
use std::sync::Arc;

use super::fencing::Fence;
use super::order::WriteOrder;
use crate::entry::{Body, Claimant, Error, Permissions, Scope, Terms};
use crate::state::activity::tagged;
use crate::support::client_key::ClientKey;
use crate::timeouts::{UNCONTENDED_MAX, WriteTimeouts};

tokio::task_local! {
    static CLIENT: Arc<dyn Display + Send + Sync>;
    static PERIODIC: ();
}

/// What a database handle adds to each of its writes.
#[derive(Clone)]
pub(crate) struct Caller {
    pub scope: Scope,
    /// Set for a restricted client.
    pub permissions: Option<Arc<Permissions>>,
    /// The condition on all writes.
    pub fence: Option<Fence>,
    pub timeouts: WriteTimeouts,
    /// Set for a session.
    pub order: Option<WriteOrder>,
}

impl Caller {
    /// The body with the fence's condition.
    pub fn guard(&self, body: Body) -> Body {
        match &self.fence {
            Some(fence) => fence.guard(body),
            None => body,
        }
    }

    /// The error of a guarded request, as the caller sees it.
    pub fn explain(&self, error: Error) -> Error {
        match &self.fence {
            Some(fence) => fence.refused(error),
            None => error,
        }
    }

    pub fn client(&self) -> String {
        match (client(), self.tag()) {
            (client, Some(tag)) => tagged(&client, tag),
            (client, None) if client.is_empty() && self.scope == Scope::Core => "the cluster".to_owned(),
            (client, None) => client,
        }
    }

    /// The client whose share of the budgets the current task uses. The cluster's own writes may use all of them.
    pub fn account(&self) -> Option<ClientKey> {
        ClientKey::current().filter(|_| self.scope == Scope::User)
    }

    pub fn claimant(&self) -> Claimant {
        match self.scope {
            _ if PERIODIC.try_with(|()| ()).is_ok() => Claimant::Periodic,
            Scope::Core => Claimant::Cluster,
            Scope::User => Claimant::Client(ClientKey::current().unwrap_or(ClientKey::APPLICATION)),
        }
    }

    pub fn terms(&self) -> Terms {
        let WriteTimeouts { execution, queue, .. } = self.timeouts;
        let claimant = self.claimant();
        let queue = if claimant == Claimant::Periodic { queue + UNCONTENDED_MAX } else { queue };
        Terms { client: self.client(), execution, queue, claimant }
    }
}

/// Runs `work`, whose writes are housekeeping: they wait for an open transaction without starting its timeouts.
pub fn periodic<F: Future>(work: F) -> impl Future<Output = F::Output> {
    PERIODIC.scope((), work)
}

/// Runs `work`, whose statements are listed under this description of a request or a task.
pub fn with_client<F: Future>(client: Arc<dyn Display + Send + Sync>, work: F) -> impl Future<Output = F::Output> {
    CLIENT.scope(client, work)
}

/// The description from [`with_client`], or an empty string.
pub(crate) fn client() -> String {
    CLIENT.try_with(ToString::to_string).unwrap_or_default()
}
