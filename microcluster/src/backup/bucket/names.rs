//! The names of the objects in a bucket. They say enough to choose the objects for a moment from a listing.
//!
//! ```text
//! full/RUN.INDEX.LEVEL.TIME.tar.gz       a full backup of the leader
//! log/RUN/LAST.FIRST.UNTIL.DIGEST.gz     a part of the log
//! manual/TIME.MEMBER.tar.gz              a backup of `microctl backup`
//! ```
//!
//! Numbers have a fixed width, so that the order of the names is that of the log.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use microcluster_client::{BackupDescription, Timestamp};
use sha2::{Digest, Sha256};

use super::BackupBucket;
use crate::s3::{Object, S3Error};

pub(super) const ARCHIVE: &str = ".tar.gz";
pub(super) const MANUAL: &str = "manual/";
const FULL: &str = "full/";

/// Names a log without a break. A restore, a recovery, lost entries and another key each begin a new run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::backup) struct Run {
    number: u32,
    /// Random, because two leaders can begin a run with the same number.
    nonce: u32,
}

/// A full backup.
#[derive(Clone, Debug)]
pub(in crate::backup) struct Full {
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

/// A part of the log. One without entries says that nothing was written.
#[derive(Clone, Debug)]
pub(in crate::backup) struct Part {
    pub object: Object,
    pub first: u64,
    pub last: u64,
    /// All writes that were acknowledged before this time are in the entries up to `last`.
    pub until_ms: i64,
    /// Of the entry at `last` and the key. The next leader compares it with its own.
    pub digest: u64,
}

impl Run {
    pub fn after(previous: Option<Run>) -> Run {
        Run { number: previous.map_or(1, |run| run.number.saturating_add(1)), nonce: rand::random() }
    }

    /// The parts with this and later entries have names that follow this text.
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

    fn parse(object: Object) -> Option<Full> {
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
    /// The full backups of the leaders, in the order of their runs and indexes.
    pub(in crate::backup) async fn fulls(&self) -> Result<Vec<Full>, S3Error> {
        self.fulls_in(FULL).await
    }

    /// Those and the manual backups, oldest first.
    pub(super) async fn all_fulls(&self) -> Result<Vec<Full>, S3Error> {
        let mut fulls = self.fulls_in(MANUAL).await?;
        fulls.extend(self.fulls().await?);
        fulls.sort_by_key(|full| full.made_at_ms);
        Ok(fulls)
    }

    /// The parts of a run that end with this entry or later, at least up to the first one that reaches `until_ms`.
    pub(in crate::backup) async fn parts(&self, run: Run, index: u64, until_ms: i64) -> Result<Vec<Part>, S3Error> {
        let is_last = |name: &str| {
            Part::parse(Object { name: name.to_owned(), bytes: 0 }).is_some_and(|part| part.until_ms >= until_ms)
        };
        let objects = self.s3.list(&format!("log/{run}/"), Some(&run.parts_from(index)), is_last).await?;
        Ok(objects.into_iter().filter_map(Part::parse).collect())
    }

    /// The parts of all runs that come before this entry of a run.
    pub(in crate::backup) async fn parts_before(&self, run: Run, index: u64) -> Result<Vec<Part>, S3Error> {
        let end = run.parts_from(index);
        let objects = self.s3.list("log/", None, |name| *name >= *end).await?;
        Ok(objects.into_iter().filter(|object| object.name < end).filter_map(Part::parse).collect())
    }

    async fn fulls_in(&self, folder: &str) -> Result<Vec<Full>, S3Error> {
        Ok(self.s3.list(folder, None, |_| false).await?.into_iter().filter_map(Full::parse).collect())
    }
}

pub(super) fn manual(backup: &BackupDescription) -> String {
    format!("{MANUAL}{}.{}{ARCHIVE}", next_second(backup.made_at), backup.made_by)
}

/// The time that many milliseconds after 1970.
pub(in crate::backup) fn timestamp(milliseconds: i64) -> Timestamp {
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
    crate::backup::kept_files::time_in_name(text).map(milliseconds)
}

/// The index of an entry, to which one can be added.
fn parse_index(text: &str) -> Option<u64> {
    text.parse().ok().filter(|index| *index < u64::MAX)
}

fn fields(name: &str) -> Option<[&str; 4]> {
    name.split('.').collect::<Vec<_>>().try_into().ok()
}

fn short_digest(bytes: &[u8]) -> u64 {
    Sha256::digest(bytes).iter().take(8).fold(0, |number, byte| number << 8 | u64::from(*byte))
}
