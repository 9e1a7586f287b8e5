//! The header of a log entry whose requests were executed before they were logged.

use super::raft_types::Command;

/// The first byte of such an entry. The second byte holds the flags.
pub(super) const EXECUTED_VERSION: u8 = 4;
/// The same, for an entry in which a request has its own [`Randomness`](super::Randomness).
pub(super) const SEEDED_VERSION: u8 = 5;
/// The same, for an entry with a [`Recording`](super::Recording) or the position of a false precondition.
pub(super) const RECORDED_VERSION: u8 = 6;

const GROUP: u8 = 1;
const ISOLATED: u8 = 2;
const SUCCEEDED: u8 = 4;

/// How members apply an entry whose requests have already run once under a deadline. They apply it without limits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Execution {
    /// The requests are transactions that have each seen the writes of the earlier ones. If one fails, all later ones
    /// fail with a conflict, and their member runs them again. Their results are not kept.
    pub is_group: bool,
    /// The SQL can observe counters of its connection, so each request is applied on a new connection.
    pub is_isolated: bool,
    /// Every statement has succeeded in its first run, so a member on which one fails has diverged.
    pub has_succeeded: bool,
}

impl Execution {
    /// The header of `command`. `None` if the entry was logged without being executed.
    pub fn of(command: &Command) -> Option<Execution> {
        match *command.0 {
            [EXECUTED_VERSION..=RECORDED_VERSION, flags, ..] => Some(Execution {
                is_group: flags & GROUP != 0,
                is_isolated: flags & ISOLATED != 0,
                has_succeeded: flags & SUCCEEDED != 0,
            }),
            _ => None,
        }
    }

    pub(super) fn header(self, version: u8) -> [u8; 2] {
        let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
        [version, flag(self.is_group, GROUP) | flag(self.is_isolated, ISOLATED) | flag(self.has_succeeded, SUCCEEDED)]
    }
}
