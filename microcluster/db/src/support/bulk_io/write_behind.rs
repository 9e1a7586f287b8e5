//! Write-behind: passes a file's dirty pages to the device while the file is still being written.
//!
//! This makes nothing durable, so the owner syncs the file as usual. Linux reports a failed write-back only once, to
//! the first call that *waits* for the file. The failure of such a call therefore counts as a failed sync.
//!
//! | file | waits for the previous step | after a failed write-back |
//! |---|---|---|
//! | the write-ahead log (WAL), and SQL changes to the file of a restore | no | the next sync reports it |
//! | the database, in a checkpoint | yes | the member stops, as after any failed sync |
//! | snapshots, backups, uploads for a restore, and a vacuum's copy | yes | the work fails, and its file is deleted |
//!
//! A writer that waits also syncs after every 8 MiB. That bounds its dirty pages on a file system that lacks or ignores
//! `sync_file_range`. A file on FUSE, a network mount or an unknown file system gets only its final sync, because each
//! sync may upload the whole file.
//!
//! The Raft log needs no write-behind, because it extends a segment by 256 KiB at a time. Temporary files of queries
//! have none, because most are deleted before they reach the disk.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsRawFd;

use super::file_system::FileSystem;

/// The write-back starts after this many bytes. The small files of the tests must reach it too.
const STEP_BYTES: u64 = if cfg!(test) { 16 << 10 } else { 256 << 10 };
/// A sync follows after this many. It empties the device's cache, and bounds the dirty pages on file systems that
/// ignore the write-back.
const SYNC_BYTES: u64 = 8 << 20;

/// What to do with the dirty pages of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flush {
    /// Starts their write-back. Any error is left for the next sync to report.
    Start,
    /// First waits for the previous write-back, which slows the writer down to the speed of the device.
    WaitAndStart,
    Sync,
}

/// A file with dirty pages.
pub trait Flushable {
    /// The bare system call. Use `Flush::apply`.
    fn flush_pages(&self, flush: Flush) -> io::Result<()>;

    /// Whether the file is on a disk of this machine. Elsewhere, each flush may upload the whole file again.
    fn is_on_local_disk(&self) -> bool {
        true
    }
}

/// Counts the bytes that are written to one file.
#[derive(Debug, Default)]
pub(crate) struct WriteBehind {
    dirty: u64,
    unsynced: u64,
}

/// Writes a large file with write-behind. After an error, the file must be discarded.
#[derive(Debug)]
pub struct BulkWriter<F = File> {
    file: F,
    /// `None` unless the file is on a local disk.
    behind: Option<WriteBehind>,
    /// The kernel does not report this again, so all later calls do.
    failure: Option<i32>,
}

impl Flush {
    /// # Errors
    /// If pages may be lost, as after a failed sync.
    pub(crate) fn apply(self, file: &impl Flushable) -> io::Result<()> {
        use libc::{EINVAL, ENOSYS, EOPNOTSUPP, EPERM, ESPIPE};
        file.flush_pages(self).or_else(|error| match (self, error.raw_os_error()) {
            (Flush::Start, _) => Ok(()),
            // The kernel, a sandbox or the file system lacks the call.
            (Flush::WaitAndStart, Some(EINVAL | ENOSYS | EOPNOTSUPP | EPERM | ESPIPE)) => Ok(()),
            _ => Err(error),
        })
    }
}

impl Flushable for File {
    #[allow(unsafe_code)]
    fn flush_pages(&self, flush: Flush) -> io::Result<()> {
        let flags = match flush {
            Flush::Start => libc::SYNC_FILE_RANGE_WRITE,
            Flush::WaitAndStart => libc::SYNC_FILE_RANGE_WAIT_BEFORE | libc::SYNC_FILE_RANGE_WRITE,
            // A pipe or a terminal cannot be synced.
            Flush::Sync => return if self.metadata()?.is_file() { self.sync_data() } else { Ok(()) },
        };
        // SAFETY: the descriptor is open, and the call accesses no memory. A length of 0 means the whole file.
        match unsafe { libc::sync_file_range(self.as_raw_fd(), 0, 0, flags) } {
            0 => Ok(()),
            _ => Err(io::Error::last_os_error()),
        }
    }

    fn is_on_local_disk(&self) -> bool {
        FileSystem::of(self) != FileSystem::Other
    }
}

impl WriteBehind {
    /// Counts a write, and returns what is due after it.
    #[inline]
    pub fn count(&mut self, bytes: u64) -> Option<Flush> {
        self.dirty += bytes;
        if self.dirty < STEP_BYTES {
            return None;
        }
        self.unsynced += std::mem::take(&mut self.dirty);
        if self.unsynced < SYNC_BYTES {
            return Some(Flush::WaitAndStart);
        }
        self.unsynced = 0;
        Some(Flush::Sync)
    }
}

impl<F: Flushable> BulkWriter<F> {
    pub fn new(file: F) -> BulkWriter<F> {
        BulkWriter { behind: file.is_on_local_disk().then(WriteBehind::default), file, failure: None }
    }

    /// The file, for its final sync.
    ///
    /// # Errors
    /// If a write-back has failed.
    pub fn file(&self) -> io::Result<&F> {
        self.failure.map_or(Ok(&self.file), |code| Err(io::Error::from_raw_os_error(code)))
    }

    /// Counts bytes that were written to the file, also through another descriptor.
    pub(crate) fn advance(&mut self, bytes: u64) -> io::Result<()> {
        let due = self.behind.as_mut().and_then(|behind| behind.count(bytes));
        let flushed = due.map_or(Ok(()), |flush| flush.apply(&self.file));
        // `write_all` would repeat an interrupted write forever.
        let code = |error: io::Error| error.raw_os_error().filter(|code| *code != libc::EINTR).unwrap_or(libc::EIO);
        self.failure = self.failure.or(flushed.err().map(code));
        self.file().map(drop)
    }
}

impl<F: Flushable + Write> Write for BulkWriter<F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.file.write(&bytes[..bytes.len().min(STEP_BYTES as usize)])?;
        self.advance(written as u64).map(|()| written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file().map(drop)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};

    use super::*;

    /// Records how many bytes each flush finds. The first one fails with `error`.
    #[derive(Default)]
    struct Recorder {
        dirty: Cell<u64>,
        flushes: RefCell<Vec<(Flush, u64)>>,
        error: Cell<Option<i32>>,
        is_remote: bool,
    }

    impl Flushable for Recorder {
        fn flush_pages(&self, flush: Flush) -> io::Result<()> {
            self.flushes.borrow_mut().push((flush, self.dirty.take()));
            self.error.take().map_or(Ok(()), |code| Err(io::Error::from_raw_os_error(code)))
        }

        fn is_on_local_disk(&self) -> bool {
            !self.is_remote
        }
    }

    impl Write for Recorder {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            *self.dirty.get_mut() += bytes.len() as u64;
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn failing_with(code: i32) -> BulkWriter<Recorder> {
        BulkWriter::new(Recorder { error: Cell::new(Some(code)), ..Recorder::default() })
    }

    #[test]
    fn a_large_write_goes_in_steps_even_without_the_call() {
        let mut writer = failing_with(libc::ENOSYS);
        writer.write_all(&vec![0; 2 * SYNC_BYTES as usize]).unwrap();
        let flushes = writer.file().unwrap().flushes.take();
        assert!(flushes.iter().all(|(_, dirty)| *dirty == STEP_BYTES));
        assert_eq!(flushes.iter().filter(|(flush, _)| *flush == Flush::Sync).count(), 2);
    }

    #[test]
    fn an_error_that_the_kernel_reports_once_also_fails_the_final_sync() {
        let mut writer = failing_with(libc::ENOSPC);
        for _ in 0..2 {
            assert_eq!(writer.write_all(&[0; STEP_BYTES as usize]).unwrap_err().kind(), io::ErrorKind::StorageFull);
        }
        assert!(writer.flush().is_err() && writer.file().is_err());
    }

    #[test]
    fn a_remote_file_is_left_to_its_final_sync() {
        let mut writer = BulkWriter::new(Recorder { is_remote: true, ..Recorder::default() });
        writer.write_all(&vec![0; 2 * SYNC_BYTES as usize]).unwrap();
        assert_eq!(writer.file().unwrap().flushes.take(), []);
        assert!(!File::open("/proc/self/status").unwrap().is_on_local_disk());
    }

    #[test]
    fn a_device_needs_no_write_back() {
        let mut writer = BulkWriter::new(File::options().write(true).open("/dev/null").unwrap());
        writer.write_all(&vec![0; SYNC_BYTES as usize]).unwrap();
    }
}
