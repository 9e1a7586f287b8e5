//! The cluster's side of hooks: which members run one, and what this member's application has been told.
//!
//! `crate::hooks` runs the application's code, behind the trait [`calls::NodeHooks`].

pub mod calls;
pub mod heartbeat;
pub mod known_members;
