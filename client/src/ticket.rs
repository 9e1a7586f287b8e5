//! Tickets: reusable credentials with which machines register to join a cluster.

use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

use crate::invitation::decode;
use crate::{Fingerprint, HostAddress, Name, Secret};

/// A ticket, as printed by `microctl tickets add`. Many machines can register with the same ticket.
/// Registering queues a machine for approval and grants no access.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Ticket {
    /// The name of the ticket.
    pub ticket: Name,
    /// Proves to the cluster that the machine has the ticket.
    pub secret: Secret,
    /// The fingerprint of the certificate by which machines authenticate the cluster. The cluster keeps
    /// this certificate as long as it has tickets.
    pub fingerprint: Fingerprint,
    /// The addresses at which machines contact the cluster.
    pub addresses: Vec<HostAddress>,
    /// The failure domain of the members that register with it. Omitted if it sets none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure_domain: Option<u64>,
    /// Whether the members that register with it may vote and lead. Omitted if it sets no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<crate::RoleWish>,
}

/// An error from parsing a [`Ticket`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TicketError {
    /// The input is corrupt or is not a ticket.
    #[error("the ticket is corrupt: copy the complete output of `microctl tickets add` again")]
    Damaged,
    /// The input is a join token.
    #[error("this is a join token for one machine, not a ticket; pass it to `microctl init --token`")]
    JoinToken,
}

impl Ticket {
    /// Creates a ticket.
    #[must_use]
    pub fn new(ticket: Name, secret: Secret, fingerprint: Fingerprint, addresses: Vec<HostAddress>) -> Self {
        Ticket { ticket, secret, fingerprint, addresses, failure_domain: None, role: None }
    }

    /// Encodes the ticket as the string to put in a machine image.
    #[must_use]
    pub fn encode(&self) -> Secret {
        // Names, digits and addresses can always be written as JSON.
        Secret::new(STANDARD.encode(serde_json::to_vec(self).unwrap_or_default()))
    }
}

impl FromStr for Ticket {
    type Err = TicketError;

    fn from_str(text: &str) -> Result<Self, TicketError> {
        // An editor may have wrapped the text.
        let text: String = text.split_whitespace().collect();
        decode(&text, |ticket: &Ticket| !ticket.addresses.is_empty(), TicketError::Damaged, TicketError::JoinToken)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_ticket_round_trips() {
        let addresses = vec!["cluster.example.org:9443".parse().unwrap(), "[::1]:9001".parse().unwrap()];
        let ticket = Ticket::new("rack-a".parse().unwrap(), "ab12".into(), Fingerprint::of_der(b"x"), addresses);
        let text = ticket.encode().into_string();
        assert_eq!(text.parse::<Ticket>().unwrap(), ticket);
        let (one, other) = text.split_at(40);
        assert_eq!(format!("{one}\n{other}\n").parse::<Ticket>().unwrap(), ticket, "wrapped");
        assert_eq!(one.parse::<Ticket>(), Err(TicketError::Damaged));
        let token = STANDARD.encode(r#"{"secret":"ab","fingerprint":"cd","join_addresses":["10.0.0.1:9000"]}"#);
        assert_eq!(token.parse::<Ticket>(), Err(TicketError::JoinToken));
    }

    proptest! {
        #[test]
        fn any_text_is_a_ticket_or_an_error(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
            let _ = STANDARD.encode(bytes).parse::<Ticket>();
        }
    }
}
