//! `microctl cluster repair`: gives all members the data of one, and says what that discards and where it is kept.

use std::time::Duration;

use anyhow::bail;
use clap::Args;
use microcluster::diagnosis::Survey;
use microcluster_client::{Client, Name};
use tokio::time::Instant;

use crate::cli::output::note;
use crate::cli::parse_duration;
use crate::cli::progress::with_steps;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a repair retries transient errors, which elections and restarting members cause.
const RETRY_TIME: Duration = Duration::from_secs(30);

#[derive(Debug, Args)]
#[command(after_help = "\
Use it when `microctl status` or `microctl cluster verify` asks for it. The other members are rebuilt one at a time. \
Each keeps its old database in database.damaged in its state directory. If the command is interrupted, run it again.")]
pub struct Repair {
    /// The member whose data is correct
    #[arg(long, value_name = "NAME", required_unless_present = "dismiss")]
    from: Option<Name>,
    /// Only dismiss the warnings about earlier repairs and skipped writes; the old databases stay
    #[arg(long, conflicts_with = "from")]
    dismiss: bool,
    /// How long to wait for the repair to finish
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = parse_duration)]
    timeout: Duration,
}

impl Repair {
    pub(super) async fn run(self, client: &Client) -> anyhow::Result<()> {
        let Repair { from: Some(from), timeout, dismiss: false } = self else {
            client.dismiss_repair_warnings().await?;
            note("dismissed the warnings about earlier repairs");
            return Ok(());
        };
        announce_loss(survey(client).await.as_ref(), &from)?;
        let started_at = Instant::now();
        let (mut step, mut progressed_at) = (String::new(), started_at);
        loop {
            match with_steps(client, client.repair_database(&from)).await {
                Ok(progress) if progress.is_complete => break,
                Ok(progress) => {
                    if progress.step != step {
                        note(&progress.step);
                    }
                    (step, progressed_at) = (progress.step, Instant::now());
                }
                // This daemon can be the one that is being rebuilt, which takes as long as its database needs.
                Err(error) if error.code() == Some(503) && !step.is_empty() && is_rebuilding(client).await => {
                    progressed_at = Instant::now();
                }
                Err(error)
                    if matches!(error.code(), Some(503 | 504)) && progressed_at.elapsed() < RETRY_TIME.min(timeout) => {
                }
                Err(error) => return Err(error.into()),
            }
            if started_at.elapsed() >= timeout {
                bail!("the repair has not finished in time; check `microctl cluster list`, and run the command again");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        note(&format!("all members have the data of {from}"));
        list_old_databases(survey(client).await.as_ref());
        Ok(())
    }
}

async fn is_rebuilding(client: &Client) -> bool {
    client.status().await.is_ok_and(|status| !status.ready)
}

/// `None` if the daemon has no report, for example during its own rebuild.
async fn survey(client: &Client) -> Option<Survey> {
    Some(Survey::take(client, client.daemon_report().await.ok()?).await)
}

/// Says what the repair discards. Fails if a member waits before an entry, because it cannot be compared.
fn announce_loss(survey: Option<&Survey>, source: &Name) -> anyhow::Result<()> {
    let members = survey.map_or(&[][..], |survey| &survey.members);
    if !members.is_empty() && members.iter().all(|report| report.member.name != *source) {
        bail!("there is no member named {source}; `microctl cluster list` shows the members");
    }
    for (name, record) in survey.iter().flat_map(|survey| &survey.probes) {
        if let Some(index) = record.divergence.waits_before_index {
            bail!(
                "{name} waits before log entry {index}, and may have acknowledged writes that a repair would discard. \
                 Nothing was changed; `microctl status` says what it needs"
            );
        }
    }
    note(&format!(
        "Warning: the repair discards the rows that only members other than {source} have. A member that differs is \
         rebuilt, and keeps its old database."
    ));
    let loss = "so acknowledged rows may be missing after the repair";
    match survey.and_then(|survey| survey.probes.get(source)).map(|record| &record.divergence.reason) {
        Some(Some(reason)) => note(&format!("Warning: the data of {source} has diverged ({reason}), {loss}.")),
        Some(None) => {}
        None => note(&format!("Warning: it is unknown whether the data of {source} has diverged, {loss}.")),
    }
    let leader = survey.and_then(|survey| survey.probes.get(&survey.report.status.leader.as_ref()?.name));
    if let Some(bucket) = leader.and_then(|record| record.report.as_ref()?.bucket.as_ref()) {
        note(&format!("The next upload to {} makes the data of {source} its newest state.", bucket.address));
        if let Some(until) = bucket.restorable_until {
            note(&format!(
                "Earlier points in time stay there until retention deletes them, and may have the missing rows. To get \
                 the last one, run: microctl backup fetch {} FILE --at {until}",
                bucket.address
            ));
        }
    }
    Ok(())
}

/// Names the old databases that exist. A member that had the same rows as the source has none.
fn list_old_databases(survey: Option<&Survey>) {
    for (name, record) in survey.iter().flat_map(|survey| &survey.probes) {
        for path in record.divergence.replaced.iter().filter_map(|replaced| replaced.path.as_ref()) {
            note(&format!(
                "{name} keeps an old database in {path}. To give its data to all members instead, run there: microctl \
                 restore {path}/state/state-N.db"
            ));
        }
    }
    if survey.is_none_or(|survey| survey.members.len() > survey.probes.len() || !survey.not_serving.is_empty()) {
        note("Not all members have reported yet; `microctl status` lists their old databases.");
    }
}
