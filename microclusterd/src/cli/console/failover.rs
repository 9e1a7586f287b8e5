//! Selects the member that the console queries, and fails over to another one when it stops responding.
//!
//! The console also fails over if the member loses the quorum or waits for an upgrade. A console that authenticates
//! with a member's key loses its access when that member is removed. After a revocation, it discards all data of the
//! cluster.

use std::time::Duration;

use microcluster_client::{Client, DaemonStatus, Error, Member, NOT_INITIALIZED, Name, Server};
use parking_lot::Mutex;
use serde::Serialize;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::credential::Credential;
use crate::cli::kubernetes::kubeconfig::reachable_address;

/// The name of the API server among the additional servers.
const API_SERVER: &str = "apiserver";
/// Timeout of a status request to a member.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Contact {
    /// The client that all other commands use.
    first: Client,
    /// The member that responded to `first` at the start.
    first_member: Name,
    current: watch::Sender<Client>,
    /// The members at the last look.
    members: Mutex<Vec<Member>>,
    credential: Credential,
}

/// The cluster, as one member sees it.
pub(super) struct ClusterView {
    pub report: DaemonStatus,
    pub members: Vec<Member>,
}

/// Why no member has described the cluster.
pub(super) struct Failure {
    pub error: Box<Error>,
    pub exclusion: Option<Exclusion>,
}

/// Why the console has lost its access to the cluster.
#[derive(Clone, Serialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub(super) enum Exclusion {
    /// The cluster rejects the user.
    Revoked,
    /// The member on which the console runs has left the cluster, in which `others` remained.
    Removed { member: Name, others: Vec<Name> },
}

/// What a member can do for the console, the least first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Ability {
    Responsive,
    /// The member starts, or waits for the upgrade of other members.
    HasQuorum,
    Serves,
}

impl Contact {
    pub fn new(first: Client, first_member: Name, credential: Credential) -> Contact {
        let current = watch::Sender::new(first.clone());
        Contact { current, first, first_member, members: Mutex::default(), credential }
    }

    /// A client of the member that has responded last.
    pub fn client(&self) -> Client {
        self.current.borrow().clone()
    }

    /// The same, for callers that keep a connection, and have to move it to another member.
    pub fn clients(&self) -> watch::Receiver<Client> {
        self.current.subscribe()
    }

    /// Asks the present member. If it does not serve, continues with a member that does better.
    pub async fn look(&self) -> Result<ClusterView, Failure> {
        let mut view =
            ClusterView::of(&self.client()).await.map_err(|error| Failure { error: Box::new(error), exclusion: None });
        let ability = view.as_ref().ok().map(ClusterView::ability);
        if ability != Some(Ability::Serves) {
            match self.best_member().await {
                Ok((client, other)) if Some(other.ability()) > ability => {
                    self.current.send_replace(client);
                    view = Ok(other);
                }
                Ok(_) => {}
                Err(exclusion) => view = view.map_err(|failure| Failure { exclusion, ..failure }),
            }
        }
        if let Ok(view) = &view {
            self.members.lock().clone_from(&view.members);
        }
        view
    }

    /// Whether the console acts for the user of `--remote`.
    pub fn is_remote(&self) -> bool {
        matches!(self.credential, Credential::Remote { .. })
    }

    /// The member with whose key the console authenticates.
    pub fn key_owner(&self) -> Option<&Name> {
        matches!(self.credential, Credential::Member(_)).then_some(&self.first_member)
    }

    /// A client of the current member's API server. `None` if it has none.
    pub async fn api_server(&self) -> anyhow::Result<Option<Client>> {
        let client = self.client().timeout(RESPONSE_TIMEOUT);
        let (servers, member) = tokio::try_join!(client.daemon_servers(), client.status())?;
        let listens = servers.into_iter().find(|(name, _)| name.as_str() == API_SERVER);
        let Some(((_, server), member)) = listens.zip(member.address) else { return Ok(None) };
        let address = reachable_address(server.address, member).into();
        Ok(Some(self.credential.server_client(address, &client).await?.timeout(RESPONSE_TIMEOUT)))
    }

    /// Keeps the credential valid; never returns.
    pub async fn renew_before_expiry(&self) {
        self.credential.renew(|| self.renewed_client()).await;
    }

    /// Leaves nothing of the console in the cluster.
    pub async fn close(&self) -> anyhow::Result<()> {
        self.credential.give_up(&self.client().timeout(RESPONSE_TIMEOUT)).await
    }

    /// The first member to respond that serves, or else the best one that responds. Without one, the error is what
    /// their rejections mean.
    async fn best_member(&self) -> Result<(Client, ClusterView), Option<Exclusion>> {
        let others: Vec<_> = self.members.lock().iter().flat_map(|member| self.credential.client(member)).collect();
        let mut looks = JoinSet::new();
        for client in others.into_iter().chain([self.first.clone()]) {
            looks.spawn(async move { (ClusterView::of(&client).await, client) });
        }
        let (mut responses, mut exclusion) = (Vec::new(), None);
        while let Some(look) = looks.join_next().await {
            match look {
                Ok((Ok(view), client)) if view.ability() == Ability::Serves => return Ok((client, view)),
                Ok((Ok(view), client)) => responses.push((client, view)),
                Ok((Err(error), client)) => exclusion = exclusion.or_else(|| self.exclusion(&client, &error)),
                Err(_) => {}
            }
        }
        responses.into_iter().max_by_key(|(_, view)| view.ability()).ok_or(exclusion)
    }

    /// The loss of access that an error of this client shows, if any.
    fn exclusion(&self, client: &Client, error: &Error) -> Option<Exclusion> {
        let is_denied = matches!(error.code(), Some(401 | 403));
        let has_left = matches!(client.server(), Server::Unix(_))
            && matches!(error, Error::Status { message, .. } if message == NOT_INITIALIZED);
        if has_left || (is_denied && self.key_owner().is_some()) {
            let mut others: Vec<Name> = self.members.lock().iter().map(|member| member.name.clone()).collect();
            others.retain(|name| *name != self.first_member);
            return Some(Exclusion::Removed { member: self.first_member.clone(), others });
        }
        is_denied.then_some(Exclusion::Revoked)
    }

    /// A client of the present member with the newest token, from now on for all requests.
    fn renewed_client(&self) -> Client {
        let server = self.client().server().clone();
        let member = self.members.lock().iter().find(|member| Server::Tls(member.address) == server).cloned();
        if let Some(client) = member.and_then(|member| self.credential.client(&member).ok()) {
            self.current.send_replace(client);
        }
        self.client()
    }
}

impl ClusterView {
    async fn of(client: &Client) -> Result<ClusterView, Error> {
        let client = client.timeout(RESPONSE_TIMEOUT);
        let (report, members) = tokio::try_join!(client.daemon_status(), client.cluster_members())?;
        Ok(ClusterView { report, members })
    }

    fn ability(&self) -> Ability {
        match (self.report.quorum, self.report.ready) {
            (false, _) => Ability::Responsive,
            (true, false) => Ability::HasQuorum,
            (true, true) => Ability::Serves,
        }
    }
}
