//! Stops peer calls that cause each other without end. Each call carries a hash of itself and of the calls before it.

use std::hash::{DefaultHasher, Hash, Hasher};

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, StatusCode};

use super::Client;
use crate::Error;
use crate::call_scope::CallScope;
use crate::key_headers::LOCK_GROUP;

/// These two limits stop a loop whose requests differ each time.
const FAN_OUTS_MAX: usize = 4;
const CALLS_MAX: usize = 256;
/// Precedes the hash of a fan-out.
const FAN_OUT: &str = "*";

/// How an application calls other members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerCall {
    /// One member gets the request.
    Single,
    /// All other members get it.
    FanOut,
}

impl PeerCall {
    /// The kind of the call that has sent a request with these headers. `None` for a client's request.
    #[must_use]
    pub fn of(headers: &HeaderMap) -> Option<PeerCall> {
        let link = headers.get(CallScope::CHAIN)?.to_str().ok()?.split_terminator(',').next_back()?;
        Some(if link.starts_with(FAN_OUT) { PeerCall::FanOut } else { PeerCall::Single })
    }
}

impl Client {
    /// Marks the client of an application's peer calls.
    #[doc(hidden)]
    #[must_use]
    pub fn for_peer_call(self, kind: PeerCall) -> Client {
        Client { peer_call: Some(kind), ..self }
    }

    /// Adds the chain to a peer call. Fails if the same call has caused it.
    pub(super) fn extend_chain(&self, request: &mut Request<Bytes>) -> Result<(), Error> {
        let Some(kind) = self.peer_call else { return Ok(()) };
        // A handler may pass on the headers of its own request.
        request.headers_mut().remove(CallScope::CHAIN);
        request.headers_mut().remove(LOCK_GROUP);
        let (method, path, is_fan_out) = (request.method(), request.uri().path(), kind == PeerCall::FanOut);
        let mut hasher = DefaultHasher::new();
        (method, path, request.uri().query(), request.body(), (!is_fan_out).then(|| self.server())).hash(&mut hasher);
        request.headers().iter().for_each(|header| header.hash(&mut hasher));
        let link = format!("{}{:x},", if is_fan_out { FAN_OUT } else { "" }, hasher.finish());

        let scope = CallScope::current();
        let earlier = scope.as_ref().and_then(|scope| scope.chain.as_ref()?.to_str().ok()).unwrap_or_default();
        let chain = format!("{earlier}{link}");
        if earlier.contains(&link)
            || chain.matches(FAN_OUT).count() > FAN_OUTS_MAX
            || chain.matches(',').count() > CALLS_MAX
        {
            let message = format!(
                "the peer call {method} {path} was not sent, because the members call each other in a loop; give the \
                 handler the `Notification` extractor, and fan out only if it is false"
            );
            return Err(Error::status(StatusCode::LOOP_DETECTED.as_u16(), message));
        }
        let chain = HeaderValue::try_from(chain).map_err(|e| Error::Request { path: path.into(), source: e.into() })?;
        request.headers_mut().insert(CallScope::CHAIN, chain);
        if let Some(scope) = scope {
            scope.share_locks(request.headers_mut());
        }
        Ok(())
    }
}
