//! The disk of one machine: a [`Tree`] behind FUSE.

use std::collections::HashSet;
use std::ffi::OsStr;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, UNIX_EPOCH};

use fuser::{
    BackgroundSession, Config, Errno, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo,
    InitFlags, KernelConfig, LockOwner, Mode, OpenFlags, Owner, RenameFlags, ReplyAttr, ReplyCreate, ReplyData,
    ReplyDirectory, ReplyEmpty, ReplyEntry, ReplyOpen, ReplyStatfs, ReplyWrite, Request, SecurityContext, SetAttr,
    WriteFlags,
};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use tempfile::TempDir;

use super::file::PAGE_BYTES;
use super::supply::{Step, Supply};
use super::tree::{ROOT, Tree};

const CAPACITY_BYTES: usize = 8 << 30;
/// How long the kernel may keep what it knows of a node. All changes go through the kernel, except for a power cut.
const CACHED: Duration = Duration::from_hours(1);

pub struct Disk {
    state: Arc<Mutex<State>>,
    // Unmounts before the folder is removed.
    _mount: BackgroundSession,
    folder: TempDir,
}

struct State {
    tree: Tree,
    /// The files that were synced before.
    synced: HashSet<u64>,
    /// Says that files are synced, and does nothing.
    lies: bool,
    /// With this, files cannot grow.
    is_full: bool,
}

/// Responds to the kernel.
struct Driver {
    number: usize,
    state: Arc<Mutex<State>>,
    supply: Arc<Supply>,
}

impl Disk {
    pub fn mount(number: usize, supply: &Arc<Supply>) -> Disk {
        let state =
            Arc::new(Mutex::new(State { tree: Tree::new(), synced: HashSet::new(), lies: false, is_full: false }));
        let (driver, folder) =
            (Driver { number, state: state.clone(), supply: supply.clone() }, TempDir::new().unwrap());
        let mount = fuser::spawn_mount(driver, folder.path(), &Config::default());
        Disk { state, _mount: mount.expect("this test needs /dev/fuse, and root or fusermount3"), folder }
    }

    pub fn path(&self) -> &Path {
        self.folder.path()
    }

    pub fn begin_to_lie(&self) {
        self.state.lock().unwrap().lies = true;
    }

    pub fn set_full(&self, is_full: bool) {
        self.state.lock().unwrap().is_full = is_full;
    }

    /// Forgets all that was not synced, or a random part of it.
    pub fn lose_power(&self, random: &mut StdRng) {
        let mut state = self.state.lock().unwrap();
        let share = if state.lies { 0.0 } else { *[0.0, 0.0, 0.5, 0.9].choose(random).unwrap() };
        state.tree.lose_power(&mut || random.random_bool(share));
        state.synced.clear();
    }
}

impl Driver {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// The state, if there is power for the step.
    fn step(&self, step: Step) -> Result<MutexGuard<'_, State>, Errno> {
        self.supply.allow(self.number, step).map(|()| self.state())
    }

    fn attributes(&self, number: u64) -> Result<FileAttr, Errno> {
        let mut state = self.state();
        let node = state.tree.node(number)?;
        let size = node.file.length() as u64;
        Ok(FileAttr {
            ino: INodeNo(number),
            size,
            blocks: size.div_ceil(512),
            atime: UNIX_EPOCH,
            mtime: UNIX_EPOCH,
            ctime: UNIX_EPOCH,
            crtime: UNIX_EPOCH,
            kind: node.kind,
            perm: (node.mode & 0o7777) as u16,
            nlink: node.links,
            uid: rustix::process::getuid().as_raw(),
            gid: rustix::process::getgid().as_raw(),
            rdev: 0,
            blksize: PAGE_BYTES as u32,
            flags: 0,
        })
    }

    fn make(&self, parent: INodeNo, name: &OsStr, kind: FileType, mode: u32) -> Result<u64, Errno> {
        self.step(Step::Rare)?.tree.create(parent.0, name, kind, mode)
    }

    fn respond_to_entry(&self, parent: INodeNo, number: Result<u64, Errno>, reply: ReplyEntry) {
        match number.and_then(|number| self.attributes(number)) {
            Ok(attributes) => reply.entry(&name_cached(parent), &attributes, Generation(0)),
            Err(errno) => reply.error(errno),
        }
    }
}

/// The kernel asks for the names in the root each time, and so finds the new nodes after a power cut.
fn name_cached(parent: INodeNo) -> Duration {
    if parent.0 == ROOT { Duration::ZERO } else { CACHED }
}

fn response(result: Result<(), Errno>, reply: ReplyEmpty) {
    match result {
        Ok(()) => reply.ok(),
        Err(errno) => reply.error(errno),
    }
}

impl Filesystem for Driver {
    /// The kernel collects small writes until a sync, as for other disks. That saves most calls.
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        config.add_capabilities(InitFlags::FUSE_WRITEBACK_CACHE).map_err(|_| io::ErrorKind::Unsupported.into())
    }

    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let number = self.state().tree.find(parent.0, name);
        self.respond_to_entry(parent, number, reply);
    }

    fn getattr(&self, _: &Request, node: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        match self.attributes(node.0) {
            Ok(attributes) => reply.attr(&CACHED, &attributes),
            Err(errno) => reply.error(errno),
        }
    }

    fn setattr(
        &self,
        request: &Request,
        node: INodeNo,
        changes: SetAttr,
        _: Option<FileHandle>,
        _: bool,
        reply: ReplyAttr,
    ) {
        if let Ok(node) = self.state().tree.node(node.0) {
            node.mode = changes.mode.map_or(node.mode, |mode| mode.bits().into());
            if let Some(size) = changes.size {
                node.file.set_length(size as usize);
            }
        }
        self.getattr(request, node, None, reply);
    }

    /// Only the control socket is made this way.
    fn mknod(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        _: FileType,
        mode: Mode,
        _: Mode,
        _: u32,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        self.respond_to_entry(parent, self.make(parent, name, FileType::Socket, mode.bits().into()), reply);
    }

    fn mkdir(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        _: Mode,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        self.respond_to_entry(parent, self.make(parent, name, FileType::Directory, mode.bits().into()), reply);
    }

    #[rustfmt::skip]
    fn create(
        &self, _: &Request, parent: INodeNo, name: &OsStr, mode: Mode, _: Mode, _: OpenFlags, _: bool, _: Owner,
        _: &[SecurityContext<'_>], reply: ReplyCreate,
    ) {
        let created = self.make(parent, name, FileType::RegularFile, mode.bits().into());
        match created.and_then(|number| self.attributes(number)) {
            Ok(file) => reply.created(&name_cached(parent), &file, Generation(0), FileHandle(0), FopenFlags::empty()),
            Err(errno) => reply.error(errno),
        }
    }

    fn link(&self, _: &Request, node: INodeNo, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let linked = self.step(Step::Rare).and_then(|mut state| state.tree.link(parent.0, name, node.0));
        self.respond_to_entry(parent, linked.map(|()| node.0), reply);
    }

    fn unlink(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        response(self.step(Step::Rare).and_then(|mut state| state.tree.remove(parent.0, name)), reply);
    }

    fn rmdir(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        self.unlink(request, parent, name, reply);
    }

    #[rustfmt::skip]
    fn rename(
        &self, _: &Request, parent: INodeNo, name: &OsStr, new_parent: INodeNo, new_name: &OsStr, _: RenameFlags,
        _: Option<Owner>, reply: ReplyEmpty,
    ) {
        let (from, to) = ((parent.0, name), (new_parent.0, new_name));
        response(self.step(Step::Rare).and_then(|mut state| state.tree.rename(from, to)), reply);
    }

    fn open(&self, _: &Request, _: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        reply.opened(FileHandle(0), FopenFlags::FOPEN_KEEP_CACHE);
    }

    #[rustfmt::skip]
    fn read(
        &self, _: &Request, node: INodeNo, _: FileHandle, offset: u64, count: u32, _: OpenFlags, _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        match self.state().tree.node(node.0) {
            Ok(node) => reply.data(&node.file.read(offset as usize, count as usize)),
            Err(errno) => reply.error(errno),
        }
    }

    #[rustfmt::skip]
    fn write(
        &self, _: &Request, node: INodeNo, _: FileHandle, offset: u64, bytes: &[u8], _: WriteFlags, _: OpenFlags,
        _: Option<LockOwner>, reply: ReplyWrite,
    ) {
        let State { tree, is_full, .. } = &mut *self.state();
        match tree.node(node.0) {
            Ok(node) if *is_full && offset as usize + bytes.len() > node.file.length() => reply.error(Errno::ENOSPC),
            Ok(node) => {
                node.file.write(offset as usize, bytes);
                reply.written(bytes.len() as u32);
            }
            Err(errno) => reply.error(errno),
        }
    }

    fn fsync(&self, _: &Request, node: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        let is_first = self.state().synced.insert(node.0);
        let synced = self.step(if is_first { Step::Rare } else { Step::Routine }).and_then(|mut state| {
            if !state.lies {
                state.tree.node(node.0)?.file.sync();
            }
            Ok(())
        });
        response(synced, reply);
    }

    fn fsyncdir(&self, _: &Request, node: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        response(self.step(Step::Rare).map(|mut state| state.tree.sync_directory(node.0)), reply);
    }

    /// The offset of a name is its hash, so that removals between two calls move no other name.
    fn readdir(&self, _: &Request, node: INodeNo, _: FileHandle, offset: u64, mut reply: ReplyDirectory) {
        let tree = &mut self.state().tree;
        let names = tree.node(node.0).map(|directory| directory.names.clone()).unwrap_or_default();
        let mut names: Vec<_> = names.into_iter().map(|(name, number)| (position(&name), name, number)).collect();
        names.sort_unstable();
        for (position, name, number) in names.into_iter().filter(|(position, ..)| *position > offset) {
            if reply.add(INodeNo(number), position, tree.node(number).unwrap().kind, name) {
                break;
            }
        }
        reply.ok();
    }

    fn statfs(&self, _: &Request, _: INodeNo, reply: ReplyStatfs) {
        let state = self.state();
        let free_bytes = if state.is_full { 0 } else { CAPACITY_BYTES - state.tree.used_bytes() };
        let [pages, free] = [CAPACITY_BYTES, free_bytes].map(|bytes| (bytes / PAGE_BYTES) as u64);
        reply.statfs(pages, free, free, pages, free, PAGE_BYTES as u32, 255, PAGE_BYTES as u32);
    }
}

/// A positive hash of a name.
fn position(name: &OsStr) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(name) >> 1
}
