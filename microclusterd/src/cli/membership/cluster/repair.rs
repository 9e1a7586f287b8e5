//! `microctl cluster repair`: gives all members the data of one, and says what that discards and where it is kept.

use std::time::Duration;

use anyhow::bail;
use clap::Args;
use microcluster::diagnosis::Survey;
use microcluster_client::{BucketStatus, Client, Error, Name};
use tokio::time::Instant;

use crate::cli::command_line::member_selection::MEMBER;
use crate::cli::parse_duration;
use crate::cli::terminal::confirmation::require_consent;
use crate::cli::terminal::output::note;
use crate::cli::terminal::progress::with_steps;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a repair retries transient errors, which elections and restarting members cause.
const RETRY_TIME: Duration = Duration::from_secs(30);
/// How long a repair waits for the upload of the latest writes to S3.
const UPLOAD_TIME: Duration = Duration::from_secs(15);

#[derive(Debug, Args)]
#[command(after_help = "\
Use it when `microctl status` or `microctl cluster verify` asks for it. The other members are rebuilt one at a time. \
Each keeps its old database in database.damaged in its state directory. If the command is interrupted, run it again.")]
pub struct Repair {
    /// The member whose data is correct
    #[arg(long, value_name = MEMBER, required_unless_present = "dismiss")]
    from: Option<Name>,
    /// Only dismiss the warnings about earlier repairs and skipped writes; the old databases stay
    #[arg(long, conflicts_with = "from")]
    dismiss: bool,
    /// How long to wait for the repair to finish
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = parse_duration)]
    timeout: Duration,
    /// Do not ask for confirmation; required without a terminal
    #[arg(long)]
    yes: bool,
}

impl Repair {
    pub(super) async fn run(self, client: &Client) -> anyhow::Result<()> {
        let Repair { from: Some(from), timeout, yes, dismiss: false } = self else {
            client.dismiss_repair_warnings().await?;
            note("dismissed the warnings about earlier repairs");
            return Ok(());
        };
        let before = survey(client).await;
        announce_loss(before.as_ref(), &from)?;
        require_consent(yes, &format!("All members will get the data of {from}.")).await?;
        if let Some(bucket) = bucket(before.as_ref()) {
            save_point_in_time(client, bucket).await;
        }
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
    Some(Survey::take(client, client.daemon_status().await.ok()?).await)
}

/// Says what the repair discards. Fails if a member waits before an entry, because it cannot be compared.
fn announce_loss(survey: Option<&Survey>, source: &Name) -> anyhow::Result<()> {
    let members = survey.map_or(&[][..], |survey| &survey.members);
    if !members.is_empty() && members.iter().all(|report| report.name != *source) {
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
    if let Some(bucket) = bucket(survey) {
        note(&format!("The next upload to {} makes the data of {source} its newest state.", bucket.address));
    }
    Ok(())
}

/// The leader's view of the backups in S3.
fn bucket(survey: Option<&Survey>) -> Option<&BucketStatus> {
    let survey = survey?;
    survey.probes.get(&survey.report.leader.as_ref()?.name)?.report.as_ref()?.bucket.as_ref()
}

/// Uploads the latest writes, and prints the point in time that has them. A cluster needs its repair also while S3 is
/// failing, and the rebuilt members keep their old databases, so the wait is bounded.
async fn save_point_in_time(client: &Client, bucket: &BucketStatus) {
    let mut failure = format!("no response within {UPLOAD_TIME:?}");
    let upload = async {
        loop {
            match flush_past_this_second(client).await {
                Ok(flushed) => return flushed,
                Err(error) => failure = error.to_string(),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let flushed = tokio::time::timeout(UPLOAD_TIME, upload).await.ok();
    if flushed.is_none() {
        note(&format!("Warning: {} may lack the latest writes before the repair: {failure}.", bucket.address));
    }
    if let Some(until) = flushed.as_ref().unwrap_or(bucket).restorable_until {
        let is_encrypted = bucket.settings.as_ref().is_some_and(|settings| settings.key_id.is_some());
        let key = if is_encrypted { " --backup-key KEY" } else { "" };
        let which = if flushed.is_some() { "the state before the repair" } else { "the last one" };
        note(&format!(
            "Earlier points in time stay there until retention deletes them, and may have the missing rows. To get \
             {which}, run: microctl backup fetch {} FILE{key} --at {until}",
            crate::escape::shell_word(&bucket.address)
        ));
    }
}

/// Returns a status whose restorable time is after this call, although that time is rounded down to a second.
async fn flush_past_this_second(client: &Client) -> Result<BucketStatus, Error> {
    // The first flush may have to wait for a full backup, and then reports the time of that.
    let (flushed, ()) = tokio::join!(client.flush_backups(), tokio::time::sleep(Duration::from_secs(1)));
    flushed?;
    client.flush_backups().await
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
