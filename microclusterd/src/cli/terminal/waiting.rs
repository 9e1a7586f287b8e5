//! Tells the user of a terminal what a silent command is waiting for.

use std::cell::LazyCell;
use std::convert::Infallible;
use std::io::{self, IsTerminal};
use std::time::{Duration, Instant};

use microcluster_client::{Client, Error, StatementKind};

use super::output::activity;

/// How long a command can be silent before it explains why.
const QUIET_TIME: Duration = Duration::from_secs(2);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The subject for a command that only sends requests.
pub(crate) const CLUSTER: &str = "the cluster";

/// Runs `work`. While it is silent, prints "Waiting for `subject`", with any obstacle that the daemon reports.
/// `client` is called only after a wait, because a remote's client may have to renew its token.
pub(crate) async fn announced<T>(
    client: impl FnOnce() -> Option<Client>,
    subject: &str,
    work: impl Future<Output = T>,
) -> T {
    tokio::select! {
        biased;
        done = work => done,
        never = Box::pin(announce(client, subject)), if io::stderr().is_terminal() => match never {},
    }
}

async fn announce(client: impl FnOnce() -> Option<Client>, subject: &str) -> Infallible {
    let client = LazyCell::new(client);
    let (started_at, mut shown) = (Instant::now(), String::new());
    loop {
        tokio::time::sleep(QUIET_TIME).await;
        if !activity::is_quiet_for(QUIET_TIME) {
            continue;
        }
        let probe = client.as_ref().map(|client| client.timeout(PROBE_TIMEOUT));
        let obstacle = match probe {
            Some(client) => obstacle(&client, started_at).await,
            None => None,
        };
        let line = format!("Waiting for {subject}{} …", obstacle.map(|text| format!(": {text}")).unwrap_or_default());
        if line != shown && activity::is_quiet_for(QUIET_TIME) {
            activity::interject(&line);
            shown = line;
        }
    }
}

async fn obstacle(client: &Client, started_at: Instant) -> Option<String> {
    match client.daemon_status().await {
        Ok(status) if !status.quorum => Some(format!("{} has no quorum", status.name)),
        Ok(_) => {
            let running = client.running_statements().await.ok()?;
            // A write that started after this command may be its own.
            let holder = running.iter().find(|statement| {
                matches!(statement.kind, StatementKind::Write | StatementKind::Transaction)
                    && Duration::from_millis(statement.elapsed_ms) > started_at.elapsed()
            })?;
            Some(format!("the transaction {} holds the write lock (see `microctl sql --running`)", holder.id))
        }
        Err(Error::Timeout { server, .. }) => Some(format!("{server} is not responding")),
        Err(Error::Unreachable { server, .. }) => Some(format!("cannot connect to {server}")),
        // The command reports its own errors.
        Err(_) => None,
    }
}
