//! An error of the operating system at the n-th file operation of a machine.

use std::io;

use super::disk::FileOperation;

/// A run of the same operation on the same file counts as this many opportunities at most.
const RUN_MAX: u32 = 2;
/// The log's thread repeats a write without letting virtual time pass, so a lasting fault lets every fourth one
/// through.
const LOG_FAILURES_MAX: u32 = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StorageFault {
    Io,
    NoSpace,
    Quota,
    NoDescriptors,
    ReadOnly,
    NotFound,
    /// Half of the bytes are written, and then the disk is full.
    ShortWrite,
}

/// A planned fault, and what it has done.
#[derive(Debug, Clone)]
pub(crate) struct Injection {
    pub fault: StorageFault,
    /// How many more opportunities pass first.
    skip: u64,
    /// Whether later operations fail too: all syncs if the first was one, and otherwise all but syncs.
    is_lasting: bool,
    /// If set, only the syncs of files with this suffix are opportunities.
    synced_suffix: Option<&'static str>,
    is_armed: bool,
    /// The first operation that has failed, and its file.
    pub first: Option<(FileOperation, String)>,
    /// The files whose syncs have failed in the current process. The directory has an empty name.
    pub failed_syncs: Vec<String>,
    /// The last opportunity, and how often in a row it has come.
    run: (FileOperation, String, u32),
    log_failures: u32,
}

impl StorageFault {
    pub const ALL: [StorageFault; 7] =
        [Self::Io, Self::NoSpace, Self::Quota, Self::NoDescriptors, Self::ReadOnly, Self::NotFound, Self::ShortWrite];

    pub fn error(self) -> io::Error {
        io::Error::from_raw_os_error(match self {
            Self::Io => libc::EIO,
            Self::NoSpace | Self::ShortWrite => libc::ENOSPC,
            Self::Quota => libc::EDQUOT,
            Self::NoDescriptors => libc::EMFILE,
            Self::ReadOnly => libc::EROFS,
            Self::NotFound => libc::ENOENT,
        })
    }

    fn can_fail(self, operation: FileOperation) -> bool {
        use FileOperation::{Create, Open, Other, Read, Rename, Sync, SyncDir, Write, WriteBack};
        match self {
            Self::Io => operation != Other,
            Self::NoSpace | Self::Quota => matches!(operation, Create | Write | WriteBack | Sync | SyncDir | Rename),
            Self::NoDescriptors => matches!(operation, Create | Open),
            Self::ReadOnly => !matches!(operation, Open | Read | Other),
            // A file that is open cannot go missing, and a removal has then reached its goal.
            Self::NotFound => matches!(operation, Create | Open | Rename),
            Self::ShortWrite => operation == Write,
        }
    }
}

impl Injection {
    pub fn new(fault: StorageFault, skip: u64, is_lasting: bool) -> Injection {
        let run = (FileOperation::Other, String::new(), 0);
        let (synced_suffix, first, failed_syncs, log_failures) = Default::default();
        Injection { fault, skip, is_lasting, synced_suffix, is_armed: true, first, failed_syncs, run, log_failures }
    }

    pub fn at_sync_of(suffix: &'static str) -> Injection {
        Injection { synced_suffix: Some(suffix), ..Injection::new(StorageFault::Io, 0, false) }
    }

    pub(super) fn disarm(&mut self) {
        self.is_armed = false;
    }

    /// Fails if the fault hits this operation.
    pub(super) fn check(&mut self, operation: FileOperation, name: &str) -> io::Result<()> {
        let is_selected = self.synced_suffix.is_none_or(|it| operation == FileOperation::Sync && name.ends_with(it));
        if !self.is_armed || !is_selected || !self.fault.can_fail(operation) || !self.hits(operation, name) {
            return Ok(());
        }
        self.first.get_or_insert_with(|| (operation, name.to_owned()));
        if operation.is_sync() {
            self.failed_syncs.push(name.to_owned());
        }
        Err(self.fault.error())
    }

    fn hits(&mut self, operation: FileOperation, name: &str) -> bool {
        let Some((first, _)) = &self.first else {
            let count = if (self.run.0, &*self.run.1) == (operation, name) { self.run.2 + 1 } else { 1 };
            self.run = (operation, name.to_owned(), count);
            return count <= RUN_MAX && self.skip.checked_sub(1).map(|left| self.skip = left).is_none();
        };
        if !self.is_lasting || first.is_sync() != operation.is_sync() {
            return false;
        }
        if name.ends_with(".log") && matches!(operation, FileOperation::Create | FileOperation::Write) {
            self.log_failures = (self.log_failures + 1) % (LOG_FAILURES_MAX + 1);
            return self.log_failures != 0;
        }
        true
    }
}
