//! Registers provisioning.

use crate::cluster::{expire_registrations, track_registrations};
use crate::daemon::registration::join_automatically;
use crate::module::{Module, Start};

pub(super) fn module() -> Module {
    Module::built_in()
        .daemon_task("unattended join", |state, _| join_automatically(state))
        .node_task("registrations", Start::Converted, |it, task| track_registrations(it.node.fleet.clone(), task))
        .node_task("registration expiry", Start::Converted, |it, task| {
            expire_registrations(it.node.fleet.clone(), task)
        })
}
