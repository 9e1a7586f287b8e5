//! `microctl backup` and its subcommands.

mod bucket;
mod progress;
mod replaced_database;

use std::fmt::Display;
use std::fs;
use std::io::{self, IsTerminal, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use clap::{Args, Subcommand};
use microcluster::{BackupBucket, NewFile, check_backup, describe_backup, validate_backup};
use microcluster_client::{BackupDescription, BucketStatus, Client};
use microcluster_db::internal::support::tasks::blocking;

use crate::cli::command_line::member_selection::Target;
use crate::cli::command_line::output_file;
use crate::cli::terminal::confirmation::{confirm, is_attended, require_consent};
use crate::cli::terminal::exit_code::Usage;
use crate::cli::terminal::output::{Listing, Output, note, print, print_bytes, show_warnings, whole_seconds};
use crate::cli::terminal::progress::{ProgressLine, with_steps};
use progress::Meter;

pub(crate) use bucket::{LocalFile, RestorePoint};

/// Minimum free space on the database's disk. With less than 64 MiB, the member rejects writes.
const FREE_BYTES_MIN: u64 = 96 << 20;
/// The bytes written between two checks of the free space.
const CHECKED_BYTES: u64 = 8 << 20;

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
#[command(after_help = "\
A backup contains the cluster's private keys. Keep it secret.

Examples:
  microctl backup /backup/monday.tar.gz
  microctl backup - | ssh store 'cat > monday.tar.gz'
  microctl backup check /backup/monday.tar.gz
  microctl backup s3://backups/production --backup-key backup.key
  microctl backup list s3://backups/production")]
pub struct Backup {
    /// Destination: a file, - for standard output, or s3://BUCKET/PREFIX
    #[arg(required = true, value_parser = output_file::parser(tip))]
    file: Option<PathBuf>,
    /// Back up this member's local state, even without a quorum; the latest writes may be missing
    #[arg(long)]
    local: bool,
    /// Encrypt the backup with the key in this file, or `none` to upload it unencrypted (S3 only)
    #[arg(long, value_name = "FILE")]
    backup_key: Option<PathBuf>,
    /// Overwrite an existing file without confirmation
    #[arg(short, long)]
    yes: bool,
    /// Write even if the destination holds backups of another cluster, or backups with another key
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    target: Target,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Check that a backup can be restored, and show its metadata; needs no daemon
    ///
    /// Runs the checks of a restore on a copy of the database in TMPDIR, which needs space for it.
    Check {
        /// Backup file, or s3://BUCKET/PREFIX
        file: PathBuf,
        #[command(flatten)]
        moment: RestorePoint,
        #[command(flatten)]
        output: Output,
    },
    /// List the time ranges available in S3 for point-in-time recovery; needs no daemon
    List {
        /// Location of the backups, as s3://BUCKET/PREFIX
        address: String,
        #[command(flatten)]
        output: Output,
    },
    /// Download the state at a point in time from S3 to an unencrypted backup file; needs no daemon
    ///
    /// From a database that a rebuild has replaced, such as database.damaged, it writes an SQLite file instead. That
    /// file includes the writes that are only in the log. TMPDIR needs space for a copy of the database.
    Fetch {
        /// Location of the backups, as s3://BUCKET/PREFIX, or the directory of a replaced database
        address: PathBuf,
        /// File to write
        file: PathBuf,
        #[command(flatten)]
        moment: RestorePoint,
        /// Overwrite an existing file without confirmation
        #[arg(short, long)]
        yes: bool,
    },
    /// Upload the latest writes to S3 now, and wait until they can be restored
    Flush,
    /// Make this cluster the owner of its --backup-to prefix, after a recovery or in place of a lost cluster
    ///
    /// The previous owner stops writing to the prefix. A restore from it then returns this cluster's data, and this
    /// cluster's retention deletes the existing backups as they age. Never run this on a test copy.
    TakeOver {
        /// Do not ask for confirmation; required without a terminal
        #[arg(short, long)]
        yes: bool,
    },
}

/// The command that a word in place of the destination may mean.
fn tip(word: &str) -> &'static str {
    match word {
        "status" | "stat" | "stats" | "info" | "show" => "'status --details' shows the state of the backups",
        "restore" | "recover" | "load" | "import" => "'restore FILE', without 'backup', restores one",
        "verify" | "validate" | "inspect" => "'backup check FILE' checks one",
        "ls" => "'backup list' lists those in S3",
        "create" | "make" | "new" | "now" | "run" | "save" | "take" => "'backup monday.tar.gz' creates one",
        _ if Command::has_subcommand(word) => "put the subcommand directly after 'backup'",
        _ => "'backup --help' lists the subcommands",
    }
}

impl Backup {
    /// Runs the command. `client` is called only if a daemon is needed, which may have its state directory here.
    pub async fn run(
        self,
        client: impl FnOnce() -> Result<Client, Usage>,
        state_dir: Option<PathBuf>,
    ) -> anyhow::Result<()> {
        let Backup { file, local, backup_key, yes, force, target, command } = self;
        if let Some(command) = command {
            return command.run(client).await;
        }
        // clap demands the file.
        let file = file.ok_or_else(|| Usage::new("specify the file to write"))?;
        // All members make the same backup, unless it is local.
        let client = async || if local { target.pinned(&client()?).await } else { Ok(target.if_named(&client()?)) };
        if let Some(bucket) = bucket::open(&file, backup_key.as_deref())? {
            let bucket = if force { bucket.forced() } else { bucket };
            return to_bucket(&client().await?, local, &bucket, yes).await;
        }
        if file == Path::new("-") {
            if io::stdout().is_terminal() {
                bail!(Usage::new("a backup is binary data: redirect it to a file or a pipe"));
            }
            return take(&client().await?, local, &mut |chunk| print_bytes(chunk)).await.map(drop);
        }
        let client = client().await?;
        let written = to_file(&client, local, &file, state_dir.as_deref(), force);
        let bytes = replacing(file.display(), has_content(&file), yes, written).await?;
        note(&format!("wrote the backup to {} ({} MiB)", file.display(), bytes.div_ceil(1 << 20)));
        Ok(())
    }
}

impl Command {
    async fn run(self, client: impl FnOnce() -> Result<Client, Usage>) -> anyhow::Result<()> {
        match self {
            Command::Flush => {
                let client = client()?;
                print_flushed(&with_steps(&client, client.flush_backups()).await?)
            }
            Command::TakeOver { yes } => take_over(&client()?, yes).await,
            Command::Check { file, moment, output } => {
                let description = validated(&moment.local_file(&file).await?.path).await?;
                output.format.print(&description, listing)
            }
            Command::List { address, output } => {
                let times = BackupBucket::open(&address)?.restorable().await?;
                output.format.print(&times, |times| bucket::listing(times))
            }
            Command::Fetch { address, file, moment, yes } if address.is_dir() => {
                let fetched = replaced_database::fetch(&address, &file, moment.into_skipped_entries()?);
                replacing(file.display(), has_content(&file), yes, fetched).await?;
                note(&format!("{} is an SQLite file with all rows of {}", file.display(), address.display()));
                Ok(())
            }
            Command::Fetch { address, file, moment, yes } => {
                let cannot = || format!("cannot write {}", file.display());
                let fetched = async {
                    let mut new_file = NewFile::create(&file).with_context(cannot)?;
                    let source = moment.local_file(&address).await?;
                    let description = checked(&source.path).await?;
                    io::copy(&mut fs::File::open(&source.path)?, &mut new_file).with_context(cannot)?;
                    new_file.finish().with_context(cannot).map(|()| description)
                };
                let description = replacing(file.display(), has_content(&file), yes, fetched).await?;
                note(&format!("{} contains the state as of {}", file.display(), whole_seconds(description.made_at)));
                Ok(())
            }
        }
    }
}

fn print_flushed(bucket: &BucketStatus) -> anyhow::Result<()> {
    print(&format!("{} has all acknowledged writes.\n", bucket.address))
}

/// Runs `write`. If that replaces a file, asks first on a terminal, and says so afterwards in a script.
async fn replacing<T>(
    file: impl Display,
    exists: bool,
    yes: bool,
    write: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    let asks = is_attended(yes);
    if exists && asks {
        confirm(&format!("{file} already exists and will be overwritten.")).await?;
    }
    let written = write.await?;
    if exists && !yes && !asks {
        note(&format!("overwrote the existing {file}"));
    }
    Ok(written)
}

fn has_content(file: &Path) -> bool {
    fs::metadata(file).is_ok_and(|file| file.is_file() && file.len() > 0)
}

async fn to_bucket(client: &Client, local: bool, bucket: &BackupBucket, yes: bool) -> anyhow::Result<()> {
    let stored = async {
        let backup = with_steps(client, client.backup(local)).await?;
        let mut meter = Meter::new();
        Ok(bucket.store_with_progress(backup, |chunk| meter.count(chunk)).await?)
    };
    let address = replacing(bucket, bucket.is_taken().await?, yes, stored).await?;
    print(&format!("{address}\n"))
}

/// Reads a backup to its end, with the progress on a terminal.
pub(crate) async fn checked(file: &Path) -> anyhow::Result<BackupDescription> {
    let path = file.to_owned();
    let size = fs::metadata(file).map_or(0, |file| file.len());
    let check = move || {
        let mut progress = ProgressLine::new("checked", Some(size));
        check_backup(&path, |bytes| progress.show(bytes))
    };
    Ok(blocking("backup check", check).await??)
}

/// Runs the checks of a restore on a temporary copy of the backup's database, and prints their warnings.
pub(crate) async fn validated(file: &Path) -> anyhow::Result<BackupDescription> {
    let (path, scratch) = (file.to_owned(), bucket::private_folder()?);
    let size = fs::metadata(file).map_or(0, |file| file.len());
    let validate = move || {
        let mut progress = ProgressLine::new("checked", Some(size));
        validate_backup(&path, scratch.path(), |bytes| progress.show(bytes))
    };
    let backup = blocking("backup check", validate).await??;
    show_warnings(&backup.warnings);
    Ok(backup.description)
}

/// Writes a backup to a file that gets its name only once it is complete and on stable storage.
async fn to_file(
    client: &Client,
    local: bool,
    path: &Path,
    state_dir: Option<&Path>,
    force: bool,
) -> anyhow::Result<u64> {
    let cannot = || format!("cannot write {}", path.display());
    if path.is_dir() {
        bail!("{} is a directory: specify a file in it", path.display());
    }
    let mut file = NewFile::create(path).with_context(cannot)?;
    let database = state_dir.filter(|database| is_on_disk_of(path, database));
    let mut unchecked = CHECKED_BYTES;
    let mut write = |chunk: &[u8]| {
        if let Some(database) = database.filter(|_| unchecked >= CHECKED_BYTES) {
            check_free(path, database)?;
            unchecked = 0;
        }
        unchecked += chunk.len() as u64;
        file.write_all(chunk).with_context(cannot)
    };
    let bytes = take(client, local, &mut write).await?;
    if let Some(written) = file.temporary_path().filter(|_| !force && has_content(path)) {
        let owner = |path| describe_backup(path).ok().flatten().and_then(|backup| backup.owner);
        if owner(path).is_some_and(|replaced| Some(replaced) != owner(written)) {
            bail!(
                "{} is a backup of another cluster, or of this one before it was copied or recovered: choose another \
                 name, or pass --force to overwrite it",
                path.display()
            );
        }
    }
    file.finish().with_context(cannot)?;
    Ok(bytes)
}

/// Whether a file is, or will be, on the same disk as a folder.
fn is_on_disk_of(file: &Path, folder: &Path) -> bool {
    let present = file.ancestors().find_map(|path| {
        let path = if path.as_os_str().is_empty() { Path::new(".") } else { path };
        fs::metadata(path).ok()
    });
    present.zip(fs::metadata(folder).ok()).is_some_and(|(one, other)| one.dev() == other.dev())
}

/// Fails before the disk has too little free space for the database.
fn check_free(file: &Path, database: &Path) -> anyhow::Result<()> {
    if microcluster_db::internal::free_bytes(database).context("cannot check free disk space")? < FREE_BYTES_MIN {
        bail!("{} would leave too little disk space for the database: write it to another disk", file.display());
    }
    Ok(())
}

/// Passes the chunks of a backup on, and returns their size.
async fn take(client: &Client, local: bool, write: &mut dyn FnMut(&[u8]) -> anyhow::Result<()>) -> anyhow::Result<u64> {
    let mut backup = with_steps(client, client.backup(local)).await?;
    let mut meter = Meter::new();
    let mut bytes = 0;
    while let Some(chunk) = backup.next().await {
        let chunk = chunk.context("the backup is incomplete; the member's log has the cause")?;
        write(&chunk)?;
        bytes += chunk.len() as u64;
        meter.count(&chunk);
    }
    Ok(bytes)
}

fn listing(backup: &BackupDescription) -> Listing {
    let members: Vec<String> = backup.members.iter().map(|(name, address)| format!("{name} ({address})")).collect();
    let schema: Vec<String> = backup.schema.iter().map(|(kind, version)| format!("{kind} {version}")).collect();
    let rows = [
        ("made at", whole_seconds(backup.made_at)),
        ("made by", backup.made_by.to_string()),
        ("version", backup.version.clone()),
        ("cluster", backup.cluster.to_string()),
        ("members", members.join(", ")),
        ("log", format!("entry {}, term {}", backup.log_index, backup.log_term)),
        ("schema", schema.join(", ")),
        ("database", format!("{} bytes", backup.database_bytes)),
    ];
    Listing::of_one_object(["BACKUP", ""]).with_rows(rows.map(|(name, value)| [name.to_owned(), value]))
}

async fn take_over(client: &Client, yes: bool) -> anyhow::Result<()> {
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

#[cfg(test)]
mod tests {
    use clap::FromArgMatches as _;

    use super::*;

    #[test]
    fn no_subcommand_is_a_destination() {
        let command = Backup::augment_args(clap::Command::new("backup"));
        let parse = |word: &str| command.clone().try_get_matches_from(["backup", "--local", word]);
        for subcommand in command.get_subcommands() {
            assert!(parse(subcommand.get_name()).is_err(), "{} needs to be a command word", subcommand.get_name());
        }
        for file in ["monday", "./status", "status.tar.gz", "-", "s3://status"] {
            assert_eq!(Backup::from_arg_matches(&parse(file).unwrap()).unwrap().file, Some(file.into()));
        }
    }
}
