//! `microctl cluster settings`: cluster-wide settings.

use std::time::Duration;

use anyhow::ensure;
use clap::Args;
use microcluster_client::{Client, ClusterName, ClusterSettings, ClusterSettingsUpdate, Member, Role};

use crate::cli::terminal::output::{Field, Format, Listing, Output, note};
use crate::cli::{DurationError, parse_duration};
use crate::daemon::voters;

/// The smallest cluster that can survive the loss of a member.
const MEMBERS_SAFE: usize = 3;

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  microctl cluster settings
  microctl cluster settings --voters 5")]
pub struct Arguments {
    /// Cluster name, shown by `status`, the console and the `sql` prompt
    #[arg(long)]
    name: Option<ClusterName>,
    /// Number of voters; must be odd
    #[arg(long, value_name = "COUNT", value_parser = voters)]
    voters: Option<usize>,
    /// Number of stand-bys, which can replace a failed voter
    #[arg(long, value_name = "COUNT")]
    stand_bys: Option<u64>,
    /// Keep the leader in this failure domain whenever one of its voters can lead; 0 for no preference
    #[arg(long, value_name = "DOMAIN")]
    leader_domain: Option<u64>,
    /// Continue an upgrade without a member that has been unreachable for this long, such as 1h; `never` always waits
    #[arg(long, value_name = "DURATION", value_parser = seconds_or_never)]
    upgrade_without_after: Option<u64>,
    #[command(flatten)]
    output: Output,
}

impl Arguments {
    pub async fn run(self, client: &Client) -> anyhow::Result<()> {
        let mut update = ClusterSettingsUpdate::default();
        update.name = self.name;
        (update.voters, update.stand_bys) = (self.voters.map(|count| count as u64), self.stand_bys);
        update.upgrade_without_after_seconds = self.upgrade_without_after;
        update.leader_domain = self.leader_domain;
        let settings = if update == ClusterSettingsUpdate::default() {
            client.cluster_settings().await?
        } else {
            client.change_cluster_settings(&update).await?
        };
        ensure!(
            self.name.is_none() || settings.name.is_some(),
            "this member's version does not support cluster names: upgrade it"
        );
        ensure!(
            self.leader_domain.is_none_or(|domain| domain == settings.leader_domain),
            "this member's version does not support a preferred failure domain: upgrade it"
        );
        self.output.format.print(&settings, listing)
    }
}

fn listing(settings: &ClusterSettings) -> Listing {
    let mut listing = Listing::of_one_object(["SETTING", "VALUE"]);
    if let Some(name) = settings.name {
        listing.row([Field::new("name"), Field::new(name.as_str())]);
    }
    listing.row([Field::new("voters"), Field::new(settings.voters.to_string())]);
    listing.row([Field::new("stand-bys"), Field::new(settings.stand_bys.to_string())]);
    if let domain @ 1.. = settings.leader_domain {
        listing.row([Field::new("leader-domain"), Field::new(domain.to_string())]);
    }
    if let seconds @ 1.. = settings.upgrade_without_after_seconds {
        listing.row([Field::new("upgrade-without-after"), Field::new(format!("{seconds}s"))]);
    }
    listing
}

/// Whole seconds, at least one; 0 for `never`.
fn seconds_or_never(text: &str) -> Result<u64, DurationError> {
    match text {
        "never" => Ok(0),
        _ => Ok(parse_duration(text)?.max(Duration::from_secs(1)).as_secs()),
    }
}

/// Warns in the list of members when the cluster depends on a single voter.
pub(super) async fn warn_of_one_voter(client: &Client, members: &[Member], format: Format) {
    // With more voters there is no reason to read the settings, which takes long without a quorum.
    let voters = members.iter().filter(|report| report.role == Role::Voter).count();
    if members.len() < MEMBERS_SAFE || voters >= MEMBERS_SAFE || !format.is_table() {
        return;
    }
    // Ignores errors, because the list must also work without a quorum.
    if let Ok(ClusterSettings { voters: 1, .. }) = client.cluster_settings().await {
        note(
            "Warning: the cluster is configured with one voter, so all writes fail if that member is down. For high \
             availability, run `microctl cluster settings --voters 3`.",
        );
    }
}
