//! Point-in-time recovery: downloads a full backup, replays the log on it, and writes the result as a backup file.

use std::fs::{self, File};
use std::io::{self, BufWriter, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use microcluster_client::{BackupDescription, Timestamp};
use tokio::sync::{Semaphore, mpsc};

use super::clock_steps::{Ambiguous, Target, check_cut, check_not_passed};
use super::object_names::{Full, Part, milliseconds, timestamp};
use super::point_in_time_selection::Route;
use super::{BackupBucket, BucketError, no_backup};
use crate::db::{LogEntries, Replay, ReplayError, check_space, level};
use crate::membership::tables::{members, schema};
use crate::modules::backup::checksummed_archive;
use crate::modules::backup::create::describe_state;
use crate::modules::backup::disk_space::Bounded;
use crate::modules::backup::hashing::HashOn;
use crate::modules::backup::offline_check::BackupError;
use crate::modules::backup::restore_source::{SourceError, unpack};
use crate::modules::backup::s3::Object;
use crate::repair::divergence_check::last_repair;
use crate::tasks::blocking;

/// How many log segments are downloaded concurrently, and how many KiB they may have together.
const READS_MAX: usize = 16;
const READ_AHEAD_KIB: u32 = 16 << 10;
/// The most bytes of entries in a segment. The leader writes a few MiB, or one large entry.
const PART_BYTES_MAX: u64 = 1 << 30;
/// The temporary files: the downloaded full backup, and its database.
const FULL: &str = "full.tar.gz";
const STATE: &str = "state.db";

/// A downloaded log segment.
struct Downloaded {
    url: String,
    part: Part,
    zipped: Vec<u8>,
}

impl BackupBucket {
    /// Writes a backup with the state at a point in time, or with the newest state, into an empty directory. Returns
    /// the path of the file, which is not encrypted. The directory needs space for the database and two compressed
    /// copies. `progress` receives the number of bytes downloaded so far.
    ///
    /// The state has all writes that were acknowledged before that time by the cluster's clock, and none that started
    /// after it. If an object is corrupt, the download starts again with others that lead to the same state, such as
    /// an earlier full backup and more of the log. [`BackupDescription::corrupt_objects`] then names it.
    ///
    /// # Errors
    /// If the bucket does not cover the time or lacks an intact object, the key does not match, or S3 fails. Also if
    /// the time is ambiguous, because the cluster's clock has stepped back by more than 10 s.
    pub async fn fetch(
        &self,
        at: Option<Timestamp>,
        folder: &Path,
        mut progress: impl FnMut(u64),
    ) -> Result<PathBuf, BackupError> {
        self.fetch_with_total(at, folder, |bytes, _| progress(bytes)).await
    }

    /// Like [`BackupBucket::fetch`], and `progress` also receives the total size of the download.
    ///
    /// # Errors
    /// As for [`BackupBucket::fetch`].
    pub async fn fetch_with_total(
        &self,
        at: Option<Timestamp>,
        folder: &Path,
        mut progress: impl FnMut(u64, u64),
    ) -> Result<PathBuf, BackupError> {
        let downloaded = AtomicU64::new(0);
        let mut count = |more: usize, total: u64| {
            progress(downloaded.fetch_add(more as u64, Ordering::Relaxed) + more as u64, total);
        };
        if let Some(name) = &self.file {
            if at.is_some() {
                return Err(BucketError::OneFile { address: self.to_string() }.into());
            }
            let object = self.s3.find(name).await.map_err(BucketError::from)?;
            let object = object.ok_or_else(|| BucketError::Empty { address: self.to_string() })?;
            let full = folder.join(FULL);
            self.download_to(&object, folder, &full, &mut |more| count(more, object.bytes)).await?;
            return Ok(full);
        }
        let at_ms = at.map(milliseconds);
        let wanted = self.route(at_ms).await?;
        let (mut route, mut corrupt) = (wanted.clone(), Vec::new());
        loop {
            let earlier = downloaded.load(Ordering::Relaxed);
            let count = |more, total: u64| count(more, total.saturating_add(earlier));
            let bypassed = (route.full.object != wanted.full.object).then_some(&wanted.full);
            let error = match self.follow(route, at_ms, (&corrupt[..], bypassed), folder, count).await {
                Ok(backup) => return Ok(backup),
                Err(error) => error,
            };
            let Some(url) = error.corrupt_object().filter(|url| !corrupt.contains(*url)) else {
                return Err(error.into());
            };
            corrupt.push(url.clone());
            route = self.detour(&wanted, at_ms, &corrupt, &error).await?;
            remove_state(folder).map_err(|source| BucketError::Folder { folder: folder.to_owned(), source })?;
        }
    }

    /// Makes the backup at the end of a route, which avoids these corrupt objects, and perhaps a later full backup.
    async fn follow(
        &self,
        route: Route,
        at_ms: Option<i64>,
        (corrupt, bypassed): (&[String], Option<&Full>),
        folder: &Path,
        mut count: impl FnMut(usize, u64),
    ) -> Result<PathBuf, BucketError> {
        let (Route { full: source, parts, last_ms, target, doubtful, .. }, full) = (route, folder.join(FULL));
        for part in doubtful {
            self.check_earlier(part, at_ms.unwrap_or(i64::MAX)).await?;
        }
        let total = parts.iter().fold(source.object.bytes, |total, part| total.saturating_add(part.object.bytes));
        let mut count = |more| count(more, total);
        self.download_to(&source.object, folder, &full, &mut count).await?;
        let (sender, downloads) = mpsc::channel(1);
        let moment = RestorePoint {
            address: self.to_string(),
            url: self.s3.address.url(&source.object.name),
            source,
            folder: folder.to_owned(),
            target: at_ms.map(|_| target),
            skip: self.skip.clone(),
            made_at: timestamp(at_ms.unwrap_or(last_ms)),
            corrupt: corrupt.to_vec(),
            bypassed: bypassed.map(|full| self.s3.address.url(&full.object.name)),
        };
        let replayed = blocking("replay", move || moment.make(&full, downloads));
        let (downloaded, replayed) = tokio::join!(self.download_parts(parts, sender, &mut count), replayed);
        downloaded?;
        replayed?
    }

    /// Fails if the clock has already passed `at_ms` during an earlier segment.
    async fn check_earlier(&self, part: Part, at_ms: i64) -> Result<(), BucketError> {
        let (downloaded, address) = (self.download_part(part).await?, self.to_string());
        blocking("log segment", move || downloaded.check(downloaded.unzip()?, check_not_passed, at_ms, &address))
            .await?
    }

    /// The entries of a segment, in their binary form.
    pub(super) async fn read_segment(&self, part: &Part) -> Result<Bytes, BucketError> {
        let downloaded = self.download_part(part.clone()).await?;
        blocking("log segment", move || downloaded.unzip()).await?
    }

    async fn download_part(&self, part: Part) -> Result<Downloaded, BucketError> {
        let mut zipped = Vec::new();
        let append = |chunk: Vec<u8>| {
            zipped.extend(chunk);
            Ok(())
        };
        self.download(&part.object, append).await?;
        Ok(Downloaded { url: self.s3.address.url(&part.object.name), part, zipped })
    }

    async fn download_to(
        &self,
        object: &Object,
        folder: &Path,
        path: &Path,
        count: &mut impl FnMut(usize),
    ) -> Result<(), BucketError> {
        let failed = |source| BucketError::Folder { folder: folder.to_owned(), source };
        check_space(folder, object.bytes).map_err(|error| failed(io::Error::other(error)))?;
        let mut file = Bounded::create(path, folder).map_err(failed)?;
        let write = |chunk: Vec<u8>| {
            count(chunk.len());
            file.write_all(&chunk).map_err(failed)
        };
        self.download(object, write).await
    }

    /// Sends the segments to the replay in order, until it needs no more.
    async fn download_parts(
        &self,
        parts: Vec<Part>,
        to: mpsc::Sender<Downloaded>,
        count: &mut impl FnMut(usize),
    ) -> Result<(), BucketError> {
        // The semaphore is fair, so the segment that the replay needs next never waits for a later one.
        let read_ahead = &Semaphore::new(READ_AHEAD_KIB as usize);
        let download = |part: Part| async move {
            let kib = u32::try_from(part.object.bytes >> 10).unwrap_or(u32::MAX).min(READ_AHEAD_KIB);
            let permit = read_ahead.acquire_many(kib).await;
            Ok::<_, BucketError>((self.download_part(part).await?, permit))
        };
        let mut downloads = stream::iter(parts).map(download).buffered(READS_MAX);
        while let Some((downloaded, _permit)) = downloads.next().await.transpose()? {
            count(downloaded.zipped.len());
            if to.send(downloaded).await.is_err() {
                break;
            }
        }
        Ok(())
    }
}

/// Removes the database of a failed attempt, with SQLite's files next to it.
fn remove_state(folder: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with(STATE) {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

impl Downloaded {
    fn unzip(&self) -> Result<Bytes, BucketError> {
        let mut entries = Vec::new();
        match checksummed_archive::unzipped(self.zipped.as_slice()).take(PART_BYTES_MAX).read_to_end(&mut entries) {
            Ok(_) => Ok(entries.into()),
            Err(error) => {
                let source = SourceError::Archive(checksummed_archive::corrupt(error));
                Err(BucketError::Unpack { url: self.url.clone(), source })
            }
        }
    }

    /// Runs a check of the module `clock_steps` on the times of the entries.
    fn check(
        &self,
        entries: Bytes,
        check: fn(&Part, &[i64], i64) -> Result<(), Ambiguous>,
        at_ms: i64,
        address: &str,
    ) -> Result<(), BucketError> {
        let times_ms = Replay::times_ms(entries).map_err(|source| self.failed(source))?;
        check(&self.part, &times_ms, at_ms).map_err(|times| BucketError::ambiguous(address.to_owned(), at_ms, &times))
    }

    fn failed(&self, source: ReplayError) -> BucketError {
        BucketError::Replay { url: self.url.clone(), source }
    }
}

/// The state to reconstruct.
struct RestorePoint {
    /// The address of the bucket.
    address: String,
    /// The address of the full backup.
    url: String,
    source: Full,
    folder: PathBuf,
    /// `None` for the newest state.
    target: Option<Target>,
    skip: Vec<LogEntries>,
    made_at: Timestamp,
    /// The addresses of the objects that were found corrupt.
    corrupt: Vec<String>,
    /// The one among them that `source` replaces.
    bypassed: Option<String>,
}

impl RestorePoint {
    /// Applies the segments to the full backup, and writes the result as a backup. Blocks.
    fn make(&self, full: &Path, mut downloads: mpsc::Receiver<Downloaded>) -> Result<PathBuf, BucketError> {
        let (state, backup) = (self.folder.join(STATE), self.folder.join("backup.tar.gz"));
        let unreadable = |source| BucketError::Unpack { url: self.url.clone(), source };
        let not_applied = |source| BucketError::Replay { url: self.url.clone(), source };
        let failed = |source| BucketError::Folder { folder: self.folder.clone(), source };
        let description = unpack(File::open(full).map_err(failed)?, &state).map_err(unreadable)?;
        let mut description = description.ok_or_else(|| unreadable(no_backup()))?;
        // Only encrypted objects since version 0.1.3 authenticate their names.
        if !self.source.is_named_for(&description) {
            return Err(BucketError::Misnamed { url: self.url.clone(), made_at: description.made_at });
        }
        fs::remove_file(full).map_err(failed)?;
        let (internal_max, requires_all_names) = (schema::INTERNAL.len() as u64, description.sdk_version.is_some());
        let mut replay = Replay::open(&state, internal_max, requires_all_names, &self.skip).map_err(not_applied)?;
        while let Some(downloaded) = downloads.blocking_recv() {
            if self.apply(&mut replay, &downloaded)? {
                break;
            }
        }
        drop(downloads);
        (description.log_term, description.log_index) = replay.position();
        description.made_at = self.made_at;
        description.skipped_writes = replay.take_skipped();
        description.skipped_writes.iter_mut().for_each(|write| write.kept_in.clone_from(&self.address));
        // The writes that have failed may be in any segment.
        let finished = replay.finish(|db| Ok((members::all(db)?, level(db)?, last_repair(db)?)));
        let (rows, level, repaired_at) =
            finished.map_err(|source| BucketError::Replay { url: self.address.clone(), source })?;
        let has_other_sqlite = description.schema.get("sqlite").is_some_and(|then| *then != level.sqlite);
        if let Some(corrupt) = self.bypassed.clone().filter(|_| repaired_at > self.source.index || has_other_sqlite) {
            return Err(BucketError::OtherBasis { corrupt });
        }
        description.corrupt_objects.clone_from(&self.corrupt);
        describe_state(&mut description, rows, &level, fs::metadata(&state).map_err(failed)?.len());
        self.write(&description, &state, &backup).map_err(failed)?;
        Ok(backup)
    }

    /// Applies a segment, and returns whether the target time is reached.
    fn apply(&self, replay: &mut Replay, downloaded: &Downloaded) -> Result<bool, BucketError> {
        let entries = downloaded.unzip()?;
        let until_ms = self.target.as_ref().filter(|it| !it.follows(&downloaded.part)).map(|target| target.at_ms);
        let is_reached = replay.apply(entries.clone(), until_ms).map_err(|source| downloaded.failed(source))?;
        match until_ms.filter(|_| is_reached) {
            Some(at_ms) => downloaded.check(entries, check_cut, at_ms, &self.address)?,
            None if replay.position().1 == downloaded.part.last => {}
            None => return Err(downloaded.failed(ReplayError::Lacks { index: replay.position().1 + 1 })),
        }
        Ok(is_reached)
    }

    fn write(&self, description: &BackupDescription, state: &Path, to: &Path) -> io::Result<()> {
        let file = BufWriter::new(Bounded::create(to, &self.folder)?);
        checksummed_archive::write(file, description, File::open(state)?, HashOn::Helper)?.flush()?;
        fs::remove_file(state)
    }
}
