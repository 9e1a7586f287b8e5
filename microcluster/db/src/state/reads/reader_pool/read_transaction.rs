//! Read transactions that span calls. They take no lock, and delay no write.
//!
//! Such a transaction pins one state with a connection, and so keeps the write-ahead log from starting again. It can
//! therefore lose its connection at any time. It then moves to the latest state, provided that its earlier reads return
//! the same rows or errors there. The same check lets it continue as a transaction that writes.
//!
//! It records each query with a hash of its rows or error. If only the cluster's own tables were written meanwhile, it
//! repeats only the queries that name one of them.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use super::read_set::{ClusterNames, Read, ReadSet, tells_of_state};
use super::{Reader, Readers};
use crate::entry::{Error, Permissions, Statement, StatementResult};
use crate::state::reads::local_queries::{Limits, select};
use crate::state::work_unit::WorkUnit;
use crate::support::client_key::ClientKey;
use crate::support::memory_budget::Charge;
use crate::support::worker::wait_for_other_threads;

/// Maximum number of transactions with a connection. Each connection has two file descriptors and a page cache.
pub(super) const PINNED_MAX: usize = 128;
/// For how many milliseconds a transaction waits for the writer thread to note the tables of an entry that it has just
/// committed.
const NOTE_WAIT_MS: u32 = 100;
/// The memory of a connection without pages and statements.
const CONNECTION_BYTES: usize = 128 << 10;

/// The transactions that may have a connection, oldest first.
#[derive(Default)]
pub(super) struct Pinned(Mutex<VecDeque<(Option<ClientKey>, Weak<ReadTransaction>)>>);

#[derive(Default)]
pub struct ReadTransaction(Mutex<ReadState>);

#[derive(Default)]
struct ReadState {
    reader: Option<Reader>,
    reader_charge: Option<Charge>,
    /// The log index of the state that the transaction sees.
    index: u64,
    reads: ReadSet,
}

impl Readers {
    /// Runs `compile` on the schema that `transaction` sees. After an error, the transaction depends on that schema.
    ///
    /// # Errors
    /// [`Error::Conflict`] if that state is gone, and the earlier reads give other rows on the latest one.
    pub fn within<T>(
        &self,
        transaction: &Arc<ReadTransaction>,
        permissions: Option<&Arc<Permissions>>,
        work_unit: &WorkUnit,
        compile: impl FnOnce(&Reader) -> Result<T, Error>,
    ) -> Result<T, Error> {
        self.on_view(transaction, permissions, work_unit, |reader, reads| {
            let compiled = self.run_on(reader, work_unit, compile);
            if compiled.as_ref().is_err_and(tells_of_state) {
                reads.schema = Some(reader.schema_version()?);
            }
            compiled
        })
    }

    fn on_view<T>(
        &self,
        transaction: &Arc<ReadTransaction>,
        permissions: Option<&Arc<Permissions>>,
        work_unit: &WorkUnit,
        read: impl FnOnce(&Reader, &mut ReadSet) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let mut inner = transaction.lock(work_unit)?;
        inner.reader_charge = None;
        let reader = match inner.reader.take() {
            Some(reader) => reader,
            None => {
                let reader = self.latest_for(&mut inner, permissions, work_unit)?;
                self.note_pinned(work_unit.client(), transaction);
                reader
            }
        };
        let result = read(&reader, &mut inner.reads);
        // Some errors roll the transaction back.
        if !reader.is_spent.get() && !reader.connection.is_autocommit() {
            let bytes = CONNECTION_BYTES + reader.cache_size.with_pages(&reader.connection);
            inner.reader_charge = work_unit.charge(bytes);
            // Without the memory for it, the transaction loses its connection.
            if inner.reader_charge.is_some() { inner.reader = Some(reader) } else { self.end_view(reader) }
        }
        result
    }

    /// Runs a statement in `transaction`, and remembers its rows or its error. `None` if the statement writes.
    pub fn select_within(
        &self,
        transaction: &Arc<ReadTransaction>,
        permissions: Option<&Arc<Permissions>>,
        work_unit: &WorkUnit,
        statement: &Statement,
        limits: Limits,
    ) -> Result<Option<StatementResult>, Error> {
        self.on_view(transaction, permissions, work_unit, |reader, reads| {
            let result = self.run_on(reader, work_unit, |reader| select(reader, permissions, statement, limits));
            if let Some(seen) = result.as_ref().map(Option::as_ref).transpose() {
                reads.remember(statement, limits, seen, work_unit);
            }
            result
        })
    }

    /// Checks that the reads of `transaction` give the same rows on the latest state.
    ///
    /// # Errors
    /// [`Error::Conflict`] if they do not.
    pub fn confirm(
        &self,
        transaction: &ReadTransaction,
        permissions: Option<&Arc<Permissions>>,
        work_unit: &WorkUnit,
    ) -> Result<(), Error> {
        self.unpin(transaction);
        let mut inner = transaction.lock(work_unit)?;
        if !inner.reads.is_empty() {
            self.end_view(self.latest_for(&mut inner, permissions, work_unit)?);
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
        inner: &mut ReadState,
        permissions: Option<&Arc<Permissions>>,
        work_unit: &WorkUnit,
    ) -> Result<Reader, Error> {
        let reader = self.take_for(work_unit)?;
        let index = reader.begin_view()?;
        if index != inner.index
            && !inner.reads.is_empty()
            && !self.still_hold(inner, &reader, index, permissions, work_unit)?
        {
            self.end_view(reader);
            return Err(Error::Conflict { attempts: 1 });
        }
        inner.index = index;
        Ok(reader)
    }

    /// Whether the earlier reads would have given the same on the state at `index`, which `reader` sees.
    fn still_hold(
        &self,
        ReadState { reads, index: since, .. }: &ReadState,
        reader: &Reader,
        index: u64,
        permissions: Option<&Arc<Permissions>>,
        work_unit: &WorkUnit,
    ) -> Result<bool, Error> {
        if reads.schema.is_some() && reads.schema != Some(reader.schema_version()?) {
            return Ok(false);
        }
        // A query with `random()` or the time never gives the same again, so it must not run again needlessly.
        let changed = match self.has_only_cluster_writes(*since, index) {
            true => Some(reader.engine_query(ClusterNames::of)?),
            false => None,
        };
        if !reads.is_complete() {
            return Ok(changed.is_some_and(|changed| !reads.may_have_used(&changed)));
        }
        for read in reads.iter().filter(|read| changed.as_ref().is_none_or(|names| names.are_in(&read.statement.sql))) {
            match self.run_on(reader, work_unit, |reader| select(reader, permissions, &read.statement, read.limits)) {
                Err(error) if !tells_of_state(&error) => return Err(error),
                result if result.as_ref().map(Option::as_ref).transpose().is_some_and(|it| reads.matches(read, it)) => {
                }
                _ => return Ok(false),
            }
        }
        Ok(true)
    }

    fn has_only_cluster_writes(&self, since: u64, until: u64) -> bool {
        for _ in 0..NOTE_WAIT_MS {
            match self.tables.get().map(|tables| tables.has_only_cluster_writes(since, until)) {
                Some(None) if wait_for_other_threads(Duration::from_millis(1)) => {}
                known => return known.flatten().unwrap_or(false),
            }
        }
        false
    }

    fn end_view(&self, reader: Reader) {
        // If COMMIT fails, the connection is closed.
        if reader.engine("COMMIT").is_ok() {
            self.put_back(reader);
        }
    }
}

impl Reader {
    fn schema_version(&self) -> rusqlite::Result<i64> {
        self.engine_query(|connection| connection.query_row("PRAGMA schema_version", [], |row| row.get(0)))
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
        let reads = &inner.reads;
        let is_same = |read: &Read| reads.matches(read, select(&read.statement, read.limits).as_ref());
        index == Some(inner.index) || reads.is_complete() && reads.schema.is_none() && reads.iter().all(is_same)
    }

    /// Waits only for a read whose caller has given up, or for [`Readers::unpin`].
    fn lock(&self, work_unit: &WorkUnit) -> Result<MutexGuard<'_, ReadState>, Error> {
        let limit = work_unit.timeout();
        self.0.try_lock_for(limit).ok_or(Error::TooLong { what: "the read", limit })
    }
}
