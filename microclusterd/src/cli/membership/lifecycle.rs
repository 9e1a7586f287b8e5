//! The daemon lifecycle commands: `microctl waitready`, `shutdown` and `reset`.

use std::convert::Infallible;
use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use clap::Args;
use microcluster::Forgotten;
use microcluster_client::{Client, Error, Name, ResetRequest, Server, ShutdownReport, ShutdownRequest};
use tokio::net::UnixStream;

use crate::cli::command_line::member_selection::Target;
use crate::cli::terminal::confirmation::{confirm, is_attended};
use crate::cli::terminal::output::{advise, note};
use crate::cli::terminal::progress::with_steps;
use crate::cli::{Context, DurationError, parse_duration};

/// How often `waitready` checks whether the daemon waits for an upgrade.
const UPGRADE_INTERVAL: Duration = Duration::from_secs(1);
/// How long `shutdown` waits for the status, on which only its advice depends.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// How often `shutdown` checks whether the daemon has stopped.
const STOPPED_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Debug, Args)]
pub struct Waitready {
    /// Maximum time to wait, in seconds
    #[arg(short, long, value_name = "SECONDS", default_value = "60", value_parser = seconds)]
    timeout: Duration,
    #[command(flatten)]
    target: Target,
}

impl Waitready {
    pub async fn run(self, client: &Client) -> anyhow::Result<()> {
        let waited = || format!("the daemon is not ready after {} s", self.timeout.as_secs_f32());
        let member = &self.target.if_named(client);
        tokio::select! {
            ready = with_steps(member, member.wait_ready(self.timeout)) => ready.with_context(waited)?,
            never = tell_of_upgrade(member) => match never {},
        }
        if self.target.is_arbitrary(client) {
            // The response does not name its member.
            self.target.pinned(client).await?.wait_ready(self.timeout).await.with_context(waited)?;
        }
        Ok(())
    }
}

/// Says once that the daemon waits for the upgrade of other members, because only the operator can end that wait.
async fn tell_of_upgrade(client: &Client) -> Infallible {
    loop {
        tokio::time::sleep(UPGRADE_INTERVAL).await;
        let upgrade = client.daemon_status().await.ok().and_then(|report| report.upgrade);
        if let Some(upgrade) = upgrade.filter(|upgrade| !upgrade.members.is_empty()) {
            let members = upgrade.members.iter().map(Name::as_str).collect::<Vec<_>>().join(", ");
            note(&format!(
                "The daemon has started and will be ready once these members are also upgraded: {members}. During a \
                 rolling upgrade, wait with `microctl cluster upgrade --wait 5m` instead. Still waiting …"
            ));
            std::future::pending::<()>().await;
        }
    }
}

#[derive(Debug, Args)]
pub struct Shutdown {
    /// Maximum time to wait for the daemon to exit, in seconds
    #[arg(short, long, value_name = "SECONDS", default_value = "120", value_parser = seconds)]
    timeout: Duration,
    /// Do not pass this member's vote to another member; use this to shut down the whole cluster
    #[arg(long)]
    keep_vote: bool,
    /// Fail, and keep the daemon running, if the cluster would have no quorum without its vote
    #[arg(long)]
    require_quorum: bool,
}

impl Shutdown {
    pub async fn run(self, context: &Context) -> anyhow::Result<()> {
        let mut request = ShutdownRequest::default();
        (request.keep_vote, request.require_quorum) = (self.keep_vote, self.require_quorum);
        shut_down(&context.app()?.local_client(), request, self.timeout).await
    }
}

#[derive(Debug, Args)]
pub struct Reset {
    /// Delete the database instead of keeping it; scheduled backups stay
    #[arg(long)]
    delete_data: bool,
    /// Reset the daemon even if it is a member of a working cluster
    #[arg(short, long)]
    force: bool,
    /// Delete the database without confirmation
    #[arg(short, long)]
    yes: bool,
}

impl Reset {
    pub async fn run(self, context: &Context) -> anyhow::Result<()> {
        let app = context.app()?;
        if self.delete_data && is_attended(self.yes) {
            confirm("This daemon will delete its database, which may be the last copy.").await?;
        }
        let request = ResetRequest::default().delete_data(self.delete_data).force(self.force);
        advise(&forgotten(&app.reset(request).await?))
    }
}

/// The result of a reset, and the next steps.
fn forgotten(Forgotten { name, kept, other_copies, .. }: &Forgotten) -> String {
    let mut text = "The daemon is not in a cluster. Run `microctl init` to bootstrap or join one.\n".to_owned();
    if let Some(kept) = kept {
        text += &format!("The previous database is kept in {}\n", kept.display());
    }
    if !other_copies.is_empty() {
        text += "These copies stay, and may have a cluster's rows and keys:\n";
        text.extend(other_copies.iter().map(|copy| format!("  {}\n", copy.display())));
    }
    if let Some(name) = name {
        text += &format!(
            "If the old cluster still lists {name}, remove it there: microctl cluster remove {name} --force \
             --keep-rows\n"
        );
    }
    text
}

async fn shut_down(client: &Client, request: ShutdownRequest, timeout: Duration) -> anyhow::Result<()> {
    let status = client.timeout(timeout.min(STATUS_TIMEOUT)).daemon_status().await;
    let has_other_side = status.is_ok_and(|status| !status.other_side.is_empty());
    let deadline = Instant::now() + timeout;
    let process = Process::behind(client.server()).await;
    let response = match client.timeout(timeout).shutdown_with(&request).await {
        // The conversion of an old cluster starts with a stop of its daemons, which may lack this route.
        Err(Error::Status { code: 404, .. }) if request == ShutdownRequest::default() => {
            client.timeout(timeout).shutdown().await.map(|()| ShutdownReport::default())
        }
        Err(Error::Status { code: 404, .. }) => {
            bail!("the daemon is too old for --keep-vote and --require-quorum, and keeps running; omit these flags")
        }
        response => response,
    };
    match response {
        Ok(report) if report.loses_quorum && has_other_side => note(
            "This side of a quorum recovery has no quorum without this member. Start its members again only if it is \
             the side that you keep.",
        ),
        Ok(report) if report.loses_quorum && !report.missing_voters.is_empty() => {
            let voters = report.missing_voters.iter().map(Name::as_str).collect::<Vec<_>>().join(", ");
            note(&format!("The cluster has no quorum without this member. To resume writes, start: {voters}"));
        }
        Ok(_) => {}
        // The daemon may exit before its response arrives, or take longer than the timeout.
        Err(error) if error.outcome_unknown() => note("The daemon has not reported whether a quorum remains."),
        Err(error) => return Err(error.into()),
    }
    loop {
        let response = client.timeout(STOPPED_INTERVAL * 10).status().await;
        let unreachable = matches!(response, Err(Error::Unreachable { .. }));
        if unreachable && process.as_ref().is_none_or(Process::has_ended) {
            return Ok(());
        }
        if Instant::now() >= deadline {
            bail!("the daemon has not stopped after {} s; its log shows what it is waiting for", timeout.as_secs_f32());
        }
        tokio::time::sleep(STOPPED_INTERVAL).await;
    }
}

/// The process behind a control socket. A daemon still locks its state directory for a moment after it has
/// closed its socket, and a new daemon cannot start in that moment.
struct Process {
    stat: PathBuf,
}

impl Process {
    async fn behind(server: &Server) -> Option<Self> {
        let Server::Unix(path) = server else { return None };
        let process = UnixStream::connect(path).await.ok()?.peer_cred().ok()?.pid()?;
        let stat = PathBuf::from(format!("/proc/{process}/stat"));
        // Without /proc, or from another container, the process cannot be watched.
        stat.exists().then_some(Process { stat })
    }

    fn has_ended(&self) -> bool {
        match fs::read_to_string(&self.stat) {
            // The name of the program, in parentheses, may contain anything; the state follows.
            Ok(stat) => stat.rsplit_once(") ").is_none_or(|(_, rest)| rest.starts_with(['Z', 'X'])),
            Err(_) => true,
        }
    }
}

/// A number of seconds, or a duration with units.
fn seconds(text: &str) -> Result<Duration, DurationError> {
    match text.parse::<u32>() {
        Ok(seconds) => Ok(Duration::from_secs(seconds.into())),
        Err(_) => parse_duration(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bare_number_is_seconds() {
        assert_eq!(seconds("10"), Ok(Duration::from_secs(10)));
        assert_eq!(seconds("2m"), Ok(Duration::from_mins(2)));
        assert_eq!(seconds("-1"), Err(DurationError::Form));
    }
}
