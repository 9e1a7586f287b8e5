//! The directory with a member's scheduled backups: which files are its own, and which of them are kept.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use microcluster_client::{BackupDescription, Fingerprint, Timestamp};
use serde::{Deserialize, Serialize};

use super::archive_end::{self, END_BYTES};
use super::atomic_file::{part_of, remove_left, sync_if_supported};
use super::mounts::Mount;
use super::offline_check::describe_backup;
use crate::state_dir::{FileError, MODE_PUBLIC, read_file, write_file};
use crate::support::logging::escape::shell_word;

const SUFFIX: &str = ".tar.gz";
/// Clocks always differ slightly. A backup that is dated further ahead comes from a wrong clock.
const AHEAD_MAX: Duration = Duration::from_hours(1);

/// The backups of one member.
#[derive(Clone, Debug)]
pub(super) struct BackupFiles {
    pub dir: PathBuf,
    member: String,
    /// The file that records where the last backup was written.
    record: PathBuf,
    pub lineage: Lineage,
}

/// Distinguishes the backups of this cluster from those of another one with a member of the same name.
#[derive(Clone, Debug)]
pub(super) struct Lineage {
    /// The `owner` in the descriptions of its backups; `None` until the cluster has an ID.
    pub owner: Option<String>,
    /// For backups that name no owner: the cluster's certificate, and the first term of its incarnation.
    pub certificate: Fingerprint,
    pub first_term: u64,
}

/// Where the last backup was written.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct BackupLocation {
    dir: PathBuf,
    /// Whether the directory was on another file system than `/`. Versions up to 0.1.16 record only this.
    is_mounted: bool,
    /// Where that file system was mounted.
    #[serde(default)]
    mount_point: Option<PathBuf>,
    /// Whether it was another one than that of the state directory.
    #[serde(default)]
    is_separate: bool,
    /// Whether this member has only ever written backups that name their owner, which version 0.1.2 does not.
    #[serde(default)]
    always_names_owner: bool,
}

/// Why the directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum FolderError {
    #[error(
        "the disk of {} is not mounted; mount it, or to store backups on the file system below it, run: rm {}",
        .dir.display(), shell_word(.record.display())
    )]
    NotMounted { dir: PathBuf, record: PathBuf },
    #[error("cannot use the directory {}", .dir.display())]
    Io { dir: PathBuf, source: io::Error },
    #[error(transparent)]
    File(#[from] FileError),
}

impl BackupFiles {
    pub fn new(dir: PathBuf, member: &str, record: PathBuf, lineage: Lineage) -> BackupFiles {
        BackupFiles { dir, member: member.to_owned(), record, lineage }
    }

    /// The file for a backup of this time, or of the next second whose name is not taken by another cluster.
    pub fn path(&self, made_at: Timestamp) -> PathBuf {
        let at = |second: i64| {
            let time = Timestamp::from_unix_seconds(second).unwrap_or(Timestamp::ZERO);
            self.dir.join(format!("{}.{}{SUFFIX}", self.member, time.to_string().replace(':', "")))
        };
        let mut second = made_at.unix_seconds();
        while at(second).exists() && !self.is_own(&at(second)) {
            second += 1;
        }
        at(second)
    }

    /// This member's backups with their times, oldest first. Omits future-dated ones, whose time means nothing.
    pub fn all(&self, now: Timestamp) -> io::Result<Vec<(Timestamp, PathBuf)>> {
        let latest = now.checked_add(AHEAD_MAX).unwrap_or(now);
        let mut backups = self.named()?;
        backups.retain(|(made_at, path)| *made_at <= latest && self.is_own(path));
        backups.sort();
        Ok(backups)
    }

    /// Whether this member has a backup from that second, or a later one.
    pub fn has_backup_since(&self, time: Timestamp) -> io::Result<bool> {
        let is_recent = |made_at: &Timestamp| made_at.unix_seconds() >= time.unix_seconds();
        Ok(self.named()?.iter().any(|(made_at, path)| is_recent(made_at) && self.is_own(path)))
    }

    /// How many files have the name of this member's backups, but belong to another cluster, or are incomplete.
    pub fn count_foreign(&self) -> io::Result<usize> {
        Ok(self.named()?.iter().filter(|(_, path)| !self.is_own(path)).count())
    }

    fn named(&self) -> io::Result<Vec<(Timestamp, PathBuf)>> {
        let mut backups = Vec::new();
        for entry in fs::read_dir(&self.dir)? {
            let entry = entry?;
            let made_at = entry.file_name().to_str().and_then(|file| self.made_at(file));
            backups.extend(made_at.map(|made_at| (made_at, entry.path())));
        }
        Ok(backups)
    }

    /// Whether a file is a complete backup of this cluster.
    fn is_own(&self, path: &Path) -> bool {
        let may_lack_owner = self.recorded().is_ok_and(|last| last.is_some_and(|last| !last.always_names_owner));
        let description = path.is_file().then(|| describe_backup(path).ok()).flatten().flatten();
        description.is_some_and(|backup| self.lineage.includes(&backup, may_lack_owner))
            && is_complete(path).unwrap_or(false)
    }

    /// Creates the directory if it is missing. Fails if the last backup was on a disk that is not mounted now.
    pub fn prepare(&self) -> Result<(), FolderError> {
        let error = |source| FolderError::Io { dir: self.dir.clone(), source };
        self.locate()?;
        let missing = self.dir.ancestors().take_while(|dir| !dir.as_os_str().is_empty() && !dir.exists()).count();
        DirBuilder::new().recursive(true).mode(0o700).create(&self.dir).map_err(error)?;
        // Otherwise a power failure can lose a new directory with its backups.
        self.dir.ancestors().take(missing).try_for_each(|dir| sync_if_supported(&dir.join(".."))).map_err(error)
    }

    /// Says so if the last backup was on a disk that is not mounted now.
    pub fn missing_mount(&self) -> Option<String> {
        self.locate().err().filter(|error| matches!(error, FolderError::NotMounted { .. })).map(|it| it.to_string())
    }

    /// Where a backup would be written now. Fails if that is below the disk of the last one.
    fn locate(&self) -> Result<BackupLocation, FolderError> {
        let error = |source| FolderError::Io { dir: self.dir.clone(), source };
        let (mount, last) = (Mount::of(&self.dir).map_err(error)?, self.recorded()?);
        let state_dir = self.record.parent().unwrap_or(&self.record);
        let place = BackupLocation {
            dir: self.dir.clone(),
            is_mounted: mount.device != fs::metadata("/").map_err(error)?.dev(),
            is_separate: mount.device != Mount::of(state_dir).map_err(error)?.device,
            mount_point: Some(mount.point),
            always_names_owner: self.lineage.owner.is_some() && last.as_ref().is_none_or(|it| it.always_names_owner),
        };
        if last.is_some_and(|last| place.lies_below(&last)) {
            return Err(FolderError::NotMounted { dir: self.dir.clone(), record: self.record.clone() });
        }
        Ok(place)
    }

    /// Records where the last backup is. Removes temporary files, and all but the newest `kept` backups.
    pub fn tidy(&self, kept: usize, now: Timestamp) -> Result<(), FolderError> {
        let error = |source| FolderError::Io { dir: self.dir.clone(), source };
        let place = self.locate()?;
        if self.recorded()?.as_ref() != Some(&place) {
            // A path that is not UTF-8 has no JSON form, and is not recorded.
            let text = serde_json::to_string(&place).unwrap_or_default();
            write_file(&self.record, text.as_bytes(), MODE_PUBLIC)?;
        }
        remove_left(&self.dir, |file| part_of(file).is_some_and(|file| self.made_at(file).is_some())).map_err(error)?;
        self.remove_oldest(kept, now).map_err(error).map(drop)
    }

    /// Removes all but the newest `kept` backups, and returns how many it removed.
    pub fn remove_oldest(&self, kept: usize, now: Timestamp) -> io::Result<usize> {
        let all = self.all(now)?;
        let old = all.len().saturating_sub(kept);
        all[..old].iter().try_for_each(|(_, path)| fs::remove_file(path))?;
        Ok(old)
    }

    fn recorded(&self) -> Result<Option<BackupLocation>, FileError> {
        Ok(read_file(&self.record)?.and_then(|text| serde_json::from_str(&text).ok()))
    }

    /// The time in the name of a backup of this member.
    fn made_at(&self, file: &str) -> Option<Timestamp> {
        time_in_name(file.strip_prefix(&self.member)?.strip_prefix('.')?.strip_suffix(SUFFIX)?)
    }
}

impl BackupLocation {
    /// Whether this is what remains of `last` without its mount.
    fn lies_below(&self, last: &BackupLocation) -> bool {
        let points = self.mount_point.as_ref().zip(last.mount_point.as_ref());
        let is_outer = points.is_some_and(|(now, last)| now != last && last.starts_with(now));
        // A container's volume keeps its mount point when the host lacks the disk.
        let has_fallen_back = last.is_mounted && !self.is_mounted || last.is_separate && !self.is_separate;
        // The state directory has the record, so its disk is not missing, even if it has moved.
        let stays_with_state = last.mount_point.is_some() && !last.is_separate && !self.is_separate;
        self.dir == last.dir && (is_outer || has_fallen_back) && !stays_with_state
    }
}

impl Lineage {
    fn includes(&self, backup: &BackupDescription, may_lack_owner: bool) -> bool {
        match &backup.owner {
            Some(_) => backup.owner == self.owner,
            None => may_lack_owner && backup.cluster == self.certificate && backup.log_term >= self.first_term,
        }
    }
}

/// This member renames a backup only once it is synced, but a share can lose its end, and a copy can be interrupted.
fn is_complete(path: &Path) -> io::Result<bool> {
    let (file, mut end) = (File::open(path)?, [0; END_BYTES as usize]);
    file.read_exact_at(&mut end, file.metadata()?.len().saturating_sub(END_BYTES))?;
    Ok(archive_end::is_complete(file, &end))
}

/// Parses a time such as `2026-12-23T164722Z`. It has no colons, because tar treats a name with a colon as a file on
/// another machine.
pub(super) fn time_in_name(text: &str) -> Option<Timestamp> {
    let (hours, rest) = text.split_at_checked("2026-12-23T16".len())?;
    let (minutes, seconds) = rest.split_at_checked(2)?;
    format!("{hours}:{minutes}:{seconds}").parse().ok()
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::modules::backup::{HashOn, checksummed_archive};

    const NOW: &str = "2026-01-04T00:00:00Z";

    pub fn own(dir: &Path, member: &str) -> BackupFiles {
        let lineage = Lineage { owner: Some("a/0".to_owned()), certificate: Fingerprint::of_der(b"a"), first_term: 0 };
        BackupFiles::new(dir.join("backups"), member, dir.join("last_backup.json"), lineage)
    }

    /// Writes a backup of the cluster of `files`, and returns its path.
    pub fn write(files: &BackupFiles, time: &str) -> PathBuf {
        let (made_at, database) = (time.parse().unwrap(), tempfile::NamedTempFile::new().unwrap());
        let mut backup = BackupDescription::new(
            checksummed_archive::FORMAT,
            made_at,
            "c1".parse().unwrap(),
            files.lineage.certificate,
        );
        backup.owner.clone_from(&files.lineage.owner);
        let path = files.path(made_at);
        checksummed_archive::write(File::create(&path).unwrap(), &backup, database.reopen().unwrap(), HashOn::Caller)
            .unwrap();
        path
    }

    fn times(files: &BackupFiles, now: &str) -> Vec<String> {
        files.all(now.parse().unwrap()).unwrap().into_iter().map(|(made_at, _)| made_at.to_string()).collect()
    }

    #[test]
    fn the_newest_backups_of_the_member_stay() {
        let dir = tempfile::tempdir().unwrap();
        let files = own(dir.path(), "c1");
        files.prepare().unwrap();
        for day in 1..=3 {
            for member in ["c1", "c1.a", "c2"] {
                write(&own(dir.path(), member), &format!("2026-01-0{day}T01:02:03.5Z"));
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

    #[test]
    fn the_backups_of_another_cluster_are_not_counted_replaced_or_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let files = own(dir.path(), "c1");
        files.prepare().unwrap();
        let with_owner = |owner: Option<&str>| {
            let lineage = Lineage { owner: owner.map(str::to_owned), ..files.lineage.clone() };
            BackupFiles { lineage, ..files.clone() }
        };
        let foreign = [(Some("b/0"), "01"), (Some("a/1"), "02"), (None, "03")];
        let foreign = foreign.map(|(owner, day)| write(&with_owner(owner), &format!("2026-01-{day}T00:00:00Z")));
        assert_eq!((times(&files, NOW), files.count_foreign().unwrap()), (vec![], 3));
        write(&files, "2026-01-01T00:00:00Z");
        write(&files, NOW);
        assert_eq!(times(&files, NOW), ["2026-01-01T00:00:01Z", NOW]);
        files.tidy(1, NOW.parse().unwrap()).unwrap();
        assert!(times(&files, NOW) == [NOW] && foreign.iter().all(|path| path.exists()));

        // A member that was upgraded from 0.1.2 still rotates the backups from before, unless it was recovered since.
        fs::write(&files.record, r#"{"dir": "", "is_mounted": false}"#).unwrap();
        assert_eq!(times(&files, NOW), ["2026-01-03T00:00:00Z", NOW]);
        let recovered = BackupFiles { lineage: Lineage { first_term: 1, ..files.lineage.clone() }, ..files };
        assert_eq!(times(&recovered, NOW), [NOW]);
    }

    /// A member whose clock was years ahead, and one whose clock is years behind.
    #[test]
    fn backups_from_the_future_do_not_count() {
        let dir = tempfile::tempdir().unwrap();
        let files = own(dir.path(), "c1");
        files.prepare().unwrap();
        for time in ["2026-01-01T00:00:00Z", "2026-01-02T00:00:00Z", "2028-01-01T00:00:00Z"] {
            write(&files, time);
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
        let place = BackupLocation { is_separate: true, ..files.locate().unwrap() };
        fs::write(&files.record, serde_json::to_string(&place).unwrap()).unwrap();
        assert!(files.missing_mount().unwrap().ends_with(&format!("rm {}", files.record.display())));
        assert!(files.prepare().is_err() && files.tidy(7, NOW.parse().unwrap()).is_err());
        BackupFiles { dir: dir.path().join("elsewhere"), ..files.clone() }.prepare().unwrap();
        fs::remove_file(&files.record).unwrap();
        files.prepare().unwrap();
    }

    #[test]
    fn only_a_lost_mount_counts_as_missing() {
        let at = |point: &str, is_separate| BackupLocation {
            dir: "/var/backups/app".into(),
            is_mounted: point != "/",
            mount_point: Some(point.into()),
            is_separate,
            always_names_owner: true,
        };
        let disk = at("/var/backups", true);
        for below in [at("/", true), at("/var", true), at("/var", false), at("/var/backups", false)] {
            assert!(below.lies_below(&disk) && !disk.lies_below(&below) && !below.lies_below(&below), "{below:?}");
        }
        assert!(!at("/mnt/linked", true).lies_below(&disk) && !at("/", false).lies_below(&at("/var", false)));
        let released = serde_json::from_str(r#"{"dir": "/var/backups/app", "is_mounted": true}"#).unwrap();
        assert!(at("/", false).lies_below(&released) && !disk.lies_below(&released));
    }
}
