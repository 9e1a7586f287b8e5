//! `microctl cluster verify` and `microctl cluster repair`: compare the replicas, and make them equal again.

use std::time::Duration;

use anyhow::bail;
use clap::Args;
use microcluster_client::{Client, Name, Verdict, Verification};
use tokio::time::Instant;

use crate::cli::output::{Field, Listing, Output, note};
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

/// Succeeds only if every member was compared and all are equal.
pub(super) async fn verify(client: &Client, output: Output) -> anyhow::Result<()> {
    let verification = with_steps(client, client.verify_database()).await?;
    output.format.print(&verification, listing)?;
    let names = |verdicts: &[Verdict]| {
        let members = verification.members.iter().filter(|member| verdicts.contains(&member.verdict));
        members.map(|member| member.name.as_str()).collect::<Vec<_>>().join(", ")
    };
    let (wrong, unknown) = (names(&[Verdict::Different, Verdict::Damaged]), names(&[Verdict::Unknown]));
    match (wrong.is_empty(), unknown.is_empty()) {
        (true, true) => Ok(()),
        (true, false) => bail!("not compared: {unknown}. Fix the cause under DETAIL, and run the command again"),
        (false, _) if names(&[Verdict::Same, Verdict::Different]).is_empty() => {
            bail!(
                "corrupt databases, and no sound one to rebuild them from: {wrong}. For advice, run `microctl status`"
            )
        }
        (false, _) if !verification.digest.is_empty() || names(&[Verdict::Different]).is_empty() => {
            bail!(
                "different or corrupt databases: {wrong}. They are being rebuilt, or `microctl status` says why not; \
                 run the command again afterwards"
            )
        }
        (false, _) => bail!(
            "different or corrupt databases, and no majority with a voter agrees: {wrong}. Decide which member has \
             the correct data, and run `microctl cluster repair --from NAME`"
        ),
    }
}

impl Repair {
    pub(super) async fn run(self, client: &Client) -> anyhow::Result<()> {
        let Repair { from: Some(from), timeout, dismiss: false } = self else {
            client.dismiss_repair_warnings().await?;
            note("dismissed the warnings about earlier repairs");
            return Ok(());
        };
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
        note(&format!("all members have the data of {from}; rebuilt members keep their old data in database.damaged"));
        Ok(())
    }
}

async fn is_rebuilding(client: &Client) -> bool {
    client.status().await.is_ok_and(|status| !status.ready)
}

fn listing(verification: &Verification) -> Listing {
    let mut listing = Listing::new(["NAME", "ADDRESS", "DATABASE", "DETAIL"]);
    for member in &verification.members {
        let verdict = match member.verdict {
            Verdict::Same => Field::good("same"),
            Verdict::Different => Field::bad("different"),
            Verdict::Damaged => Field::bad("damaged"),
            Verdict::Unknown => Field::bad("unknown"),
        };
        listing.row([Field::new(&member.name), Field::new(&member.address), verdict, Field::new(&member.detail)]);
    }
    listing
}
