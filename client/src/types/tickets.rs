//! Requests and records for tickets, with which machines register to join a cluster.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::labels::{Labels, RoleWish};
use super::lenient;
use super::timestamp::Timestamp;
use crate::{HostAddress, LabelText, Name};

/// A request to create a ticket.
///
/// ```
/// use std::time::Duration;
///
/// use microcluster_client::TicketRequest;
///
/// let day = Duration::from_hours(24);
/// let request = TicketRequest::new("rack-a".parse()?).uses(40).expire_after(30 * day);
/// # let _ = request;
/// # Ok::<(), microcluster_client::NameError>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct TicketRequest {
    /// The name of the ticket.
    pub name: Name,
    /// The ticket's lifetime, in nanoseconds on the wire. Defaults to 30 days; 0 means that it never expires.
    #[serde(default, with = "lenient::optional_nanoseconds", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(schema_with = "crate::schema::nanoseconds"))]
    pub expire_after: Option<Duration>,
    /// The maximum number of machines that can register with it; 0 means unlimited.
    #[serde(default)]
    pub uses: u64,
    /// The labels given to members that register with it.
    #[serde(default, deserialize_with = "lenient::null_default")]
    pub labels: Labels,
    /// The failure domain of the members that register with it. Omitted if it sets none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure_domain: Option<u64>,
    /// Whether the members that register with it may vote and lead. Omitted if it sets no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<RoleWish>,
    /// The addresses at which machines contact the cluster. Defaults to those of the current members.
    #[serde(default, deserialize_with = "lenient::null_default")]
    pub addresses: Vec<HostAddress>,
    /// Whether machines are approved automatically. Requires an expiry and a limit on uses.
    #[serde(default)]
    pub approve: bool,
}

/// A ticket, without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct TicketRecord {
    /// The name of the ticket.
    pub name: Name,
    /// When it was created.
    pub created_at: Timestamp,
    /// When the ticket expires; `0001-01-01T00:00:00Z` means never.
    pub expires_at: Timestamp,
    /// The maximum number of machines that can register with it; 0 means unlimited.
    pub uses_max: u64,
    /// The number of approved machines.
    pub uses: u64,
    /// The number of machines waiting for approval.
    pub waiting: u64,
    /// The labels given to members that register with it.
    pub labels: Labels,
    /// The failure domain of the members that register with it. Omitted if it sets none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure_domain: Option<u64>,
    /// Whether the members that register with it may vote and lead. Omitted if it sets no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<RoleWish>,
    /// Whether machines are approved automatically.
    pub approve: bool,
}

impl TicketRequest {
    /// Creates a request for a ticket with unlimited uses that expires after 30 days.
    #[must_use]
    pub fn new(name: Name) -> Self {
        let (labels, addresses, failure_domain, role) = (Labels::new(), Vec::new(), None, None);
        TicketRequest { name, expire_after: None, uses: 0, labels, failure_domain, role, addresses, approve: false }
    }

    /// Sets the ticket's lifetime. With [`Duration::ZERO`], it never expires.
    #[must_use]
    pub fn expire_after(mut self, duration: Duration) -> Self {
        self.expire_after = Some(duration);
        self
    }

    /// Limits the number of machines that can use the ticket.
    #[must_use]
    pub fn uses(mut self, count: u64) -> Self {
        self.uses = count;
        self
    }

    /// Adds a label for the new members.
    #[must_use]
    pub fn label(mut self, key: LabelText, value: LabelText) -> Self {
        self.labels.insert(key, value);
        self
    }

    /// Sets the addresses at which machines contact the cluster. Use addresses that outlive the current
    /// members.
    #[must_use]
    pub fn addresses(mut self, addresses: impl IntoIterator<Item = HostAddress>) -> Self {
        self.addresses = addresses.into_iter().collect();
        self
    }

    /// Sets the failure domain of the new members.
    #[must_use]
    pub fn failure_domain(mut self, domain: u64) -> Self {
        self.failure_domain = Some(domain);
        self
    }

    /// Approves machines automatically.
    #[must_use]
    pub fn approve(mut self) -> Self {
        self.approve = true;
        self
    }
}

impl TicketRecord {
    /// Creates the record of a new ticket.
    #[must_use]
    pub fn new(name: Name, created_at: Timestamp, expires_at: Timestamp) -> Self {
        let labels = Labels::new();
        TicketRecord {
            name,
            created_at,
            expires_at,
            uses_max: 0,
            uses: 0,
            waiting: 0,
            labels,
            failure_domain: None,
            role: None,
            approve: false,
        }
    }
}
