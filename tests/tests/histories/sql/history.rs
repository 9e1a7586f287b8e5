//! What clients did with lists, and when.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::histories::clients::{Outcome, Span};

/// One statement of a transaction. No element is appended twice.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Step {
    Append { list: String, element: u64 },
    Read { list: String, found: Vec<u64> },
}

/// A request with several statements, which take effect at one moment.
#[derive(Clone, Debug, Serialize)]
pub struct Transaction {
    pub client: usize,
    #[serde(flatten)]
    pub span: Span,
    pub outcome: Outcome,
    /// It has read one replica as it was. Replicas may be behind.
    pub may_be_old: bool,
    pub steps: Vec<Step>,
}

/// The elements of each list.
pub type Lists = BTreeMap<String, Vec<u64>>;

/// The tables of the lists. A list has the name of its table, a space, and its key.
pub const TABLES: [&str; 2] = ["odd", "even"];

/// The elements of a list, from the text in its row.
pub fn elements(text: &str) -> Vec<u64> {
    text.split(',').map(|element| element.parse().expect("an element")).collect()
}
