//! An in-memory disk that injects faults and loses unsynced data on power loss. A [`Disk`] is one directory. All
//! directories of a machine lose power together.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};
use rand::rngs::StdRng;
use rand::{Rng, RngExt};

use super::injection::{Injection, StorageFault};
use crate::log::LogOptions;
use crate::log::files::{LogFile, Storage};

const SECTOR_BYTES: usize = 512;

/// A directory on the disk. Clones are the same disk.
#[derive(Clone, Default)]
pub(crate) struct Disk(Arc<Shared>);

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    /// File contents by inode.
    files: BTreeMap<u64, Contents>,
    names: BTreeMap<String, u64>,
    durable_names: BTreeMap<String, u64>,
    /// Changes of names since the directory was synced.
    pending_names: Vec<NameChange>,
    inodes: u64,
    /// Counts restarts. Handles from before a restart fail.
    boot: u64,
    /// How many more operations work before the power fails, in all folders of the machine.
    power: Arc<Mutex<Option<u64>>>,
    /// The planned fault, in all folders of the machine.
    injection: Arc<Mutex<Option<Injection>>>,
    log_options: Option<LogOptions>,
    faults: Vec<(FileOperation, io::ErrorKind)>,
    is_full: bool,
    is_read_only: bool,
    syncs_held: bool,
    syncs_waiting: usize,
    syncs: u64,
}

#[derive(Default)]
struct Contents {
    live: Vec<u8>,
    durable: Vec<u8>,
    pending: Vec<Change>,
    /// The bytes written since the last write-back or sync, and their maximum.
    dirty_bytes: usize,
    dirty_bytes_max: usize,
}

/// Names with their new inodes, changed atomically; `None` removes a name.
type NameChange = Vec<(String, Option<u64>)>;

enum Change {
    Write(usize, Vec<u8>),
    SetLen(usize),
}

/// The operations that tests can let fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FileOperation {
    Create,
    Open,
    Read,
    Write,
    /// The start of a write-back.
    WriteBack,
    Truncate,
    Sync,
    SyncDir,
    Rename,
    Remove,
    Other,
}

impl FileOperation {
    pub(super) fn is_sync(self) -> bool {
        matches!(self, FileOperation::Sync | FileOperation::SyncDir)
    }
}

impl Disk {
    /// An empty folder of the same machine.
    pub(crate) fn beside(&self) -> Self {
        let own = self.lock();
        let state = State { power: Arc::clone(&own.power), injection: Arc::clone(&own.injection), ..State::default() };
        Self(Arc::new(Shared { state: Mutex::new(state), changed: Condvar::new() }))
    }

    /// Gives a file another name, atomically.
    pub(crate) fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut state = self.operate(FileOperation::Rename, from)?;
        let inode = state.names.remove(from).ok_or(io::ErrorKind::NotFound)?;
        state.names.insert(to.to_owned(), inode);
        state.pending_names.push(vec![(from.to_owned(), None), (to.to_owned(), Some(inode))]);
        Ok(())
    }

    /// While the disk is full, no write may extend a file. Returns whether it was full before.
    pub(crate) fn set_full(&self, is_full: bool) -> bool {
        std::mem::replace(&mut self.lock().is_full, is_full)
    }

    /// Sets the options of a log that a database opens on this disk.
    pub(crate) fn set_log_options(&self, options: LogOptions) {
        self.lock().log_options = Some(options);
    }

    pub(crate) fn log_options(&self) -> Option<LogOptions> {
        self.lock().log_options.clone()
    }

    /// Plans a fault for the machine, and returns the one before.
    pub(crate) fn set_injection(&self, injection: Option<Injection>) -> Option<Injection> {
        std::mem::replace(&mut self.lock().injection.lock(), injection)
    }

    pub(crate) fn injection(&self) -> Option<Injection> {
        self.lock().injection.lock().clone()
    }

    /// Ends the planned fault, and keeps its record.
    pub(crate) fn disarm(&self) {
        self.lock().injection.lock().iter_mut().for_each(Injection::disarm);
    }

    /// Fails if the planned fault hits an operation that needs nothing else from this disk.
    pub(crate) fn inject(&self, operation: FileOperation, name: &str) -> io::Result<()> {
        self.lock().inject(operation, name)
    }

    /// Simulates a write-back, which makes nothing durable. With `waits`, it can fail as a sync does, and no later sync
    /// reports that failure.
    pub(crate) fn start_write_back(&self, name: &str, waits: bool) -> io::Result<()> {
        let state = &mut *self.lock();
        let started = state.inject(if waits { FileOperation::Sync } else { FileOperation::WriteBack }, name);
        if let Some(file) = state.names.get(name).and_then(|inode| state.files.get_mut(inode)) {
            file.dirty_bytes = 0;
            if waits && started.is_err() {
                file.drop_dirty_pages();
            }
        }
        started
    }

    /// The most bytes that any file has had to pass to the device at once.
    pub(crate) fn dirty_bytes_max(&self) -> usize {
        self.lock().files.values().map(|file| file.dirty_bytes_max).max().unwrap_or(0)
    }

    /// The bytes that a write has stored before it failed with `error`.
    pub(crate) fn written_part<'a>(&self, bytes: &'a [u8], error: &io::Error) -> &'a [u8] {
        let is_short = self.injection().is_some_and(|injection| injection.fault == StorageFault::ShortWrite);
        &bytes[..if is_short && error.raw_os_error().is_some() { bytes.len() / 2 } else { 0 }]
    }

    /// Whether the power has failed.
    pub(crate) fn is_dark(&self) -> bool {
        *self.lock().power() == Some(0)
    }

    /// Changes only the status of the file system.
    pub(super) fn set_read_only(&self, is_read_only: bool) {
        self.lock().is_read_only = is_read_only;
    }

    /// Lets the next operation of that kind fail, and only that one.
    pub(super) fn fail(&self, operation: FileOperation, kind: io::ErrorKind) {
        self.lock().faults.push((operation, kind));
    }

    /// Lets the power fail after this many operations.
    pub(crate) fn power_for(&self, operations: u64) {
        *self.lock().power() = Some(operations);
    }

    /// Cancels the planned power failure, and returns it for [`Disk::resume_power`].
    pub(crate) fn pause_power(&self) -> Option<u64> {
        self.lock().power().take()
    }

    /// Plans the power failure again that [`Disk::pause_power`] returned.
    pub(crate) fn resume_power(&self, power: Option<u64>) {
        *self.lock().power() = power;
    }

    /// Restarts the process but not the machine, so no data is lost.
    pub(crate) fn restart_process(&self) {
        let mut state = self.lock();
        state.boot += 1;
        *state.power() = None;
        state.injection.lock().iter_mut().for_each(|injection| injection.failed_syncs.clear());
    }

    /// The machine loses power, and any part of the unsynced data.
    pub(crate) fn lose_power(&self, rng: &mut StdRng) {
        let mut state = self.lock();
        let state = &mut *state;
        state.boot += 1;
        *state.power() = None;
        let kept = [0.0, 0.1, 0.5, 0.9, 1.0][rng.random_range(0..5)];
        for change in std::mem::take(&mut state.pending_names) {
            if rng.random_bool(kept) {
                for (name, inode) in change {
                    match inode {
                        Some(inode) => state.durable_names.insert(name, inode),
                        None => state.durable_names.remove(&name),
                    };
                }
            }
        }
        state.names = state.durable_names.clone();
        for contents in state.files.values_mut() {
            contents.lose_power(kept, rng);
        }
    }

    /// Holds every sync until `release_syncs`.
    pub(crate) fn hold_syncs(&self) {
        self.lock().syncs_held = true;
    }

    /// Lets the syncs that are held continue.
    pub(crate) fn release_syncs(&self) {
        self.lock().syncs_held = false;
        self.0.changed.notify_all();
    }

    /// Returns once a sync is held.
    pub(crate) fn wait_for_held_sync(&self) {
        let deadline = Instant::now() + Duration::from_secs(20);
        let mut state = self.lock();
        while state.syncs_waiting == 0 {
            let left = deadline.saturating_duration_since(Instant::now());
            assert!(!left.is_zero(), "no sync came within 20 s");
            self.0.changed.wait_for(&mut state, left);
        }
    }

    /// How many syncs of files there were.
    pub(super) fn syncs(&self) -> u64 {
        self.lock().syncs
    }

    /// The names of the files, in order.
    pub(crate) fn names(&self) -> Vec<String> {
        self.lock().names.keys().cloned().collect()
    }

    /// The content of a file.
    pub(crate) fn contents(&self, name: &str) -> Vec<u8> {
        let state = self.lock();
        state.files[&state.names[name]].live.clone()
    }

    /// A new disk with the same files, all of them durable.
    pub(crate) fn copy(&self) -> Self {
        let copy = Self::default();
        for name in self.names() {
            copy.put(&name, self.contents(&name));
        }
        copy
    }

    /// Replaces a file, durably.
    pub(super) fn put(&self, name: &str, bytes: Vec<u8>) {
        let mut state = self.lock();
        state.inodes += 1;
        let inode = state.inodes;
        state.files.insert(inode, Contents { live: bytes.clone(), durable: bytes, ..Contents::default() });
        state.names.insert(name.to_owned(), inode);
        state.durable_names.insert(name.to_owned(), inode);
    }

    /// Flips a bit of a file that is open.
    pub(super) fn flip(&self, name: &str, at: usize) {
        let mut state = self.lock();
        let inode = state.names[name];
        state.files.get_mut(&inode).unwrap().live[at] ^= 1;
    }

    /// Removes a file, durably.
    pub(super) fn take(&self, name: &str) {
        let mut state = self.lock();
        state.names.remove(name).unwrap();
        state.durable_names.remove(name);
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.state.lock()
    }

    fn operate(&self, operation: FileOperation, name: &str) -> io::Result<MutexGuard<'_, State>> {
        let mut state = self.lock();
        state.spend(operation)?;
        state.inject(operation, name)?;
        Ok(state)
    }
}

impl State {
    fn power(&self) -> MutexGuard<'_, Option<u64>> {
        self.power.lock()
    }

    fn inject(&self, operation: FileOperation, name: &str) -> io::Result<()> {
        self.injection.lock().as_mut().map_or(Ok(()), |injection| injection.check(operation, name))
    }

    fn spend(&mut self, operation: FileOperation) -> io::Result<()> {
        match &mut *self.power() {
            Some(0) => return Err(io::Error::other("the power has failed")),
            Some(left) => *left -= 1,
            None => {}
        }
        if let Some(at) = self.faults.iter().position(|(fault, _)| *fault == operation) {
            return Err(self.faults.remove(at).1.into());
        }
        Ok(())
    }
}

impl Contents {
    fn write(&mut self, offset: usize, bytes: &[u8]) {
        write(&mut self.live, offset, bytes);
        self.dirty_bytes += bytes.len();
        self.dirty_bytes_max = self.dirty_bytes_max.max(self.dirty_bytes);
        self.pending.push(Change::Write(offset, bytes.to_vec()));
    }

    /// As on Linux after a failed sync: the data stays readable and counts as written.
    fn drop_dirty_pages(&mut self) {
        self.pending.retain(|change| matches!(change, Change::SetLen(_)));
    }

    fn write_back(&mut self) {
        self.dirty_bytes = 0;
        for change in std::mem::take(&mut self.pending) {
            match change {
                Change::Write(offset, bytes) => write(&mut self.durable, offset, &bytes),
                Change::SetLen(len) => set_len(&mut self.durable, len),
            }
        }
    }

    fn lose_power(&mut self, kept: f64, rng: &mut impl Rng) {
        for change in std::mem::take(&mut self.pending) {
            match change {
                Change::SetLen(len) if rng.random_bool(kept) => set_len(&mut self.durable, len),
                Change::SetLen(_) => {}
                Change::Write(offset, bytes) => {
                    let mut at = offset;
                    while at < offset + bytes.len() {
                        let end = (at / SECTOR_BYTES + 1) * SECTOR_BYTES;
                        let end = end.min(offset + bytes.len());
                        if rng.random_bool(kept) {
                            write(&mut self.durable, at, &bytes[at - offset..end - offset]);
                        }
                        at = end;
                    }
                }
            }
        }
        self.live = self.durable.clone();
    }
}

/// Like `Vec::resize`, which writes one byte at a time in an unoptimised build.
fn set_len(file: &mut Vec<u8>, len: usize) {
    file.truncate(len);
    file.extend_from_slice(&vec![0; len - file.len()]);
}

fn write(file: &mut Vec<u8>, offset: usize, bytes: &[u8]) {
    let end = offset + bytes.len();
    if file.len() < end {
        set_len(file, end);
    }
    file[offset..end].copy_from_slice(bytes);
}

impl Storage for Disk {
    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.operate(FileOperation::Other, "")?.names.keys().cloned().collect())
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn LogFile>> {
        let mut state = self.operate(FileOperation::Create, name)?;
        state.inodes += 1;
        let inode = state.inodes;
        state.files.insert(inode, Contents::default());
        state.names.insert(name.to_owned(), inode);
        state.pending_names.push(vec![(name.to_owned(), Some(inode))]);
        Ok(Arc::new(Handle { disk: self.clone(), name: name.to_owned(), inode, boot: state.boot }))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn LogFile>> {
        let state = self.operate(FileOperation::Open, name)?;
        let inode = *state.names.get(name).ok_or(io::ErrorKind::NotFound)?;
        Ok(Arc::new(Handle { disk: self.clone(), name: name.to_owned(), inode, boot: state.boot }))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let mut state = self.operate(FileOperation::Remove, name)?;
        state.names.remove(name).ok_or(io::ErrorKind::NotFound)?;
        state.pending_names.push(vec![(name.to_owned(), None)]);
        Ok(())
    }

    fn sync_dir(&self) -> io::Result<()> {
        let mut state = self.operate(FileOperation::SyncDir, "")?;
        state.pending_names.clear();
        state.durable_names = state.names.clone();
        Ok(())
    }

    fn path(&self, name: &str) -> PathBuf {
        PathBuf::from(name)
    }

    fn is_read_only(&self) -> bool {
        self.lock().is_read_only
    }
}

struct Handle {
    disk: Disk,
    /// The name under which it was opened.
    name: String,
    inode: u64,
    boot: u64,
}

impl Handle {
    fn with<T>(&self, operation: FileOperation, run: impl FnOnce(&mut Contents) -> io::Result<T>) -> io::Result<T> {
        let mut state = self.disk.operate(operation, &self.name)?;
        if state.boot != self.boot {
            return Err(io::Error::other("the process that opened the file has ended"));
        }
        run(state.files.get_mut(&self.inode).unwrap())
    }
}

impl LogFile for Handle {
    fn len(&self) -> io::Result<u64> {
        self.with(FileOperation::Other, |file| Ok(file.live.len() as u64))
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        self.with(FileOperation::Read, |file| {
            let found = file.live.get(offset as usize..).and_then(|rest| rest.get(..buf.len()));
            buf.copy_from_slice(found.ok_or(io::ErrorKind::UnexpectedEof)?);
            Ok(())
        })
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let is_full = self.disk.lock().is_full;
        let written = self.with(FileOperation::Write, |file| {
            if is_full && offset as usize + bytes.len() > file.live.len() {
                return Err(io::ErrorKind::StorageFull.into());
            }
            file.write(offset as usize, bytes);
            Ok(())
        });
        written.inspect_err(|error| {
            if let part @ [_, ..] = self.disk.written_part(bytes, error) {
                self.disk.lock().files.get_mut(&self.inode).unwrap().write(offset as usize, part);
            }
        })
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.with(FileOperation::Truncate, |file| {
            set_len(&mut file.live, len as usize);
            file.pending.push(Change::SetLen(len as usize));
            Ok(())
        })
    }

    fn sync(&self) -> io::Result<()> {
        let mut state = self.disk.lock();
        state.syncs += 1;
        state.syncs_waiting += 1;
        self.disk.0.changed.notify_all();
        while state.syncs_held {
            self.disk.0.changed.wait(&mut state);
        }
        state.syncs_waiting -= 1;
        drop(state);
        let synced = self.with(FileOperation::Sync, |file| {
            file.write_back();
            Ok(())
        });
        let mut state = self.disk.lock();
        if synced.is_err() && *state.power() != Some(0) && state.boot == self.boot {
            state.files.get_mut(&self.inode).unwrap().drop_dirty_pages();
        }
        synced
    }
}
