//! `microctl waitready`, `microctl shutdown` and `microctl reset`: the daemon's start and end, and the end of its
//! membership.

use std::convert::Infallible;
use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use clap::{Args, Subcommand};
use microcluster::Forgotten;
use microcluster_client::{Client, Error, Name, ResetRequest, Server};
use tokio::net::UnixStream;

use super::Context;
use super::duration::{DurationError, parse_duration};
use super::output::{advise, note};

/// How often `waitready` checks whether the daemon waits for an upgrade.
const UPGRADE_INTERVAL: Duration = Duration::from_secs(1);
/// How often `shutdown` checks whether the daemon has stopped.
const STOPPED_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Debug, Args)]
pub struct Waitready {
    /// How long to wait, in seconds
    #[arg(short, long, value_name = "SECONDS", default_value = "60", value_parser = seconds)]
    timeout: Duration,
}

impl Waitready {
    pub async fn run(self, client: &Client) -> anyhow::Result<()> {
        let waited = || format!("the daemon is not ready after {} s", self.timeout.as_secs_f32());
        tokio::select! {
            ready = client.wait_ready(self.timeout) => ready.with_context(waited),
            never = tell_of_upgrade(client) => match never {},
        }
    }
}

/// Says once that the daemon waits for the upgrade of other members, because only the operator can end that wait.
async fn tell_of_upgrade(client: &Client) -> Infallible {
    loop {
        tokio::time::sleep(UPGRADE_INTERVAL).await;
        let upgrade = client.daemon_report().await.ok().and_then(|report| report.upgrade);
        if let Some(upgrade) = upgrade.filter(|upgrade| !upgrade.members.is_empty()) {
            let members = upgrade.members.iter().map(Name::as_str).collect::<Vec<_>>().join(", ");
            note(&format!(
                "The daemon has started, and is ready once these members are upgraded too: {members}. Between two \
                 members, wait with `microctl cluster upgrade --wait 5m`. Still waiting …"
            ));
            return std::future::pending().await;
        }
    }
}

/// The commands that end a daemon or its membership.
#[derive(Debug, Subcommand)]
pub enum End {
    /// Stop the daemon, and wait until it has stopped
    Shutdown(Shutdown),
    /// Make the daemon forget its cluster, so that it can join or begin a cluster again; it need not run
    #[command(long_about = RESET_ABOUT)]
    Reset(Reset),
}

/// The help of `microctl reset`.
const RESET_ABOUT: &str = "\
Make the daemon forget its cluster, so that it can join or begin a cluster again; it need not run

The database stays in database.removed in the state directory. The other members are not asked: if they still list \
this member, remove it there with `microctl cluster remove NAME --force`.";

#[derive(Debug, Args)]
pub struct Reset {
    /// Delete the database instead of keeping it
    #[arg(long)]
    delete_data: bool,
    /// Reset the daemon even if it is a member of a cluster that works
    #[arg(short, long)]
    force: bool,
}

impl End {
    pub async fn run(self, context: &Context) -> anyhow::Result<()> {
        match self {
            End::Shutdown(arguments) => arguments.run(&context.app()?.local_client()).await,
            End::Reset(arguments) => arguments.run(context).await,
        }
    }
}

impl Reset {
    async fn run(self, context: &Context) -> anyhow::Result<()> {
        let Reset { delete_data, force } = self;
        let request = ResetRequest::default().delete_data(delete_data).force(force);
        advise(&forgotten(&context.app()?.reset(request).await?))
    }
}

/// The result of a reset, and the next steps.
fn forgotten(Forgotten { name, kept, .. }: &Forgotten) -> String {
    let mut text = "The daemon belongs to no cluster: `microctl init` begins one or joins one.\n".to_owned();
    if let Some(kept) = kept {
        text += &format!("The database as it was: {}\n", kept.display());
    }
    if let Some(name) = name {
        text += &format!(
            "If {name} is still in the list of its cluster, remove it there: microctl cluster remove {name} --force\n"
        );
    }
    text
}

#[derive(Debug, Args)]
pub struct Shutdown {
    /// How long to wait until the daemon has stopped, in seconds
    #[arg(short, long, value_name = "SECONDS", default_value = "120", value_parser = seconds)]
    timeout: Duration,
}

impl Shutdown {
    async fn run(self, client: &Client) -> anyhow::Result<()> {
        let deadline = Instant::now() + self.timeout;
        let process = Process::behind(client.server()).await;
        match client.timeout(self.timeout).shutdown().await {
            // The daemon may end before its answer arrives.
            Ok(()) | Err(Error::Interrupted { .. }) => {}
            Err(error) => return Err(error.into()),
        }
        loop {
            let answer = client.timeout(STOPPED_INTERVAL * 10).status().await;
            let unreachable = matches!(answer, Err(Error::Unreachable { .. }));
            if unreachable && process.as_ref().is_none_or(Process::has_ended) {
                return Ok(());
            }
            if Instant::now() >= deadline {
                bail!(
                    "the daemon has not stopped after {} s; its log says what it waits for",
                    self.timeout.as_secs_f32()
                );
            }
            tokio::time::sleep(STOPPED_INTERVAL).await;
        }
    }
}

/// The process behind a control socket. A daemon still locks its state directory for a moment after it has
/// closed its socket, and a new daemon cannot start in that moment.
struct Process {
    stat: PathBuf,
}

impl Process {
    async fn behind(server: &Server) -> Option<Self> {
        let Server::Unix(path) = server else {
            return None;
        };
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
        assert_eq!(seconds("2m"), Ok(Duration::from_secs(120)));
        assert_eq!(seconds("-1"), Err(DurationError::Form));
    }
}
