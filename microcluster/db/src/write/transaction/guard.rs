//! Compares what a transaction's writes gave its client with what they gave when the leader applied them.
//!
//! Both runs start on the same state with the same time and seed, so a difference is a bug. It cannot be undone, but it
//! must not be silent. The leader has no receipts for a group that was resent, and then nothing is compared.

use std::sync::atomic::Ordering;

use super::Transactions;
use crate::entry::{Error, Outcome, QueryResult, Receipt};
use crate::sql::Verb;

/// What the client has seen of one write. `None` unless the write changes rows: the count of any other statement is a
/// leftover of its connection.
#[derive(Debug, Clone, Copy)]
pub(super) struct Seen(Option<Receipt>);

impl Seen {
    /// `rowid` is that of the last row that this very statement has inserted, or 0.
    pub fn of(sql: &str, result: &QueryResult, rowid: i64) -> Seen {
        let verb = Verb::of(sql);
        Seen(verb.changes_rows().then(|| Receipt::of(result, if verb == Verb::Insert { rowid } else { 0 })))
    }

    fn agrees_with(self, applied: Receipt) -> bool {
        self.0.is_none_or(|seen| seen.checksum == applied.checksum && (seen.rowid == 0 || seen.rowid == applied.rowid))
    }
}

impl Transactions {
    /// Fails if the `outcome` of a committed transaction contradicts what its `client` has `seen`.
    pub(super) fn compare(&self, client: &str, seen: &[Seen], outcome: &Outcome) -> Result<(), Error> {
        let Outcome::Committed(receipts) = outcome else { return Ok(()) };
        let differs = |(seen, applied): (&Seen, &Receipt)| !seen.agrees_with(*applied);
        let Some(index) = seen.iter().zip(receipts).position(differs) else { return Ok(()) };
        self.mismatches.fetch_add(1, Ordering::Relaxed);
        let error = Error::ResultMismatch { write: index + 1 };
        tracing::error!(client, %error, "a transaction has committed something else than its client saw");
        Err(error)
    }

    /// How many committed transactions of this member differed from what their clients saw.
    pub fn mismatches(&self) -> u64 {
        self.mismatches.load(Ordering::Relaxed)
    }
}
