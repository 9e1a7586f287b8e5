//! The procedures that change a cluster, such as joins, removals, upgrades and certificate rotations.

pub mod certificates;
pub mod events;
pub mod fleet;
pub mod graceful_stop;
pub mod health_probe;
pub mod join;
pub mod leader_preference;
pub mod member_config;
pub mod membership;
pub mod rebuild;
pub mod recovery_counters;
pub mod recovery_members;
pub mod settings;
pub mod upgrade;
pub mod users;
pub mod vacuum;
