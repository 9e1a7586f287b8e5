//! The rows of a large result, in a temporary file. The query can then finish at its own pace, and a slow consumer
//! holds no thread, snapshot or lock.

use std::fs::File;
use std::hash::{DefaultHasher, Hasher};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::panic::AssertUnwindSafe;

use super::value::Value;
use crate::support::memory_budget::Charge;

/// Chunks of rows. A chunk is a sequence of rows in postcard's encoding.
#[derive(Debug)]
pub(crate) struct Spool {
    file: File,
    /// The position and the length of each chunk.
    chunks: Vec<(u64, usize)>,
    hasher: DefaultHasher,
    /// The size of the values, as the limit on results counts it.
    pub size: usize,
    /// Counts the file against the limit of temporary files.
    pub charge: AssertUnwindSafe<Option<Charge>>,
}

impl Spool {
    pub fn new(file: File) -> Spool {
        Spool { file, chunks: Vec::new(), hasher: DefaultHasher::new(), size: 0, charge: AssertUnwindSafe(None) }
    }

    pub fn file_bytes(&self) -> u64 {
        self.chunks.last().map_or(0, |(position, length)| position + *length as u64)
    }

    pub fn digest(&self) -> u64 {
        self.hasher.finish()
    }

    pub fn append(&mut self, chunk: &[u8]) -> io::Result<()> {
        self.hasher.write(chunk);
        self.chunks.push((self.file_bytes(), chunk.len()));
        self.file.write_all(chunk)
    }

    /// The rows of a chunk; `None` after the last.
    pub fn read(&self, index: usize) -> io::Result<Option<Vec<Vec<Value>>>> {
        let Some(&(position, length)) = self.chunks.get(index) else { return Ok(None) };
        let mut chunk = vec![0; length];
        self.file.read_exact_at(&mut chunk, position)?;
        let (mut rows, mut rest) = (Vec::new(), &chunk[..]);
        while !rest.is_empty() {
            let (row, after) = postcard::take_from_bytes(rest).map_err(io::Error::other)?;
            rows.push(row);
            rest = after;
        }
        Ok(Some(rows))
    }
}

impl PartialEq for Spool {
    fn eq(&self, other: &Spool) -> bool {
        self.digest() == other.digest()
    }
}
