//! Whether address space counts as memory for this process.

use std::fs;

use rustix::process::{Resource, getrlimit};

/// Whether the system denies memory to this process only if a single allocation exceeds all memory.
pub(super) fn is_overcommitted() -> bool {
    let is_limited = [Resource::As, Resource::Data].into_iter().any(|resource| getrlimit(resource).current.is_some());
    // A system that hides the file may be strict.
    let mode = fs::read_to_string("/proc/sys/vm/overcommit_memory");
    let is_strict = mode.map_or(true, |mode| mode.trim() == "2");
    !is_limited && !is_strict
}
