//! Which members a cluster has, and how that changes: joins, removals, roles, addresses and upgrades.
//!
//! Each part uses only those before it. `doc/design.md` describes the protocols.
//!
//! 1. `tables`: the stored rows.
//! 2. `local`: this member's identity, replica and connections.
//! 3. `observation`: which peers respond and are trusted.
//! 4. `hooks`: hook calls across the cluster.
//! 5. The procedures, such as `changes`, `join` and `upgrade`. `node.rs` creates their components.
//! 6. `routes`, and `join/joiner`, which is the half of a join that the joining daemon runs.

pub(crate) mod changes;
pub(crate) mod filter;
pub(crate) mod graceful_stop;
pub(crate) mod health_probe;
pub(crate) mod hooks;
pub(crate) mod join;
pub(crate) mod labels_and_voting;
pub(crate) mod leader_preference;
pub(crate) mod local;
pub(crate) mod member_config;
pub(crate) mod observation;
pub(crate) mod routes;
pub(crate) mod settings;
pub(crate) mod tables;
pub(crate) mod trust_store;
pub(crate) mod upgrade;
