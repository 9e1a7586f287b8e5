//! Support for S3 locations in the backup and restore commands.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, bail};
use clap::Args;
use microcluster::db::{LogEntries, rusqlite};
use microcluster::{BackupBucket, Restorable, describe_backup};
use microcluster_client::Timestamp;
use tempfile::TempDir;

use crate::cli::parse_duration;
use crate::cli::terminal::exit_code::Usage;
use crate::cli::terminal::output::{Listing, note, whole_seconds};
use crate::cli::terminal::progress::ProgressLine;
use crate::cli::terminal::signals::Interruption;

/// The exit code of a shell's command after Ctrl-C.
const INTERRUPTED: i32 = 130;

/// The flags that say what to read from an address in S3.
#[derive(Debug, Args)]
pub(crate) struct RestorePoint {
    /// Point in time to use instead of the latest state (S3 only), such as "2026-12-24 10:05" (UTC), "2026-12-24 11:05
    /// +01:00" or "5m ago"
    #[arg(long, value_name = "TIME", value_parser = |text: &str| moment(text, SystemTime::now()))]
    at: Option<Timestamp>,
    /// Decrypt the backups with the key in this file (S3 only)
    #[arg(long, value_name = "FILE")]
    backup_key: Option<PathBuf>,
    /// Drop the writes in these log entries that this binary cannot apply; copy the value from the error.
    /// INDEX can be a range, FIRST-LAST. Can be repeated
    #[arg(long, value_name = "CLUSTER:TERM:INDEX")]
    skip_entry: Vec<LogEntries>,
}

/// A file on this machine: the one that the command names, or a temporary one with a state from S3.
pub(crate) struct LocalFile {
    pub path: PathBuf,
    _folder: Option<TempDir>,
}

impl RestorePoint {
    /// The file itself, or a backup that is made from the bucket at this address.
    pub async fn local_file(&self, source: &Path) -> anyhow::Result<LocalFile> {
        let Some(bucket) = open(source, self.backup_key.as_deref())? else {
            if self.at.is_some() {
                bail!(Usage::new("a backup file holds a single point in time; --at needs s3://BUCKET/PREFIX"));
            }
            if !self.skip_entry.is_empty() {
                bail!(Usage::new("a backup file has no log; --skip-entry needs s3://BUCKET/PREFIX"));
            }
            return Ok(LocalFile { path: source.to_owned(), _folder: None });
        };
        let bucket = self.skip_entry.iter().cloned().fold(bucket, BackupBucket::skipping);
        let folder = private_folder()?;
        let mut progress = ProgressLine::new("downloaded", None);
        let show = move |bytes, total| {
            progress.set_total(total);
            progress.show(bytes);
        };
        let path = bucket.fetch_with_total(self.at, folder.path(), show).await?;
        let description = describe_backup(&path)?;
        for url in description.iter().filter(|_| !bucket.is_file()).flat_map(|backup| &backup.corrupt_objects) {
            note(&format!(
                "Warning: {url} is corrupt or truncated. The same state was reached from other objects, so no write is \
                 missing; check the S3 server for crashes and failing disks."
            ));
        }
        let skipped = description.as_ref().map_or(&[][..], |backup| &backup.skipped_writes);
        skipped.iter().for_each(|write| note(&format!("Warning: {write}.")));
        if skipped.is_empty() && !self.skip_entry.is_empty() {
            note("--skip-entry has dropped nothing, because no write fails in those entries");
        }
        let sqlite = description.and_then(|backup| backup.schema.get("sqlite").copied());
        if !bucket.is_file() && sqlite.is_some_and(|then| then < u64::from(rusqlite::version_number().unsigned_abs())) {
            note(&format!(
                "the cluster had an older SQLite at that time; its log was replayed with SQLite {}, so a statement \
                 whose behaviour has changed since can have another result",
                rusqlite::version()
            ));
        }
        Ok(LocalFile { path, _folder: Some(folder) })
    }

    /// Whether none of these flags is given.
    pub fn is_empty(&self) -> bool {
        self.at.is_none() && self.backup_key.is_none() && self.skip_entry.is_empty()
    }

    /// The entries to skip in the log of a database directory, to which the other flags do not apply.
    pub fn into_skipped_entries(self) -> Result<Vec<LogEntries>, Usage> {
        if self.at.is_some() || self.backup_key.is_some() {
            return Err(Usage::new("--at and --backup-key need s3://BUCKET/PREFIX"));
        }
        Ok(self.skip_entry)
    }
}

/// The bucket that a command names; `None` for a file.
pub(super) fn open(place: &Path, key: Option<&Path>) -> anyhow::Result<Option<BackupBucket>> {
    // Also with one slash or a capital letter, so that a mistake in an address does not name a local file.
    let Some(address) = place.to_str().filter(|text| text.to_ascii_lowercase().starts_with("s3:/")) else {
        if key.is_some() {
            bail!(Usage::new("only backups in S3 are encrypted; --backup-key needs s3://BUCKET/PREFIX"));
        }
        return Ok(None);
    };
    Ok(Some(BackupBucket::open(address)?.with_key_flag(key)?))
}

pub(super) fn listing(times: &[Restorable]) -> Listing {
    let row = |time: &Restorable| [whole_seconds(time.from), whole_seconds(time.until), time.full_backups.to_string()];
    Listing::new(["FROM", "UNTIL", "FULL BACKUPS"]).with_rows(times.iter().map(row))
}

/// A folder that only this user can read. A signal removes it too, because a backup has the keys of the cluster.
pub(super) fn private_folder() -> anyhow::Result<TempDir> {
    let mut builder = tempfile::Builder::new();
    builder.prefix("microctl-").permissions(std::os::unix::fs::PermissionsExt::from_mode(0o700));
    let folder =
        builder.tempdir().context("cannot create a temporary directory; set TMPDIR to use another location")?;
    let (path, mut interruption) = (folder.path().to_owned(), Interruption::listen()?);
    // No owner joins this task, because it ends the process.
    tokio::spawn(async move {
        interruption.unless(std::future::pending::<()>()).await;
        drop(std::fs::remove_dir_all(path));
        std::process::exit(INTERRUPTED);
    });
    Ok(folder)
}

/// Reads a time as people write it. Without a zone it is in UTC, as all times that `microctl` shows.
fn moment(text: &str, now: SystemTime) -> Result<Timestamp, String> {
    let text = text.trim();
    if let Some(duration) = text.strip_suffix("ago") {
        let duration: Duration = parse_duration(&duration.replace(' ', "")).map_err(|error| error.to_string())?;
        return Ok(now.checked_sub(duration).map_or(Timestamp::ZERO, Timestamp::from));
    }
    let absolute = || {
        let (date, rest) = text.split_once([' ', 'T'])?;
        let rest = rest.replace("UTC", "Z").replace(' ', "");
        let (time, zone) = rest.split_at(rest.find(['Z', '+', '-']).unwrap_or(rest.len()));
        let seconds = if time.matches(':').count() == 1 { ":00" } else { "" };
        format!("{date}T{time}{seconds}{}", if zone.is_empty() { "Z" } else { zone }).parse().ok()
    };
    absolute()
        .ok_or_else(|| r#"use a time such as "2026-12-24 10:05" (UTC), "2026-12-24 11:05 +01:00" or "5m ago""#.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_as_people_write_them() {
        let at: Timestamp = "2026-12-24T10:05:00Z".parse().unwrap();
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(at.unix_seconds().unsigned_abs() + 300);
        for text in ["2026-12-24 10:05", "2026-12-24T10:05:00Z", "2026-12-24 05:05 -05:00", "5m ago", "300 s ago"] {
            assert_eq!(moment(text, now), Ok(at), "{text}");
        }
        for text in ["", "10:05", "2026-12-24", "2026-12-24 25:00", "2026-12-24 10:05 CET", "5m", "ago"] {
            assert!(moment(text, now).is_err(), "{text}");
        }
    }
}
