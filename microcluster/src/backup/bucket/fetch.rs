//! Makes a backup file with the state of one moment: reads a full backup from the bucket, and applies the log to it.

use std::fs::{self, File};
use std::io::{self, BufWriter, Read, Write};
use std::path::{Path, PathBuf};

use futures_util::{StreamExt, stream};
use microcluster_client::{BackupDescription, Timestamp};
use tokio::sync::mpsc;

use super::moments::Route;
use super::names::{Part, milliseconds, timestamp};
use super::{BackupBucket, BucketError, no_backup};
use crate::backup::archive;
use crate::backup::check::BackupError;
use crate::backup::room::Bounded;
use crate::backup::source::{SourceError, unpack};
use crate::backup::take::describe_state;
use crate::cluster::{members, schema};
use crate::db::{Replay, ReplayError, level};
use crate::s3::Object;
use crate::tasks::blocking;

/// How many parts of the log are read at the same time.
const READS_MAX: usize = 16;
/// The most bytes of entries in a part. The leader writes a few MiB, or one large entry.
const PART_BYTES_MAX: u64 = 1 << 30;
/// The entries of a part are at most so much later than its name says. A later time comes from a wrong clock, and must
/// not end the replay.
const PART_LATE_MAX_MS: i64 = 60_000;

/// A part of the log as it was read.
struct Downloaded {
    url: String,
    part: Part,
    zipped: Vec<u8>,
}

impl BackupBucket {
    /// Writes a backup with the state of a moment, or with the newest state, into an empty folder. Returns the path of
    /// the file, which is not encrypted. The folder needs room for the database and two compressed copies. `progress`
    /// gets the number of bytes that were read so far.
    ///
    /// The state has all writes that were acknowledged before the moment by the clock of the cluster, and none that
    /// began after it.
    ///
    /// # Errors
    /// When the bucket lacks the moment or an object for it, the key does not fit, or S3 fails.
    pub async fn fetch(
        &self,
        at: Option<Timestamp>,
        folder: &Path,
        mut progress: impl FnMut(u64),
    ) -> Result<PathBuf, BackupError> {
        let mut bytes = 0;
        let mut count = |more: usize| {
            bytes += more as u64;
            progress(bytes);
        };
        let full = folder.join("full.tar.gz");
        if let Some(name) = &self.file {
            if at.is_some() {
                return Err(BucketError::OneFile { address: self.to_string() }.into());
            }
            let object = self.s3.find(name).await.map_err(BucketError::from)?;
            let object = object.ok_or_else(|| BucketError::Empty { address: self.to_string() })?;
            self.download_to(&object, folder, &full, &mut count).await?;
            return Ok(full);
        }
        let at_ms = at.map(milliseconds);
        let Route { full: source, parts, reached_ms, .. } = self.route(at_ms).await?;
        self.download_to(&source.object, folder, &full, &mut count).await?;
        let (sender, downloads) = mpsc::channel(1);
        let moment = Moment {
            url: self.s3.address.url(&source.object.name),
            folder: folder.to_owned(),
            until_ms: at_ms,
            made_at: timestamp(at_ms.unwrap_or(reached_ms)),
        };
        let replayed = blocking("replay", move || moment.make(&full, downloads));
        let (downloaded, replayed) = tokio::join!(self.download_parts(parts, sender, &mut count), replayed);
        downloaded?;
        Ok(replayed.map_err(BucketError::from)??)
    }

    async fn download_to(
        &self,
        object: &Object,
        folder: &Path,
        path: &Path,
        count: &mut impl FnMut(usize),
    ) -> Result<(), BucketError> {
        let failed = |source| BucketError::Folder { folder: folder.to_owned(), source };
        let mut file = Bounded::new(File::create(path).map_err(failed)?, Some(folder.to_owned()));
        let write = |piece: Vec<u8>| {
            count(piece.len());
            file.write_all(&piece).map_err(failed)
        };
        self.download(object, write).await
    }

    /// Passes the parts on in their order, until the replay needs no more.
    async fn download_parts(
        &self,
        parts: Vec<Part>,
        to: mpsc::Sender<Downloaded>,
        count: &mut impl FnMut(usize),
    ) -> Result<(), BucketError> {
        let download = |part: Part| async move {
            let mut zipped = Vec::new();
            let append = |piece: Vec<u8>| {
                zipped.extend(piece);
                Ok(())
            };
            self.download(&part.object, append).await?;
            Ok::<_, BucketError>(Downloaded { url: self.s3.address.url(&part.object.name), part, zipped })
        };
        let mut downloads = stream::iter(parts).map(download).buffered(READS_MAX);
        while let Some(downloaded) = downloads.next().await.transpose()? {
            count(downloaded.zipped.len());
            if to.send(downloaded).await.is_err() {
                break;
            }
        }
        Ok(())
    }
}

/// The state that is to be made.
struct Moment {
    /// The address of the full backup.
    url: String,
    folder: PathBuf,
    until_ms: Option<i64>,
    made_at: Timestamp,
}

impl Moment {
    /// Applies the parts to the full backup, and writes the result as a backup. Blocks.
    fn make(&self, full: &Path, mut downloads: mpsc::Receiver<Downloaded>) -> Result<PathBuf, BucketError> {
        let (state, backup) = (self.folder.join("state.db"), self.folder.join("backup.tar.gz"));
        let unreadable = |source| BucketError::Unpack { url: self.url.clone(), source };
        let not_applied = |source| BucketError::Replay { url: self.url.clone(), source };
        let failed = |source| BucketError::Folder { folder: self.folder.clone(), source };
        let description = unpack(File::open(full).map_err(failed)?, &state).map_err(unreadable)?;
        let mut description = description.ok_or_else(|| unreadable(no_backup()))?;
        fs::remove_file(full).map_err(failed)?;
        let mut replay = Replay::open(&state, schema::INTERNAL.len() as u64).map_err(not_applied)?;
        while let Some(downloaded) = downloads.blocking_recv() {
            if self.apply(&mut replay, downloaded)? {
                break;
            }
        }
        drop(downloads);
        (description.log_term, description.log_index) = replay.position();
        description.made_at = self.made_at;
        let (rows, level) = replay.finish(|db| Ok((members::all(db)?, level(db)?))).map_err(not_applied)?;
        describe_state(&mut description, rows, &level, &state).map_err(failed)?;
        self.write(&description, &state, &backup).map_err(failed)?;
        Ok(backup)
    }

    /// Applies a part, and returns whether the moment is reached.
    fn apply(&self, replay: &mut Replay, Downloaded { url, part, zipped }: Downloaded) -> Result<bool, BucketError> {
        let mut entries = Vec::new();
        if let Err(error) = archive::unzipped(zipped.as_slice()).take(PART_BYTES_MAX).read_to_end(&mut entries) {
            return Err(BucketError::Unpack { url, source: SourceError::Archive(archive::damaged(error)) });
        }
        let until_ms = self.until_ms.filter(|until| *until < part.until_ms.saturating_add(PART_LATE_MAX_MS));
        match replay.apply(entries.into(), until_ms) {
            Ok(is_reached) if is_reached || replay.position().1 == part.last => Ok(is_reached),
            Ok(_) => Err(BucketError::Replay { url, source: ReplayError::Lacks { index: replay.position().1 + 1 } }),
            Err(source) => Err(BucketError::Replay { url, source }),
        }
    }

    fn write(&self, description: &BackupDescription, state: &Path, to: &Path) -> io::Result<()> {
        let file = BufWriter::new(Bounded::new(File::create(to)?, Some(self.folder.clone())));
        archive::write(file, description, state)?.flush()?;
        fs::remove_file(state)
    }
}
