//! The backup format: a `tar.gz` archive with the description, the SQLite file, and the SHA-256 checksums of both.
//!
//! `tar xzf` and `sha256sum -c SHA256SUMS` can read it. Everything is streamed, so memory use is constant.

use std::io::{self, BufReader, Read, Write};

use data_encoding::HEXLOWER;
use flate2::Compression;
use flate2::write::GzEncoder;
use microcluster_client::BackupDescription;
use ring::digest::{Digest, SHA256, digest};

use super::hashing::{HashOn, hashed};
use crate::support::tar_gz::{self, BUFFER_BYTES};
pub(super) use crate::support::tar_gz::{ArchiveError, corrupt, unzipped};

/// The version of the format. Other versions are rejected.
pub(super) const FORMAT: u32 = tar_gz::BACKUP_FORMAT;
pub(super) const DESCRIPTION: &str = tar_gz::BACKUP_DESCRIPTION;
const STATE: &str = "state.db";
const SUMS: &str = "SHA256SUMS";

/// Writes a backup of the SQLite file `state`, whose size is in the description.
pub(super) fn write<W: Write>(to: W, description: &BackupDescription, state: impl Read, on: HashOn) -> io::Result<W> {
    let mut tar = tar::Builder::new(GzEncoder::new(to, Compression::fast()));
    let time = description.made_at.unix_seconds().try_into().unwrap_or(0);
    let mut put = |name: &str, bytes: u64, content: &mut dyn Read| {
        let mut header = tar::Header::new_gnu();
        header.set_size(bytes);
        header.set_mode(0o600);
        header.set_mtime(time);
        tar.append_data(&mut header, name, content)
    };
    let text = serde_json::to_vec_pretty(description)?;
    put(DESCRIPTION, text.len() as u64, &mut text.as_slice())?;
    let mut state = BufReader::with_capacity(BUFFER_BYTES, state);
    let (written, state_digest) = hashed(on, &mut state, |content| put(STATE, description.database_bytes, content));
    written?;
    let sums = sums(&text, state_digest);
    put(SUMS, sums.len() as u64, &mut sums.as_bytes())?;
    tar.into_inner()?.finish()
}

/// Reads a backup to its end, and writes its database to `state`. `may_write` sees the description before that.
pub(super) fn read<E: From<ArchiveError>>(
    unzipped: impl Read,
    state: &mut dyn Write,
    may_write: impl FnOnce(&BackupDescription) -> Result<(), E>,
) -> Result<BackupDescription, E> {
    tar_gz::read_all(unzipped, |files| {
        let text = files.text(DESCRIPTION)?;
        let description: BackupDescription = tar_gz::parse(DESCRIPTION, &text, FORMAT)?;
        may_write(&description)?;
        let mut file = files.sized(STATE, description.database_bytes)?;
        let (copied, state_digest) = hashed(HashOn::Helper, &mut file, |content| tar_gz::copy(content, state));
        copied?;
        if files.text(SUMS)? != sums(&text, state_digest).as_bytes() {
            return Err(corrupt(format!("a file does not match its checksum in {SUMS}")).into());
        }
        Ok(description)
    })
}

/// The content of `SHA256SUMS`.
fn sums(description: &[u8], state_digest: Digest) -> String {
    format!("{}  {DESCRIPTION}\n{}  {STATE}\n", hex(digest(&SHA256, description)), hex(state_digest))
}

fn hex(hash: Digest) -> String {
    HEXLOWER.encode(hash.as_ref())
}

#[cfg(test)]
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
        write(Vec::new(), &description(content.len()), content, HashOn::Helper).unwrap()
    }

    fn read_back(archive: &[u8]) -> Result<(BackupDescription, Vec<u8>), ArchiveError> {
        let mut state = Vec::new();
        read::<ArchiveError>(unzipped(archive), &mut state, |_| Ok(())).map(|description| (description, state))
    }

    #[test]
    fn a_backup_is_read_as_it_was_written() {
        let content: Vec<u8> = (0..300_000_u32).flat_map(u32::to_le_bytes).collect();
        let on_one_thread = write(Vec::new(), &description(content.len()), &content[..], HashOn::Caller).unwrap();
        assert!(on_one_thread == written(&content), "the threads must not change the file");
        assert_eq!(read_back(&written(&content)).unwrap(), (description(content.len()), content));
    }

    #[test]
    fn only_padding_may_follow_a_backup() {
        let backup = written(b"x");
        assert_eq!(read_back(&[&backup[..], &[0; 512]].concat()).unwrap().1, b"x");
        for (rest, cause) in [(&written(b"y")[..], "a second archive"), (b"wrote the backup", "follows the gzip data")]
        {
            let error = read_back(&[&backup[..], rest].concat()).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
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
    fn other_files_formats_and_checksums_are_rejected() {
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
        fn a_corrupt_backup_is_rejected_or_whole(change in any::<(prop::sample::Index, u8)>(), cut in any::<bool>()) {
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
        fn any_description_is_read_or_rejected(
            text in almost(Just(()).prop_map(|()| serde_json::to_vec(&description(7)).unwrap())),
        ) {
            let _ = tar_gz::parse::<BackupDescription>(DESCRIPTION, &text, FORMAT);
        }
    }
}
