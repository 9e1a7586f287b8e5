//! Registers backups.

use crate::backup::{release_replaced_tables, run_backup_schedule, watch_imported_file};
use crate::metrics::Metrics;
use crate::module::{Module, Start};
use crate::state::State;

pub(super) fn module() -> Module {
    Module::built_in()
        .daemon_task("imported file", watch_imported_file)
        // Not earlier, because a bootstrap that is rolled back must not have claimed an S3 prefix.
        .node_task("backups", Start::Member, |it, task| run_backup_schedule(it.state, it.node, task))
        .node_task("replaced tables", Start::Member, |it, task| release_replaced_tables(it.node, task))
        .node_task("declarations", Start::Member, |it, task| {
            it.state.components().restores.clone().check_declarations(it.node, task)
        })
        .core_metrics(measure)
}

fn measure(state: &State, into: &Metrics) {
    if let (Some(shipping), Ok(node)) = (&state.components().optional.shipping, state.joined_node()) {
        shipping.measure(node.now(), into);
    }
    state.components().backups.measure(state, into);
}
