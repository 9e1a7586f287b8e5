//! Bootstrap, joins, removals and their hooks, as automation runs them: concurrently, repeatedly and during faults.

mod blocking_hooks;
mod commands;
mod health;
mod hook_order;
mod hook_rollback;
mod hooks_killed;
mod init_hooks;
mod init_restore;
pub(crate) mod journal;
mod late_hooks;
mod machines;
mod outages;
mod placement;
mod post_stop;
mod removal_hooks;
mod search;
mod stops;
mod topology;
mod upgrades;
