//! Reads the `tar.gz` archives of backups and of disaster recovery: a JSON description, then files in a fixed order.
//!
//! Archives are untrusted input. Everything is streamed and bounded, and no path in an archive is ever opened.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::path::Path;

use flate2::bufread::GzDecoder;
use serde::Deserialize;
use serde::de::DeserializeOwned;

/// The first file of a backup, and its format.
pub(crate) const BACKUP_DESCRIPTION: &str = "backup.json";
pub(crate) const BACKUP_FORMAT: u32 = 1;
/// The size limit of a file that is read into memory. A description with some ten thousand members fits.
const TEXT_BYTES_MAX: u64 = 4 << 20;
/// The size limit of what follows the last file: tar pads its archives.
const PADDING_BYTES_MAX: u64 = 1 << 20;
pub(crate) const BUFFER_BYTES: usize = 256 << 10;
/// The first bytes of a gzip member.
pub(crate) const GZIP: &[u8] = &[0x1f, 0x8b];

/// Why an archive cannot be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ArchiveError {
    #[error("it is corrupt or truncated: {reason}")]
    Corrupt { reason: String },
    #[error("it has format {found}, but this version reads {known}; use the version that wrote it, or a later one")]
    Format { found: u64, known: u32 },
    #[error("cannot write its database")]
    Write(#[source] io::Error),
}

/// The remaining files of an archive.
pub(crate) struct Files<'a, R: Read>(tar::Entries<'a, R>);

impl<'a, R: Read> Files<'a, R> {
    /// Reads the next file into memory.
    pub fn text(&mut self, name: &str) -> Result<Vec<u8>, ArchiveError> {
        let (mut file, mut text) = (self.open(name)?, Vec::new());
        if file.size() > TEXT_BYTES_MAX {
            return Err(corrupt(format!("{name} exceeds {TEXT_BYTES_MAX} bytes")));
        }
        file.read_to_end(&mut text).map_err(corrupt)?;
        Ok(text)
    }

    /// Opens the next file, whose size the description gives as `bytes`.
    pub fn sized(&mut self, name: &str, bytes: u64) -> Result<tar::Entry<'a, R>, ArchiveError> {
        let file = Some(self.open(name)?).filter(|file| file.size() == bytes);
        file.ok_or_else(|| corrupt(format!("the size of {name} differs from that in the description")))
    }

    fn open(&mut self, name: &str) -> Result<tar::Entry<'a, R>, ArchiveError> {
        let entry = self.0.next().transpose().map_err(corrupt)?;
        let file = entry.filter(|entry| entry.header().entry_type().is_file());
        let file = file.filter(|file| file.path().is_ok_and(|path| path == Path::new(name)));
        file.ok_or_else(|| corrupt(format!("{name} is missing or out of order")))
    }
}

/// The content of a compressed file, as `zcat` prints it. Reading it to its end verifies all gzip checksums.
pub(crate) fn unzipped<R: Read>(from: R) -> Unzipped<R> {
    Unzipped(Some(GzDecoder::new(BufReader::with_capacity(BUFFER_BYTES, from))))
}

/// Reads all members of a gzip file. flate2's `MultiGzDecoder` would reject the zeros with which tapes and `dd` pad a
/// file, and would not name the cause.
pub(crate) struct Unzipped<R>(Option<GzDecoder<BufReader<R>>>);

impl<R: Read> Read for Unzipped<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let Some(member) = &mut self.0 {
            let length = member.read(buffer)?;
            if length > 0 || buffer.is_empty() {
                return Ok(length);
            }
            self.0 = match skip_zeros(member.get_mut())? {
                None => None,
                Some(byte) if byte == GZIP[0] => self.0.take().map(|member| GzDecoder::new(member.into_inner())),
                Some(_) => return Err(io::Error::new(io::ErrorKind::InvalidData, "other data follows the gzip data")),
            };
        }
        Ok(0)
    }
}

/// Skips padding. Returns the byte that follows it, without consuming that.
pub(crate) fn skip_zeros(from: &mut impl BufRead) -> io::Result<Option<u8>> {
    loop {
        let bytes = from.fill_buf()?;
        let zeros = bytes.iter().take_while(|byte| **byte == 0).count();
        let next = bytes.get(zeros).copied();
        from.consume(zeros);
        if next.is_some() || zeros == 0 {
            return Ok(next);
        }
    }
}

/// Lets `read` take the files of an archive, and checks that nothing follows them.
pub(crate) fn read_all<R: Read, T, E: From<ArchiveError>>(
    unzipped: R,
    read: impl FnOnce(&mut Files<'_, R>) -> Result<T, E>,
) -> Result<T, E> {
    let mut tar = tar::Archive::new(unzipped);
    let mut files = Files(tar.entries().map_err(corrupt)?);
    let result = read(&mut files)?;
    if files.0.next().transpose().map_err(corrupt)?.is_some() {
        return Err(corrupt("it has an unexpected file at its end").into());
    }
    // Read up to the gzip checksum, which is at the very end.
    let mut rest = BufReader::new(tar.into_inner().take(PADDING_BYTES_MAX));
    if skip_zeros(&mut rest).map_err(corrupt)?.is_some() || rest.get_ref().limit() == 0 {
        return Err(corrupt("other data follows the archive, such as a second archive that was appended").into());
    }
    Ok(result)
}

/// Reads only the description, which is the first file.
pub(crate) fn describe<T: DeserializeOwned>(unzipped: impl Read, name: &str, known: u32) -> Result<T, ArchiveError> {
    let mut tar = tar::Archive::new(unzipped);
    let text = Files(tar.entries().map_err(corrupt)?).text(name)?;
    parse(name, &text, known)
}

/// Parses the description in the file `name`, if it has the format `known`.
pub(crate) fn parse<T: DeserializeOwned>(name: &str, text: &[u8], known: u32) -> Result<T, ArchiveError> {
    /// The one field that all formats have.
    #[derive(Deserialize)]
    struct Version {
        format: u64,
    }
    let malformed = |e: serde_json::Error| corrupt(format!("{name}: {e}"));
    let Version { format } = serde_json::from_slice(text).map_err(malformed)?;
    if format != u64::from(known) {
        return Err(ArchiveError::Format { found: format, known });
    }
    serde_json::from_slice(text).map_err(malformed)
}

/// Copies a file. A read error means that the archive is corrupt; a write error comes from the disk.
pub(crate) fn copy(from: &mut dyn Read, to: &mut dyn Write) -> Result<(), ArchiveError> {
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        match from.read(&mut buffer).map_err(corrupt)? {
            0 => return Ok(()),
            read => to.write_all(&buffer[..read]).map_err(ArchiveError::Write)?,
        }
    }
}

pub(crate) fn corrupt(reason: impl ToString) -> ArchiveError {
    ArchiveError::Corrupt { reason: reason.to_string() }
}
