//! Sends the committed entries of the log to the bucket, in parts.

use std::io::{self, Write};
use std::time::Duration;

use flate2::Compression;
use flate2::write::GzEncoder;
use futures_util::stream;
use tokio::time::Instant;

use super::{IDLE_INTERVAL, RETRY_PAUSES, ShipError, Shipper, Work};
use crate::backup::bucket::Part;
use crate::db::{LogHold, LogPiece};
use crate::tasks::blocking;

/// About the most bytes of entries in a part.
const PART_BYTES: u64 = 4 << 20;
/// A part is sent early when the log has grown by this much. The next leader needs the entries that were not sent, and
/// keeps only a few times as many.
const UNSENT_BYTES_MAX: u64 = 2 << 20;
/// How often the size of the log is checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// What the bucket has of the log.
struct Sent {
    index: u64,
    /// `None` before the first part of this leader.
    at: Option<Instant>,
    until_ms: Option<i64>,
}

/// What follows a part.
enum Next {
    Wait,
    /// More entries are committed than fit into one part.
    SendMore,
    /// The next entry is a restore, or is not in the log any more.
    EndRun,
}

impl Shipper<'_> {
    /// Sends the entries after the index `shipped`, until the run ends.
    pub(super) async fn ship_log(&self, shipped: u64, hold: &LogHold) {
        let _ends_run = self.ended.clone().drop_guard();
        let (mut sent, mut pause) = (Sent { index: shipped, at: None, until_ms: None }, RETRY_PAUSES.0);
        loop {
            hold.keep_from(sent.index);
            let log_bytes = self.node.db.log_bytes();
            let next = self.send_part(&mut sent).await;
            self.shipping.note(Work::Log, next.as_ref().err());
            if let Some(until_ms) = sent.until_ms.filter(|_| self.has_full.is_cancelled()) {
                self.shipping.note_restorable(until_ms);
            }
            pause = match next {
                Ok(Next::EndRun) => return,
                Ok(Next::SendMore) => RETRY_PAUSES.0,
                Ok(Next::Wait) => {
                    hold.keep_from(sent.index);
                    self.wait_for_entries(log_bytes).await;
                    RETRY_PAUSES.0
                }
                Err(_) => {
                    tokio::time::sleep(pause).await;
                    (pause * 2).min(RETRY_PAUSES.1)
                }
            };
        }
    }

    async fn send_part(&self, sent: &mut Sent) -> Result<Next, ShipError> {
        let (db, bucket) = (&self.node.db, &self.shipping.bucket);
        let is_idle = *db.changes().borrow() == sent.index;
        if is_idle && sent.at.is_some_and(|at| at.elapsed() < IDLE_INTERVAL) {
            return Ok(Next::Wait);
        }
        // In this order, so that the entries have all writes that were acknowledged before this time.
        let now_ms = db.now_ms();
        db.linearize().await?;
        let applied = *db.changes().borrow();
        let Some(piece) = db.log_piece(sent.index, applied, PART_BYTES).await? else { return Ok(Next::EndRun) };
        let LogPiece { bytes, last, last_digest, last_time_ms, restore_time_ms } = piece;
        let (next, until_ms) = match restore_time_ms {
            Some(time_ms) => (Next::EndRun, time_ms.min(now_ms)),
            None if last < applied => (Next::SendMore, last_time_ms.or(sent.until_ms).unwrap_or(0).min(now_ms)),
            None => (Next::Wait, now_ms),
        };
        let name = Part::name(self.run, sent.index + 1, last, until_ms, Part::digest_of(&last_digest, bucket.key_id()));
        let zipped = blocking("part of the log", move || zip(&bytes)).await??;
        bucket.upload(&name, stream::iter([Ok(zipped.into())])).await?;
        *sent = Sent { index: last, at: Some(Instant::now()), until_ms: Some(until_ms) };
        Ok(next)
    }

    /// Waits for one interval, or until the log has grown much since it had `log_bytes`.
    async fn wait_for_entries(&self, log_bytes: u64) {
        let due = Instant::now() + self.shipping.schedule.log_interval;
        // A log that has become smaller was shortened, so its size tells nothing about the new entries.
        while Instant::now() < due && self.node.db.log_bytes().abs_diff(log_bytes) < UNSENT_BYTES_MAX {
            tokio::time::sleep_until(due.min(Instant::now() + CHECK_INTERVAL)).await;
        }
    }
}

fn zip(entries: &[u8]) -> io::Result<Vec<u8>> {
    let mut zipped = GzEncoder::new(Vec::new(), Compression::fast());
    zipped.write_all(entries)?;
    zipped.finish()
}
