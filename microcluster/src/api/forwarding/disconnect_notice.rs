//! Tells the member that runs a forwarded handler that the client has disconnected, or that the application's
//! `authenticate`, which only the forwarding member runs, no longer accepts it.
//!
//! The forwarding member cannot simply drop its request, because one that has not started yet would then never run. So
//! the request carries a random ID, and a second call names that ID.

use std::collections::HashMap;
use std::convert::Infallible;
use std::time::Duration;

use futures_util::future::BoxFuture;
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use microcluster_client::Address;
use microcluster_client::internal::CallScope;
use parking_lot::Mutex;
use serde::de::IgnoredAny;

use crate::api::auth::revocation::Revocation;
use crate::api::caller::PASSED_ON;
use crate::api::disconnect::Disconnect;
use crate::api::streams::websocket_close::End;
use crate::node::Node;

const HEADER: HeaderName = HeaderName::from_static("microcluster-waiting-client");
/// Replaces the ID if the client has disconnected before the request is sent.
const GONE: HeaderValue = HeaderValue::from_static("gone");
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(10);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(2);

/// The client of a request that this member forwards.
pub(super) struct DisconnectNotice {
    id: u64,
    disconnect: Disconnect,
    /// Set for a user of the application.
    revocation: Option<Revocation>,
}

impl DisconnectNotice {
    pub fn new(disconnect: Disconnect, revocation: Option<Revocation>) -> DisconnectNotice {
        DisconnectNotice { id: rand::random(), disconnect, revocation }
    }

    pub fn write(notice: Option<&DisconnectNotice>, headers: &mut HeaderMap) {
        headers.remove(HEADER);
        if let Some(DisconnectNotice { id, disconnect, revocation }) = notice {
            // A revocation needs the ID, so the disconnect then gets a notice too.
            let is_gone = disconnect.is_disconnected() && revocation.is_none();
            headers.insert(HEADER, if is_gone { GONE } else { HeaderValue::from(*id) });
        }
    }

    /// Waits for the disconnect and the revocation, and reports each. The caller drops this when the response arrives.
    pub async fn send_when_due(&self, node: &Node, member: Address) -> Infallible {
        let disconnect = async {
            self.disconnect.disconnected().await;
            self.report(node, member, "").await;
        };
        let revocation = async {
            // The other member notices all other causes itself.
            if let Some(revocation) = &self.revocation
                && Box::pin(revocation.ended()).await == End::Forbidden
            {
                self.report(node, member, "?revoked=1").await;
            }
        };
        tokio::join!(disconnect, revocation);
        std::future::pending().await
    }

    fn report<'a>(&'a self, node: &'a Node, member: Address, query: &'a str) -> BoxFuture<'a, ()> {
        let report = async move {
            let (client, mut pause) = (node.client(member).timeout(CALL_TIMEOUT), RETRY_PAUSE_MIN);
            let path = format!("/core/internal/disconnects/{}{query}", self.id);
            // The notice gets a 404 if it overtakes its request.
            while client.query::<IgnoredAny>(Method::POST, &path, ()).await.is_err() {
                tokio::time::sleep(pause).await;
                pause = RETRY_PAUSE_MAX.min(pause * 2);
            }
        };
        // The notice is no effect of the request.
        Box::pin(CallScope::enter(None, report))
    }
}

/// The clients of the forwarded requests that this member runs.
#[derive(Default)]
pub(crate) struct ForwardedClients(Mutex<HashMap<u64, (Disconnect, Option<Revocation>)>>);

/// Removes a client from the list when it is dropped.
pub(in crate::api) struct ListedClient<'a> {
    clients: &'a ForwardedClients,
    id: u64,
}

impl ForwardedClients {
    /// Lists the client of a forwarded request, so that a notice can find its signal.
    pub(in crate::api) fn add(
        &self,
        headers: &HeaderMap,
        disconnect: &Disconnect,
        revocation: Option<&Revocation>,
    ) -> Option<ListedClient<'_>> {
        // The access checks remove `PASSED_ON` unless a member has sent it.
        let value = headers.get(HEADER).filter(|_| headers.contains_key(PASSED_ON))?;
        if *value == GONE {
            disconnect.signal();
        }
        let id = value.to_str().ok()?.parse().ok()?;
        self.0.lock().insert(id, (disconnect.clone(), revocation.cloned()));
        Some(ListedClient { clients: self, id })
    }

    /// Signals a client's disconnect or revocation. False if its request is not running.
    pub(crate) fn signal(&self, id: u64, is_revoked: bool) -> bool {
        let Some((disconnect, revocation)) = self.0.lock().get(&id).cloned() else { return false };
        match revocation.filter(|_| is_revoked) {
            Some(revocation) => revocation.withdraw(),
            None => disconnect.signal(),
        }
        true
    }
}

impl Drop for ListedClient<'_> {
    fn drop(&mut self) {
        self.clients.0.lock().remove(&self.id);
    }
}
