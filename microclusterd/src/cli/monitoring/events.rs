//! `microctl events`: lists and follows cluster events.

use clap::Args;
use microcluster_client::{Client, ClusterEvent};

use crate::cli::terminal::exit_code::Usage;
use crate::cli::terminal::output::{Format, Listing, Output, print, tell, whole_seconds};

/// The events of the cluster: members, leaders, certificates, upgrades.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Number of recent events to show, up to 1,000
    #[arg(short = 'n', long, value_name = "COUNT", default_value_t = 20)]
    newest: usize,
    /// Keep running and print new events as they occur
    #[arg(short = 'w', long)]
    pub(crate) watch: bool,
    #[command(flatten)]
    output: Output,
}

impl Arguments {
    pub(crate) async fn run(self, client: &Client) -> anyhow::Result<()> {
        let Arguments { newest, watch, output: Output { format } } = self;
        if watch && format == Format::Spreadsheet {
            return Err(Usage::new("--watch does not support `-f spreadsheet`; use `-f json` for a stream").into());
        }
        // One more, so that the number to continue from is known.
        let events = client.newest_events(newest.max(1)).await?;
        let shown = &events[events.len().saturating_sub(newest)..];
        if !watch {
            if shown.first().is_some_and(|oldest| oldest.number > 1) {
                tell(&format!("Showing the latest {} events; -n shows up to 1,000.", shown.len()));
            }
            return format.print(&shown, |events| listing(events));
        }
        for event in shown {
            print(&line(format, event)?)?;
        }
        let mut next = client.follow_events(Some(events.last().map_or(0, |event| event.number))).await?;
        loop {
            print(&line(format, &next.next().await?)?)?;
        }
    }
}

fn listing(events: &[ClusterEvent]) -> Listing {
    let row = |event: &ClusterEvent| [event.number.to_string(), whole_seconds(event.at), event.to_string()];
    Listing::new(["NUMBER", "TIME", "EVENT"]).with_rows(events.iter().map(row))
}

/// One event on a line of its own, for a stream.
fn line(format: Format, event: &ClusterEvent) -> anyhow::Result<String> {
    Ok(match format {
        Format::Json => serde_json::to_string(event)? + "\n",
        Format::Yaml => format!("---\n{}", microcluster::yaml::to_string(event)?),
        _ => format!("{}  {event}\n", whole_seconds(event.at)),
    })
}
