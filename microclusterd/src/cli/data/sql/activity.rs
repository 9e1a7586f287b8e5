//! `microctl sql --running` and `--cancel`: lists and cancels the statements that are running in the cluster.

use microcluster_client::{Client, RunningStatement, StatementKind};

use crate::cli::terminal::output::{Field, Format, Listing, print};

pub(super) async fn list(client: &Client, format: Format) -> anyhow::Result<()> {
    let running = client.running_statements().await?;
    format.print(&running, |running| listing(running))
}

pub(super) async fn cancel(client: &Client, id: &str) -> anyhow::Result<()> {
    client.cancel_statement(id).await?;
    print(&format!("Cancelled {id}.\n"))
}

fn listing(running: &[RunningStatement]) -> Listing {
    let mut listing = Listing::new(["ID", "MEMBER", "KIND", "WRITE LOCK", "DURATION", "CLIENT", "SQL"]);
    for RunningStatement { id, member, kind, client, elapsed_ms, sql, .. } in running {
        let (kind, lock) = match kind {
            StatementKind::Read => ("read", ""),
            StatementKind::Write => ("write", "held"),
            StatementKind::Transaction => ("transaction", "held"),
            StatementKind::Apply => ("apply", ""),
            _ => ("unknown", ""),
        };
        let duration = format!("{}.{} s", elapsed_ms / 1_000, elapsed_ms % 1_000 / 100);
        listing.row([id, member, kind, lock, &duration, client, sql].map(Field::new));
    }
    listing
}
