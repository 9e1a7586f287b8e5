//! The names of the objects in a bucket. A listing is enough to choose the objects for a point in time.
//!
//! ```text
//! full/RUN.INDEX.LEVEL.TIME.tar.gz       a full backup by the leader
//! log/RUN/LAST.FIRST.UNTIL.DIGEST.gz     a log segment
//! manual/TIME.MEMBER.owner-HASH.tar.gz   a backup by `microctl backup`; version 0.1.2 names no owner
//! ```
//!
//! Numbers have a fixed width, so that the names sort in log order.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::ControlFlow;
use std::time::Duration;

use microcluster_client::{BackupDescription, Timestamp};
use sha2::{Digest, Sha256};

use super::BackupBucket;
use crate::modules::backup::s3::{Object, S3Error};

pub(super) const ARCHIVE: &str = ".tar.gz";
pub(super) const MANUAL: &str = "manual/";
const FULL: &str = "full/";
const OWNER_MARK: &str = ".owner-";

/// Names an unbroken log. A restore, a recovery, lost entries and a new key each start a new run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::modules::backup) struct Run {
    pub number: u32,
    /// Random, because two leaders can start a run with the same number.
    nonce: u32,
}

/// A full backup.
#[derive(Clone, Debug)]
pub(in crate::modules::backup) struct Full {
    pub object: Object,
    /// `None` for a manual backup, which no log follows.
    pub run: Option<Run>,
    /// The index of the last log entry in the backup.
    pub index: u64,
    /// Differs between levels of the cluster.
    pub level: u64,
    /// The next whole second after the copy, in milliseconds since 1970.
    pub made_at_ms: i64,
}

/// A log segment. One without entries records that nothing was written.
#[derive(Clone, Debug)]
pub(in crate::modules::backup) struct Part {
    pub object: Object,
    pub first: u64,
    pub last: u64,
    /// All writes that were acknowledged before this time are in the entries up to `last`.
    pub until_ms: i64,
    /// A hash of the entry at `last` and the key ID. The next leader compares it with its own.
    pub digest: u64,
}

impl Run {
    pub fn new(number: u32) -> Run {
        Run { number, nonce: rand::random() }
    }

    /// The segments with this and later entries have names that sort after this string.
    pub fn parts_from(self, index: u64) -> String {
        format!("log/{self}/{index:020}")
    }

    fn parse(text: &str) -> Option<Run> {
        let (number, nonce) = text.split_once('-')?;
        Some(Run { number: number.parse().ok()?, nonce: u32::from_str_radix(nonce, 16).ok()? })
    }
}

impl fmt::Display for Run {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08}-{:08x}", self.number, self.nonce)
    }
}

impl Full {
    pub fn name(run: Run, backup: &BackupDescription) -> String {
        let (index, level) = (backup.log_index, Full::level_of(&backup.schema));
        format!("{FULL}{run}.{index:020}.{level:016x}.{}{ARCHIVE}", next_second(backup.made_at))
    }

    pub fn level_of(schema: &BTreeMap<String, u64>) -> u64 {
        let rows: Vec<String> = schema.iter().map(|(kind, version)| format!("{kind} {version}")).collect();
        short_digest(rows.join("\n").as_bytes())
    }

    /// Whether the name is the one that a backup with this description gets.
    pub fn is_named_for(&self, backup: &BackupDescription) -> bool {
        let has_index = self.run.is_none() || self.index == backup.log_index;
        has_index && parse_time(&next_second(backup.made_at)) == Some(self.made_at_ms)
    }

    /// Whether the name of a manual backup marks no other owner.
    pub fn may_belong_to(&self, owner: Option<&str>) -> bool {
        let stem = self.object.name.strip_suffix(ARCHIVE).unwrap_or_default();
        let mark = stem.rsplit_once(OWNER_MARK).map(|(_, hash)| hash);
        let mark = mark.filter(|hash| hash.len() == 16 && hash.bytes().all(|byte| byte.is_ascii_hexdigit()));
        mark.is_none_or(|mark| owner.is_some_and(|owner| owner_hash(owner) == mark))
    }

    pub fn parse(object: Object) -> Option<Full> {
        let name = object.name.strip_suffix(ARCHIVE)?;
        if let Some(name) = name.strip_prefix(MANUAL) {
            let made_at_ms = parse_time(name.split_once('.')?.0)?;
            return Some(Full { object, run: None, index: 0, level: 0, made_at_ms });
        }
        let [run, index, level, time] = fields(name.strip_prefix(FULL)?)?;
        let (run, level) = (Some(Run::parse(run)?), u64::from_str_radix(level, 16).ok()?);
        let (index, made_at_ms) = (parse_index(index)?, parse_time(time)?);
        Some(Full { object, run, index, level, made_at_ms })
    }
}

impl Part {
    pub fn name(run: Run, first: u64, last: u64, until_ms: i64, digest: u64) -> String {
        format!("{}.{first:020}.{until_ms}.{digest:016x}.gz", run.parts_from(last))
    }

    pub fn digest_of(entry_digest: &[u8], key_id: &[u8]) -> u64 {
        short_digest(&[entry_digest, key_id].concat())
    }

    pub(super) fn parse(object: Object) -> Option<Part> {
        let [last, first, until, digest] = fields(object.name.rsplit_once('/')?.1.strip_suffix(".gz")?)?;
        let (first, last, digest) = (parse_index(first)?, parse_index(last)?, u64::from_str_radix(digest, 16).ok()?);
        let until_ms = until.parse().ok()?;
        Some(Part { object, first, last, until_ms, digest })
    }
}

impl BackupBucket {
    /// The full backups by leaders, ordered by run and index.
    pub(in crate::modules::backup) async fn fulls(&self) -> Result<Vec<Full>, S3Error> {
        self.fulls_in(FULL).await
    }

    /// The manual backups, oldest first.
    pub(in crate::modules::backup) async fn manuals(&self) -> Result<Vec<Full>, S3Error> {
        self.fulls_in(MANUAL).await
    }

    /// Both kinds, oldest first.
    pub(super) async fn all_fulls(&self) -> Result<Vec<Full>, S3Error> {
        let mut fulls = self.manuals().await?;
        fulls.extend(self.fulls().await?);
        fulls.sort_by_key(|full| full.made_at_ms);
        Ok(fulls)
    }

    /// The segments of a run that end at this entry or later.
    pub(super) async fn visit_parts(
        &self,
        run: Run,
        index: u64,
        mut visit: impl FnMut(Part) -> ControlFlow<()>,
    ) -> Result<(), S3Error> {
        let visit = |object| Part::parse(object).map_or(ControlFlow::Continue(()), &mut visit);
        self.s3.visit(&format!("log/{run}/"), Some(&run.parts_from(index)), visit).await
    }

    /// The last of the same segments that is not `skipped`, with the latest time of all of them.
    pub(in crate::modules::backup) async fn last_part(
        &self,
        run: Run,
        index: u64,
        skipped: &[Object],
    ) -> Result<Option<Part>, S3Error> {
        let (mut last, mut until_ms) = (None, 0);
        let keep = |part: Part| {
            if !skipped.contains(&part.object) {
                until_ms = part.until_ms.max(until_ms);
                last = Some(Part { until_ms, ..part });
            }
            ControlFlow::Continue(())
        };
        self.visit_parts(run, index, keep).await?;
        Ok(last)
    }

    /// Up to `count_max` of the oldest segments that precede this entry of a run, including those of earlier runs.
    pub(in crate::modules::backup) async fn parts_before(
        &self,
        run: Run,
        index: u64,
        count_max: usize,
    ) -> Result<Vec<Part>, S3Error> {
        let (end, mut parts) = (run.parts_from(index), Vec::new());
        let collect = |object: Object| {
            if object.name >= end || parts.len() == count_max {
                return ControlFlow::Break(());
            }
            parts.extend(Part::parse(object));
            ControlFlow::Continue(())
        };
        self.s3.visit("log/", None, collect).await?;
        Ok(parts)
    }

    async fn fulls_in(&self, directory: &str) -> Result<Vec<Full>, S3Error> {
        let mut fulls = Vec::new();
        let collect = |object| {
            fulls.extend(Full::parse(object));
            ControlFlow::Continue(())
        };
        self.s3.visit(directory, None, collect).await?;
        Ok(fulls)
    }
}

/// Appends the next segment of a listing, or extends the last span by it.
pub(super) fn merge(spans: &mut Vec<Part>, part: Part) {
    match spans.last_mut().filter(|span| part.first <= span.last + 1) {
        Some(span) => {
            *span = Part { first: span.first.min(part.first), until_ms: span.until_ms.max(part.until_ms), ..part };
        }
        None => spans.push(part),
    }
}

pub(super) fn manual(backup: &BackupDescription) -> String {
    let owner = backup.owner.as_ref().map(|owner| format!("{OWNER_MARK}{}", owner_hash(owner))).unwrap_or_default();
    format!("{MANUAL}{}.{}{owner}{ARCHIVE}", next_second(backup.made_at), backup.made_by)
}

/// Whether a restore from an enclosing prefix would take the object at this address for one of its backups.
pub(super) fn is_generated(address: &str) -> bool {
    let start = address.rmatch_indices('/').nth(1).map_or(0, |(slash, _)| slash + 1);
    Full::parse(Object { name: address[start..].to_owned(), bytes: 0 }).is_some()
}

fn owner_hash(owner: &str) -> String {
    format!("{:016x}", short_digest(owner.as_bytes()))
}

/// Converts milliseconds since 1970.
pub(in crate::modules::backup) fn timestamp(milliseconds: i64) -> Timestamp {
    let second = Timestamp::from_unix_seconds(milliseconds.div_euclid(1000));
    let rest = Duration::from_millis(milliseconds.rem_euclid(1000).unsigned_abs());
    second.and_then(|second| second.checked_add(rest)).unwrap_or_default()
}

/// The milliseconds since 1970.
pub(super) fn milliseconds(time: Timestamp) -> i64 {
    let whole = time.unix_seconds() * 1000;
    whole + i64::from(time.since(timestamp(whole)).unwrap_or_default().subsec_millis())
}

/// The next whole second, as in `2026-12-23T164722Z`. A backup has no write of a later time.
fn next_second(time: Timestamp) -> String {
    timestamp((time.unix_seconds() + 1) * 1000).to_string().replace(':', "")
}

fn parse_time(text: &str) -> Option<i64> {
    crate::modules::backup::file_retention::time_in_name(text).map(milliseconds)
}

/// Parses an index that has a successor.
fn parse_index(text: &str) -> Option<u64> {
    text.parse().ok().filter(|index| *index < u64::MAX)
}

fn fields(name: &str) -> Option<[&str; 4]> {
    name.split('.').collect::<Vec<_>>().try_into().ok()
}

fn short_digest(bytes: &[u8]) -> u64 {
    Sha256::digest(bytes).iter().take(8).fold(0, |number, byte| number << 8 | u64::from(*byte))
}
