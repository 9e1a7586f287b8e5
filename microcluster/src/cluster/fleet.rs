//! Fleet provisioning: machines that register with a ticket, and the labels and voter eligibility that
//! operators set.

pub mod filter;
mod marks;
pub mod registrations;
mod tickets;

pub(crate) use self::marks::{MarkError, Marks};
use self::registrations::Heard;
pub(crate) use self::registrations::{RegisterError, keep_fleet};
pub(crate) use self::tickets::TicketError;
use crate::tls::TicketKey;

/// What a member keeps in memory for machines that register.
#[derive(Default)]
pub struct Fleet {
    /// The machines that wait for their approval, while this member leads.
    heard: Heard,
    /// The certificate that machines with a ticket see on the cluster address.
    pub ticket_key: TicketKey,
}
