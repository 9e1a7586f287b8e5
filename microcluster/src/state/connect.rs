//! Clients with which handlers and hooks call other members.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use http::StatusCode;
use microcluster_client::internal::PeerCall;
use microcluster_client::{Address, Client, Name};

use crate::error::Error;
use crate::node::Node;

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
    pub(crate) node: Arc<Node>,
}

/// A client for one member.
#[derive(Clone, Debug)]
#[non_exhaustive]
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

    /// Calls all other members concurrently, and returns the result of each, sorted by name. A member that exceeds
    /// `timeout` yields [`microcluster_client::Error::Timeout`].
    ///
    /// The requests are marked for the [`Notification`](crate::Notification) extractor. If a receiver fans the same
    /// request out again, its calls fail with 508.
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
    ///     for (name, response) in state.connect()?.fan_out(Duration::from_secs(2), ask).await {
    ///         println!("{name}: {response:?}");
    ///     }
    ///     Ok(())
    /// }
    /// ```
    ///
    /// The fifth nested fan-out gets 508 too. The daemon cannot see a loop through a task that runs outside of
    /// `Revocation::guard`.
    ///
    /// A call with an idempotency key gets 422 if the key has already run on another member, unless the call is
    /// forwarded to the leader or a target.
    #[doc(alias = "broadcast")]
    #[must_use = "each member's call can fail"]
    pub async fn fan_out<T, F, R>(
        &self,
        timeout: Duration,
        call: F,
    ) -> Vec<(Name, Result<T, microcluster_client::Error>)>
    where
        F: Fn(MemberClient) -> R,
        R: Future<Output = Result<T, microcluster_client::Error>>,
    {
        let calls: Vec<_> = self.cluster().into_iter().map(|member| self.notify(member, timeout, &call)).collect();
        join_all(calls).await
    }

    /// Like [`Connect::fan_out`], but calls one member after the other, and stops at the first failure. Use it for a
    /// rolling change, which must not break every member.
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use microcluster::axum::http::Method;
    /// use microcluster::{MemberClient, Result, State};
    ///
    /// async fn restart_peers(state: &State) -> Result<()> {
    ///     let restart = |peer: MemberClient| async move {
    ///         peer.client.query::<()>(Method::POST, "/1.0/restart", ()).await
    ///     };
    ///     state.connect()?.fan_out_in_order(Duration::from_mins(1), restart).await?;
    ///     Ok(())
    /// }
    /// ```
    ///
    /// # Errors
    /// The error of the member that has failed, with its name. Members with later names were not called.
    #[doc(alias = "rolling", alias = "sequential")]
    pub async fn fan_out_in_order<T, F, R>(&self, timeout: Duration, call: F) -> Result<Vec<(Name, T)>, Error>
    where
        F: Fn(MemberClient) -> R,
        R: Future<Output = Result<T, microcluster_client::Error>>,
    {
        let mut results = Vec::new();
        for member in self.cluster() {
            let (name, result) = self.notify(member, timeout, &call).await;
            let result = result.map_err(|error| Error::from(error).of(&format!("stopped at the member {name}")))?;
            results.push((name, result));
        }
        Ok(results)
    }

    fn client(&self, name: Name, address: Address) -> MemberClient {
        MemberClient { name, address, client: self.node.client(address).for_peer_call(PeerCall::Single) }
    }

    /// One call of a fan-out.
    fn notify<T, F, R>(
        &self,
        member: MemberClient,
        timeout: Duration,
        call: &F,
    ) -> impl Future<Output = (Name, Result<T, microcluster_client::Error>)> + use<T, F, R>
    where
        F: Fn(MemberClient) -> R,
        R: Future<Output = Result<T, microcluster_client::Error>>,
    {
        let client = member.client.notification().timeout(timeout).for_peer_call(PeerCall::FanOut);
        let (name, server) = (member.name.clone(), client.server().clone());
        let response = call(MemberClient { client, ..member });
        async move {
            let late = |_| Err(microcluster_client::Error::Timeout { server, after: timeout });
            let result = tokio::time::timeout(timeout, response).await.unwrap_or_else(late);
            // Handlers often ignore the results of a notification.
            if let Some(error) =
                result.as_ref().err().filter(|it| it.code() == Some(StatusCode::LOOP_DETECTED.as_u16()))
            {
                tracing::error!(member = %name, %error, "a fan-out failed");
            }
            (name, result)
        }
    }
}

impl std::fmt::Debug for Connect {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Connect").field("member", &self.node.name).finish_non_exhaustive()
    }
}
