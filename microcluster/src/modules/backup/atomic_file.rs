//! Writes a file atomically, through a temporary file. Devices, pipes and links are written through.

use std::ffi::OsStr;
use std::fs::{self, File, Metadata, OpenOptions, TryLockError};
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use crate::bulk_io::BulkWriter;
use crate::state_dir::MODE_SECRET;

/// The longest chain of symbolic links.
const LINKS_MAX: usize = 40;
/// The suffix of a temporary file.
const ENDING: &str = ".new";

/// A file that has a temporary name until [`NewFile::finish`]. Dropping it removes the file.
///
/// Anything other than a regular file, such as `/dev/null` or a named pipe, receives the content directly.
#[derive(Debug)]
pub struct NewFile {
    file: BulkWriter,
    /// `None` if the content is written directly.
    names: Option<Names>,
}

#[derive(Debug)]
struct Names {
    temporary: PathBuf,
    path: PathBuf,
}

impl NewFile {
    /// Creates a file that only this user can read. Removes temporary files that killed processes left for it.
    ///
    /// # Errors
    /// If the path is a directory, or is not writable.
    pub fn create(path: &Path) -> io::Result<NewFile> {
        match fs::metadata(path) {
            Ok(found) if found.is_dir() => return Err(io::ErrorKind::IsADirectory.into()),
            Ok(found) if is_stdout(&found) => {
                let file = io::stdout().as_fd().try_clone_to_owned()?.into();
                return Ok(NewFile { file: BulkWriter::new(file), names: None });
            }
            Ok(found) if !found.is_file() => {
                return Ok(NewFile { file: BulkWriter::new(OpenOptions::new().write(true).open(path)?), names: None });
            }
            _ => {}
        }
        let path = followed(path)?;
        let name = path.file_name().ok_or(io::ErrorKind::InvalidInput)?.to_string_lossy().into_owned();
        // They only waste space.
        let _ = remove_left(folder(&path), |file| part_of(file) == Some(name.as_str()));
        loop {
            let temporary = path.with_file_name(format!(".{name}.{:08x}{ENDING}", rand::random::<u32>()));
            let created = OpenOptions::new().write(true).create_new(true).mode(MODE_SECRET).open(&temporary);
            let file = match created {
                Err(e) if e.kind() == io::ErrorKind::AlreadyExists => continue,
                created => created?,
            };
            // The lock says that this process still writes the file. Some file systems have no locks.
            let is_taken = matches!(file.try_lock(), Err(TryLockError::WouldBlock));
            // Another process may have removed the file before it was locked.
            if !is_taken && file.metadata()?.nlink() > 0 {
                return Ok(NewFile { file: BulkWriter::new(file), names: Some(Names { temporary, path }) });
            }
        }
    }

    /// Where the content is until [`NewFile::finish`]; `None` if it is written directly.
    #[must_use]
    pub fn temporary_path(&self) -> Option<&Path> {
        self.names.as_ref().map(|names| names.temporary.as_path())
    }

    /// Syncs the file, and gives it its final name.
    ///
    /// # Errors
    /// If the disk fails. An existing file is then unchanged.
    pub fn finish(mut self) -> io::Result<()> {
        let Some(Names { temporary, path }) = &self.names else { return self.file.flush() };
        self.file.file()?.sync_all()?;
        fs::rename(temporary, path)?;
        sync_if_supported(folder(path))?;
        self.names = None;
        Ok(())
    }
}

impl Write for NewFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Drop for NewFile {
    fn drop(&mut self) {
        if let Some(Names { temporary, .. }) = &self.names {
            // Otherwise the next writer of the file removes it.
            let _ = fs::remove_file(temporary);
        }
    }
}

/// Syncs a directory, unless its file system cannot, like some SMB mounts, or this user may write it but not read it.
/// The files in it are complete, and no retry could make their names more durable.
pub(super) fn sync_if_supported(dir: &Path) -> io::Result<()> {
    use io::ErrorKind::{InvalidInput, PermissionDenied, Unsupported};
    match File::open(dir).and_then(|dir| dir.sync_all()) {
        Err(error) if matches!(error.kind(), InvalidInput | Unsupported | PermissionDenied) => Ok(()),
        synced => synced,
    }
}

/// The final name for a temporary file. Earlier versions used one name for all writers.
pub(super) fn part_of(file: &str) -> Option<&str> {
    let name = file.strip_prefix('.')?.strip_suffix(ENDING)?;
    match name.rsplit_once('.') {
        Some((name, number)) if number.len() == 8 && number.bytes().all(|byte| byte.is_ascii_hexdigit()) => Some(name),
        _ => Some(name),
    }
}

/// Removes the temporary files of killed processes: those with a matching name that no process has locked.
pub(super) fn remove_left(dir: &Path, is_left: impl Fn(&str) -> bool) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if !entry.file_name().to_str().is_some_and(&is_left) || !entry.file_type()?.is_file() {
            continue;
        }
        // It may be gone by now.
        if let Ok(file) = File::open(entry.path())
            && file.try_lock().is_ok()
        {
            drop(fs::remove_file(entry.path()));
        }
    }
    Ok(())
}

/// Whether this is the standard output of the process, which may be a file that the shell has opened.
fn is_stdout(target: &Metadata) -> bool {
    let stdout = rustix::fs::fstat(io::stdout());
    stdout.is_ok_and(|stdout| (stdout.st_dev, stdout.st_ino) == (target.dev(), target.ino()))
}

/// The path that a link leads to, also if there is no file yet.
fn followed(path: &Path) -> io::Result<PathBuf> {
    let mut path = path.to_owned();
    for _ in 0..LINKS_MAX {
        match fs::read_link(&path) {
            Ok(target) => path = folder(&path).join(target),
            // It is not a link.
            Err(_) => return Ok(path),
        }
    }
    Err(io::Error::other("too many levels of symbolic links"))
}

fn folder(path: &Path) -> &Path {
    path.parent().filter(|folder| folder.as_os_str() != OsStr::new("")).unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::os::unix::fs::{FileTypeExt, symlink};

    use rustix::fs::{CWD, FileType, Mode, mknodat};

    use super::*;

    fn write(path: &Path, content: &str) -> io::Result<()> {
        let mut file = NewFile::create(path)?;
        file.write_all(content.as_bytes())?;
        file.finish()
    }

    fn names(dir: &Path) -> Vec<String> {
        let mut names: Vec<_> =
            fs::read_dir(dir).unwrap().map(|e| e.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    #[test]
    fn two_writers_of_a_file_do_not_interfere() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("daily.tar.gz");
        write(&path, "old").unwrap();
        fs::write(dir.path().join(".daily.tar.gz.new"), "of a killed process").unwrap();
        fs::write(dir.path().join(".daily.tar.gz.0badcafe.new"), "of a killed process").unwrap();
        fs::write(dir.path().join(".daily.tar.gz.notes"), "another file").unwrap();
        let (mut one, mut other) = (NewFile::create(&path).unwrap(), NewFile::create(&path).unwrap());
        one.write_all(b"one").unwrap();
        other.write_all(b"other").unwrap();
        one.finish().unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "one");
        drop(other);
        assert_eq!(fs::read_to_string(&path).unwrap(), "one", "the other writer has given up");
        assert_eq!(names(dir.path()), [".daily.tar.gz.notes", "daily.tar.gz"]);
    }

    #[test]
    fn a_replaced_file_keeps_its_content_for_readers_that_no_lease_reveals() {
        let dir = tempfile::tempdir().unwrap();
        let (path, old) = (dir.path().join("daily.tar.gz"), "x".repeat(3 << 20));
        write(&path, &old).unwrap();
        // Like a reader below an overlay or behind a file server, such a descriptor does not prevent a lease.
        let reader = rustix::fs::open(&path, rustix::fs::OFlags::PATH, Mode::empty()).map(File::from).unwrap();
        write(&path, "new").unwrap();
        assert_eq!(reader.metadata().unwrap().len(), old.len() as u64);
    }

    #[test]
    fn a_file_system_need_not_sync_directories() {
        let unsupported = File::open("/proc").unwrap().sync_all().unwrap_err();
        assert_eq!(unsupported.raw_os_error(), Some(rustix::io::Errno::INVAL.raw_os_error()));
        sync_if_supported(Path::new("/proc")).unwrap();
        sync_if_supported(Path::new("/proc/missing")).unwrap_err();
    }

    #[test]
    fn pipes_and_links_are_written_through() {
        let dir = tempfile::tempdir().unwrap();
        let (pipe, folder) = (dir.path().join("pipe"), dir.path().join("disk"));
        mknodat(CWD, &pipe, FileType::Fifo, Mode::RUSR | Mode::WUSR, 0).unwrap();
        let reader = {
            let pipe = pipe.clone();
            std::thread::spawn(move || {
                let mut text = String::new();
                File::open(pipe).unwrap().read_to_string(&mut text).unwrap();
                text
            })
        };
        write(&pipe, "through").unwrap();
        assert_eq!(reader.join().unwrap(), "through");
        assert!(fs::metadata(&pipe).unwrap().file_type().is_fifo());

        fs::create_dir(&folder).unwrap();
        let link = dir.path().join("latest");
        symlink("disk/latest", &link).unwrap();
        for content in ["the file is missing", "the file is there"] {
            write(&link, content).unwrap();
            assert!(fs::symlink_metadata(&link).unwrap().is_symlink());
            assert_eq!(fs::read_to_string(folder.join("latest")).unwrap(), content);
        }
        assert_eq!(names(&folder), ["latest"]);
        assert_eq!(write(&folder, "x").unwrap_err().kind(), io::ErrorKind::IsADirectory);
    }
}
