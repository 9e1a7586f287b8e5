//! The folder with the backups that a member makes by itself: which of them count, and which are kept.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use microcluster_client::Timestamp;
use serde::{Deserialize, Serialize};

use super::new_file::{part_of, remove_left};
use crate::state_dir::{FileError, MODE_PUBLIC, read_file, sync_name, write_file};

const SUFFIX: &str = ".tar.gz";
/// Clocks are never quite the same. A backup that is more ahead was made by a wrong clock.
const AHEAD_MAX: Duration = Duration::from_secs(3600);

/// The backups of one member.
#[derive(Clone, Debug)]
pub(super) struct KeptFiles {
    pub dir: PathBuf,
    member: String,
    /// Says where the last backup was written.
    record: PathBuf,
}

/// Where the last backup was written.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Place {
    dir: PathBuf,
    /// The folder was not on the disk of the system.
    is_mounted: bool,
}

/// Why the folder cannot be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum FolderError {
    #[error(
        "the disk of {} is not mounted; if the backups are to be on the disk of the system now, delete {}",
        .dir.display(), .record.display()
    )]
    NotMounted { dir: PathBuf, record: PathBuf },
    #[error("cannot use the folder {}", .dir.display())]
    Io { dir: PathBuf, source: io::Error },
    #[error(transparent)]
    File(#[from] FileError),
}

impl KeptFiles {
    pub fn new(dir: PathBuf, member: &str, record: PathBuf) -> KeptFiles {
        KeptFiles { dir, member: member.to_owned(), record }
    }

    /// The file for a backup of this time.
    pub fn path(&self, made_at: Timestamp) -> PathBuf {
        let time = Timestamp::from_unix_seconds(made_at.unix_seconds()).unwrap_or(Timestamp::ZERO);
        self.dir.join(format!("{}.{}{SUFFIX}", self.member, time.to_string().replace(':', "")))
    }

    /// The backups with their times, oldest first, without those from the future: their time says nothing.
    pub fn all(&self, now: Timestamp) -> io::Result<Vec<(Timestamp, PathBuf)>> {
        let latest = now.checked_add(AHEAD_MAX).unwrap_or(now);
        let mut backups = Vec::new();
        for entry in fs::read_dir(&self.dir)? {
            let entry = entry?;
            let made_at = entry.file_name().to_str().and_then(|file| self.made_at(file));
            backups.extend(made_at.filter(|made_at| *made_at <= latest).map(|made_at| (made_at, entry.path())));
        }
        backups.sort();
        Ok(backups)
    }

    /// Makes the folder if it is missing. Fails if the last backup was on another disk, which is not there now.
    pub fn prepare(&self) -> Result<(), FolderError> {
        let error = |source| FolderError::Io { dir: self.dir.clone(), source };
        let last = read_file(&self.record)?.and_then(|text| serde_json::from_str::<Place>(&text).ok());
        let was_mounted = last.is_some_and(|last| last.is_mounted && last.dir == self.dir);
        if was_mounted && !is_mounted(&self.dir).map_err(error)? {
            return Err(FolderError::NotMounted { dir: self.dir.clone(), record: self.record.clone() });
        }
        let missing = self.dir.ancestors().take_while(|dir| !dir.as_os_str().is_empty() && !dir.exists()).count();
        DirBuilder::new().recursive(true).mode(0o700).create(&self.dir).map_err(error)?;
        // Otherwise a power cut can take a new folder with its backups.
        self.dir.ancestors().take(missing).try_for_each(sync_name).map_err(error)
    }

    /// Notes where the last backup is, removes what killed processes have left, and the oldest backups but `kept`.
    pub fn tidy(&self, kept: usize, now: Timestamp) -> Result<(), FolderError> {
        let error = |source| FolderError::Io { dir: self.dir.clone(), source };
        let is_mounted = is_mounted(&self.dir).map_err(error)?;
        let place = Place { dir: self.dir.clone(), is_mounted };
        let noted = read_file(&self.record)?.and_then(|text| serde_json::from_str::<Place>(&text).ok());
        if noted.as_ref() != Some(&place) {
            // A path that is no text has no JSON form, and is not noted.
            let text = serde_json::to_string(&place).unwrap_or_default();
            write_file(&self.record, text.as_bytes(), MODE_PUBLIC)?;
        }
        remove_left(&self.dir, |file| part_of(file).is_some_and(|file| self.made_at(file).is_some())).map_err(error)?;
        self.remove_oldest(kept, now).map_err(error).map(drop)
    }

    /// Removes the oldest backups but `kept`, and returns how many.
    pub fn remove_oldest(&self, kept: usize, now: Timestamp) -> io::Result<usize> {
        let all = self.all(now)?;
        let old = all.len().saturating_sub(kept);
        all[..old].iter().try_for_each(|(_, path)| fs::remove_file(path))?;
        Ok(old)
    }

    /// The time in the name of a backup of this member.
    fn made_at(&self, file: &str) -> Option<Timestamp> {
        time_in_name(file.strip_prefix(&self.member)?.strip_prefix('.')?.strip_suffix(SUFFIX)?)
    }
}

/// Reads a time such as `2026-12-23T164722Z`. It has no colons, because tar takes a name with a colon for a file on
/// another machine.
pub(super) fn time_in_name(text: &str) -> Option<Timestamp> {
    let (hours, rest) = text.split_at_checked("2026-12-23T16".len())?;
    let (minutes, seconds) = rest.split_at_checked(2)?;
    format!("{hours}:{minutes}:{seconds}").parse().ok()
}

/// Whether a folder is on another disk than the system. A folder that is missing counts as its parent.
fn is_mounted(dir: &Path) -> io::Result<bool> {
    let present = dir.ancestors().find_map(|dir| fs::metadata(dir).ok());
    let system = fs::metadata("/")?.dev();
    Ok(present.is_some_and(|present| present.dev() != system))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    const NOW: &str = "2026-01-04T00:00:00Z";

    fn own(dir: &Path, member: &str) -> KeptFiles {
        KeptFiles::new(dir.join("backups"), member, dir.join("last_backup.json"))
    }

    fn times(files: &KeptFiles, now: &str) -> Vec<String> {
        files.all(now.parse().unwrap()).unwrap().into_iter().map(|(made_at, _)| made_at.to_string()).collect()
    }

    #[test]
    fn the_newest_backups_of_the_member_stay() {
        let dir = tempfile::tempdir().unwrap();
        let files = own(dir.path(), "c1");
        files.prepare().unwrap();
        for day in 1..=3 {
            for member in ["c1", "c1.a", "c2"] {
                let made_at = format!("2026-01-0{day}T01:02:03.5Z").parse().unwrap();
                fs::write(own(dir.path(), member).path(made_at), "x").unwrap();
            }
        }
        for other in [".c1.2026-01-02T000000Z.tar.gz.new", ".c1.2026-01-02T000000Z.tar.gz.0badcafe.new"] {
            fs::write(files.dir.join(other), "half").unwrap();
        }
        fs::write(files.dir.join("c1.notes.tar.gz"), "").unwrap();
        files.tidy(2, NOW.parse().unwrap()).unwrap();
        assert_eq!(times(&files, NOW), ["2026-01-02T01:02:03Z", "2026-01-03T01:02:03Z"]);
        assert_eq!(fs::read_dir(&files.dir).unwrap().count(), 2 + 3 + 3 + 1, "other files stay");
    }

    /// A member whose clock was years ahead, and one whose clock is years behind.
    #[test]
    fn backups_from_the_future_do_not_count() {
        let dir = tempfile::tempdir().unwrap();
        let files = own(dir.path(), "c1");
        files.prepare().unwrap();
        for time in ["2026-01-01T00:00:00Z", "2026-01-02T00:00:00Z", "2028-01-01T00:00:00Z"] {
            fs::write(files.path(time.parse().unwrap()), "x").unwrap();
        }
        files.tidy(2, NOW.parse().unwrap()).unwrap();
        assert_eq!(times(&files, NOW), ["2026-01-01T00:00:00Z", "2026-01-02T00:00:00Z"]);
        assert_eq!(times(&files, "2024-01-01T00:00:00Z"), [""; 0]);
        files.tidy(1, "2024-01-01T00:00:00Z".parse().unwrap()).unwrap();
        assert_eq!(times(&files, "2028-01-01T00:00:00Z").len(), 3, "nothing is deleted");
    }

    #[test]
    fn a_missing_disk_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let files = own(dir.path(), "c1");
        files.prepare().unwrap();
        files.tidy(7, NOW.parse().unwrap()).unwrap();
        files.prepare().unwrap();
        let is_mounted = is_mounted(&files.dir).unwrap();
        let place = Place { dir: files.dir.clone(), is_mounted: true };
        fs::write(&files.record, serde_json::to_string(&place).unwrap()).unwrap();
        let prepared = files.prepare();
        assert_eq!(prepared.is_ok(), is_mounted, "{prepared:?}");
        let moved = KeptFiles { dir: dir.path().join("elsewhere"), ..files };
        moved.prepare().unwrap();
    }
}
