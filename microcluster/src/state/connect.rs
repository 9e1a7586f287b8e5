//! Clients with which handlers and hooks call other members.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use microcluster_client::{Address, Client, Name};

use crate::cluster::Node;
use crate::error::Error;

/// Provides clients for the cluster members, with pooled mutual TLS (mTLS) connections. Returned by
/// [`crate::State::connect`].
///
/// ```
/// use microcluster::axum::http::Method;
/// use microcluster::{Result, State};
///
/// async fn ask(state: &State) -> Result<u64> {
///     let leader = state.connect()?.leader()?;
///     let uptime: u64 = leader.client.query(Method::GET, "/1.0/uptime", ()).await?;
///     println!("{} has run for {uptime} s", leader.name);
///     Ok(uptime)
/// }
/// ```
#[derive(Clone)]
pub struct Connect {
    pub(super) node: Arc<Node>,
}

/// A client for one member.
#[derive(Clone, Debug)]
pub struct MemberClient {
    /// The name of the member.
    pub name: Name,
    /// The cluster address of the member.
    pub address: Address,
    /// The client.
    pub client: Client,
}

impl Connect {
    /// Returns a client for the leader, which may be this member.
    ///
    /// # Errors
    /// 503 while no leader is known.
    pub fn leader(&self) -> Result<MemberClient, Error> {
        let status = self.node.system_db.status();
        let peer = status.leader_peer().and_then(|peer| Some((peer.name.parse().ok()?, peer.address.parse().ok()?)));
        let no_leader = || Error::unavailable("the cluster has no leader at the moment").retry_after(1);
        let (name, address) = peer.ok_or_else(no_leader)?;
        Ok(self.client(name, address))
    }

    /// Returns a client for the member with this name or address, which may be this member.
    ///
    /// # Errors
    /// 404 if there is no such member.
    pub fn member(&self, name_or_address: &str) -> Result<MemberClient, Error> {
        let trusted = self.node.trust.current();
        let address = name_or_address.parse::<Address>().ok();
        let mut members = trusted.iter();
        let named = members.find(|member| member.name.as_str() == name_or_address || Some(member.address) == address);
        let unknown = || Error::not_found(format!("there is no member {name_or_address:?} in the cluster"));
        named.map(|member| self.client(member.name.clone(), member.address)).ok_or_else(unknown)
    }

    /// Returns clients for all other members, sorted by name.
    #[must_use]
    pub fn cluster(&self) -> Vec<MemberClient> {
        let trusted = self.node.trust.current();
        let others = trusted.iter().filter(|member| member.name != self.node.name);
        let mut others: Vec<_> = others.map(|member| self.client(member.name.clone(), member.address)).collect();
        others.sort_by(|one, other| one.name.cmp(&other.name));
        others
    }

    /// Returns a client for a randomly chosen other member, for work that any of them can do.
    ///
    /// # Errors
    /// 503 while there is no other member.
    pub fn random_member(&self) -> Result<MemberClient, Error> {
        let mut others = self.cluster();
        if others.is_empty() {
            return Err(Error::unavailable("the cluster has no other member"));
        }
        Ok(others.swap_remove(rand::random_range(0..others.len())))
    }

    /// Sends a request to all other members and returns their responses by name. The requests are marked as
    /// notifications ([`crate::Notification`]), so that a receiver does not fan out again.
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use microcluster::axum::http::Method;
    /// use microcluster::{Result, State};
    ///
    /// async fn uptimes(state: &State) -> Result<()> {
    ///     let ask = |member: microcluster::MemberClient| async move {
    ///         member.client.query::<u64>(Method::GET, "/1.0/uptime", ()).await
    ///     };
    ///     for (name, response) in state.connect()?.query_all(true, Duration::from_secs(2), ask).await {
    ///         println!("{name}: {response:?}");
    ///     }
    ///     Ok(())
    /// }
    /// ```
    ///
    /// The requests run concurrently if `concurrent` is set, otherwise sequentially. `timeout` applies to each member;
    /// a member that exceeds it yields [`microcluster_client::Error::Timeout`].
    pub async fn query_all<T, F, R>(
        &self,
        concurrent: bool,
        timeout: Duration,
        query: F,
    ) -> Vec<(Name, Result<T, microcluster_client::Error>)>
    where
        F: Fn(MemberClient) -> R,
        R: Future<Output = Result<T, microcluster_client::Error>>,
    {
        let calls = self.cluster().into_iter().map(|member| {
            let client = member.client.notification().timeout(timeout);
            let (name, server) = (member.name.clone(), client.server().clone());
            let response = query(MemberClient { client, ..member });
            async move {
                let late = |_| microcluster_client::Error::Timeout { server, after: timeout };
                (name, tokio::time::timeout(timeout, response).await.map_err(late).and_then(|response| response))
            }
        });
        if concurrent {
            return join_all(calls).await;
        }
        let mut responses = Vec::new();
        for calls in calls {
            responses.push(calls.await);
        }
        responses
    }

    fn client(&self, name: Name, address: Address) -> MemberClient {
        MemberClient { name, address, client: self.node.client(address) }
    }
}

impl std::fmt::Debug for Connect {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Connect").field("member", &self.node.name).finish_non_exhaustive()
    }
}
