//! Code that exists only to replay the log entries of earlier versions. New writes of a converted cluster use none of
//! the old behaviour, and none of it may change: an entry must give the same result whenever a member applies it, be it
//! from an old state directory or from a bucket.
//!
//! | module | replays |
//! |---|---|
//! | `rules` | SQL by the rules that the cluster had at that entry |
//! | `step_limits` | entries that versions up to 0.1.2 logged without running them |
//! | `split_mix` | the random values of entries without a key |
//! | `date_functions` | the date functions of 0.1.0 and 0.1.1 |
//! | `numbered_writes` | the idempotency keys of 0.1.2 and 0.1.3 |

pub(crate) mod date_functions;
mod numbered_writes;
mod rules;
pub(crate) mod split_mix;
pub(crate) mod step_limits;

pub(crate) use numbered_writes::NumberedWrite;
pub(crate) use rules::{Rejection, Rules};
