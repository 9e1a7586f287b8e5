//! Read transactions that span calls. They take no lock, and delay no write.
//!
//! Such a transaction pins one state with a connection, and so keeps the write-ahead log from starting again. It can
//! therefore lose its connection at any time. It then moves to the latest state, provided that its earlier reads return
//! the same rows there. The same check lets it continue as a transaction that writes.

use std::collections::VecDeque;
use std::hash::{BuildHasher, Hash, Hasher, RandomState};
use std::sync::{Arc, Weak};

use parking_lot::{Mutex, MutexGuard};

use super::{Reader, Readers};
use crate::entry::{Error, Permissions, Statement, StatementResult, Value};
use crate::sql::tokens;
use crate::state::local_queries::{Limits, select};
use crate::state::operation::Operation;
use crate::support::client_key::ClientKey;
use crate::support::memory_budget::Charge;

/// How many transactions have a connection at once. Each connection has two file descriptors and a page cache.
const PINNED_MAX: usize = 128;
/// The size of the statements that a transaction remembers. Beyond it, or beyond the memory budget, the transaction
/// cannot move to another state.
const READS_BYTES_MAX: usize = 1 << 20;
/// The memory of a connection without pages and statements.
const CONNECTION_BYTES: usize = 128 << 10;

/// The transactions that may have a connection, oldest first.
#[derive(Default)]
pub(super) struct Pinned(Mutex<VecDeque<(Option<ClientKey>, Weak<ReadTransaction>)>>);

#[derive(Default)]
pub struct ReadTransaction(Mutex<Inner>);

#[derive(Default)]
struct Inner {
    reader: Option<Reader>,
    reader_charge: Option<Charge>,
    /// The log index of the state that the transaction sees.
    index: u64,
    /// Each read, with its limits and the hash of its result.
    reads: Vec<(Statement, Limits, u64, Charge)>,
    reads_bytes: usize,
    hasher: RandomState,
}

impl Readers {
    /// Runs `read` on the state that `transaction` sees.
    ///
    /// # Errors
    /// [`Error::Conflict`] if that state is gone, and the earlier reads give other rows on the latest one.
    pub fn within<T>(
        &self,
        transaction: &Arc<ReadTransaction>,
        permissions: Option<&Arc<Permissions>>,
        operation: &Operation,
        read: impl FnOnce(&Reader) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let mut inner = transaction.lock(operation)?;
        inner.reader_charge = None;
        let reader = match inner.reader.take() {
            Some(reader) => reader,
            None => {
                let reader = self.latest_for(&mut inner, permissions, operation)?;
                self.note_pinned(operation.client(), transaction);
                reader
            }
        };
        let result = self.run_on(&reader, operation, read);
        // Some errors roll the transaction back.
        if !reader.is_spent.get() && !reader.connection.is_autocommit() {
            let bytes = CONNECTION_BYTES + reader.cache_size.with_pages(&reader.connection);
            inner.reader_charge = operation.charge(bytes);
            // Without the memory for it, the transaction loses its connection.
            if inner.reader_charge.is_some() { inner.reader = Some(reader) } else { self.end_view(reader) }
        }
        result
    }

    /// Runs a statement in `transaction`, and remembers it. `None` if the statement writes.
    pub fn select_within(
        &self,
        transaction: &Arc<ReadTransaction>,
        permissions: Option<&Arc<Permissions>>,
        operation: &Operation,
        statement: &Statement,
        limits: Limits,
    ) -> Result<Option<StatementResult>, Error> {
        let read = |reader: &Reader| select(reader, permissions, statement, limits);
        let result = self.within(transaction, permissions, operation, read)?;
        if let Some(result) = result.as_ref().filter(|_| may_read_tables(&statement.sql)) {
            transaction.lock(operation)?.remember(statement, limits, result, operation);
        }
        Ok(result)
    }

    /// Checks that the reads of `transaction` give the same rows on the latest state.
    ///
    /// # Errors
    /// [`Error::Conflict`] if they do not.
    pub fn confirm(
        &self,
        transaction: &ReadTransaction,
        permissions: Option<&Arc<Permissions>>,
        operation: &Operation,
    ) -> Result<(), Error> {
        self.unpin(transaction);
        let mut inner = transaction.lock(operation)?;
        if inner.reads_bytes > 0 {
            self.end_view(self.latest_for(&mut inner, permissions, operation)?);
        }
        Ok(())
    }

    /// Takes the connection from a transaction. Returns `false` if a read is using it.
    pub fn unpin(&self, transaction: &ReadTransaction) -> bool {
        let Some(mut inner) = transaction.0.try_lock() else { return false };
        inner.reader_charge = None;
        if let Some(reader) = inner.reader.take() {
            self.end_view(reader);
        }
        true
    }

    /// Takes the connections from all transactions that are between two reads.
    pub fn unpin_all(&self) {
        self.pinned.0.lock().retain(|(_, pinned)| pinned.upgrade().is_some_and(|pinned| !self.unpin(&pinned)));
    }

    /// At the limit, the client with the most connections loses its oldest.
    fn note_pinned(&self, client: Option<ClientKey>, transaction: &Arc<ReadTransaction>) {
        let (mut pinned, new) = (self.pinned.0.lock(), Arc::downgrade(transaction));
        pinned.retain(|(_, pinned)| pinned.strong_count() > 0 && !pinned.ptr_eq(&new));
        if pinned.len() >= PINNED_MAX {
            let clients = || pinned.iter().map(|(client, _)| *client);
            let greediest = clients().rev().max_by_key(|one| clients().filter(|other| other == one).count());
            let evicted = pinned.iter().position(|(owner, transaction)| {
                Some(*owner) == greediest && transaction.upgrade().is_none_or(|oldest| self.unpin(&oldest))
            });
            drop(evicted.map(|position| pinned.remove(position)));
        }
        pinned.push_back((client, new));
    }

    /// A connection with a view of the latest state, on which the earlier reads give the same rows.
    fn latest_for(
        &self,
        inner: &mut Inner,
        permissions: Option<&Arc<Permissions>>,
        operation: &Operation,
    ) -> Result<Reader, Error> {
        let reader = self.take_for(operation)?;
        let index = reader.begin_view()?;
        if index != inner.index {
            let mut is_same = inner.reads_bytes <= READS_BYTES_MAX;
            for (statement, limits, hash, _) in &inner.reads {
                let read = |reader: &Reader| select(reader, permissions, statement, *limits);
                is_same = is_same
                    && match self.run_on(&reader, operation, read) {
                        Ok(result) => result.is_some_and(|result| inner.hash(&result) == *hash),
                        Err(Error::Sql { .. } | Error::TooLarge { .. }) => false,
                        Err(error) => return Err(error),
                    };
            }
            if !is_same {
                self.end_view(reader);
                return Err(Error::Conflict { attempts: 1 });
            }
        }
        inner.index = index;
        Ok(reader)
    }

    fn end_view(&self, reader: Reader) {
        // If COMMIT fails, the connection is closed.
        if reader.engine("COMMIT").is_ok() {
            self.put_back(reader);
        }
    }
}

impl ReadTransaction {
    /// Whether the reads so far give the same rows through `select`, which sees the committed state at `index`, or an
    /// uncommitted one. `false` after any error.
    pub(crate) fn are_same(
        &self,
        index: Option<u64>,
        select: impl Fn(&Statement, Limits) -> Result<StatementResult, Error>,
    ) -> bool {
        let Some(inner) = self.0.try_lock() else { return false };
        let is_same = |(statement, limits, hash, _): &(Statement, Limits, u64, Charge)| {
            select(statement, *limits).is_ok_and(|result| inner.hash(&result) == *hash)
        };
        index == Some(inner.index) || inner.reads_bytes <= READS_BYTES_MAX && inner.reads.iter().all(is_same)
    }

    /// Waits only for a read whose caller has given up, or for [`Readers::unpin`].
    fn lock(&self, operation: &Operation) -> Result<MutexGuard<'_, Inner>, Error> {
        let limit = operation.timeout();
        self.0.try_lock_for(limit).ok_or(Error::TooLong { what: "the read", limit })
    }
}

impl Inner {
    fn remember(&mut self, statement: &Statement, limits: Limits, result: &StatementResult, operation: &Operation) {
        self.reads_bytes = self.reads_bytes.saturating_add(statement.size());
        match (self.reads_bytes <= READS_BYTES_MAX).then(|| operation.charge(statement.size())).flatten() {
            Some(charge) => {
                let limits = Limits { bytes: result.size(), ..limits };
                self.reads.push((statement.clone(), limits, self.hash(result), charge));
            }
            None => (self.reads, self.reads_bytes) = (Vec::new(), usize::MAX),
        }
    }

    fn hash(&self, result: &StatementResult) -> u64 {
        let mut hasher = self.hasher.build_hasher();
        result.columns.iter().for_each(|column| column.name.hash(&mut hasher));
        result.spool.as_ref().map(|spool| spool.digest()).hash(&mut hasher);
        for value in result.rows.iter().flatten() {
            std::mem::discriminant(value).hash(&mut hasher);
            match value {
                Value::Null => {}
                Value::Integer(integer) => integer.hash(&mut hasher),
                Value::Real(real) => real.to_bits().hash(&mut hasher),
                Value::Text(text) => text.hash(&mut hasher),
                Value::Blob(bytes) => bytes.hash(&mut hasher),
            }
        }
        hasher.finish()
    }
}

/// Whether a query can depend on the database. `SELECT random()` cannot, and would never give the same rows again.
fn may_read_tables(sql: &str) -> bool {
    tokens(sql).any(|(_, token)| ["FROM", "IN", "PRAGMA"].iter().any(|keyword| keyword.eq_ignore_ascii_case(token)))
}
