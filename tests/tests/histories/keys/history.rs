//! What clients did with keys, and what followers of the changes saw.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::histories::clients::{Outcome, Span};

/// What a key holds. Versions grow with each change of any key, and no value is written twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Item {
    pub version: u64,
    pub value: u64,
}

pub type Items = BTreeMap<String, Item>;

/// A request, with what its response has. A write happens only if the key has the version `expected`; a key that does
/// not exist has the version 0.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Action {
    Get { key: String, item: Option<Item> },
    List { items: Items },
    Put { key: String, value: u64, expected: u64, version: Option<u64> },
    Delete { key: String, expected: u64 },
}

#[derive(Clone, Debug, Serialize)]
pub struct Call {
    #[serde(flatten)]
    pub span: Span,
    pub outcome: Outcome,
    pub action: Action,
}

/// An event of a watch or a feed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub version: u64,
    pub key: String,
    /// `None` for a deletion.
    pub value: Option<u64>,
}

/// Each follower has followed from before the first write until after the last one.
#[derive(Clone)]
pub struct History {
    pub calls: Vec<Call>,
    pub followers: Vec<Vec<Change>>,
}
