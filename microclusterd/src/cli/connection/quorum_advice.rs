//! What an error says while there is no quorum. It may be an election, so only `status` advises a recovery.

use std::time::Duration;

use microcluster_client::{Client, Error};

const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) const LOCAL_READS: &str =
    "Without a quorum, `microctl sql --local QUERY` reads this member's replica, which may be stale.";

/// Adds the ways out to an error, if the daemon was unavailable and confirms that it has no quorum.
pub(crate) async fn added(client: impl FnOnce() -> Option<Client>, outcome: anyhow::Result<()>) -> anyhow::Result<()> {
    let Err(mut error) = outcome else { return Ok(()) };
    if let Some(Error::Status { code: 503 | 504, message, .. }) = error.downcast_mut()
        && let Some(client) = client()
        && let Ok(report) = client.timeout(PROBE_TIMEOUT).daemon_status().await
        && !report.quorum
    {
        *message += &match report.has_unknown_leader || !report.other_side.is_empty() {
            true => format!(". `microctl status` shows how this member can rejoin its cluster. {LOCAL_READS}"),
            false => format!(". `microctl status` shows the cause and the ways out. {LOCAL_READS}"),
        };
    }
    Err(error)
}
