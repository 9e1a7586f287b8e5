//! `microctl backup take-over`: says what a takeover displaces, and then asks the leader for it.

use anyhow::Context as _;
use microcluster_client::{BucketStatus, Client};

use crate::cli::terminal::confirmation::require_consent;
use crate::cli::terminal::output::{note, print};
use crate::cli::terminal::progress::with_steps;

pub(super) async fn run(client: &Client, yes: bool) -> anyhow::Result<()> {
    let missing = "the leader has no S3 bucket; start all members with --backup-to";
    let BucketStatus { address, takeover_warning: announced, .. } = current_status(client).await?.context(missing)?;
    announced.iter().for_each(|warning| note(&format!("Warning: {warning}.")));
    let effect = "and its retention will delete the existing backups there as they age";
    require_consent(yes, &format!("This cluster will become the owner of {address}, {effect}.")).await?;
    let bucket = with_steps(client, client.take_over_backups()).await?;
    // The previous owner may have written meanwhile.
    if let Some(warning) = bucket.takeover_warning.filter(|warning| Some(warning) != announced.as_ref()) {
        note(&format!("Warning: {warning}."));
    }
    print(&format!("This cluster owns {}, and has uploaded all its writes.\n", bucket.address))
}

/// The leader's status, after it has compared the prefix with the cluster.
async fn current_status(client: &Client) -> anyhow::Result<Option<BucketStatus>> {
    // A flush starts that comparison, and fails unless the cluster owns the prefix. The takeover reports other errors.
    drop(with_steps(client, client.flush_backups()).await);
    let report = client.daemon_status().await?;
    Ok(match report.leader.filter(|leader| leader.name != report.name) {
        Some(leader) => client.on_member(leader.name).daemon_status().await?.bucket,
        None => report.bucket,
    })
}
