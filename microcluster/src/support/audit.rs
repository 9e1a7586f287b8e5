//! The audit log: a size-bounded JSON Lines file that records who changed what.
//!
//! A request to the API server whose client has disconnected can have two lines, and only its Kubernetes event names
//! the service account.

mod file;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde::Serialize;

use self::file::RotatedFile;

/// Most lines that wait for the disk.
const LINES_MAX: usize = 10_000;
/// Most rejected requests of unknown clients in a second that are written, so that they cannot push out other lines.
const UNAUTHENTICATED_CLIENTS_MAX: u32 = 10;

/// The audit log of a daemon. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct AuditLog(Arc<AuditQueue>);

#[derive(Debug)]
struct AuditQueue {
    lines: SyncSender<Message>,
    thread: Mutex<Option<JoinHandle<()>>>,
    unauthenticated_clients: Mutex<UnauthenticatedRequests>,
    /// Lines that were not written, because the disk was too slow.
    lost: AtomicU64,
}

enum Message {
    Line(Vec<u8>),
    /// Ends the thread after all earlier lines.
    Close,
}

/// The rejected requests of unknown clients in the present second.
#[derive(Debug)]
struct UnauthenticatedRequests {
    since: Instant,
    written: u32,
    left_out: u64,
}

impl AuditLog {
    /// Opens the file, and creates it if it is missing.
    pub fn open(path: &Path) -> io::Result<AuditLog> {
        let file = RotatedFile::open(path)?;
        let (lines, received) = sync_channel(LINES_MAX);
        let thread = thread::Builder::new().name("audit".to_owned()).spawn(move || write(file, &received))?;
        let unauthenticated_clients = UnauthenticatedRequests { since: Instant::now(), written: 0, left_out: 0 };
        let (thread, unauthenticated_clients) = (Mutex::new(Some(thread)), Mutex::new(unauthenticated_clients));
        Ok(AuditLog(Arc::new(AuditQueue { lines, thread, unauthenticated_clients, lost: AtomicU64::new(0) })))
    }

    /// Writes a line. Does not wait for the disk.
    pub fn write(&self, line: &impl Serialize) {
        // Names, numbers and texts always have a JSON form.
        let mut json = serde_json::to_vec(line).unwrap_or_default();
        json.push(b'\n');
        if let Err(TrySendError::Full(_)) = self.0.lines.try_send(Message::Line(json))
            && self.0.lost.fetch_add(1, Ordering::Relaxed) == 0
        {
            tracing::error!("dropping audit log entries: the disk is too slow");
        }
    }

    /// How many lines were lost.
    pub fn lost(&self) -> u64 {
        self.0.lost.load(Ordering::Relaxed)
    }

    /// Whether a rejected request of an unknown client is written. If so, returns how many were left out before it.
    pub fn admit_unauthenticated(&self) -> Option<u64> {
        let mut unauthenticated_clients = self.0.unauthenticated_clients.lock();
        if unauthenticated_clients.since.elapsed() >= Duration::from_secs(1) {
            (unauthenticated_clients.since, unauthenticated_clients.written) = (Instant::now(), 0);
        }
        if unauthenticated_clients.written == UNAUTHENTICATED_CLIENTS_MAX {
            unauthenticated_clients.left_out += 1;
            return None;
        }
        unauthenticated_clients.written += 1;
        Some(std::mem::take(&mut unauthenticated_clients.left_out))
    }

    /// Writes all waiting lines, and closes the file. Blocks.
    pub fn close(&self) {
        // Fails only if the thread has ended already.
        self.0.lines.send(Message::Close).ok();
        if let Some(thread) = self.0.thread.lock().take()
            && thread.join().is_err()
        {
            tracing::error!("the audit log writer thread panicked");
        }
    }
}

fn write(mut file: RotatedFile, lines: &Receiver<Message>) {
    let mut has_failed = false;
    while let Ok(Message::Line(line)) = lines.recv() {
        match file.write(&line) {
            Ok(()) => has_failed = false,
            Err(error) if has_failed => tracing::debug!(%error, "the audit log still cannot be written"),
            Err(error) => {
                has_failed = true;
                tracing::error!(%error, path = %file.path().display(), "the audit log cannot be written");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_written_until_the_log_is_closed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("audit.log");
        for line in ["one", "two"] {
            let log = AuditLog::open(&path).unwrap();
            log.write(&line);
            log.close();
            assert_eq!(log.lost(), 0);
        }
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "\"one\"\n\"two\"\n");
    }

    #[test]
    fn unknown_clients_do_not_fill_the_log() {
        let dir = tempfile::tempdir().unwrap();
        let log = AuditLog::open(&dir.path().join("audit.log")).unwrap();
        let written = (0..100).filter(|_| log.admit_unauthenticated().is_some()).count();
        assert!((10..=30).contains(&written), "{written}");
        log.0.unauthenticated_clients.lock().since -= Duration::from_secs(1);
        assert!(log.admit_unauthenticated().is_some_and(|left_out| left_out >= 70));
        log.close();
    }
}
