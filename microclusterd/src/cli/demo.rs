//! `microctl demo`: runs a temporary local cluster and cleans up after it.

mod cluster;
mod tour;

use std::env;
use std::io::{self, IsTerminal};
use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use clap::builder::RangedU64ValueParser;

use super::connection::target_selection::Context;
use super::console::Server;
use super::terminal::output::{ClosedPipe, print};
use super::terminal::signals::Interruption;
use crate::escape::shell_word;
use cluster::Cluster;

/// How often the demo looks for killed members.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How long a killed member stays down, so that the user can look at the cluster without it.
const RESTART_DELAY: Duration = Duration::from_secs(30);

#[derive(Debug, Args)]
pub struct Arguments {
    /// Number of members
    #[arg(long, value_name = "COUNT", default_value = "3")]
    #[arg(value_parser = RangedU64ValueParser::<usize>::new().range(1..=9))]
    members: usize,
}

impl Arguments {
    pub async fn run(self) -> anyhow::Result<()> {
        // From here on a signal ends the demo, which then cleans up.
        let mut interruption = Interruption::listen()?;
        let program = env::current_exe().context("cannot find the current executable")?;
        let dir =
            tempfile::TempDir::with_prefix("microcluster-demo-").context("cannot create a temporary directory")?;
        let mut cluster = Cluster::new(program, dir.path(), self.members)?;
        let outcome = interruption.unless(show(&mut cluster)).await.unwrap_or(Ok(()));
        let outcome = outcome.inspect_err(|error| {
            if !error.is::<ClosedPipe>() {
                cluster.tell_logs();
            }
        });
        cluster.stop().await;
        match dir.close() {
            // The last member may already have removed the directory.
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                outcome.and(Err(error).context("cannot remove the demo's directory"))
            }
            _ => outcome,
        }
    }
}

/// Shows the tour. On a terminal the cluster and its console then run until a signal.
async fn show(cluster: &mut Cluster) -> anyhow::Result<()> {
    tour::run(cluster).await?;
    if !(io::stdin().is_terminal() && io::stdout().is_terminal()) {
        return Ok(());
    }
    let context = Context { state_dir: Some(cluster.members[0].dir.clone()) };
    let console = Server::listen(&context, (Ipv4Addr::LOCALHOST, 0).into()).await?;
    print(&farewell(cluster, &console.link()).await)?;
    tokio::select! {
        ended = console.serve() => ended,
        failed = restart_killed(cluster) => failed,
    }
}

/// Starts members again that the user has killed, as a service manager would.
async fn restart_killed(cluster: &mut Cluster) -> anyhow::Result<()> {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let Some(first) = cluster.killed().first().copied() else { continue };
        let name = &cluster.members[first].name;
        print(&format!("{name} was killed. It will restart in {} s and catch up.\n", RESTART_DELAY.as_secs()))?;
        tokio::time::sleep(RESTART_DELAY).await;
        for index in cluster.killed() {
            cluster.spawn(index)?;
            let member = &cluster.members[index];
            print(&format!("{} restarted as process {}.\n", member.name, member.process_id().unwrap_or_default()))?;
        }
    }
}

async fn farewell(cluster: &Cluster, link: &str) -> String {
    let program = shell_word(cluster.program.display());
    let mut text = String::from("\nThe cluster keeps running until you press Ctrl-C. In another terminal, try:\n\n");
    let names: Vec<_> = cluster.members.iter().map(|member| member.name.as_str()).collect();
    let others = if names.len() > 1 { format!("   # or {}", names[1..].join(", ")) } else { String::new() };
    let first = cluster.dir.join(names[0]);
    text.push_str(&format!("  export MICROCLUSTER_STATE_DIR={}{others}\n", shell_word(first.display())));
    for command in ["status", "cluster list", "query /1.0/peers", "sql", "--help"] {
        text.push_str(&format!("  {program} {command}\n"));
    }
    text.push('\n');
    if names.len() >= 3
        && let Ok(leader) = cluster.leader().await
        && let Some(id) = cluster.members[leader].process_id()
    {
        let name = names[leader];
        text.push_str(&format!("To watch a failover in the console, kill the leader, {name}: kill -9 {id}\n"));
    }
    text.push_str(&format!("The console: {link}\n"));
    text
}
