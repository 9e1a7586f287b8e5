//! File descriptors that the control socket reserves, and releases to accept a connection when the process is at its
//! limit. An operator can then still reach a daemon whose descriptors a leak or too many clients have exhausted.

use std::fs::File;

/// One for the connection, and some for the work of its request.
const SPARE: usize = 8;

/// The spare files. All of them are `/dev/null`.
#[derive(Default)]
pub(super) struct SpareFiles(Vec<File>);

impl SpareFiles {
    /// Opens the spare files again, if the process may open at least as many others in addition.
    pub fn refill(&mut self) {
        if self.0.is_empty() {
            let mut opened: Vec<File> = std::iter::from_fn(|| File::open("/dev/null").ok()).take(2 * SPARE).collect();
            opened.truncate(if opened.len() == 2 * SPARE { SPARE } else { 0 });
            self.0 = opened;
        }
    }

    /// Closes the spare files. False if there were none.
    pub fn release(&mut self) -> bool {
        !std::mem::take(&mut self.0).is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spare_files_are_released_once() {
        let mut spare = SpareFiles::default();
        assert!(!spare.release());
        spare.refill();
        assert_eq!(spare.0.len(), SPARE);
        assert!(spare.release() && !spare.release());
    }
}
