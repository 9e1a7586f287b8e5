//! Rejects joining daemons that run the Go implementation. They send the same request, but their log and database
//! formats differ.

use http::HeaderMap;
use http::header::USER_AGENT;
use microcluster_client::Secret;

use crate::db::Consistency;
use crate::error::Error;
use crate::membership::tables::tokens;
use crate::state::State;

/// The prefix of the user agent of Go's HTTP client.
const GO_AGENT: &[u8] = b"Go-http-client/";

/// Rejects a Go joiner that has a valid token. One without a valid token is left to the later token check, so that it
/// learns nothing about the cluster.
pub(crate) async fn reject(state: &State, headers: &HeaderMap, secret: &Secret) -> Result<(), Error> {
    if !headers.get(USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(GO_AGENT)) {
        return Ok(());
    }
    let tokens = state.node()?.system_db.read(Consistency::Linearizable, tokens::all).await?;
    if tokens::find(&tokens, secret).is_none() {
        return Ok(());
    }
    Err(Error::conflict(
        "the joining daemon is a different implementation, with incompatible log and database formats; install the \
         binary that the members run on that machine, then join",
    ))
}
