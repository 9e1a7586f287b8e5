//! The inputs of a restore: a backup, an SQLite file or an SQL script, each optionally compressed. The first bytes
//! identify the format.

use std::io::{self, Cursor, Read, Write};
use std::path::Path;

use microcluster_client::BackupDescription;

use super::checksummed_archive::{self, ArchiveError};
use super::disk_space::Bounded;
use crate::db::{SnapshotError, SqlFileError, check_space, load_sql};

const GZIP: &[u8] = &[0x1f, 0x8b];
const SQLITE: &[u8] = b"SQLite format 3\0";
/// The offset and the value of tar's magic number, in its first header of 512 bytes.
const TAR: (usize, &[u8]) = (257, b"ustar");
const BEGIN_BYTES: u64 = 512;

/// Why a file cannot be unpacked.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SourceError {
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    #[error(transparent)]
    Sql(#[from] SqlFileError),
    #[error(transparent)]
    Space(#[from] SnapshotError),
    #[error("it is empty")]
    Empty,
    #[error("cannot read or write it")]
    Copy(#[from] io::Error),
}

/// The format of a file, with its decompressed content.
pub(super) enum SourceFormat<'a> {
    Empty,
    Backup(Box<dyn Read + 'a>),
    Sqlite(Box<dyn Read + 'a>),
    SqlText(Box<dyn Read + 'a>),
}

impl<'a> SourceFormat<'a> {
    pub fn of(source: impl Read + 'a) -> Result<SourceFormat<'a>, SourceError> {
        let (begin, source) = begun(source)?;
        if begin.is_empty() {
            return Ok(SourceFormat::Empty);
        }
        if !begin.starts_with(GZIP) {
            return Ok(SourceFormat::plain(&begin, source));
        }
        let (begin, unzipped) = begun(checksummed_archive::unzipped(source)).map_err(checksummed_archive::corrupt)?;
        match begin.get(TAR.0..).is_some_and(|rest| rest.starts_with(TAR.1)) {
            true => Ok(SourceFormat::Backup(unzipped)),
            false => Ok(SourceFormat::plain(&begin, unzipped)),
        }
    }

    fn plain(begin: &[u8], source: Box<dyn Read + 'a>) -> SourceFormat<'a> {
        if begin.starts_with(SQLITE) { SourceFormat::Sqlite(source) } else { SourceFormat::SqlText(source) }
    }
}

/// Writes the database in `source` as an SQLite file. Returns the description of a backup.
pub(super) fn unpack(source: impl Read, to: &Path) -> Result<Option<BackupDescription>, SourceError> {
    unpack_kind(SourceFormat::of(source)?, to)
}

/// As [`unpack`], for a source whose format is known.
pub(super) fn unpack_kind(source: SourceFormat<'_>, to: &Path) -> Result<Option<BackupDescription>, SourceError> {
    let dir = to.parent().unwrap_or(Path::new(".")).to_owned();
    let file = || Bounded::create(to, &dir);
    match source {
        SourceFormat::Empty => Err(SourceError::Empty),
        SourceFormat::Backup(unzipped) => unpack_backup(unzipped, &mut file()?, &dir).map(Some),
        SourceFormat::Sqlite(mut source) => {
            io::copy(&mut source, &mut file()?)?;
            Ok(None)
        }
        SourceFormat::SqlText(source) => {
            load_sql(source, to)?;
            Ok(None)
        }
    }
}

/// Writes the database of a backup to a file on the disk of `dir`, if it fits.
pub(super) fn unpack_backup(
    unzipped: impl Read,
    file: &mut dyn Write,
    dir: &Path,
) -> Result<BackupDescription, SourceError> {
    checksummed_archive::read(unzipped, file, |description| Ok(check_space(dir, description.database_bytes)?))
}

/// The first bytes of a source, and the whole source.
fn begun<'a>(mut source: impl Read + 'a) -> io::Result<(Vec<u8>, Box<dyn Read + 'a>)> {
    let mut begin = Vec::new();
    source.by_ref().take(BEGIN_BYTES).read_to_end(&mut begin)?;
    Ok((begin.clone(), Box::new(Cursor::new(begin).chain(source))))
}

#[cfg(test)]
mod tests {
    use flate2::Compression;
    use flate2::write::GzEncoder;

    use super::*;
    use crate::db::rusqlite::Connection;

    #[test]
    fn compressed_databases_are_unpacked() {
        let dir = tempfile::tempdir().unwrap();
        let (file, to) = (dir.path().join("old.db"), dir.path().join("new.db"));
        let text = "CREATE TABLE notes (text); INSERT INTO notes VALUES ('a');";
        Connection::open(&file).unwrap().execute_batch(text).unwrap();
        let utf16 =
            format!("\u{feff}-- saved by an editor\r{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        for content in [std::fs::read(&file).unwrap(), text.as_bytes().to_vec(), utf16] {
            let mut zipped = GzEncoder::new(Vec::new(), Compression::fast());
            zipped.write_all(&content).unwrap();
            let mut zipped = zipped.finish().unwrap();
            assert_eq!(unpack(Cursor::new(zipped.clone()), &to).unwrap(), None);
            let count = Connection::open(&to).unwrap().query_row("SELECT count(*) FROM notes", [], |row| row.get(0));
            assert_eq!(count, Ok(1));
            std::fs::remove_file(&to).unwrap();
            zipped.truncate(zipped.len() / 2);
            assert!(unpack(Cursor::new(zipped), &to).is_err());
            drop(std::fs::remove_file(&to));
        }
        assert!(matches!(unpack(io::empty(), &to), Err(SourceError::Empty)));
    }
}
