//! Fleet provisioning: machines register with a ticket, and join once they are approved.

mod registrations;
mod tickets;
pub(crate) mod unattended;

use std::sync::Arc;

use self::registrations::{Polls, expire_registrations, track_registrations};
use self::unattended::{UnattendedStatus, join_automatically};
use crate::certificates::tls::TicketKey;
use crate::db::Database;
use crate::membership::join::tokens::JoinTokens;
use crate::membership::local::LocalMember;
use crate::membership::upgrade::Replica;
use crate::module::Module;
use crate::node::Node;
use crate::state::{LifecycleError, Need, State};

pub(super) fn module() -> Module {
    let (polls, status) = (Arc::new(Polls::default()), Arc::new(UnattendedStatus::default()));
    Module::built_in()
        .core_routes(tickets::routes::routes)
        .core_routes_with(polls.clone(), registrations::routes::routes)
        .core_routes_with(status.clone(), unattended::routes::routes)
        .daemon_task("unattended join", move |state, _| join_automatically(state, status.clone()))
        .node_task("registrations", Need::Node(Replica::Converted), |it, task| {
            track_registrations(Fleet::on(&it.node), task)
        })
        .node_task("registration expiry", Need::Node(Replica::Converted), move |it, task| {
            expire_registrations(Fleet::on(&it.node), polls.clone(), task)
        })
}

/// Manages tickets, and the machines that register with them, in the database of one node.
pub(crate) struct Fleet {
    local: Arc<LocalMember>,
    system_db: Database,
    tokens: Arc<JoinTokens>,
    /// The certificate that machines with a ticket see on the cluster address.
    ticket_key: TicketKey,
}

impl Fleet {
    fn of(state: &State) -> Result<Fleet, LifecycleError> {
        state.node().map(|node| Fleet::on(&node))
    }

    fn on(node: &Node) -> Fleet {
        Fleet {
            local: node.local.clone(),
            system_db: node.system_db.clone(),
            tokens: node.tokens.clone(),
            ticket_key: node.ticket_key.clone(),
        }
    }
}
