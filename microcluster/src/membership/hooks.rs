//! The cluster's side of hooks: which members run one, and what this member's application has been told.
//!
//! `crate::hooks` runs the application's code, behind the trait [`calls::NodeHooks`].
//!
//! `HookCalls::departures` orders the leader's rounds of `post_remove`. Each member takes `KnownMembers::updates`, and
//! then the lock of the hook runner. The leader's calls and the late ones go through the same record,
//! `known_members.json`, so a change causes one successful call. A failed join can insert and delete its row before a
//! member has seen it, so `core_cluster_abandoned_joins` lists the last 256 failed joins.

pub mod calls;
pub mod heartbeat;
pub mod known_members;
