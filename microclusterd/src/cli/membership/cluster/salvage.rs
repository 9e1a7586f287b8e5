//! `microctl cluster salvage`: accepts the corrupt database of a stopped member as it is.

use clap::Args;
use microcluster::App;

use crate::cli::terminal::confirmation::require_consent;
use crate::cli::terminal::output::{advise, print};

#[derive(Debug, Args)]
#[command(after_help = "\
Use it only if no member has a sound database; otherwise the cluster repairs itself. Stop this member's daemon first. \
The command names the affected tables, and then discards the page checksums. The member serves whatever those tables \
contain, and other members are rebuilt from it. The only member of a cluster also replaces a corrupt Raft log, which \
loses the writes that its database lacks.")]
pub struct Arguments {
    /// Accept the database without asking
    #[arg(short, long)]
    yes: bool,
}

impl Arguments {
    pub(super) async fn run(self, app: &App) -> anyhow::Result<()> {
        let report = app.inspect_database().await?;
        let list = |tables: &[String]| tables.join(", ");
        print(&match &report.changed_tables[..] {
            [] => "No table has a page that differs from a stored checksum.\n".to_owned(),
            tables => format!("These tables have changed on disk, and may hold wrong values: {}\n", list(tables)),
        })?;
        if !report.malformed_tables.is_empty() {
            advise(&format!(
                "These tables fail SQLite's integrity check: {}\nAfterwards, run `microctl backup --local FILE` and \
                 `microctl restore FILE` to rebuild their indexes. If the restore finds a table malformed, restore an \
                 earlier backup.\n",
                list(&report.malformed_tables)
            ))?;
        }
        if let Some(damage) = &report.log_damage {
            let time = report.complete_until.map(|at| format!(" All writes before {at} are kept.")).unwrap_or_default();
            advise(&format!(
                "The Raft log will be replaced: {damage}.\nWrites after log entry {} may be lost, even if they were \
                 acknowledged.{time}\nThis is a recovery: counters skip ahead, the old files are kept in a db_backup \
                 archive, and backups to S3 wait for `microctl backup take-over`.\n",
                report.applied_index
            ))?;
        }
        require_consent(self.yes, "This member will serve its database as it is.").await?;
        app.salvage_database().await?;
        advise("The database is accepted. Start the daemon, run `microctl cluster verify`, and check your data.\n")
    }
}
