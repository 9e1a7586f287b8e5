//! Atomic file replacement, and I/O errors that name the file.

pub(crate) use microcluster_db::internal::support::errors::ignore_missing;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use microcluster_client::{pem, text};

/// Mode of a file with a key or another secret.
pub(crate) const MODE_SECRET: u32 = 0o600;
/// Mode of a file without a secret.
pub(crate) const MODE_PUBLIC: u32 = 0o644;
/// Mode of directories: other users can open the control socket inside, but list nothing.
const MODE_DIRECTORY: u32 = 0o711;

/// A file of the state directory cannot be read or written.
#[derive(Debug, thiserror::Error)]
#[error("cannot {action} {}", .path.display())]
pub(crate) struct FileError {
    pub action: &'static str,
    pub path: PathBuf,
    pub source: io::Error,
}

impl FileError {
    /// Whether the disk or the user's quota is full.
    pub fn is_disk_full(&self) -> bool {
        matches!(self.source.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
    }
}

/// Turns an error of the system into a [`FileError`].
pub(crate) fn failed(action: &'static str, path: &Path) -> impl Fn(io::Error) -> FileError {
    move |source| FileError { action, path: path.into(), source }
}

/// Replaces a file atomically: after a crash it has either the old or the new content. A link stays, and the file that
/// it leads to is replaced.
pub(crate) fn write_file(path: &Path, content: &[u8], mode: u32) -> Result<(), FileError> {
    StagedFile::write(path, content, mode, Links::Follow)?.commit()
}

/// What a write does to a symbolic link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Links {
    Follow,
    /// The link's target may belong to another program.
    Replace,
}

/// The new content of a file, synced under a temporary name. Dropping it changes nothing.
pub(crate) struct StagedFile {
    path: PathBuf,
    temporary: Option<PathBuf>,
}

impl StagedFile {
    pub fn write(path: &Path, content: &[u8], mode: u32, links: Links) -> Result<StagedFile, FileError> {
        let target = (links == Links::Follow && path.is_symlink()).then(|| fs::canonicalize(path).ok()).flatten();
        let target = target.unwrap_or_else(|| path.to_owned());
        let temporary = target.with_file_name(temporary_name(path));
        let staged = StagedFile { path: target, temporary: Some(temporary.clone()) };
        let write = || {
            // A crash may have left this file, with another mode.
            ignore_missing(fs::remove_file(&temporary))?;
            let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(&temporary)?;
            file.write_all(content)?;
            file.sync_all()
        };
        write().map_err(failed("write", &staged.path))?;
        Ok(staged)
    }

    pub fn commit(mut self) -> Result<(), FileError> {
        self.temporary.iter().try_for_each(|from| fs::rename(from, &self.path)).map_err(failed("write", &self.path))?;
        self.temporary = None;
        sync_directory(self.path.parent().unwrap_or(Path::new(".")))
    }
}

impl Drop for StagedFile {
    fn drop(&mut self) {
        // Otherwise the next write or the next start removes it.
        drop(self.temporary.take().map(fs::remove_file));
    }
}

fn temporary_name(path: &Path) -> String {
    format!(".{}.new", path.file_name().unwrap_or_default().display())
}

/// Fails for a directory or a mount point, which no file can replace.
pub(super) fn check_replaceable(path: &Path) -> Result<(), FileError> {
    let probe = path.with_file_name(temporary_name(path));
    let obstacle = match fs::hard_link(path, &probe) {
        Ok(()) => return remove_file(&probe),
        Err(error) if error.kind() == io::ErrorKind::CrossesDevices => "it is a mount point; unmount it",
        Err(_) if path.is_dir() && !path.is_symlink() => "it is a directory; remove it",
        // The file is missing, or may not have a second name.
        Err(_) => return Ok(()),
    };
    Err(failed("replace", path)(io::Error::other(obstacle)))
}

/// The file's text with LF line endings, `None` when there is no such file. An operator may have saved it.
pub(crate) fn read_file(path: &Path) -> Result<Option<String>, FileError> {
    optional(text::read_file(path), path)
}

/// Like [`read_file`], for a certificate or a key. The error for a binary format says how to convert it.
pub(crate) fn read_pem_file(path: &Path) -> Result<Option<String>, FileError> {
    optional(pem::read_file(path), path)
}

fn optional(read: io::Result<String>, path: &Path) -> Result<Option<String>, FileError> {
    match read {
        Ok(text) => Ok(Some(text)),
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
        // A corrupt file system can leave only zeros. Each caller decides what corrupt content means for its file.
        Err(e) if e.kind() == io::ErrorKind::InvalidData => match fs::read_to_string(path) {
            Ok(zeros) if zeros.bytes().all(|byte| byte == 0) => Ok(Some(zeros)),
            _ => Err(failed("read", path)(e)),
        },
        Err(e) => Err(failed("read", path)(e)),
    }
}

/// Removes a file that may be absent.
pub(crate) fn remove_file(path: &Path) -> Result<(), FileError> {
    ignore_missing(fs::remove_file(path)).map_err(failed("remove", path))
}

/// Removes a directory that may be absent.
pub(crate) fn remove_directory(path: &Path) -> Result<(), FileError> {
    ignore_missing(fs::remove_dir_all(path)).map_err(failed("remove", path))
}

/// Makes creations, renames and removals in a directory durable.
pub(crate) fn sync_directory(path: &Path) -> Result<(), FileError> {
    File::open(path).and_then(|directory| directory.sync_all()).map_err(failed("sync", path))
}

/// Creates a directory with its parents, and removes permissions beyond [`MODE_DIRECTORY`]. Makes the new names
/// durable, because a power cut would otherwise take the directory with all that was synced in it.
pub(super) fn create_directory(path: &Path) -> io::Result<()> {
    let is_missing = |directory: &&Path| !directory.as_os_str().is_empty() && !directory.exists();
    let missing: Vec<&Path> = path.ancestors().take_while(is_missing).collect();
    if missing.is_empty() {
        // A service manager may have made it a moment ago. Its parent may also be on a file system without syncs.
        let _ = sync_name(path);
    }
    for directory in missing.into_iter().rev() {
        match DirBuilder::new().mode(MODE_DIRECTORY).create(directory) {
            // Overrides the umask: with 077 the group of the control socket could not reach the socket.
            Ok(()) => fs::set_permissions(directory, PermissionsExt::from_mode(MODE_DIRECTORY))?,
            Err(e) if e.kind() == io::ErrorKind::AlreadyExists => {}
            Err(e) => return Err(e),
        }
        sync_name(directory)?;
    }
    let mode = fs::metadata(path)?.permissions().mode() & 0o777;
    if mode & !MODE_DIRECTORY != 0 {
        fs::set_permissions(path, PermissionsExt::from_mode(mode & MODE_DIRECTORY)).map_err(|error| {
            let remedy = "the daemon's user must own the directory; change its owner, or use a subdirectory of it";
            match error.kind() {
                kind @ io::ErrorKind::PermissionDenied => io::Error::new(kind, format!("{error}: {remedy}")),
                _ => error,
            }
        })?;
    }
    Ok(())
}

/// Makes the name of a directory durable, unless its parent cannot be read.
fn sync_name(directory: &Path) -> io::Result<()> {
    match File::open(directory.join("..")) {
        Err(e) if e.kind() == io::ErrorKind::PermissionDenied => Ok(()),
        parent => parent?.sync_all(),
    }
}

/// Removes the temporary files that a crash in [`write_file`] has left, because they may hold half a key.
pub(super) fn remove_temporary_files(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if is_temporary(&entry.file_name()) && entry.file_type()?.is_file() {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

pub(super) fn is_temporary(name: &std::ffi::OsStr) -> bool {
    name.to_str().is_some_and(|name| name.starts_with('.') && name.ends_with(".new"))
}

/// The names of the files with an extension, without the extension.
pub(super) fn stems(directory: &Path, extension: &str) -> Result<Vec<String>, FileError> {
    let error = failed("read", directory);
    let mut stems = Vec::new();
    for entry in fs::read_dir(directory).map_err(&error)? {
        let name = entry.map_err(&error)?.file_name();
        let stem = name.to_str().and_then(|name| name.strip_suffix(extension)?.strip_suffix('.'));
        stems.extend(stem.map(str::to_owned));
    }
    Ok(stems)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_replaced_and_no_temporary_is_left() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("daemon.yaml");
        // What a crash in an earlier write can leave.
        fs::write(parent.path().join(".daemon.yaml.new"), "half").unwrap();
        write_file(&path, b"one", MODE_PUBLIC).unwrap();
        let link = parent.path().join("link");
        std::os::unix::fs::symlink("daemon.yaml", &link).unwrap();
        write_file(&link, b"two", MODE_PUBLIC).unwrap();
        assert!(fs::symlink_metadata(&link).unwrap().is_symlink());
        fs::remove_file(&link).unwrap();
        assert_eq!(read_file(&path).unwrap().unwrap(), "two");
        assert_eq!(fs::read_dir(parent.path()).unwrap().count(), 1);
        fs::write(&path, "\u{feff}name: c1\r\n").unwrap();
        assert_eq!(read_file(&path).unwrap().unwrap(), "name: c1\n");
        fs::write(&path, [0; 2]).unwrap();
        assert_eq!(read_file(&path).unwrap().unwrap(), "\0\0");
        assert_eq!(read_file(&parent.path().join("absent")).unwrap(), None);
    }
}
