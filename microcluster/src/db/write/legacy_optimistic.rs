//! Transactions in a cluster below [`Level::WRITE_LOCK`](crate::db::Level::WRITE_LOCK), which has members that do not
//! know the write lock. This module can go once upgrades from 0.1.2 no longer have to be rolling.
//!
//! A transaction runs optimistically, and the leader validates it by table: it is accepted only if no request since its
//! snapshot writes to a table that it has used. The request carries the leader's term, and fails in any other.

mod analysis;

use std::collections::VecDeque;

use rusqlite::Connection;

use crate::db::entry::{AccessedTables, Body, Request, Seen};
use crate::db::state::Readers;
use analysis::writes_touched;

/// How many requests are kept. A transaction that started before them conflicts.
const REQUESTS_MAX: usize = 4_096;
const BYTES_MAX: usize = 8 << 20;

/// The requests that the leader has applied lately, oldest first, with their log indices.
#[derive(Default)]
pub(super) struct History {
    /// A transaction on an earlier log index conflicts, because the requests up to this one are not kept.
    floor: u64,
    requests: VecDeque<(u64, Request)>,
    bytes: usize,
}

impl History {
    /// An empty history of a log that ends at `last_index`.
    pub fn after(last_index: u64) -> History {
        History { floor: last_index, ..History::default() }
    }

    /// Adds the requests of the entry at `index`.
    pub fn note(&mut self, index: u64, requests: Vec<Request>) {
        for mut request in requests {
            // The values do not matter for the tables that a statement writes.
            if let Body::Statements(statements) | Body::Settled(statements) = &mut request.body {
                statements.iter_mut().for_each(|statement| statement.parameters = Vec::new());
            }
            self.bytes += request.size();
            self.requests.push_back((index, request));
        }
        while (self.requests.len() > REQUESTS_MAX || self.bytes > BYTES_MAX)
            && let Some((index, request)) = self.requests.pop_front()
        {
            (self.floor, self.bytes) = (index, self.bytes - request.size());
        }
    }

    /// Whether a transaction may follow the log and the requests that are `ahead` of it in its own entry.
    pub fn admits(&self, readers: &Readers, seen: &Seen, ahead: &[Request]) -> bool {
        let later = self.requests.iter().rev().take_while(|(index, _)| *index > seen.index);
        let mut since = ahead.iter().chain(later.map(|(_, request)| request));
        seen.index >= self.floor && !since.any(|request| writes_touched(readers, request, &seen.touched))
    }
}

/// What the leader validates for a transaction that has used the `touched` tables on the state at `index`.
pub(super) fn seen(connection: &Connection, index: u64, mut touched: AccessedTables) -> Seen {
    // A virtual table reads further tables while it runs, so the transaction conflicts with every write.
    let is_virtual = |table: &String| {
        let sql = "SELECT EXISTS (SELECT 1 FROM sqlite_schema WHERE name = ?1 AND type = 'table' AND rootpage = 0)";
        connection.query_row(sql, [table], |row| row.get(0)).unwrap_or(true)
    };
    let uses_virtual_table = touched.tables().any(is_virtual);
    touched.schema |= uses_virtual_table;
    Seen { index, touched }
}
