//! `microctl cluster upgrade`: reports the progress of a rolling upgrade.

use std::time::{Duration, Instant};

use anyhow::{anyhow, bail, ensure};
use clap::Args;
use microcluster_client::{Client, Error, Name, TIMEOUT_DEFAULT, UpgradeMember, UpgradeReport};

use crate::cli::output::{Field, Format, Listing, Output, advise};
use crate::cli::parse_duration;

/// Pause between two questions of `--wait`.
const PAUSE: Duration = Duration::from_millis(200);
/// The least time that `--wait` gives one request, because the daemon may wait for an unresponsive member.
const RESPONSE_TIME_MIN: Duration = Duration::from_secs(4);

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  microctl cluster upgrade
  microctl cluster upgrade --wait 5m
  microctl cluster upgrade --without c3")]
pub struct Arguments {
    /// After restarting this member, wait up to this long (such as 5m) until it is safe to restart the next one
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub(super) wait: Option<Duration>,
    /// Continue the upgrade without these unreachable members
    #[arg(long, value_name = "NAME,…", value_delimiter = ',')]
    without: Vec<Name>,
    /// Exit with code 1 unless the upgrade is complete
    #[arg(long)]
    check: bool,
    #[command(flatten)]
    output: Output,
}

impl Arguments {
    pub async fn run(self, client: &Client) -> anyhow::Result<()> {
        let mut report = ask(client, self.wait).await?;
        if !self.without.is_empty() {
            client.upgrade_without(&self.without).await?;
            report = ask(client, self.wait).await?;
        }
        let format = self.output.format;
        format.print(&report, listing)?;
        if matches!(format, Format::Table | Format::Compact) {
            advise(&sentences(&report))?;
        }
        if let (Some(error), Some(_)) = (&report.error, self.wait) {
            bail!("the upgrade is failing: {error}");
        }
        ensure!(report.is_complete || !self.check, "the upgrade is not complete");
        Ok(())
    }
}

/// The report; with a time to wait, the first one in which this member has settled or the upgrade fails.
async fn ask(client: &Client, wait: Option<Duration>) -> anyhow::Result<UpgradeReport> {
    let begun = Instant::now();
    let left = || wait.map(|wait| wait.saturating_sub(begun.elapsed()));
    loop {
        let timeout = left().map_or(TIMEOUT_DEFAULT, |left| left.clamp(RESPONSE_TIME_MIN, TIMEOUT_DEFAULT));
        let reason = match client.timeout(timeout).upgrade_report().await {
            Ok(report) if wait.is_none() || report.is_settled || report.error.is_some() => return Ok(report),
            Ok(_) => {
                anyhow!(
                    "the application has not started, or the migrations or this member's new address are not applied \
                     yet; see the daemon's log"
                )
            }
            Err(Error::Status { code: 404, .. }) => {
                bail!("this daemon's version does not support this command; run it on an upgraded member")
            }
            // The daemon may be starting.
            Err(error) if wait.is_some() && error.code().is_none_or(|code| code >= 500) => error.into(),
            Err(error) => return Err(error.into()),
        };
        if left().is_none_or(|left| left.is_zero()) {
            return Err(reason.context("timed out waiting until it is safe to restart the next member"));
        }
        tokio::time::sleep(PAUSE).await;
    }
}

fn listing(report: &UpgradeReport) -> Listing {
    let mut listing = Listing::new(["NAME", "VERSION", "UPGRADED", "STATE"]);
    for member in &report.members {
        let upgraded = match member {
            UpgradeMember { is_upgraded: true, .. } => Field::good("yes"),
            UpgradeMember { is_left_out: true, .. } => Field::bad("left out"),
            _ => Field::new("no"),
        };
        let state = match member {
            UpgradeMember { answers: false, .. } => Field::bad("does not answer"),
            UpgradeMember { serves: false, .. } => Field::bad("waits"),
            UpgradeMember { leads: true, .. } => Field::good("serves, leads"),
            _ => Field::good("serves"),
        };
        let version = Field::new(member.version.as_deref().unwrap_or_default());
        listing.row([Field::new(member.name.as_str()), version, upgraded, state]);
    }
    listing
}

/// Where the upgrade stands, and the next step.
fn sentences(report: &UpgradeReport) -> String {
    let mut lines = match report.is_complete {
        true => vec![format!("No upgrade is in progress. The cluster has {}.", report.cluster)],
        false => vec![format!("An upgrade is in progress.\n  from {}\n  to   {}", report.cluster, report.target)],
    };
    lines.extend(report.next.iter().map(|name| format!("Next: install the new version on {name}, and restart it.")));
    lines.extend(report.blocked_by.iter().map(|name| {
        format!(
            "{name} is unreachable and blocks the upgrade. Start it with the new version, or run: microctl cluster \
             upgrade --without {name}"
        )
    }));
    let left_out = report.members.iter().filter(|member| member.is_left_out);
    lines.extend(
        left_out.map(|member| format!("{} will serve requests again once it runs the new version.", member.name)),
    );
    match &report.error {
        Some(error) => lines.push(format!("The upgrade is failing: {error}")),
        None if !report.is_complete && report.next.is_none() && report.blocked_by.is_empty() => {
            lines.push("The migrations are about to be applied.".to_owned());
        }
        None => {}
    }
    lines.extend(report.pauses.iter().cloned());
    lines.join("\n") + "\n"
}
