//! Finds the file system that a directory is on.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// Where a directory is, or would be created.
#[derive(Debug)]
pub(super) struct Mount {
    /// The outermost directory on the same device. The table of mounts would also have the bind mounts of a service's
    /// sandbox, which exist without their disk.
    pub point: PathBuf,
    /// Device numbers can change at each boot, so they are never stored.
    pub device: u64,
}

impl Mount {
    pub fn of(dir: &Path) -> io::Result<Mount> {
        let dir = nearest_existing(dir)?;
        let device = fs::metadata(&dir)?.dev();
        let is_on_device = |outer: &&Path| fs::metadata(outer).is_ok_and(|outer| outer.dev() == device);
        Ok(Mount { point: dir.ancestors().take_while(is_on_device).last().unwrap_or(&dir).to_owned(), device })
    }
}

/// Whether a directory is in the `/tmp` or `/var/tmp` of systemd's `PrivateTmp=`, which every stop deletes.
pub(super) fn is_in_private_tmp(dir: &Path) -> bool {
    let (Ok(dir), Ok(mounts)) = (nearest_existing(dir), fs::read("/proc/self/mountinfo")) else { return false };
    source_of(&dir, &String::from_utf8_lossy(&mounts)).is_some_and(|source| source.contains("/systemd-private-"))
}

/// The directory of its file system that the innermost mount above `dir` shows. See `proc_pid_mountinfo(5)`.
fn source_of<'a>(dir: &Path, mounts: &'a str) -> Option<&'a str> {
    let mounts = mounts.lines().filter_map(|line| {
        let mut fields = line.split(' ').skip(3);
        Some((fields.next()?, fields.next()?.replace("\\040", " ")))
    });
    // Of several mounts at one point, the last one hides the others.
    mounts.filter(|(_, point)| dir.starts_with(point)).max_by_key(|(_, point)| point.len()).map(|(source, _)| source)
}

/// The directory without links, or its nearest parent that exists.
fn nearest_existing(dir: &Path) -> io::Result<PathBuf> {
    let dir = std::path::absolute(dir)?;
    dir.ancestors().find_map(|dir| dir.canonicalize().ok()).ok_or_else(|| io::ErrorKind::NotFound.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_directory_is_on_the_file_system_of_its_parent() {
        assert_eq!(Mount::of(Path::new("/proc/self/missing/backups")).unwrap().point, Path::new("/proc"));
    }

    #[test]
    fn the_innermost_and_latest_mount_counts() {
        let mounts = "1 0 8:1 / / rw - ext4 /dev/sda1 rw\n\
            2 1 8:2 /other /var/tmp rw - ext4 /dev/sda2 rw\n\
            3 2 8:2 /systemd-private-1-a.service-x/tmp /var/tmp rw - ext4 /dev/sda2 rw\n\
            4 3 8:3 /share /var/tmp/a\\040disk rw - ext4 /dev/sda3 rw\n";
        let source = |dir| source_of(Path::new(dir), mounts).unwrap();
        assert_eq!(source("/var/tmp/backups"), "/systemd-private-1-a.service-x/tmp");
        assert_eq!([source("/var/tmp/a disk/backups"), source("/var/tmp2")], ["/share", "/"]);
    }
}
