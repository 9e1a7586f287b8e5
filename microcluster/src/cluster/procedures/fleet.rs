//! Fleet provisioning: machines register with a ticket, and join once they are approved.

pub mod filter;
mod labels_and_voting;
pub mod registrations;
mod tickets;

use std::sync::Arc;

use self::registrations::Polls;
pub(crate) use self::registrations::{expire_registrations, track_registrations};
use crate::cluster::local::LocalMember;
use crate::cluster::procedures::join::tokens::JoinTokens;
use crate::db::Database;
use crate::tls::TicketKey;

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
