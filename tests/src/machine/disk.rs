//! Injects errors into a daemon's file operations.

use std::io;
use std::os::unix::fs::FileExt;

use rustix::io::Errno;

use super::{Machine, PLAN_OFFSET};

// The bits of `enum operation`.
const OPEN: i32 = 1;
const CREATE: i32 = 2;
const READ: i32 = 4;
const WRITE: i32 = 8;
const SYNC: i32 = 16;
const RENAME: i32 = 32;
const REMOVE: i32 = 64;

/// An error, and the operations that can fail with it.
#[derive(Clone, Copy, Debug)]
pub struct Fault {
    error: Errno,
    operations: i32,
    is_short: bool,
}

/// When a fault begins and ends.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// What fails, and how.
    pub fault: Fault,
    /// How many opportunities pass first.
    pub skip: i32,
    /// Whether later operations fail too: all syncs if the first was one, and otherwise all but syncs.
    pub is_lasting: bool,
    /// Whether the Raft log and the live state file fail too.
    pub includes_database: bool,
}

impl Fault {
    /// The faults that the search tries.
    pub const ALL: [Fault; 7] = [
        Fault::new(Errno::IO, OPEN | CREATE | READ | WRITE | SYNC | RENAME | REMOVE),
        Fault::new(Errno::NOSPC, CREATE | WRITE | SYNC | RENAME),
        Fault::new(Errno::DQUOT, CREATE | WRITE | SYNC | RENAME),
        Fault::new(Errno::MFILE, OPEN | CREATE),
        Fault::new(Errno::ROFS, CREATE | WRITE | SYNC | RENAME | REMOVE),
        Fault::new(Errno::NOENT, CREATE | RENAME),
        Fault { is_short: true, ..Fault::new(Errno::NOSPC, WRITE) },
    ];
    /// An I/O error of a sync.
    pub const FAILED_SYNC: Fault = Fault::new(Errno::IO, SYNC);
    /// A file system that has turned read-only.
    pub const READ_ONLY: Fault = Fault::new(Errno::ROFS, CREATE | WRITE | RENAME | REMOVE);
    /// A write that exceeds the disk quota.
    pub const OVER_QUOTA: Fault = Fault::new(Errno::DQUOT, WRITE);

    const fn new(error: Errno, operations: i32) -> Fault {
        Fault { error, operations, is_short: false }
    }

    /// Whether a report names this fault.
    pub fn is_named_in(self, report: &str) -> bool {
        report.contains(&io::Error::from(self.error).to_string())
            || self.error == Errno::NOSPC && ["disk space", "disk is full"].iter().any(|text| report.contains(text))
    }
}

impl Machine {
    /// Starts counting the opportunities of a plan, which replaces any earlier one.
    pub fn inject(&self, plan: Plan) {
        let Plan { fault, skip, is_lasting, includes_database } = plan;
        let fields =
            [fault.operations, skip, is_lasting.into(), fault.is_short.into(), includes_database.into(), 0, 0, 0];
        self.0.write_all_at(&fields.map(i32::to_ne_bytes).concat(), PLAN_OFFSET + 4).unwrap();
        // Last, because it arms the plan.
        self.0.write_all_at(&fault.error.raw_os_error().to_ne_bytes(), PLAN_OFFSET).unwrap();
    }

    /// Stops injecting the error of the plan.
    pub fn repair(&self) {
        self.0.write_all_at(&[0; 4], PLAN_OFFSET).unwrap();
    }

    /// Whether an operation has failed because of the plan.
    pub fn is_hit(&self) -> bool {
        self.field(6) > 0
    }

    /// Whether a sync of the log, the state or the state's directory has failed.
    pub fn has_failed_final_sync(&self) -> bool {
        self.field(8) > 0
    }

    fn field(&self, index: u64) -> i32 {
        let mut bytes = [0; 4];
        self.0.read_exact_at(&mut bytes, PLAN_OFFSET + 4 * index).unwrap();
        i32::from_ne_bytes(bytes)
    }
}
