//! Divides periodic work among the members. No member coordinates the others, and only a member's arrival or departure
//! is written to the log.
//!
//! - While the list of members changes, a target can briefly have two owners or none. If results must not repeat, give
//!   them a unique key, such as the target and the start of its interval.
//! - All members must compute the same hash, also during an upgrade, so do not use Rust's `DefaultHasher`.
//! - The heartbeat is a separate job, so that a slow probe does not make its member absent.

use std::time::Duration;

use microcluster::db::Consistency;
use microcluster::{Builder, Error, Result, State};
use ring::digest::{SHA256, digest};

fn own_name(state: &State) -> Result<String> {
    Ok(state.name().ok_or_else(|| Error::unavailable("this daemon is not a member"))?.to_string())
}

async fn heartbeat(state: State) -> Result<()> {
    state.presence("probers").beat(&own_name(&state)?, Duration::from_secs(3)).await
}

/// Rendezvous hashing: only the targets of a member that comes or goes change their owner.
fn owner<'a>(members: &'a [String], target: &str) -> Option<&'a String> {
    members.iter().max_by_key(|member| digest(&SHA256, format!("{member} {target}").as_bytes()).as_ref().to_vec())
}

async fn probe_own<F: Future<Output = ()>>(state: State, probe: impl Fn(String) -> F) -> Result<()> {
    let (database, name) = (state.database()?, own_name(&state)?);
    loop {
        // Without a quorum, the list of members is stale, and others take this member's targets.
        if database.status().has_quorum {
            let members = state.presence("probers").list().await?;
            let targets: Vec<String> = database.query_as(Consistency::Local, "SELECT url FROM targets", ()).await?;
            let own = targets.into_iter().filter(|target| owner(&members, target) == Some(&name));
            futures_util::future::join_all(own.map(&probe)).await;
        }
        tokio::select! {
            () = tokio::time::sleep(Duration::from_secs(1)) => {}
            () = state.cancelled() => return Ok(()),
        }
    }
}

/// `probe` checks one target, with a timeout.
pub fn application<F>(builder: Builder, probe: impl Fn(String) -> F + Clone + Send + Sync + 'static) -> Builder
where
    F: Future<Output = ()> + Send + 'static,
{
    builder
        .schema(["CREATE TABLE targets (url TEXT PRIMARY KEY) STRICT"])
        .presence("probers")
        .member_job("heartbeat", [""; 0], Duration::from_secs(1), heartbeat)
        .member_task("probes", move |state| probe_own(state, probe.clone()))
}
