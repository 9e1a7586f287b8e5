//! The backup format: a `tar.gz` archive with the description, the SQLite file, and the SHA-256 checksums of both.
//!
//! `tar xzf` and `sha256sum -c SHA256SUMS` can read it. Everything is streamed, so memory use is constant.

use std::fs::File;
use std::io::{self, BufReader, Read, Write};
use std::path::Path;

use flate2::Compression;
use flate2::bufread::GzDecoder;
use flate2::write::GzEncoder;
use microcluster_client::BackupDescription;
use serde::Deserialize;
use sha2::{Digest, Sha256};

/// The version of the format. Other versions are rejected.
pub(super) const FORMAT: u32 = 1;
const DESCRIPTION: &str = "backup.json";
const STATE: &str = "state.db";
const SUMS: &str = "SHA256SUMS";
/// The largest description that is read: some ten thousand members fit.
const DESCRIPTION_BYTES_MAX: u64 = 4 << 20;
/// The largest list of checksums that is read.
const SUMS_BYTES_MAX: u64 = 4 << 10;
/// The size limit of what follows the last file: tar pads its archives.
const PADDING_BYTES_MAX: u64 = 1 << 20;
const BUFFER_BYTES: usize = 256 << 10;

/// Why a backup cannot be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ArchiveError {
    #[error("it is corrupt or truncated: {reason}")]
    Damaged { reason: String },
    #[error("it has format {found}, but this version reads {FORMAT}; use the version that wrote it, or a later one")]
    Format { found: u64 },
    #[error("cannot write its database")]
    Write(#[source] io::Error),
}

/// Writes a backup of the SQLite file `state`, whose size is in the description.
pub(super) fn write<W: Write>(to: W, description: &BackupDescription, state: &Path) -> io::Result<W> {
    let mut tar = tar::Builder::new(GzEncoder::new(to, Compression::fast()));
    let time = description.made_at.unix_seconds().try_into().unwrap_or(0);
    let mut put = |name: &str, bytes: u64, content: &mut dyn Read| {
        let mut content = Hashing { inner: content, hash: Sha256::new() };
        let mut header = tar::Header::new_gnu();
        header.set_size(bytes);
        header.set_mode(0o600);
        header.set_mtime(time);
        tar.append_data(&mut header, name, &mut content)?;
        io::Result::Ok(format!("{}  {name}\n", hex(content.hash)))
    };
    let text = serde_json::to_vec_pretty(description)?;
    let mut sums = put(DESCRIPTION, text.len() as u64, &mut text.as_slice())?;
    let mut state = BufReader::with_capacity(BUFFER_BYTES, File::open(state)?);
    sums.push_str(&put(STATE, description.database_bytes, &mut state)?);
    put(SUMS, sums.len() as u64, &mut sums.as_bytes())?;
    tar.into_inner()?.finish()
}

/// The content of a compressed file.
pub(super) fn unzipped<R: Read>(from: R) -> GzDecoder<BufReader<R>> {
    GzDecoder::new(BufReader::with_capacity(BUFFER_BYTES, from))
}

/// Reads a backup to its end, and writes its database to `state`. `may_write` sees the description before that.
pub(super) fn read<E: From<ArchiveError>>(
    unzipped: impl Read,
    state: &mut dyn Write,
    may_write: impl FnOnce(&BackupDescription) -> Result<(), E>,
) -> Result<BackupDescription, E> {
    let mut tar = tar::Archive::new(unzipped);
    let mut entries = tar.entries().map_err(damaged)?;
    let mut next = |name: &str| -> Result<tar::Entry<'_, _>, ArchiveError> {
        let missing = || ArchiveError::Damaged { reason: format!("{name} is missing or out of order") };
        let entry = entries.next().ok_or_else(missing)?.map_err(damaged)?;
        let is_file = entry.header().entry_type().is_file();
        let is_expected = is_file && entry.path().is_ok_and(|path| path == Path::new(name));
        is_expected.then_some(entry).ok_or_else(missing)
    };
    let mut text = Vec::new();
    next(DESCRIPTION)?.take(DESCRIPTION_BYTES_MAX).read_to_end(&mut text).map_err(damaged)?;
    let description = parse(&text)?;
    may_write(&description)?;
    let mut entry = next(STATE)?;
    if entry.size() != description.database_bytes {
        return Err(ArchiveError::Damaged {
            reason: format!("the size of {STATE} differs from that in {DESCRIPTION}"),
        }
        .into());
    }
    let copied = copy(&mut entry, state)?;
    drop(entry);
    let mut sums = String::new();
    next(SUMS)?.take(SUMS_BYTES_MAX).read_to_string(&mut sums).map_err(damaged)?;
    let expected = format!("{}  {DESCRIPTION}\n{copied}  {STATE}\n", hex(Sha256::new_with_prefix(&text)));
    if sums != expected {
        return Err(ArchiveError::Damaged { reason: format!("a file does not match its checksum in {SUMS}") }.into());
    }
    if entries.next().is_some() {
        return Err(ArchiveError::Damaged { reason: format!("an unexpected file follows {SUMS}") }.into());
    }
    // Read up to the gzip checksum, which is at the very end.
    let mut rest = tar.into_inner().take(PADDING_BYTES_MAX);
    io::copy(&mut rest, &mut io::sink()).map_err(damaged)?;
    if rest.limit() == 0 {
        return Err(ArchiveError::Damaged { reason: "unexpected data follows the archive".to_owned() }.into());
    }
    Ok(description)
}

fn parse(text: &[u8]) -> Result<BackupDescription, ArchiveError> {
    let malformed = |e: serde_json::Error| ArchiveError::Damaged { reason: format!("{DESCRIPTION}: {e}") };
    /// The one field that all formats have.
    #[derive(Deserialize)]
    struct Version {
        format: u64,
    }
    let Version { format } = serde_json::from_slice(text).map_err(malformed)?;
    if format != u64::from(FORMAT) {
        return Err(ArchiveError::Format { found: format });
    }
    serde_json::from_slice(text).map_err(malformed)
}

/// Copies the database and returns its checksum. A read error means that the backup is corrupt; a write error comes
/// from the disk.
fn copy(from: &mut dyn Read, to: &mut dyn Write) -> Result<String, ArchiveError> {
    let mut hash = Sha256::new();
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        match from.read(&mut buffer).map_err(damaged)? {
            0 => return Ok(hex(hash)),
            read => {
                hash.update(&buffer[..read]);
                to.write_all(&buffer[..read]).map_err(ArchiveError::Write)?;
            }
        }
    }
}

fn hex(hash: Sha256) -> String {
    hash.finalize().iter().map(|byte| format!("{byte:02x}")).collect()
}

pub(super) fn damaged(error: io::Error) -> ArchiveError {
    ArchiveError::Damaged { reason: error.to_string() }
}

/// Computes the checksum of what is read through it.
struct Hashing<'a> {
    inner: &'a mut dyn Read,
    hash: Sha256,
}

impl Read for Hashing<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.inner.read(buffer)?;
        self.hash.update(&buffer[..read]);
        Ok(read)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use microcluster_client::{Fingerprint, Timestamp};
    use proptest::prelude::*;

    use super::*;
    use crate::fuzz::{almost, cases};

    fn description(bytes: usize) -> BackupDescription {
        let at = Timestamp::from_unix_seconds(1_800_000_000).unwrap();
        let mut description = BackupDescription::new(FORMAT, at, "c1".parse().unwrap(), Fingerprint::of_der(b"c"));
        description.database_bytes = bytes as u64;
        description
    }

    fn written(content: &[u8]) -> Vec<u8> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), content).unwrap();
        write(Vec::new(), &description(content.len()), file.path()).unwrap()
    }

    fn read_back(archive: &[u8]) -> Result<(BackupDescription, Vec<u8>), ArchiveError> {
        let mut state = Vec::new();
        read::<ArchiveError>(unzipped(archive), &mut state, |_| Ok(())).map(|description| (description, state))
    }

    #[test]
    fn a_backup_is_read_as_it_was_written() {
        let content: Vec<u8> = (0..300_000_u32).flat_map(u32::to_le_bytes).collect();
        assert_eq!(read_back(&written(&content)).unwrap(), (description(content.len()), content));
    }

    /// An archive with these files, and the error that it gets.
    fn refused(files: &[(&str, &[u8])]) -> String {
        let mut tar = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
        for (name, content) in files {
            let mut header = tar::Header::new_gnu();
            header.set_size(content.len() as u64);
            tar.append_data(&mut header, name, *content).unwrap();
        }
        read_back(&tar.into_inner().unwrap().finish().unwrap()).unwrap_err().to_string()
    }

    #[test]
    fn other_files_formats_and_checksums_are_refused() {
        let text = serde_json::to_vec(&description(1)).unwrap();
        let state: (&str, &[u8]) = (STATE, b"x");
        assert!(refused(&[("other", b"x")]).contains("backup.json is missing"));
        assert!(refused(&[(DESCRIPTION, &text), (STATE, b"xy")]).contains("size of state.db differs"));
        assert!(refused(&[(DESCRIPTION, &text), state]).contains("SHA256SUMS is missing"));
        assert!(refused(&[(DESCRIPTION, &text), state, (SUMS, b"0  state.db\n")]).contains("does not match"));
        let mut newer = description(1);
        newer.format = 2;
        let newer = refused(&[(DESCRIPTION, &serde_json::to_vec(&newer).unwrap())]);
        assert!(newer.contains("format 2, but this version reads 1"), "{newer}");
    }

    proptest! {
        #![proptest_config(cases(128))]

        #[test]
        fn a_damaged_backup_is_refused_or_whole(change in any::<(prop::sample::Index, u8)>(), cut in any::<bool>()) {
            let content: Vec<u8> = (0..3_000_u32).flat_map(|n| n.wrapping_mul(2_654_435_761).to_le_bytes()).collect();
            let mut bytes = written(&content);
            let at = change.0.index(bytes.len());
            if cut {
                bytes.truncate(at);
            } else {
                bytes[at] ^= change.1 | 1;
            }
            // Some changes make no difference: the header of gzip has unused bytes.
            if let Ok((found, state)) = read_back(&bytes) {
                prop_assert!(found == description(content.len()) && state == content, "byte {} of {}", at, bytes.len());
            }
        }

        #[test]
        fn any_description_is_read_or_refused(
            text in almost(Just(()).prop_map(|()| serde_json::to_vec(&description(7)).unwrap())),
        ) {
            let _ = parse(&text);
        }
    }
}
