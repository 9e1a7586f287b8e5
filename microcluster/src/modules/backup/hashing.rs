//! Computes the SHA-256 of an archive's database while the caller compresses or writes it.

use std::io::{self, Read};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;
use std::{panic, thread};

// Faster than `sha2` on a CPU without SHA instructions.
use ring::digest::{Context, Digest, SHA256};
use tokio::sync::watch;

use crate::support::tar_gz::BUFFER_BYTES;

/// The number of buffers that circulate between the two threads, which bounds the memory.
const BUFFERS: usize = 4;
/// A member counts as busy if it applies a log entry within this time.
const BUSY_WINDOW: Duration = Duration::from_millis(50);

/// The thread that hashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HashOn {
    /// For work that nobody waits for, which should leave the other cores to requests.
    Caller,
    /// A second thread, if the process has a second core. It helps most on a CPU without SHA instructions.
    Helper,
}

impl HashOn {
    /// For a backup that a client waits for, on a member with this applied log index.
    pub async fn beside_writes(applied: watch::Receiver<u64>) -> HashOn {
        HashOn::with_cores(cores(), applied).await
    }

    /// On two cores, a backup with two threads would raise the latency of writes, which matters more than its duration.
    async fn with_cores(cores: usize, mut applied: watch::Receiver<u64>) -> HashOn {
        applied.mark_unchanged();
        let is_busy = cores == 2 && tokio::time::timeout(BUSY_WINDOW, applied.changed()).await.is_ok();
        if is_busy { HashOn::Caller } else { HashOn::Helper }
    }
}

fn cores() -> usize {
    thread::available_parallelism().map_or(1, usize::from)
}

/// Lets `consume` read from `source`, and returns its result with the digest of what it has read.
pub(super) fn hashed<T>(on: HashOn, source: &mut dyn Read, consume: impl FnOnce(&mut dyn Read) -> T) -> (T, Digest) {
    let mut context = Context::new(&SHA256);
    let mut update = |bytes: &[u8]| context.update(bytes);
    let result = match on {
        HashOn::Helper if cores() > 1 => overlapped(source, &mut update, consume),
        HashOn::Helper | HashOn::Caller => Err(consume),
    };
    let result = result.unwrap_or_else(|consume| consume(&mut Tee { source, copy: update }));
    (result, context.finish())
}

/// Runs `update` on a helper thread. Gives `consume` back if the process cannot start a thread. A panic of either
/// thread unwinds the caller, once both have stopped.
fn overlapped<T, C: FnOnce(&mut dyn Read) -> T>(
    source: &mut dyn Read,
    update: &mut (dyn FnMut(&[u8]) + Send),
    consume: C,
) -> Result<T, C> {
    thread::scope(|scope| {
        let ((full, to_hash), (hashed, empty)) = (channel::<Vec<u8>>(), channel());
        let hash = move || {
            // The caller has the remaining buffer. It may have finished, and then needs no more.
            (1..BUFFERS).for_each(|_| drop(hashed.send(Vec::with_capacity(BUFFER_BYTES))));
            for mut buffer in to_hash {
                update(&buffer);
                buffer.clear();
                drop(hashed.send(buffer));
            }
        };
        let Ok(helper) = thread::Builder::new().name("backup-hash".to_owned()).spawn_scoped(scope, hash) else {
            return Err(consume);
        };
        let mut feed = Feed { source, buffer: Vec::with_capacity(BUFFER_BYTES), full, empty };
        let result = consume(&mut feed);
        feed.finish();
        helper.join().unwrap_or_else(|panic| panic::resume_unwind(panic));
        Ok(result)
    })
}

/// Passes what is read through it to a function.
struct Tee<'a, F> {
    source: &'a mut dyn Read,
    copy: F,
}

impl<F: FnMut(&[u8])> Read for Tee<'_, F> {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        self.source.read(to).inspect(|length| (self.copy)(&to[..*length]))
    }
}

/// Passes what is read through it to the helper thread, and waits while that is behind.
struct Feed<'a> {
    source: &'a mut dyn Read,
    buffer: Vec<u8>,
    full: Sender<Vec<u8>>,
    empty: Receiver<Vec<u8>>,
}

impl Feed<'_> {
    /// Sends the last bytes, and lets the helper exit.
    fn finish(self) {
        // Fails only after a panic of the helper, which the join reports.
        drop(self.full.send(self.buffer));
    }
}

impl Read for Feed<'_> {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        let space = to.len().min(BUFFER_BYTES - self.buffer.len());
        let length = self.source.read(&mut to[..space])?;
        self.buffer.extend_from_slice(&to[..length]);
        if self.buffer.len() == BUFFER_BYTES {
            let sent = self.full.send(std::mem::take(&mut self.buffer));
            let next = sent.ok().and_then(|()| self.empty.recv().ok());
            self.buffer = next.ok_or_else(|| io::Error::other("the thread that computes the checksum has failed"))?;
        }
        Ok(length)
    }
}

#[cfg(test)]
mod tests {
    use std::panic::{AssertUnwindSafe, catch_unwind};
    use std::sync::atomic::{AtomicUsize, Ordering};

    use ring::digest::digest;

    use super::*;

    fn drain(reader: &mut dyn Read) -> io::Result<u64> {
        io::copy(reader, &mut io::sink())
    }

    #[test]
    fn both_ways_give_the_digest_of_all_bytes() {
        let content: Vec<u8> = (0..BUFFERS * BUFFER_BYTES / 2).flat_map(|n| (n as u32).to_le_bytes()).collect();
        for size in [0, 1, BUFFER_BYTES - 1, BUFFER_BYTES, BUFFER_BYTES + 1, content.len()] {
            for on in [HashOn::Caller, HashOn::Helper] {
                let (mut source, mut copy) = (&content[..size], Vec::new());
                let (read, found) = hashed(on, &mut source, |reader| reader.read_to_end(&mut copy));
                assert!(read.unwrap() == size && copy == content[..size], "{size} bytes on {on:?}");
                assert_eq!(found.as_ref(), digest(&SHA256, &copy).as_ref(), "{size} bytes on {on:?}");
            }
        }
    }

    #[tokio::test]
    async fn a_backup_leaves_a_core_to_steady_writes() {
        let applied = watch::Sender::new(0);
        assert_eq!(HashOn::with_cores(2, applied.subscribe()).await, HashOn::Helper);
        for (cores, expected) in [(2, HashOn::Caller), (3, HashOn::Helper)] {
            let write = async { applied.send_modify(|index| *index += 1) };
            let (chosen, ()) = futures_util::future::join(HashOn::with_cores(cores, applied.subscribe()), write).await;
            assert_eq!(chosen, expected, "{cores} cores");
        }
    }

    #[test]
    fn the_caller_is_never_more_than_the_buffers_ahead() {
        let (read, mut hashed, mut lead) = (AtomicUsize::new(0), 0, 0);
        let copy = |bytes: &[u8]| _ = read.fetch_add(bytes.len(), Ordering::SeqCst);
        let mut source = Tee { source: &mut io::repeat(1).take(40 * BUFFER_BYTES as u64), copy };
        let mut update = |bytes: &[u8]| {
            // Slower than the reader.
            digest(&SHA256, bytes);
            lead = lead.max(read.load(Ordering::SeqCst) - hashed);
            hashed += bytes.len();
        };
        assert!(matches!(overlapped(&mut source, &mut update, drain), Ok(Ok(_))));
        assert!(hashed == 40 * BUFFER_BYTES && lead <= BUFFERS * BUFFER_BYTES, "{hashed} hashed, {lead} ahead");
    }

    #[test]
    fn a_failure_on_either_thread_stops_both() {
        let mut disk = [0; BUFFER_BYTES + 1];
        let (result, _) = hashed(HashOn::Helper, &mut io::repeat(1), |reader| io::copy(reader, &mut &mut disk[..]));
        assert_eq!(result.unwrap_err().kind(), io::ErrorKind::WriteZero);

        // The helper fails in the middle of an endless source, and at the last bytes of a short one.
        for size in [u64::MAX, 1] {
            let run = || overlapped(&mut io::repeat(1).take(size), &mut |_| panic!("helper"), drain).is_ok();
            assert_eq!(catch_unwind(AssertUnwindSafe(run)).unwrap_err().downcast_ref(), Some(&"helper"));
        }
        let run = || overlapped(&mut io::repeat(1), &mut |_| (), |_| -> u8 { panic!("caller") }).is_ok();
        assert_eq!(catch_unwind(AssertUnwindSafe(run)).unwrap_err().downcast_ref(), Some(&"caller"));
    }
}
