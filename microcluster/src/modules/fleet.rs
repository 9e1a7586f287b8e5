//! Fleet provisioning: machines register with a ticket, and join once they are approved.

mod registrations;
mod tickets;
pub(crate) mod unattended;

use std::sync::Arc;

use self::registrations::{Polls, expire_registrations, track_registrations};
use self::unattended::join_automatically;
use crate::certificates::tls::TicketKey;
use crate::db::Database;
use crate::membership::join::tokens::JoinTokens;
use crate::membership::local::LocalMember;
use crate::module::{Module, Start};

pub(super) fn module() -> Module {
    Module::built_in()
        .core_routes(tickets::routes::routes)
        .core_routes(registrations::routes::routes)
        .core_routes(unattended::routes::routes)
        .daemon_task("unattended join", |state, _| join_automatically(state))
        .node_task("registrations", Start::Converted, |it, task| track_registrations(it.node.fleet.clone(), task))
        .node_task("registration expiry", Start::Converted, |it, task| {
            expire_registrations(it.node.fleet.clone(), task)
        })
}

/// Manages tickets, and the machines that register with them.
pub(crate) struct Fleet {
    local: Arc<LocalMember>,
    system_db: Database,
    tokens: Arc<JoinTokens>,
    /// The machines that wait for their approval, while this member leads.
    heard: Polls,
    /// The certificate that machines with a ticket see on the cluster address.
    ticket_key: TicketKey,
}

impl Fleet {
    pub fn new(local: Arc<LocalMember>, tokens: Arc<JoinTokens>, ticket_key: TicketKey) -> Fleet {
        let system_db = local.system_db.clone();
        Fleet { local, system_db, tokens, heard: Polls::default(), ticket_key }
    }
}
