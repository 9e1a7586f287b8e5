//! Read-ahead for a file that is overwritten sequentially, in chunks that are not aligned to pages.
//!
//! Before it changes part of a page that is not cached, Linux reads that page, synchronously and without read-ahead.

use std::num::NonZeroU64;
use std::ops::Range;
use std::os::fd::AsFd;

use rustix::fs::{Advice, fadvise};

/// Linux shortens a request that exceeds both the device's read-ahead, 128 KiB by default, and its largest transfer.
const STEP_BYTES: u64 = 128 << 10;
/// How many steps the reads are ahead of the writes.
const STEPS_AHEAD: u64 = 3;

/// The numbers of the steps to read.
#[derive(Debug)]
pub(crate) struct ReadAhead(Range<u64>);

impl ReadAhead {
    /// What is due after a write.
    #[inline]
    pub fn after_write(offset: u64, bytes: u64) -> Option<ReadAhead> {
        let end_for = |position: u64| position / STEP_BYTES + STEPS_AHEAD + 1;
        let steps = if offset == 0 { 0 } else { end_for(offset) }..end_for(offset + bytes);
        (!steps.is_empty()).then_some(ReadAhead(steps))
    }

    /// Starts to read the pages that are not cached. After a failure, the writes read them, and report any error.
    pub fn start(self, file: &impl AsFd) {
        for step in self.0 {
            if fadvise(file, step * STEP_BYTES, NonZeroU64::new(STEP_BYTES), Advice::WillNeed).is_err() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_step_is_read_once_and_before_it_is_written() {
        for piece in [32, 4_120, 65_560, 2 * STEP_BYTES] {
            let mut read = Vec::new();
            for offset in (0..20 * STEP_BYTES).step_by(piece as usize) {
                assert!(offset == 0 || read.contains(&((offset + piece) / STEP_BYTES)));
                read.extend(ReadAhead::after_write(offset, piece).into_iter().flat_map(|due| due.0));
            }
            assert_eq!(read, Vec::from_iter(0..read.len() as u64));
        }
    }
}
