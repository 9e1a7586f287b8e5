//! Detects and records the faults of a member's disk: corruption and a lack of space.

pub(crate) mod condemnation;
pub(crate) mod corruption;
pub(crate) mod deleted_rows;
pub(crate) mod free_space;
pub(crate) mod page_checksums;
pub(super) mod shortage;
