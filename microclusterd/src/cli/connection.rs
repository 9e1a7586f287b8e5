//! Selects the local daemon or remote cluster of a command, and explains why it does not respond.

pub(super) mod quorum_advice;
pub(super) mod remote;
pub(super) mod target_selection;
pub(super) mod unresponsive;
