//! Removes the daemon's own large files. The name goes immediately, and the blocks follow in steps.
//!
//! Freeing blocks can take as long as writing them, above all on a file system that discards them. So a descriptor
//! keeps the removed file alive, and a thread truncates it bit by bit. Closing that descriptor frees the rest, which is
//! also the response to any error, and what happens in a crash.
//!
//! The thread syncs the directory first, so that a power loss cannot bring back a partial file. A file with another
//! link or an open descriptor, in any process, is never truncated. The thread detects descriptors by asking for a write
//! lease. A lease does not reveal the readers below an overlay or a FUSE mount, so only files on ext4, XFS, btrfs, ZFS,
//! F2FS and tmpfs are freed in steps.

use std::collections::VecDeque;
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use parking_lot::Mutex;

use super::file_system::FileSystem;
use crate::support::disk_health::DiskHealth;
use crate::support::errors::ignore_missing;
use crate::support::files::{self, File, with_suffix};
use crate::support::worker;

/// The bytes that one step frees.
const STEP_BYTES: u64 = 2 << 20;
/// With less free disk space, files are freed immediately.
const FREE_BYTES_MIN: u64 = 1 << 30;
/// While this many files are waiting, further ones are freed immediately, because each holds a descriptor.
const WAITING_MAX: usize = 32;
/// How long a file waits for its readers. After that, the last of them frees it.
const READERS_TIMEOUT: Duration = Duration::from_mins(1);
const READERS_INTERVAL: Duration = Duration::from_millis(20);
/// From Linux's `fcntl.h`. The `libc` crate lacks it for some targets.
const F_SETSIG: libc::c_int = 10;

/// The files of all members of this process, which may share a disk. `None` while no thread is freeing them.
static WAITING: Mutex<Option<VecDeque<Remains>>> = Mutex::new(None);
/// Held while that thread has taken a file from the queue. Locked before [`WAITING`].
static STEPPING: Mutex<()> = Mutex::new(());

/// The blocks of a file that loses its name.
pub(crate) struct Remains {
    file: File,
    /// The directory, until the removal is durable.
    unsynced: Option<PathBuf>,
    opened_at: Instant,
}

/// Like [`fs::remove_file`], but frees a large file in the background.
///
/// Only for private files in the state directory. A backup, or any path that a user names, may have readers that no
/// lease reveals, such as the clients of a file server.
pub fn remove_file(path: &Path) -> io::Result<()> {
    let remains = Remains::of(path);
    files::remove_file(path)?;
    // A simulation must not depend on a real thread.
    #[cfg(test)]
    if crate::tests::virtual_time::started().is_some() || crate::tests::power_loss::vfs::disk_under(path).is_some() {
        return Ok(());
    }
    let Some(remains) = remains else { return Ok(()) };
    let mut waiting = WAITING.lock();
    // Not joined: the thread exits when it has no more files, and the exit of the process frees them too.
    if waiting.is_none() && worker::detach("file-removal", free_waiting).is_ok() {
        *waiting = Some(VecDeque::new());
    }
    if let Some(waiting) = waiting.as_mut().filter(|waiting| waiting.len() < WAITING_MAX) {
        waiting.push_back(remains);
    }
    Ok(())
}

/// Removes a SQLite file, and SQLite's files next to it.
pub(crate) fn remove_database(path: &Path) -> io::Result<()> {
    ["", "-wal", "-shm", "-journal"]
        .iter()
        .try_for_each(|suffix| ignore_missing(remove_file(&with_suffix(path, suffix))))
}

/// Frees all removed files immediately, because their space is needed.
pub(crate) fn free_now() {
    let _stepping = STEPPING.lock();
    let waiting = WAITING.lock().as_mut().map(std::mem::take);
    drop(waiting);
}

fn free_waiting() {
    loop {
        let stepping = STEPPING.lock();
        let mut waiting = WAITING.lock();
        let Some(mut remains) = waiting.as_mut().and_then(VecDeque::pop_front) else {
            *waiting = None;
            return;
        };
        drop(waiting);
        if let Some(pause) = remains.step() {
            WAITING.lock().get_or_insert_default().push_back(remains);
            drop(stepping);
            thread::sleep(pause);
        }
    }
}

impl Remains {
    /// Opens a file before its removal, if it should be freed in steps.
    pub fn of(path: &Path) -> Option<Remains> {
        // Another link may be the live state, on which closing a descriptor would drop SQLite's locks.
        fs::symlink_metadata(path)
            .ok()
            .filter(|file| file.is_file() && file.nlink() == 1 && file.len() > STEP_BYTES)?;
        let dir = std::path::absolute(path).ok()?.parent()?.canonicalize().ok()?;
        if FileSystem::at(&dir) != FileSystem::Local {
            return None;
        }
        let file = files::open_for_writing(path).ok()?;
        Some(Remains { file, unsynced: Some(dir), opened_at: Instant::now() }).filter(Remains::is_affordable)
    }

    /// Frees some blocks, and returns the pause before the next step. After `None`, the caller drops the file.
    pub fn step(&mut self) -> Option<Duration> {
        self.try_step().inspect_err(|error| tracing::debug!(%error, "freeing a removed file at once")).ok()?
    }

    fn try_step(&mut self) -> io::Result<Option<Duration>> {
        let found = self.file.metadata()?;
        if found.nlink() > 0 || found.len() == 0 || !self.is_affordable() {
            return Ok(None);
        }
        if let Some(dir) = &self.unsynced {
            // Without a name, the file gets no new readers.
            if self.has_readers()? {
                return Ok((self.opened_at.elapsed() < READERS_TIMEOUT).then_some(READERS_INTERVAL));
            }
            // Otherwise a power loss could bring the name back, with a part of the content.
            DiskHealth::of(dir).map_or_else(|| files::sync(dir), |health| health.open_and_sync(dir))?;
            self.unsynced = None;
        }
        let started = Instant::now();
        self.file.set_len(found.len().saturating_sub(STEP_BYTES))?;
        // A journal would collect the steps, and free them together.
        self.file.sync_data()?;
        // Leaves the device to others for most of the time.
        Ok(Some(started.elapsed() * 2))
    }

    fn is_affordable(&self) -> bool {
        rustix::fs::fstatvfs(&self.file).is_ok_and(|disk| disk.f_bavail.saturating_mul(disk.f_frsize) >= FREE_BYTES_MIN)
    }

    /// Whether any process has opened or mapped the file. Linux grants a write lease only if none has.
    #[allow(unsafe_code)]
    fn has_readers(&self) -> io::Result<bool> {
        let control = |command, argument: libc::c_int| {
            // SAFETY: the descriptor is open, and these commands take an integer.
            let result = unsafe { libc::fcntl(self.file.as_fd().as_raw_fd(), command, argument) };
            if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
        };
        // Opening the file through `/proc` signals the holder of a lease. The default signal would kill this process.
        control(F_SETSIG, libc::SIGURG)?;
        match control(libc::F_SETLEASE, libc::F_WRLCK) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(true),
            leased => leased.and_then(|()| control(libc::F_SETLEASE, libc::F_UNLCK)).map(|()| false),
        }
    }
}
