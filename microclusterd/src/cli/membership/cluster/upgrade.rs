//! `microctl cluster upgrade`: reports the progress of a rolling upgrade.
//!
//! `--require-quorum` waits while the cluster tolerates no failure, provided that it would tolerate one with all its
//! members. That includes the rebuild of a corrupt or diverged voter. If that voter needs a restart first,
//! `shutdown --require-quorum` permits it. The flag does not wait if the only member left to upgrade is an unfit voter,
//! and the others have a quorum without it. Nor does it wait for a skipped member, unless the upgrade only added a
//! module, after which that member no longer counts as behind.
//!
//! If the members declare different SQL functions, the report cannot name the next member to upgrade, because it cannot
//! tell whether the new release adds the function or drops it.

use std::time::{Duration, Instant};

use anyhow::{anyhow, bail, ensure};
use clap::Args;
use microcluster::diagnosis::unsafe_to_start;
use microcluster_client::{Client, DaemonStatus, Name, TIMEOUT_DEFAULT, UpgradeMember, UpgradeReport};

use crate::cli::command_line::member_selection::{MEMBER, Target};
use crate::cli::monitoring::declarations;
use crate::cli::monitoring::status::running_requests;
use crate::cli::parse_duration;
use crate::cli::terminal::output::{Field, Format, Listing, Output, advise, note};

/// The polling interval of `--wait`.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The least time that `--wait` gives one request, because the daemon may wait for an unresponsive member.
const RESPONSE_TIME_MIN: Duration = Duration::from_secs(4);

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  microctl cluster upgrade
  microctl cluster upgrade --wait 5m --require-quorum
  microctl cluster upgrade --without c3")]
pub struct Arguments {
    /// After restarting this member, wait up to this long (such as 5m) until it has finished its step
    ///
    /// `status` must find no error in this member, and each of its member jobs must have succeeded.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    wait: Option<Duration>,
    /// With --wait: also wait until the next member can restart without a loss of the quorum
    ///
    /// This does not apply to a cluster with one or two voters, to members that the upgrade has left out, or with
    /// --check, after which no restart follows.
    #[arg(long, requires = "wait")]
    require_quorum: bool,
    /// With --wait: continue although this member has problems
    #[arg(long, requires = "wait")]
    force: bool,
    /// Continue the upgrade without these unreachable members, separated by commas
    #[arg(long, value_name = MEMBER, value_delimiter = ',')]
    without: Vec<Name>,
    /// Exit with code 1 unless the upgrade is complete
    #[arg(long)]
    check: bool,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    output: Output,
}

impl Arguments {
    pub(crate) fn is_read_only(&self) -> bool {
        self.without.is_empty()
    }

    /// What the command waits for with `--wait`.
    pub(super) fn awaited(&self) -> Option<&'static str> {
        self.wait.map(|_| match self.require_quorum {
            true => "this member and its application to start, and for enough working voters",
            false => "this member to start, apply its migrations and run its application",
        })
    }

    pub async fn run(self, client: &Client) -> anyhow::Result<()> {
        if !self.without.is_empty() {
            ask(client, &self, false).await?;
            client.upgrade_without(&self.without).await?;
        }
        let report = ask(client, &self, self.require_quorum && !self.check).await?;
        if let Some(name) = report.reported_by.as_ref().filter(|_| self.wait.is_some()) {
            self.target.announce(client, name);
        }
        let format = self.output.format;
        format.print(&report, listing)?;
        if matches!(format, Format::Table | Format::Compact) {
            let status = if report.blocked_by.is_empty() { None } else { Some(client.daemon_status().await?) };
            advise(&sentences(&report, status.as_ref()))?;
        }
        if let Some(error) = report.error.as_ref().filter(|_| self.wait.is_some() || self.check) {
            bail!("the upgrade is failing: {error}");
        }
        if let Some(risk) = risk(&report).filter(|_| !self.check) {
            note(&format!("Warning: {risk}. To wait until it is safe, use --wait with --require-quorum."));
        }
        ensure!(report.is_complete || !self.check, "the upgrade is not complete");
        Ok(())
    }
}

/// The report; with a time to wait, the first one in which this member has settled or the upgrade fails.
async fn ask(
    client: &Client,
    Arguments { wait, force, target, .. }: &Arguments,
    requires_quorum: bool,
) -> anyhow::Result<UpgradeReport> {
    let (client, begun) = (target.if_named(client), Instant::now());
    let left = || wait.map(|wait| wait.saturating_sub(begun.elapsed()));
    loop {
        let timeout = left().map_or(TIMEOUT_DEFAULT, |left| left.clamp(RESPONSE_TIME_MIN, TIMEOUT_DEFAULT));
        let reason = match client.timeout(timeout).upgrade_report().await {
            Ok(report) if wait.is_none() || report.error.is_some() => return Ok(report),
            Ok(report) if !report.application_problems.is_empty() && !force => anyhow!(
                "this member has problems. Fix them, start the previous version here, or continue with --force: {}",
                report.application_problems.join("; ")
            ),
            // Only a member that has otherwise settled reports such problems.
            Ok(report) if report.is_settled || !report.application_problems.is_empty() => {
                match risk(&report).filter(|_| requires_quorum) {
                    Some(risk) => anyhow!("{risk}; see `microctl status`, or omit --require-quorum"),
                    None => return Ok(report),
                }
            }
            Ok(_) => {
                anyhow!(
                    "the application has not started, or the migrations or this member's new address are not applied \
                     yet; see the daemon's log"
                )
            }
            // The daemon may be starting.
            Err(error) if wait.is_some() && error.code().is_none_or(|code| code >= 500) => error.into(),
            Err(error) => return Err(error.into()),
        };
        if left().is_none_or(|left| left.is_zero()) {
            return Err(reason.context("timed out waiting until it is safe to restart the next member"));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn risk(report: &UpgradeReport) -> Option<String> {
    let risks = report.quorum_risks.as_ref().filter(|risks| !risks.is_empty())?;
    Some(format!("the next restart can cost the quorum, because {}", risks.join(", and ")))
}

fn listing(report: &UpgradeReport) -> Listing {
    let mut listing = Listing::new(["NAME", "VERSION", "UPGRADED", "STATE"]);
    for member in &report.members {
        let lacks = report.declaration_differences.iter().any(|it| it.missing_on.contains(&member.name));
        let upgraded = match member {
            // Only the operator knows whether the new release adds or drops them.
            UpgradeMember { is_upgraded: true, .. } if lacks && report.cluster == report.target => {
                Field::new("fewer functions")
            }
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
fn sentences(report: &UpgradeReport, status: Option<&DaemonStatus>) -> String {
    let only_declarations_differ = !report.declaration_differences.is_empty() && report.cluster == report.target;
    let mut lines = match report.is_complete {
        true => vec![format!("No upgrade is in progress. The cluster has {}.", report.cluster)],
        false if only_declarations_differ => vec!["An upgrade of the SQL functions is in progress.".to_owned()],
        false => vec![format!("An upgrade is in progress.\n  from {}\n  to   {}", report.cluster, report.target)],
    };
    lines.extend(report.declaration_differences.iter().map(declarations::warning));
    let member = report.reported_by.as_ref().map_or("this member", Name::as_str);
    lines.extend(report.application_problems.iter().map(|problem| format!("Warning on {member}: {problem}")));
    lines.extend(report.untested.iter().map(|reason| format!("Untested on {member}: {reason}.")));
    lines.extend(report.next.iter().map(|name| format!("Next: install the new version on {name}, and restart it.")));
    lines.extend(report.blocked_by.iter().map(|name| {
        if status.is_some_and(|status| unsafe_to_start(status, name)) {
            return format!(
                "{name} blocks the upgrade, and may be on the other side of a quorum recovery. Do not start it before \
                 you have run `microctl status`, or run `microctl cluster upgrade --without {name}`."
            );
        }
        format!(
            "{name} is unreachable and blocks the upgrade. Start it with the new version, or run `microctl cluster \
             upgrade --without {name}`."
        )
    }));
    let left_out = report.members.iter().filter(|member| member.is_left_out);
    lines.extend(
        left_out.map(|member| format!("{} will serve requests again once it runs the new version.", member.name)),
    );
    match &report.error {
        Some(error) => lines.push(format!("The upgrade is failing: {error}")),
        None if only_declarations_differ => {}
        None if !report.is_complete && report.next.is_none() && report.blocked_by.is_empty() => {
            lines.push("The migrations are about to be applied.".to_owned());
        }
        None => {}
    }
    lines.extend(running_requests(report.running_requests.iter()));
    lines.extend(report.pauses.iter().cloned());
    lines.join("\n") + "\n"
}
