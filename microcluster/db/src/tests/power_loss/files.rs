//! The file operations in addition to SQLite's. The disk in memory gets them too, if the test has one.

use std::fs;
use std::io::{self, Read, Seek, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use super::vfs::{disk_in, disk_under, on_disk};
use crate::log::{Disk, FileOperation, LogFile, Storage};
use crate::support::bulk_io::{Flush, Flushable};

/// While a file of this name exists, its directory has no space for files other than SQLite's.
pub(crate) const NO_NEW_FILES: &str = "no-new-files";

/// A real file or directory, and the same on the disk in memory.
pub(crate) struct File {
    real: fs::File,
    simulated: Simulated,
}

enum Simulated {
    Nothing,
    File(Disk, String, Arc<dyn LogFile>),
    Directory(Disk),
}

impl File {
    pub fn open(path: impl AsRef<Path>) -> io::Result<File> {
        File::open_with(path.as_ref(), fs::File::options().read(true))
    }

    pub fn create(path: impl AsRef<Path>) -> io::Result<File> {
        if path.as_ref().with_file_name(NO_NEW_FILES).exists() {
            return Err(io::Error::from_raw_os_error(libc::ENOSPC));
        }
        let simulated = match disk_under(path.as_ref()) {
            Some((disk, name)) => disk.create(&name).map(|file| Simulated::File(disk, name, file))?,
            None => Simulated::Nothing,
        };
        Ok(File { real: fs::File::create(path)?, simulated })
    }

    pub fn create_new(path: &Path) -> io::Result<File> {
        if path.exists() { Err(io::ErrorKind::AlreadyExists.into()) } else { File::create(path) }
    }

    fn open_with(path: &Path, options: &fs::OpenOptions) -> io::Result<File> {
        let real = options.open(path)?;
        let simulated = match (disk_in(path), disk_under(path)) {
            (Some(disk), _) => disk.inject(FileOperation::Open, "").map(|()| Simulated::Directory(disk))?,
            (_, Some((disk, name))) => {
                on_disk(&disk, &name, Some(path)).map(|file| Simulated::File(disk, name, file))?
            }
            _ => Simulated::Nothing,
        };
        Ok(File { real, simulated })
    }

    pub fn metadata(&self) -> io::Result<fs::Metadata> {
        self.real.metadata()
    }

    pub fn set_len(&self, len: u64) -> io::Result<()> {
        if let Simulated::File(_, _, file) = &self.simulated {
            file.set_len(len)?;
        }
        self.real.set_len(len)
    }

    pub fn sync_all(&self) -> io::Result<()> {
        match &self.simulated {
            Simulated::Nothing => self.real.sync_all(),
            Simulated::File(_, _, file) => file.sync(),
            Simulated::Directory(disk) => disk.sync_dir(),
        }
    }

    pub fn sync_data(&self) -> io::Result<()> {
        self.sync_all()
    }

    fn before_read(&self) -> io::Result<()> {
        match &self.simulated {
            Simulated::File(disk, name, _) => disk.inject(FileOperation::Read, name),
            _ => Ok(()),
        }
    }
}

impl Flushable for File {
    fn flush_pages(&self, flush: Flush) -> io::Result<()> {
        match (&self.simulated, flush) {
            (_, Flush::Sync) => self.sync_data(),
            (Simulated::File(disk, name, _), _) => disk.start_write_back(name, flush == Flush::WaitAndStart),
            // A real disk would be slow with the small steps of the tests.
            _ => Ok(()),
        }
    }
}

impl AsFd for File {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.real.as_fd()
    }
}

impl FileExt for File {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.before_read().and_then(|()| FileExt::read_at(&self.real, buffer, offset))
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<usize> {
        if let Simulated::File(disk, _, file) = &self.simulated
            && let Err(error) = file.write_at(bytes, offset)
        {
            self.real.write_all_at(disk.written_part(bytes, &error), offset)?;
            return Err(error);
        }
        self.real.write_all_at(bytes, offset).map(|()| bytes.len())
    }
}

impl Read for &File {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.before_read().and_then(|()| (&self.real).read(buffer))
    }
}

impl Read for File {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        (&*self).read(buffer)
    }
}

impl Write for File {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let offset = self.real.stream_position()?;
        let written = self.write_at(bytes, offset)?;
        self.real.seek_relative(written as i64).map(|()| written)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub(crate) fn open_for_writing(path: &Path) -> io::Result<File> {
    File::open_with(path, fs::File::options().read(true).write(true))
}

pub(crate) fn read_to_string(path: impl AsRef<Path>) -> io::Result<String> {
    io::read_to_string(File::open(path)?)
}

pub(crate) fn rename(from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<()> {
    if let (Some((disk, old)), Some((_, new))) = (disk_under(from.as_ref()), disk_under(to.as_ref())) {
        disk.rename(&old, &new)?;
    }
    fs::rename(from, to)
}

pub(crate) fn remove_file(path: &Path) -> io::Result<()> {
    match disk_under(path).filter(|(disk, name)| disk.names().contains(name)) {
        Some((disk, name)) => disk.remove(&name).and_then(|()| fs::remove_file(path)),
        None => fs::remove_file(path),
    }
}
