//! The most recent digests of a member's state, which `verification` computes.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use crate::state::integrity::Findings;

/// How many digests are kept.
const KEPT_MAX: usize = 4;
/// How many digests are computed concurrently.
const RUNNING_MAX: usize = 2;

/// The digest of a member's state at a log index.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Digest {
    /// The member has not computed the digest yet.
    Pending,
    /// SHA-256 over the schema and all rows, in hexadecimal.
    Done(String),
    /// The state could not be read.
    Damaged(String),
    /// This member has no digest for the index: it was down, has dropped the digest since, or could not compute it.
    Unknown,
}

/// The CRC-32C of each table's definitions and rows. They only name the tables in which unequal digests differ.
pub(crate) type TableSums = BTreeMap<String, u32>;

/// What belongs to a digest that is done.
type Details = (Findings, TableSums);

/// The digests of this member, by log index.
pub struct Digests {
    digests: Mutex<BTreeMap<u64, (Digest, Option<Details>)>>,
    pub(in crate::state) running: Arc<Semaphore>,
}

impl Default for Digests {
    fn default() -> Digests {
        Digests { digests: Mutex::default(), running: Arc::new(Semaphore::new(RUNNING_MAX)) }
    }
}

impl Digests {
    /// The digest of the state at `index`.
    pub fn get(&self, index: u64) -> Digest {
        self.digests.lock().get(&index).map_or(Digest::Unknown, |(digest, _)| digest.clone())
    }

    /// What the integrity check has found in the state at `index`, once its digest is done.
    pub fn findings(&self, index: u64) -> Option<Findings> {
        Some(self.details(index)?.0)
    }

    /// The checksums of the tables at `index`. Empty unless its digest is done.
    pub fn table_sums(&self, index: u64) -> TableSums {
        self.details(index).map(|(_, sums)| sums).unwrap_or_default()
    }

    fn details(&self, index: u64) -> Option<Details> {
        self.digests.lock().get(&index)?.1.clone()
    }

    pub(in crate::state) fn set(&self, index: u64, digest: Digest, details: Option<Details>) {
        let mut digests = self.digests.lock();
        digests.insert(index, (digest, details));
        while digests.len() > KEPT_MAX {
            digests.pop_first();
        }
    }
}
