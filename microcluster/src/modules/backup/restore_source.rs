//! The inputs of a restore: a backup, an SQLite file or an SQL script, each optionally compressed. The first bytes
//! identify the format.

use std::io::{self, BufReader, Cursor, Read, Write};
use std::path::Path;

use microcluster_client::BackupDescription;

use super::checksummed_archive::{self, ArchiveError};
use super::disk_space::Bounded;
use crate::db::{SnapshotError, SqlFileError, check_space, load_sql};
use crate::support::tar_gz::{GZIP, skip_zeros};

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
    #[error("its database is truncated: it has {found} of {expected} bytes")]
    Truncated { found: u64, expected: u64 },
    #[error(
        "other data follows its database, such as a second file that was appended; to restore only the database, copy \
         it with `sqlite3 FILE '.backup COPY'`"
    )]
    Trailing,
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
        SourceFormat::Sqlite(source) => copy_database(source, &mut file()?).map(|()| None),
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

/// Copies an SQLite file that is as long as its header says. SQLite itself ignores what follows the last page, and
/// reads the missing part of that page as zeros.
fn copy_database(source: impl Read, to: &mut dyn Write) -> Result<(), SourceError> {
    let (header, mut source) = begun(source)?;
    let expected = declared_bytes(&header);
    let found = io::copy(&mut source.by_ref().take(expected.unwrap_or(u64::MAX)), to)?;
    if let Some(expected) = expected.filter(|expected| found < *expected) {
        return Err(SourceError::Truncated { found, expected });
    }
    skip_zeros(&mut BufReader::new(source))?.map_or(Ok(()), |_| Err(SourceError::Trailing))
}

/// The size of a database according to its [header](https://sqlite.org/fileformat2.html#the_database_header). `None` if
/// the header has no valid size, as after a write by SQLite before 3.7.
fn declared_bytes(header: &[u8]) -> Option<u64> {
    let number = |at: usize, length: usize| {
        Some(header.get(at..at + length)?.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    };
    let page_bytes = number(16, 2).map(|bytes| if bytes == 1 { 65_536 } else { bytes })?;
    let (change_counter, pages, valid_for) = (number(24, 4)?, number(28, 4)?, number(92, 4)?);
    (page_bytes.is_power_of_two() && pages > 0 && change_counter == valid_for).then_some(pages * page_bytes)
}

/// The first bytes of a source, and the whole source.
fn begun<'a>(mut source: impl Read + 'a) -> io::Result<(Vec<u8>, Box<dyn Read + 'a>)> {
    let mut begin = Vec::new();
    source.by_ref().take(BEGIN_BYTES).read_to_end(&mut begin)?;
    Ok((begin.clone(), Box::new(Cursor::new(begin).chain(source))))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use flate2::Compression;
    use flate2::write::GzEncoder;

    use super::*;
    use crate::db::rusqlite::Connection;

    fn zipped(content: &[u8]) -> Vec<u8> {
        let mut zipped = GzEncoder::new(Vec::new(), Compression::fast());
        zipped.write_all(content).unwrap();
        zipped.finish().unwrap()
    }

    /// The tables of the file that consists of these parts.
    fn tables(parts: &[&[u8]]) -> Result<String, String> {
        let dir = tempfile::tempdir().unwrap();
        let to = dir.path().join("new.db");
        unpack(parts.concat().as_slice(), &to).map_err(|error| crate::error::chain(&error))?;
        let sql = "SELECT group_concat(name) FROM sqlite_schema WHERE name <> 'sqlite_sequence'";
        Ok(Connection::open(&to).unwrap().query_row(sql, [], |row| row.get(0)).unwrap())
    }

    fn assert_rejected(parts: &[&[u8]], cause: &str) {
        let error = tables(parts).unwrap_err();
        assert!(error.contains(cause), "{error}");
    }

    #[test]
    fn all_members_of_a_gzip_file_are_read_and_verified() {
        // Longer than the bytes that identify the format.
        let script = |table| zipped(format!("BEGIN; CREATE TABLE {table} (x); COMMIT;{:1000}", "").as_bytes());
        let (a, b) = (script("a"), script("b"));
        assert_eq!(tables(&[&a, &zipped(b""), &b]).unwrap(), "a,b");
        assert_eq!(tables(&[&a, &[0; 700], &b, &vec![0; 1 << 20]]).unwrap(), "a,b");
        assert_rejected(&[&a, b"CREATE TABLE b (x);"], "other data follows the gzip data");
        (1..b.len()).for_each(|length| assert_rejected(&[&a, &b[..length]], "cannot read the script"));
        let mut corrupt = b.clone();
        corrupt[b.len() - 8] ^= 1;
        assert_rejected(&[&a, &corrupt], "checksum");
    }

    #[test]
    fn a_dump_that_its_tool_has_rolled_back_is_rejected() {
        let whole = b"BEGIN; CREATE TABLE a (x); SAVEPOINT s; DROP TABLE a; ROLLBACK TO s; COMMIT;\n";
        assert_eq!(tables(&[whole]).unwrap(), "a");
        assert_rejected(&[whole, b"BEGIN; CREATE TABLE b (x); ROLLBACK; -- due to errors"], "line 2: ");
    }

    #[test]
    fn an_sqlite_file_is_as_long_as_its_header_says() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("old.db");
        Connection::open(&path).unwrap().execute_batch("CREATE TABLE a AS SELECT hex(zeroblob(9000))").unwrap();
        let file = std::fs::read(&path).unwrap();
        assert_eq!(tables(&[&file, &[0; 4096]]).unwrap(), "a");
        assert_rejected(&[&file[..file.len() - 1]], "is truncated");
        assert_rejected(&[&file, &file], "other data follows its database");
        assert_rejected(&[&zipped(&file), &zipped(&file)], "other data follows its database");
        std::fs::write(&path, &file[..file.len() - 1]).unwrap();
        let error = crate::modules::backup::copy_sqlite_file(&path, &dir.path().join("copy.db")).unwrap_err();
        assert!(error.to_string().contains("truncated"), "{error}");
    }

    #[test]
    fn compressed_databases_are_unpacked() {
        let dir = tempfile::tempdir().unwrap();
        let (file, to) = (dir.path().join("old.db"), dir.path().join("new.db"));
        let text = "CREATE TABLE notes (text); INSERT INTO notes VALUES ('a');";
        Connection::open(&file).unwrap().execute_batch(text).unwrap();
        let utf16 =
            format!("\u{feff}-- saved by an editor\r{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        for content in [std::fs::read(&file).unwrap(), text.as_bytes().to_vec(), utf16] {
            let mut zipped = zipped(&content);
            assert_eq!(unpack(Cursor::new(zipped.clone()), &to).unwrap(), None);
            let count = Connection::open(&to).unwrap().query_row("SELECT count(*) FROM notes", [], |row| row.get(0));
            assert_eq!(count, Ok(1));
            std::fs::remove_file(&to).unwrap();
            zipped.truncate(zipped.len() / 2);
            assert!(unpack(Cursor::new(zipped), &to).is_err());
            drop(std::fs::remove_file(&to));
        }
        assert_matches!(unpack(io::empty(), &to), Err(SourceError::Empty));
    }
}
