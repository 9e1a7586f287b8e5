//! `microctl log`: shows and changes the daemon's log levels.

use clap::Args;
use microcluster_client::{Client, LogLevels};

use crate::cli::command_line::member_selection::Target;
use crate::cli::terminal::output::print;

/// The levels of a daemon's log.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Levels to use until the daemon restarts, such as `info` or `warn,microcluster=debug`; omit to show the current
    /// levels
    levels: Option<String>,
    #[command(flatten)]
    target: Target,
}

impl Arguments {
    pub(crate) async fn run(self, client: &Client) -> anyhow::Result<()> {
        let client = self.target.pinned(client).await?;
        let levels = match self.levels {
            Some(levels) => client.set_log_levels(&LogLevels::new(levels)).await?,
            None => client.log_levels().await?,
        };
        print(&format!("{}\n", levels.levels))
    }
}
