//! `microctl cluster remove`: removes a member, and asks before it deletes data or runs a recovery.

use clap::Args;
use microcluster::NO_RECOVERY;
use microcluster::axum::http::{HeaderValue, StatusCode};
use microcluster_client::{Client, Name};

use crate::cli::command_line::member_selection::MEMBER;
use crate::cli::terminal::confirmation::{confirm, is_attended};
use crate::cli::terminal::exit_code::about_member;
use crate::cli::terminal::output::{note, show_warnings};

#[derive(Debug, Args)]
pub struct Arguments {
    /// Name of the member, or of an absent machine whose rows are to be deleted
    #[arg(value_name = MEMBER)]
    name: Name,
    /// Remove the member even if it is unreachable or its pre_remove hook fails. In a cluster of two, removing an
    /// unreachable member runs a recovery
    #[arg(short, long)]
    force: bool,
    /// Keep the application's rows for this machine, for example to join it again
    #[arg(long)]
    keep_rows: bool,
    /// Delete the member's database instead of keeping it in database.removed, and this cluster's backups in its
    /// default directory
    #[arg(long)]
    delete_data: bool,
    /// Delete data or run a recovery without confirmation
    #[arg(short, long)]
    yes: bool,
}

impl Arguments {
    pub(super) async fn run(self, client: &Client) -> anyhow::Result<()> {
        let Arguments { name, force, keep_rows, delete_data, yes } = self;
        let asks = is_attended(yes);
        if asks && delete_data {
            confirm(&format!("{name} will delete its database, and this cluster's backups in its state directory."))
                .await?;
        }
        let remove = async |client: Client| match keep_rows {
            true => client.remove_cluster_member_keeping_rows(&name, force, delete_data).await,
            false => client.remove_cluster_member_with_warnings(&name, force, delete_data).await,
        };
        // Only the daemon knows whether the removal needs a recovery.
        let first = if asks { client.header(NO_RECOVERY, HeaderValue::from_static("1")) } else { client.clone() };
        let mut removed = remove(first).await;
        if removed.as_ref().is_err_and(|error| asks && error.code() == Some(StatusCode::PRECONDITION_REQUIRED.as_u16()))
        {
            confirm(&format!(
                "{name} does not respond, so this member will run a recovery, and continue alone. If {name} is only \
                 cut off, and continues alone too, that causes split brain."
            ))
            .await?;
            removed = remove(client.clone()).await;
        }
        let warnings = removed.map_err(about_member(&name))?;
        note(&format!("{name} is no longer a member of the cluster"));
        show_warnings(&warnings);
        Ok(())
    }
}
