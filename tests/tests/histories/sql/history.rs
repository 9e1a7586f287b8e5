//! What clients did, and when.

use std::collections::BTreeMap;

use serde::Serialize;

/// One statement of a transaction. No element is appended twice.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Step {
    Append { list: String, element: u64 },
    Read { list: String, found: Vec<u64> },
}

/// What the answer says about a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    Done,
    /// Certainly not done.
    Refused,
    Unknown,
}

/// A request with several statements, which take effect at one moment.
#[derive(Clone, Debug, Serialize)]
pub struct Transaction {
    pub client: usize,
    /// When the request was sent and answered, in nanoseconds.
    pub begun: u64,
    pub ended: u64,
    pub outcome: Outcome,
    /// It has read one replica as it was. Replicas may be behind.
    pub may_be_old: bool,
    pub steps: Vec<Step>,
}

/// The elements of each list.
pub type Lists = BTreeMap<String, Vec<u64>>;
