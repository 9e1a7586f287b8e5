//! The idle connections of the pool. Opening one means parsing the whole schema, so all that a burst of transactions
//! has needed are kept for a while.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

use super::Reader;
use super::read_transaction::PINNED_MAX;

/// So many are kept permanently, with their pages and statements.
const PERMANENT: usize = 8;
/// How long a further one is kept.
const KEPT_FOR: Duration = Duration::from_secs(10);
/// The memory for the pages and statements of a further one, which no budget counts.
const FURTHER_BYTES_MAX: usize = 256 << 10;

/// Each with the time of its last use, oldest first.
#[derive(Default)]
pub(super) struct Idle(VecDeque<(Reader, Instant)>);

impl Idle {
    /// The connection that was used last, so that the others can expire.
    pub fn pop(&mut self) -> Option<Reader> {
        self.0.pop_back().map(|(reader, _)| reader)
    }

    pub fn push(&mut self, reader: Reader) {
        if self.0.len() >= PERMANENT && reader.cache_size.with_pages(&reader.connection) > FURTHER_BYTES_MAX {
            reader.connection.flush_prepared_statement_cache();
            reader.cache_size.forget();
            drop(reader.connection.release_memory());
        }
        if self.0.len() < PERMANENT + PINNED_MAX {
            self.0.push_back((reader, Instant::now()));
        }
    }

    pub fn take_expired(&mut self) -> Vec<Reader> {
        let further = self.0.iter().take(self.0.len().saturating_sub(PERMANENT));
        let expired = further.take_while(|(_, used_at)| used_at.elapsed() > KEPT_FOR).count();
        self.0.drain(..expired).map(|(reader, _)| reader).collect()
    }

    pub fn clear(&mut self) {
        self.0.clear();
    }

    #[cfg(test)]
    pub fn len(&self) -> usize {
        self.0.len()
    }
}
