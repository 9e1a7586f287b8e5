//! Registers single sign-on.

use crate::module::{Module, Start};

pub(super) fn module() -> Module {
    Module::built_in()
        .node_task("issuers", Start::Listening, |it, task| async move {
            if let Some(issuers) = &it.state.components().issuers {
                issuers.refresh_keys(it.state.state_dir(), &task).await;
            }
        })
        .core_metrics(|state, into| state.components().issuers.iter().for_each(|issuers| issuers.measure(into)))
}
