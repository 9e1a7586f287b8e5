//! Checks a whole replica, by itself and against the other members.

pub(super) mod digest;
pub(crate) mod scrub;
