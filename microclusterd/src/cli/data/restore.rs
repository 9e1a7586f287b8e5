//! `microctl restore`: restores the application's tables from a file or from S3.

mod source;

use std::path::{Path, PathBuf};

use clap::Args;
use microcluster_client::{Address, BackupDescription, Client, Name, RestoreOptions, RestoreReport};

use super::backup::{RestorePoint, validated};
use crate::cli::command_line::member_selection::Target;
use crate::cli::terminal::confirmation::{confirm, is_asking};
use crate::cli::terminal::exit_code::Usage;
use crate::cli::terminal::output::{note, show_warnings, whole_seconds};
use crate::escape;

pub(crate) use source::{described, send};

#[derive(Debug, Args)]
#[command(after_help = "\
All members replace their tables atomically. Members, users, certificates and keys are not affected.

Examples:
  microctl restore /backup/monday.tar.gz
  microctl restore s3://backups/production --at \"5m ago\"
  microctl restore old.db
  microctl restore old.db --schema-version 3
  sqlite3 old.db .dump | microctl restore -
  microctl restore --undo

To restore into a new cluster, run `microctl init NAME ADDRESS --bootstrap --restore FILE`.")]
pub struct Restore {
    /// Source: a backup, an SQLite file or an SQL script (such as from `sqlite3 FILE .dump`), optionally compressed;
    /// `-` for standard input; or s3://BUCKET/PREFIX
    #[arg(required_unless_present = "undo")]
    file: Option<PathBuf>,
    #[command(flatten)]
    moment: RestorePoint,
    /// Number of the application's migrations that an SQLite file or SQL script already has; the cluster applies the
    /// rest [default: inferred from the file]
    #[arg(long, value_name = "N", conflicts_with_all = ["undo", "check"])]
    schema_version: Option<u64>,
    #[command(flatten)]
    accepted: Box<AcceptedChanges>,
    /// Restore although that brings back access, such as deleted service accounts and role bindings; the error of a
    /// restore names it
    #[arg(long, conflicts_with = "check")]
    accept_access: bool,
    /// Undo the last restore
    ///
    /// The member that ran the restore keeps the replaced tables until the next restore, or until it needs the disk
    /// space.
    #[arg(long, conflicts_with_all = ["file", "check", "at", "backup_key", "skip_entry", "accept_change"])]
    #[arg(conflicts_with = "accept_definitions")]
    undo: bool,
    /// Only check that the backup can be restored, and show when it was created
    #[arg(long, conflicts_with_all = ["target", "accept_change", "accept_definitions", "accept_repeated_numbers"])]
    check: bool,
    /// Replace the current tables without confirmation
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    target: Target,
}

#[derive(Debug, Args)]
pub(crate) struct AcceptedChanges {
    /// Restore a backup although this release has edited its migrations; the error of a restore names the IDs
    #[arg(long, value_name = "ID,…", value_delimiter = ',', value_parser = change_id)]
    accept_change: Vec<String>,
    /// Keep the definitions of an SQLite file or SQL script, instead of copying its rows into the application's tables
    #[arg(long)]
    accept_definitions: bool,
    /// Restore although the file lacks the row of a counter, which then issues its numbers again
    #[arg(long)]
    accept_repeated_numbers: bool,
}

impl AcceptedChanges {
    pub fn is_empty(&self) -> bool {
        self.accept_change.is_empty() && !self.accept_definitions && !self.accept_repeated_numbers
    }

    pub fn options(self, schema_version: Option<u64>) -> RestoreOptions {
        let mut options = RestoreOptions::default();
        (options.schema_version, options.accepted_changes) = (schema_version, self.accept_change);
        options.accepts_definitions = self.accept_definitions;
        options.accepts_repeated_numbers = self.accept_repeated_numbers;
        options
    }
}

fn change_id(text: &str) -> Result<String, &'static str> {
    match !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        true => Ok(text.to_ascii_lowercase()),
        false => Err("copy the hexadecimal ID from the error of the restore"),
    }
}

impl Restore {
    /// Runs the command. `client` is called only if a daemon is needed.
    pub async fn run(self, client: impl FnOnce() -> Result<Client, Usage>) -> anyhow::Result<()> {
        let Restore { file, moment, schema_version, accepted, accept_access, undo, check, yes, target } = self;
        let mut options = accepted.options(schema_version);
        options.accepts_access = accept_access;
        let asks = is_asking(yes);
        let Some(file) = file else {
            debug_assert!(undo, "clap demands one of the two");
            let client = target.pinned(&client()?).await?;
            if asks {
                let effect = "All members will revert the application's tables to their state before the last restore.";
                confirm(effect).await?;
            }
            let report = client.restore_replaced_with(&options).await?;
            note("reverted the tables to their state before the last restore");
            tell_rest(&report);
            show_restored_access(&report);
            return Ok(());
        };
        if check {
            let description = validated(&moment.local_file(&file).await?.path).await?;
            let (made_by, made_at) = (description.made_by, whole_seconds(description.made_at));
            note(&format!("{} is a complete backup, made by {made_by} at {made_at}", file.display()));
            return Ok(());
        }
        let client = client()?;
        let local = moment.local_file(&file).await?;
        if asks && file != Path::new("-") {
            let source = match described(&local.path).await? {
                Some(backup) => origin(&backup, &members(&client).await),
                None => "not a cluster backup".to_owned(),
            };
            let effect =
                "It will replace the application's tables on all members. Only the last restore can be undone.";
            confirm(&format!("{} is {source}. {effect}", file.display())).await?;
        }
        let report = send(&target.pinned(&client).await?, &local.path, &options, None).await?;
        tell_of(&report, &members(&client).await);
        Ok(())
    }
}

/// The members of the present cluster with their addresses; none without a response.
async fn members(client: &Client) -> Vec<(Name, Address)> {
    let members = client.cluster_members().await.unwrap_or_default();
    members.into_iter().map(|member| (member.name, member.address)).collect()
}

/// Where a backup comes from. The certificate of a cluster changes, but not all of its members at once.
fn origin(backup: &BackupDescription, members: &[(Name, Address)]) -> String {
    let made_at = whole_seconds(backup.made_at);
    let is_known = |(name, address): (&Name, &Address)| members.contains(&(name.clone(), *address));
    if members.is_empty() || backup.members.is_empty() || backup.members.iter().any(is_known) {
        return format!("a backup of this cluster, made by {} at {made_at}", backup.made_by);
    }
    let others: Vec<String> = backup.members.iter().map(|(name, address)| format!("{name} ({address})")).collect();
    format!("a backup of ANOTHER cluster, with the members {}, made at {made_at}", others.join(", "))
}

/// Says what was restored.
fn tell_of(report: &RestoreReport, members: &[(Name, Address)]) {
    match &report.backup {
        Some(backup) => note(&format!("restored the tables from {}", origin(backup, members))),
        None => note("restored the tables from the file"),
    }
    tell_rest(report);
    show_restored_access(report);
}

/// Also for a new cluster, whose future users inherit the bindings of their names.
pub(crate) fn show_restored_access(report: &RestoreReport) {
    if !report.restored_access.is_empty() {
        note("the restore brought back this access; remove what should stay revoked:");
        report.restored_access.iter().for_each(|access| note(&format!("  {}", escape::line(access))));
    }
}

/// Says what is kept, and what happens next.
pub(crate) fn tell_rest(report: &RestoreReport) {
    show_warnings(&report.warnings);
    if report.is_kept {
        note("this member keeps the replaced tables: `microctl restore --undo` reverts the restore");
    }
    match report.schema_version {
        _ if !report.is_upgrading => {}
        Some(version) => {
            note(&format!("the file had schema version {version}: the cluster applies any later migrations"))
        }
        None => note("the restored schema is older than the application's: the cluster applies the missing migrations"),
    }
    for (member, reason) in &report.late_members {
        note(&format!("{member} did not receive the file and will copy the tables from another member: {reason}"));
    }
}

#[cfg(test)]
mod tests {
    use microcluster_client::Fingerprint;

    use super::*;

    #[test]
    fn another_cluster_is_named() {
        let member = |name: &str, address: &str| (name.parse().unwrap(), address.parse().unwrap());
        let made_at = "2026-01-01T00:00:00.5Z".parse().unwrap();
        let mut backup = BackupDescription::new(1, made_at, "c1".parse().unwrap(), Fingerprint::of_der(b"a"));
        backup.members = [member("c1", "10.0.0.1:9000"), member("c2", "10.0.0.2:9000")].into();
        let known = origin(&backup, &[member("c9", "10.0.0.9:9000"), member("c2", "10.0.0.2:9000")]);
        assert_eq!(known, "a backup of this cluster, made by c1 at 2026-01-01T00:00:00Z");
        let other = origin(&backup, &[member("c1", "10.9.0.1:9000")]);
        assert!(other.contains("ANOTHER cluster, with the members c1 (10.0.0.1:9000), c2 (10.0.0.2:9000)"), "{other}");
    }
}
