//! `microctl cluster verify`: compares the replicas.

use anyhow::bail;
use microcluster_client::{Client, Verdict, Verification};

use crate::cli::terminal::output::{Field, Listing, Output};
use crate::cli::terminal::progress::with_steps;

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
            "different or corrupt databases, and no majority with a voter agrees: {wrong}. Acknowledged rows may be \
             missing, even on all of them. Decide whose data to keep, and run `microctl cluster repair --from NAME`"
        ),
    }
}

fn listing(verification: &Verification) -> Listing {
    let mut listing = Listing::new(["NAME", "ADDRESS", "DATABASE", "DETAIL"]);
    for member in &verification.members {
        let verdict = match member.verdict {
            Verdict::Same => Field::good("same"),
            Verdict::Different => Field::bad("different"),
            Verdict::Damaged => Field::bad("damaged"),
            _ => Field::bad("unknown"),
        };
        listing.row([Field::new(&member.name), Field::new(&member.address), verdict, Field::new(&member.detail)]);
    }
    listing
}
