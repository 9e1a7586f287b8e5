//! Checks a whole replica, by itself and against the other members.
//!
//! | finding | result |
//! |---|---|
//! | a wrong checksum, or a malformed file structure | `damaged` |
//! | a corrupt Raft log | `damaged`, but the member still makes backups and sends snapshots |
//! | a wrong index, which is correct on another member with the same SQLite version | `damaged` |
//! | any other finding, which ordinary SQL or an upgrade of SQLite can cause | a warning, which blocks nothing |
//! | rows that differ between members | `different` |
//! | no progress for two minutes | `unknown` |
//!
//! A member syncs its database before a comparison, so that a power loss cannot undo the compared rows. The majority
//! does not count members that are corrupt or known to have diverged.

pub(super) mod digest;
pub(crate) mod scrub;
