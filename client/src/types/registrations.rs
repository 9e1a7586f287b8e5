//! Machines that have registered with a ticket.

use serde::{Deserialize, Serialize};

use super::labels::Labels;
use super::timestamp::Timestamp;
use crate::{Address, Fingerprint, Name};

/// A machine that has registered but not yet joined.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct RegistrationRecord {
    /// The fingerprint of the machine's certificate, which distinguishes machines with the same name.
    pub fingerprint: Fingerprint,
    /// The machine's host name. It need not be unique.
    pub name: Name,
    /// The cluster address that it will have.
    pub address: Address,
    /// The ticket that it registered with.
    pub ticket: Name,
    /// The version of its binary.
    pub version: String,
    /// When it registered.
    pub since: Timestamp,
    /// The labels that it will have.
    pub labels: Labels,
    /// The approval state.
    pub state: RegistrationState,
    /// The name under which an approved machine joins.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub joins_as: Option<Name>,
    /// The machine is a former member that was removed. It is never approved automatically.
    #[serde(default)]
    pub was_removed: bool,
}

/// The approval state of a registered machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum RegistrationState {
    /// The machine is waiting for a decision.
    Waiting,
    /// The machine was approved and is joining.
    Approved,
    /// The machine was rejected. It can still be approved later.
    #[doc(alias = "Rejected")]
    Refused,
}

/// A request to approve a machine.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct Approval {
    /// The name of the new member. Defaults to the machine's host name, with part of its fingerprint
    /// appended if that name is taken.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<Name>,
}

impl Approval {
    /// Creates an approval that assigns this member name.
    #[must_use]
    pub fn named(name: Name) -> Self {
        Approval { name: Some(name) }
    }
}

impl RegistrationState {
    /// The wire representation.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            RegistrationState::Waiting => "waiting",
            RegistrationState::Approved => "approved",
            RegistrationState::Refused => "refused",
        }
    }
}

impl RegistrationRecord {
    /// Creates a registration that is waiting for a decision.
    #[must_use]
    pub fn new(fingerprint: Fingerprint, name: Name, address: Address, ticket: Name) -> Self {
        RegistrationRecord {
            fingerprint,
            name,
            address,
            ticket,
            version: String::new(),
            since: Timestamp::ZERO,
            labels: Labels::new(),
            state: RegistrationState::Waiting,
            joins_as: None,
            was_removed: false,
        }
    }
}
