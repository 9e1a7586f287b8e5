//! Sends a request to several members concurrently.

use std::collections::BTreeMap;
use std::time::Duration;

use microcluster_client::{Client, Empty, Error};

use crate::db::{AsInternal, Consistency, NodeId, ProbeError, Response, ResponseTimeout};
use crate::error::Chain;
use crate::membership::local::LocalMember;
use crate::membership::tables::members::{self, MemberRow};
use crate::tasks::join_all;

/// Calls each of these members and returns the responses that arrive.
pub async fn each<'a, T, F>(
    members: impl IntoIterator<Item = &'a MemberRow>,
    ask: impl Fn(&'a MemberRow) -> F,
) -> BTreeMap<NodeId, T>
where
    T: Send + 'static,
    F: Future<Output = Option<T>> + Send,
{
    let questions = members.into_iter().map(|row| {
        let response = ask(row);
        async move { Some((row.id, response.await?)) }
    });
    join_all(questions).await.into_iter().flatten().collect()
}

impl LocalMember {
    /// Notifies all other full members concurrently and waits for those that respond. An unresponsive
    /// member learns the same from the log later.
    pub async fn notify_others<F>(&self, what: &str, timeout: Duration, tell: impl Fn(Client) -> F)
    where
        F: Future<Output = Result<Empty, Error>> + Send,
    {
        let rows = self.system_db.read(Consistency::Local, members::all).await.unwrap_or_default();
        let others = rows.iter().filter(|row| row.id != self.id && row.role.is_full());
        let calls = others.map(|row| {
            let call = tell(self.peers.client(row.identity.address).timeout(timeout).notification());
            async move {
                let member = &row.identity.name;
                match self.while_responsive(row, ResponseTimeout::BEST_EFFORT, call).await {
                    Some(Ok(Empty {})) => {}
                    Some(Err(e)) => tracing::debug!(%member, error = %Chain(&e), "cannot notify a member of {what}"),
                    None => tracing::debug!(%member, "a member is unresponsive and was not notified of {what}"),
                }
            }
        });
        join_all(calls).await;
    }

    /// Extends a failure detection timeout by the extra response time that tests configure.
    pub fn lengthened(&self, ResponseTimeout { silence, least }: ResponseTimeout) -> ResponseTimeout {
        ResponseTimeout { silence: silence + self.extra_response_time, least: least + self.extra_response_time }
    }

    /// Probes a member, and waits until it responds or is considered unresponsive.
    pub async fn probe(&self, row: &MemberRow, time_limit: ResponseTimeout) -> Result<Response, ProbeError> {
        self.system_db.internal().probe(row.id, &row.identity.address.to_string(), time_limit).await
    }

    /// Whether a member responds to a new probe.
    pub async fn responds(&self, row: &MemberRow) -> bool {
        self.probe(row, self.lengthened(ResponseTimeout::LIVENESS)).await.is_ok()
    }

    /// Runs `work`, which needs another member. Returns `None` as soon as that member stops responding.
    pub async fn while_responsive<T>(
        &self,
        row: &MemberRow,
        time_limit: ResponseTimeout,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        let address = row.identity.address.to_string();
        tokio::select! {
            biased;
            done = work => Some(done),
            () = self.system_db.internal().gone(row.id, &address, self.lengthened(time_limit)) => None,
        }
    }
}
