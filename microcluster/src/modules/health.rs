//! Registers health reports.

use crate::module::Module;

pub(super) fn module() -> Module {
    Module::built_in()
        .core_metrics(|state, into| state.components().problem_metric.measure(state.dir().control_socket(), into))
}
