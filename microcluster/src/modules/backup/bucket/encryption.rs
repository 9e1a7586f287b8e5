//! Encrypts an object in chunks, so that its size does not matter.
//!
//! ```text
//! MAGIC | key ID, 8 bytes | salt, 32 bytes | name length, 2 bytes | name | chunks of up to 64 KiB with a 16-byte tag
//! ```
//!
//! HKDF-SHA256 derives the key of an object from the operator's key, the salt and the name, so an object cannot pass
//! for another one. The cipher is AES-256-GCM. The nonce holds the number of the chunk and a flag for the last one, so
//! chunks cannot be reordered or cut off: this is STREAM, from Hoang, Reyhanitabar, Rogaway and Vizár, *Online
//! Authenticated-Encryption and its Nonce-Reuse Misuse-Resistance*.
//!
//! The objects of version 0.1.2 have no name, and another key ID.

use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::{fmt, mem};

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce};
use ring::hkdf::{HKDF_SHA256, Prk, Salt};
use ring::hmac;
use zeroize::Zeroizing;

use crate::error::printable_path;

const MAGIC: &[u8] = b"microcluster encrypted 1\n";
const ID_BYTES: usize = 8;
/// This many bytes at the start of an object tell its [`Encryption`].
pub(super) const ID_END: usize = MAGIC.len() + ID_BYTES;
const SALT_BYTES: usize = 32;
/// S3 limits a name to 1,024 bytes.
pub(super) const HEADER_BYTES_MAX: u64 = (ID_END + SALT_BYTES + 2 + 1024) as u64;
const CHUNK_BYTES: usize = 64 << 10;
const TAG_BYTES: usize = 16;
const KEY_BYTES_MIN: usize = 32;
const FILE_BYTES_MAX: usize = 16 << 10;

/// The operator's key.
#[derive(Clone)]
pub(super) struct OperatorKey {
    secret: Prk,
    /// Identifies the key, and marks objects in [`Format::Unnamed`].
    id: [u8; ID_BYTES],
    /// Marks objects in [`Format::Named`].
    named_id: [u8; ID_BYTES],
    /// The keys that the file is if it is UTF-16. They only decrypt: the stored format treats such a file as binary.
    as_utf16: Vec<OperatorKey>,
    has_nul: bool,
}

/// The format of an encrypted object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Format {
    /// The format of version 0.1.2, which is only read.
    Unnamed,
    /// Authenticates the name of the object.
    Named,
}

/// How an object is encrypted, relative to a given key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::modules::backup) enum Encryption {
    Plain,
    ThisKey,
    /// Also if no key is given.
    OtherKey,
}

/// Why an object cannot be decrypted.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(in crate::modules::backup) enum Unreadable {
    #[error("it is corrupt or truncated")]
    Corrupt,
    /// It needs another key or name, or no key.
    #[error("{0}")]
    Mismatch(String),
}

impl OperatorKey {
    /// Reads a key. Whitespace in a text file is ignored, so that an editor cannot change the key.
    pub fn read(path: &Path) -> Result<OperatorKey, String> {
        let mut bytes = Zeroizing::new(Vec::with_capacity(FILE_BYTES_MAX + 1));
        let read = File::open(path).and_then(|file| file.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes));
        let length =
            read.map_err(|source| format!("cannot read the backup key from {}: {source}", printable_path(path)))?;
        let (has_nul, as_utf16) = (bytes.contains(&0), OperatorKey::from_utf16(&bytes));
        if let Ok(text) = std::str::from_utf8(&bytes) {
            bytes = without_whitespace(text);
        }
        if bytes.len() < KEY_BYTES_MIN || length > FILE_BYTES_MAX {
            return Err(format!(
                "{} is not a backup key, which has {KEY_BYTES_MIN} to {FILE_BYTES_MAX} random characters; `openssl \
                 rand -hex 32` generates one",
                path.display()
            ));
        }
        Ok(OperatorKey { as_utf16, has_nul, ..OperatorKey::derive(&bytes) })
    }

    /// The keys that these bytes are as UTF-16 text, in both byte orders. The key ID of an object selects among them.
    fn from_utf16(bytes: &[u8]) -> Vec<OperatorKey> {
        let (pairs, []) = bytes.as_chunks::<2>() else { return Vec::new() };
        let decode = |unit: fn([u8; 2]) -> u16| {
            let units = Zeroizing::new(pairs.iter().copied().map(unit).collect::<Vec<u16>>());
            let text = Zeroizing::new(String::from_utf16(&units).ok()?);
            let secret = without_whitespace(&text);
            (secret.len() >= KEY_BYTES_MIN).then(|| OperatorKey::derive(&secret))
        };
        decode(u16::from_le_bytes).into_iter().chain(decode(u16::from_be_bytes)).collect()
    }

    /// What to add to an error that says that an object has another key.
    pub fn mismatch_hint(&self) -> &'static str {
        if self.has_nul { " (this key file contains NUL bytes; if it is UTF-16, save it as UTF-8)" } else { "" }
    }

    fn derive(bytes: &[u8]) -> OperatorKey {
        let id = |label: &[u8]| {
            let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, bytes), label);
            std::array::from_fn(|index| tag.as_ref()[index])
        };
        let secret = Salt::new(HKDF_SHA256, MAGIC).extract(bytes);
        OperatorKey { secret, id: id(b"id"), named_id: id(b"named id"), as_utf16: Vec::new(), has_nul: false }
    }

    pub fn id(&self) -> &[u8] {
        &self.id
    }

    /// The format of an object with this key ID; `None` for another key.
    fn format(&self, id: &[u8]) -> Option<Format> {
        [(self.id, Format::Unnamed), (self.named_id, Format::Named)].iter().find(|(own, _)| own == id).map(|own| own.1)
    }

    /// `context` is the header after the key ID.
    fn cipher(&self, context: &[u8]) -> Cipher {
        // HKDF fails only for more than 8,160 bytes of output, and the key of the cipher has 32.
        #[allow(clippy::expect_used)]
        let key = self.secret.expand(&[context], &AES_256_GCM).expect("HKDF gives 32 bytes").into();
        Cipher { key: LessSafeKey::new(key), chunks: 0 }
    }
}

impl Encryption {
    pub(super) fn of(start: &[u8], key: Option<&OperatorKey>) -> Encryption {
        if !start.starts_with(MAGIC) {
            return Encryption::Plain;
        }
        let format = key.zip(start.get(MAGIC.len()..ID_END)).and_then(|(key, id)| key.format(id));
        if format.is_some() { Encryption::ThisKey } else { Encryption::OtherKey }
    }
}

/// The secret in the text of a key file.
fn without_whitespace(text: &str) -> Zeroizing<Vec<u8>> {
    Zeroizing::new(text.trim_start_matches('\u{feff}').bytes().filter(|byte| !byte.is_ascii_whitespace()).collect())
}

/// The authenticated part of a name. It omits the prefix, so that backups can be copied to another one, and the
/// directory of a full backup, which an address can include.
fn authenticated(name: &str) -> &str {
    if name.ends_with(super::object_names::ARCHIVE) { name.rsplit('/').next().unwrap_or(name) } else { name }
}

impl fmt::Debug for OperatorKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key")
    }
}

/// The key of one object, and the number of its next chunk.
struct Cipher {
    key: LessSafeKey,
    chunks: u64,
}

impl Cipher {
    fn seal(&mut self, chunk: &[u8], is_last: bool, to: &mut Vec<u8>) {
        let (start, nonce) = (to.len(), self.next_nonce(is_last));
        to.extend_from_slice(chunk);
        // The cipher fails only for a chunk of more than 60 GiB.
        #[allow(clippy::expect_used)]
        let tag = self.key.seal_in_place_separate_tag(nonce, Aad::empty(), &mut to[start..]).expect("a small chunk");
        to.extend_from_slice(tag.as_ref());
    }

    fn open<'a>(&mut self, chunk: &'a mut [u8], is_last: bool) -> Result<&'a [u8], Unreadable> {
        let nonce = self.next_nonce(is_last);
        Ok(self.key.open_in_place(nonce, Aad::empty(), chunk).map_err(|_| Unreadable::Corrupt)?)
    }

    fn next_nonce(&mut self, is_last: bool) -> Nonce {
        let mut nonce = [0; NONCE_LEN];
        nonce[..8].copy_from_slice(&self.chunks.to_be_bytes());
        nonce[NONCE_LEN - 1] = is_last.into();
        self.chunks += 1;
        Nonce::assume_unique_for_key(nonce)
    }
}

/// Encrypts one object. Without a key it passes the bytes through.
pub(super) struct Encrypter {
    cipher: Option<Cipher>,
    pending: Vec<u8>,
}

impl Encrypter {
    pub fn start(key: Option<&OperatorKey>, name: &str, to: &mut Vec<u8>) -> Encrypter {
        let cipher = key.map(|key| {
            let (mut context, name) = (rand::random::<[u8; SALT_BYTES]>().to_vec(), authenticated(name));
            // S3 limits a name to 1,024 bytes.
            context.extend(u16::try_from(name.len()).unwrap_or(u16::MAX).to_be_bytes());
            context.extend(name.as_bytes());
            to.extend_from_slice(&[MAGIC, &key.named_id, &context].concat());
            key.cipher(&context)
        });
        Encrypter { cipher, pending: Vec::new() }
    }

    pub fn push(&mut self, bytes: &[u8], to: &mut Vec<u8>) {
        let Some(cipher) = &mut self.cipher else { return to.extend_from_slice(bytes) };
        self.pending.extend_from_slice(bytes);
        let whole = before_last(self.pending.len(), CHUNK_BYTES);
        self.pending[..whole].chunks(CHUNK_BYTES).for_each(|chunk| cipher.seal(chunk, false, to));
        self.pending.drain(..whole);
    }

    pub fn finish(self, to: &mut Vec<u8>) {
        if let Some(mut cipher) = self.cipher {
            cipher.seal(&self.pending, true, to);
        }
    }
}

/// Decrypts one object. Without a key it passes a plaintext object through.
pub(super) struct Decrypter {
    cipher: Option<Cipher>,
    pending: Vec<u8>,
}

impl Decrypter {
    /// Reads the header at the start of the object `name`, and returns the bytes after it.
    pub fn start<'a>(
        key: Option<&OperatorKey>,
        name: &str,
        start: &'a [u8],
    ) -> Result<(Decrypter, &'a [u8]), Unreadable> {
        // After a crash, a file system can leave zeros in place of the content.
        if MAGIC.starts_with(start) || start.iter().all(|byte| *byte == 0) {
            return Err(Unreadable::Corrupt);
        }
        let mismatch = |reason: &str| Unreadable::Mismatch(reason.to_owned());
        let (key, header) = match (key, start.strip_prefix(MAGIC)) {
            (None, None) => return Ok((Decrypter { cipher: None, pending: Vec::new() }, start)),
            (None, Some(_)) => return Err(mismatch("it is encrypted; pass its key file in --backup-key")),
            // Otherwise anyone who can write to the bucket could have a database restored.
            (Some(_), None) => {
                return Err(mismatch("it is not encrypted; if the cluster had no key at that time, omit --backup-key"));
            }
            (Some(key), Some(header)) => (key, header),
        };
        let split = |bytes: &'a [u8], at| bytes.split_at_checked(at).ok_or(Unreadable::Corrupt);
        let (id, header) = split(header, ID_BYTES)?;
        let key = key.as_utf16.iter().find(|key| key.format(id).is_some()).unwrap_or(key);
        let mut context_bytes = SALT_BYTES;
        let other_key = || {
            mismatch(&format!(
                "it is encrypted with another key; pass the key file that the cluster had at that time in \
                 --backup-key{}",
                key.mismatch_hint()
            ))
        };
        if key.format(id).ok_or_else(other_key)? == Format::Named {
            let (length, rest) = split(split(header, SALT_BYTES)?.1, 2)?;
            let (stored, _) = split(rest, usize::from(u16::from_be_bytes([length[0], length[1]])))?;
            if stored != authenticated(name).as_bytes() {
                return Err(mismatch(&format!(
                    "it was stored as {:?}, and has been renamed or replaced; only that name is valid for it",
                    String::from_utf8_lossy(stored).chars().take(200).collect::<String>()
                )));
            }
            context_bytes += length.len() + stored.len();
        }
        let (context, rest) = split(header, context_bytes)?;
        Ok((Decrypter { cipher: Some(key.cipher(context)), pending: Vec::new() }, rest))
    }

    /// Skips all chunks but the last of the `bytes` after the header. Also returns how many bytes that are.
    pub fn at_last_chunk(mut self, bytes: u64) -> (Decrypter, u64) {
        let chunk_bytes = (CHUNK_BYTES + TAG_BYTES) as u64;
        let skipped = bytes.saturating_sub(1) / chunk_bytes;
        if let Some(cipher) = &mut self.cipher {
            cipher.chunks = skipped;
        }
        (self, skipped * chunk_bytes)
    }

    /// Returns the plaintext that these bytes complete. `is_end` says that they are the last of the object.
    pub fn push(&mut self, bytes: &[u8], is_end: bool) -> Result<Vec<u8>, Unreadable> {
        self.pending.extend_from_slice(bytes);
        let Some(cipher) = &mut self.cipher else { return Ok(mem::take(&mut self.pending)) };
        let whole = before_last(self.pending.len(), CHUNK_BYTES + TAG_BYTES);
        let mut plain = Vec::with_capacity(self.pending.len());
        for chunk in self.pending[..whole].chunks_mut(CHUNK_BYTES + TAG_BYTES) {
            plain.extend_from_slice(cipher.open(chunk, false)?);
        }
        self.pending.drain(..whole);
        if is_end {
            plain.extend_from_slice(cipher.open(&mut self.pending, true)?);
        }
        Ok(plain)
    }
}

/// How many of `length` bytes are in chunks that another byte follows.
fn before_last(length: usize, chunk_bytes: usize) -> usize {
    length.saturating_sub(1) / chunk_bytes * chunk_bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "0123456789abcdef0123456789abcdef";
    const NAME: &str = "log/run/1.gz";
    const HEADER_BYTES: usize = ID_END + SALT_BYTES + 2 + NAME.len();

    fn key(content: impl AsRef<[u8]>) -> Result<OperatorKey, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), content).unwrap();
        OperatorKey::read(file.path())
    }

    fn encrypted(key: Option<&OperatorKey>, plain: &[u8]) -> Vec<u8> {
        let mut object = Vec::new();
        let mut encrypter = Encrypter::start(key, NAME, &mut object);
        plain.chunks(50_000).for_each(|chunk| encrypter.push(chunk, &mut object));
        encrypter.finish(&mut object);
        object
    }

    fn decrypted(key: Option<&OperatorKey>, object: &[u8]) -> Result<Vec<u8>, String> {
        let decrypt = || {
            let (mut decrypter, rest) = Decrypter::start(key, NAME, object)?;
            let (first, second) = rest.split_at(rest.len() / 3);
            Ok([decrypter.push(first, false)?, decrypter.push(second, true)?].concat())
        };
        decrypt().map_err(|error: Unreadable| error.to_string())
    }

    #[test]
    fn the_last_chunk_shows_whether_an_object_is_complete() {
        let key = key(TEXT).unwrap();
        let is_complete = |object: &[u8]| {
            let (decrypter, rest) = Decrypter::start(Some(&key), NAME, object).unwrap();
            let (mut decrypter, skipped) = decrypter.at_last_chunk(rest.len() as u64);
            decrypter.push(&rest[skipped as usize..], true).is_ok()
        };
        for length in [0, 1, CHUNK_BYTES, CHUNK_BYTES + 1, 3 * CHUNK_BYTES] {
            let object = encrypted(Some(&key), &vec![7; length]);
            assert!(is_complete(&object), "{length}");
            let mut cuts = (HEADER_BYTES..object.len()).step_by(CHUNK_BYTES + TAG_BYTES).chain([object.len() - 1]);
            assert!(!cuts.any(|cut| is_complete(&object[..cut])), "{length}");
        }
    }

    #[test]
    fn an_object_is_read_completely_or_rejected() {
        let key = key(TEXT).unwrap();
        for length in [0, 1, CHUNK_BYTES, CHUNK_BYTES + 1, 3 * CHUNK_BYTES] {
            let plain = vec![7; length];
            assert_eq!(decrypted(Some(&key), &encrypted(Some(&key), &plain)).unwrap(), plain);
        }
        let (object, chunk) = (encrypted(Some(&key), &vec![7; 3 * CHUNK_BYTES]), CHUNK_BYTES + TAG_BYTES);
        let (mut changed, mut moved) = (object.clone(), object.clone());
        changed[HEADER_BYTES + chunk] ^= 1;
        moved[HEADER_BYTES..HEADER_BYTES + 2 * chunk].rotate_left(chunk);
        let cut = [0, 5, HEADER_BYTES - 1, HEADER_BYTES, HEADER_BYTES + chunk].map(|length| object[..length].to_vec());
        for corrupt in cut.into_iter().chain([changed, moved, vec![0; 4096]]) {
            assert_eq!(decrypted(Some(&key), &corrupt), Err(Unreadable::Corrupt.to_string()));
        }
    }

    #[test]
    fn an_object_is_valid_only_under_its_own_name() {
        let (key, other) = (key(TEXT).unwrap(), "log/run/2.gz");
        let mut object = encrypted(Some(&key), b"rows");
        let renamed = Decrypter::start(Some(&key), other, &object).map(drop).map_err(|error| error.to_string());
        assert_eq!(
            renamed,
            Err(format!("it was stored as {NAME:?}, and has been renamed or replaced; only that name is valid for it"))
        );
        object[HEADER_BYTES - NAME.len()..HEADER_BYTES].copy_from_slice(other.as_bytes());
        let (mut decrypter, rest) = Decrypter::start(Some(&key), other, &object).unwrap();
        assert_eq!(decrypter.push(rest, true), Err(Unreadable::Corrupt), "the header is authenticated");
    }

    #[test]
    fn whitespace_does_not_change_a_key() {
        let object = encrypted(Some(&key(TEXT).unwrap()), b"rows");
        assert_eq!(decrypted(Some(&key(format!("\u{feff}{TEXT}\r\n")).unwrap()), &object).unwrap(), b"rows");
        let other_key = decrypted(Some(&key(format!("{TEXT}0")).unwrap()), &object).unwrap_err();
        assert!(other_key.ends_with("the key file that the cluster had at that time in --backup-key"), "{other_key}");
        assert_eq!(decrypted(None, &object), Err("it is encrypted; pass its key file in --backup-key".to_owned()));
        assert_eq!(
            decrypted(Some(&key(TEXT).unwrap()), &encrypted(None, b"rows")),
            Err("it is not encrypted; if the cluster had no key at that time, omit --backup-key".to_owned())
        );
        assert!(key("password\n").is_err_and(|error| error.contains("is not a backup key")));
    }

    #[test]
    fn a_utf16_key_decrypts_or_its_error_names_the_encoding() {
        let (object, other) = (encrypted(Some(&key(TEXT).unwrap()), b"rows"), key(TEXT.replace('0', "x")).unwrap());
        for (mark, unit) in [("\u{feff}", u16::to_le_bytes as fn(u16) -> [u8; 2]), ("", u16::to_be_bytes)] {
            let saved: Vec<u8> = format!("{mark}{TEXT}\r\n").encode_utf16().flat_map(unit).collect();
            let utf16 = key(&saved).unwrap();
            assert_eq!(decrypted(Some(&utf16), &object).unwrap(), b"rows");
            // The secret with which such a file encrypts is part of the stored format.
            let secret: Vec<u8> =
                saved.into_iter().filter(|it| !mark.is_empty() || !it.is_ascii_whitespace()).collect();
            assert_eq!(utf16.id(), OperatorKey::derive(&secret).id());
            assert_eq!(decrypted(Some(&utf16), &encrypted(Some(&utf16), b"rows")).unwrap(), b"rows");
            let error = decrypted(Some(&utf16), &encrypted(Some(&other), b"rows")).unwrap_err().to_string();
            assert!(error.contains("another key") && error.contains("UTF-16"), "{error}");
        }
    }
}
