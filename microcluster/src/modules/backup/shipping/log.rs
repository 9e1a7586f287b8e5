//! Ships committed log entries to the bucket, in segments.

use std::io::{self, Write};
use std::time::Duration;

use flate2::Compression;
use flate2::write::GzEncoder;
use futures_util::stream;
use tokio::sync::watch;
use tokio::time::Instant;

use super::status::Work;
use super::{BACKOFF, IDLE_INTERVAL, ShipError, Shipper, Shipping, sleep_unless_requested};
use crate::db::{AsInternal, LogChunk, LogHold};
use crate::modules::backup::bucket::{Part, Run};
use crate::node::Node;
use crate::tasks::blocking;

/// The approximate limit for the entries in one segment.
const PART_BYTES: u64 = 4 << 20;
/// A segment is shipped early once the log has grown by this much. The next leader needs the unshipped entries, and
/// retains only a few times as many.
const UNSENT_BYTES_MAX: u64 = 2 << 20;
/// How often the size of the log is checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// How much of the log the bucket has.
pub(super) struct Sent {
    pub index: u64,
    /// `None` before the first segment of this leader.
    at: Option<Instant>,
    until_ms: Option<i64>,
}

/// What to do after a segment.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Next {
    Wait,
    /// More entries are committed than fit into one segment.
    SendMore,
    /// The next entry is a restore, or has been compacted.
    EndRun,
}

impl Sent {
    pub fn new(index: u64) -> Sent {
        Sent { index, at: None, until_ms: None }
    }
}

impl Shipper<'_> {
    /// Ships the entries after the index `shipped`, until the run ends.
    pub(super) async fn ship_log(&self, shipped: u64, hold: &LogHold) {
        let _ends_run = self.ended.clone().drop_guard();
        self.ended.run_until_cancelled(self.ship_parts(shipped, hold)).await;
    }

    async fn ship_parts(&self, shipped: u64, hold: &LogHold) {
        let (mut sent, mut backoff) = (Sent::new(shipped), BACKOFF);
        let (mut requests, mut served) = (self.shipping.requests.subscribe(), 0);
        loop {
            hold.keep_from(sent.index);
            let (log_bytes, request) =
                (self.node.system_db.internal().stats().log_bytes, *requests.borrow_and_update());
            let next = self.send_due(&mut sent, request > served).await;
            self.shipping.note(Work::Log, request, next.as_ref().err());
            if let Some(until_ms) = sent.until_ms.filter(|_| self.has_full.is_cancelled()) {
                self.shipping.note_restorable(until_ms);
            }
            if next.is_ok() {
                (served, backoff) = (request, BACKOFF);
                self.shipping.known.send_modify(|known| known.shipped = (sent.index, request));
            }
            match next {
                Ok(Next::EndRun) => return,
                Ok(Next::SendMore) => {}
                Ok(Next::Wait) => {
                    hold.keep_from(sent.index);
                    self.wait_for_entries(log_bytes, &mut requests).await;
                }
                Err(_) => sleep_unless_requested(backoff.next_delay(), &mut requests).await,
            }
        }
    }

    async fn send_due(&self, sent: &mut Sent, is_requested: bool) -> Result<Next, ShipError> {
        let db = &self.node.system_db;
        let is_idle = *db.applied_index_watch().borrow() == sent.index && !is_requested;
        if is_idle && sent.at.is_some_and(|at| at.elapsed() < IDLE_INTERVAL) {
            return Ok(Next::Wait);
        }
        // In this order, so that the entries include all writes that were acknowledged before this time.
        let now_ms = db.internal().now_ms();
        db.linearize().await?;
        let applied = *db.applied_index_watch().borrow();
        self.shipping.send_part(self.node, self.run, sent, applied, Some(now_ms)).await
    }

    /// Waits for one interval, for a request, or until the log has grown much since it had `log_bytes`.
    async fn wait_for_entries(&self, log_bytes: u64, requests: &mut watch::Receiver<u64>) {
        let grown = async {
            // A log that has shrunk was compacted, so its size says nothing about the new entries.
            while self.node.system_db.internal().stats().log_bytes.abs_diff(log_bytes) < UNSENT_BYTES_MAX {
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
        };
        tokio::select! {
            () = grown => {}
            () = sleep_unless_requested(self.shipping.schedule.log_interval, requests) => {}
        }
    }
}

impl Shipping {
    /// Ships the next segment with entries up to `applied`. These include all writes that were acknowledged before
    /// `complete_ms`, if a quorum has confirmed such a time.
    pub(super) async fn send_part(
        &self,
        node: &Node,
        run: Run,
        sent: &mut Sent,
        applied: u64,
        complete_ms: Option<i64>,
    ) -> Result<Next, ShipError> {
        let Some(chunk) = node.system_db.internal().log_chunk(sent.index, applied, PART_BYTES).await? else {
            return Ok(Next::EndRun);
        };
        let LogChunk { bytes, last, last_digest, last_time_ms, restore_time_ms } = chunk;
        let now_ms = complete_ms.unwrap_or_else(|| node.system_db.internal().now_ms());
        let last_time_ms = last_time_ms.or(sent.until_ms).unwrap_or(0).min(now_ms);
        let (next, until_ms) = match restore_time_ms {
            Some(time_ms) => (Next::EndRun, time_ms.min(now_ms)),
            None if last < applied => (Next::SendMore, last_time_ms),
            None => (Next::Wait, complete_ms.unwrap_or(last_time_ms)),
        };
        let digest = Part::digest_of(&last_digest, self.bucket.key_id());
        let name = Part::name(run, sent.index + 1, last, until_ms, digest);
        let zipped = blocking("log segment", move || zip(&bytes)).await??;
        self.bucket.upload(&name, zipped.len() as u64, stream::iter([Ok(zipped.into())])).await?;
        *sent = Sent { index: last, at: Some(Instant::now()), until_ms: Some(until_ms) };
        Ok(next)
    }
}

fn zip(entries: &[u8]) -> io::Result<Vec<u8>> {
    let mut zipped = GzEncoder::new(Vec::new(), Compression::fast());
    zipped.write_all(entries)?;
    zipped.finish()
}
