//! Encrypts an object in chunks, so that its size does not matter.
//!
//! ```text
//! MAGIC | id of the key, 8 bytes | salt, 32 bytes | chunks, each with up to 64 KiB and a tag of 16 bytes
//! ```
//!
//! HKDF-SHA256 makes the key of an object from the operator's key and the salt. The cipher is AES-256-GCM. The nonce
//! has the number of the chunk and a mark for the last one, so chunks cannot be moved or cut off: this is STREAM, from
//! Hoang, Reyhanitabar, Rogaway and Vizár, *Online Authenticated-Encryption and its Nonce-Reuse Misuse-Resistance*.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::{fmt, mem};

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce};
use ring::hkdf::{HKDF_SHA256, Prk, Salt};
use ring::hmac;
use zeroize::Zeroizing;

const MAGIC: &[u8] = b"microcluster encrypted 1\n";
const ID_BYTES: usize = 8;
const SALT_BYTES: usize = 32;
pub(super) const HEADER_BYTES: usize = MAGIC.len() + ID_BYTES + SALT_BYTES;
const CHUNK_BYTES: usize = 64 << 10;
const TAG_BYTES: usize = 16;
const KEY_BYTES_MIN: usize = 32;
const FILE_BYTES_MAX: usize = 16 << 10;

/// The key of the operator.
#[derive(Clone)]
pub(super) struct Key {
    secret: Prk,
    id: [u8; ID_BYTES],
}

/// Why a file is no key.
#[derive(Debug, thiserror::Error)]
pub(in crate::backup) enum KeyError {
    #[error("cannot read the key for backups in {}", .path.display())]
    File { path: PathBuf, source: io::Error },
    #[error(
        "{} is no key for backups, which has {KEY_BYTES_MIN} to {FILE_BYTES_MAX} random characters; \
         `openssl rand -hex 32` makes one",
        .path.display()
    )]
    Length { path: PathBuf },
}

/// Why an object cannot be read with the key that was given, or without a key.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub(in crate::backup) enum DecryptError {
    #[error("it is encrypted; name the file with its key in --backup-key")]
    NeedsKey,
    #[error("it is encrypted with another key; name the file that the cluster had then in --backup-key")]
    OtherKey,
    #[error("it is not encrypted; if the cluster had no key then, leave out --backup-key")]
    Plain,
    #[error("it is damaged or not complete")]
    Damaged,
}

impl Key {
    /// Reads a key. White space in a text does not count, so that editors and other systems do not change the key.
    pub fn read(path: &Path) -> Result<Key, KeyError> {
        let mut bytes = Zeroizing::new(Vec::with_capacity(FILE_BYTES_MAX + 1));
        let read = File::open(path).and_then(|file| file.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes));
        let length = read.map_err(|source| KeyError::File { path: path.to_owned(), source })?;
        if let Ok(text) = std::str::from_utf8(&bytes) {
            let text = text.trim_start_matches('\u{feff}');
            bytes = Zeroizing::new(text.bytes().filter(|byte| !byte.is_ascii_whitespace()).collect());
        }
        if bytes.len() < KEY_BYTES_MIN || length > FILE_BYTES_MAX {
            return Err(KeyError::Length { path: path.to_owned() });
        }
        let mut id = [0; ID_BYTES];
        id.copy_from_slice(&hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &bytes), b"id").as_ref()[..ID_BYTES]);
        Ok(Key { secret: Salt::new(HKDF_SHA256, MAGIC).extract(&bytes), id })
    }

    pub fn id(&self) -> &[u8] {
        &self.id
    }

    fn cipher(&self, salt: &[u8]) -> Cipher {
        // HKDF fails only for more than 8,160 bytes, and the key of the cipher has 32.
        #[allow(clippy::expect_used)]
        let key = self.secret.expand(&[salt], &AES_256_GCM).expect("HKDF gives 32 bytes").into();
        Cipher { key: LessSafeKey::new(key), chunks: 0 }
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key")
    }
}

/// The key of one object, and how many chunks it has had.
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

    fn open<'a>(&mut self, chunk: &'a mut [u8], is_last: bool) -> Result<&'a [u8], DecryptError> {
        let nonce = self.next_nonce(is_last);
        Ok(self.key.open_in_place(nonce, Aad::empty(), chunk).map_err(|_| DecryptError::Damaged)?)
    }

    fn next_nonce(&mut self, is_last: bool) -> Nonce {
        let mut nonce = [0; NONCE_LEN];
        nonce[..8].copy_from_slice(&self.chunks.to_be_bytes());
        nonce[NONCE_LEN - 1] = is_last.into();
        self.chunks += 1;
        Nonce::assume_unique_for_key(nonce)
    }
}

/// Encrypts one object. Without a key it passes the bytes on.
pub(super) struct Encrypter {
    cipher: Option<Cipher>,
    pending: Vec<u8>,
}

impl Encrypter {
    pub fn begin(key: Option<&Key>, to: &mut Vec<u8>) -> Encrypter {
        let cipher = key.map(|key| {
            let salt: [u8; SALT_BYTES] = rand::random();
            to.extend_from_slice(&[MAGIC, key.id(), &salt].concat());
            key.cipher(&salt)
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

/// Decrypts one object. Without a key it passes the bytes of a plain object on.
pub(super) struct Decrypter {
    cipher: Option<Cipher>,
    pending: Vec<u8>,
}

impl Decrypter {
    /// Reads the header at the start of an object, and returns the bytes after it.
    pub fn begin<'a>(key: Option<&Key>, start: &'a [u8]) -> Result<(Decrypter, &'a [u8]), DecryptError> {
        let (cipher, rest) = match (key, start.starts_with(MAGIC)) {
            (None, false) => (None, start),
            (None, true) => return Err(DecryptError::NeedsKey),
            // Otherwise any writer of the bucket could have a database restored.
            (Some(_), false) => return Err(DecryptError::Plain),
            (Some(key), true) => {
                let (header, rest) = start.split_at_checked(HEADER_BYTES).ok_or(DecryptError::Damaged)?;
                let salt = header[MAGIC.len()..].strip_prefix(key.id()).ok_or(DecryptError::OtherKey)?;
                (Some(key.cipher(salt)), rest)
            }
        };
        Ok((Decrypter { cipher, pending: Vec::new() }, rest))
    }

    /// The plain bytes that are certain after these bytes. `is_end`: the object ends with them.
    pub fn push(&mut self, bytes: &[u8], is_end: bool) -> Result<Vec<u8>, DecryptError> {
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
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    const TEXT: &str = "0123456789abcdef0123456789abcdef";

    fn key(content: &str) -> Result<Key, KeyError> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), content).unwrap();
        Key::read(file.path())
    }

    fn encrypted(key: Option<&Key>, plain: &[u8]) -> Vec<u8> {
        let mut object = Vec::new();
        let mut encrypter = Encrypter::begin(key, &mut object);
        plain.chunks(50_000).for_each(|piece| encrypter.push(piece, &mut object));
        encrypter.finish(&mut object);
        object
    }

    fn decrypted(key: Option<&Key>, object: &[u8]) -> Result<Vec<u8>, DecryptError> {
        let (mut decrypter, rest) = Decrypter::begin(key, object)?;
        let (first, second) = rest.split_at(rest.len() / 3);
        Ok([decrypter.push(first, false)?, decrypter.push(second, true)?].concat())
    }

    #[test]
    fn an_object_is_read_whole_or_refused() {
        let key = key(TEXT).unwrap();
        for length in [0, 1, CHUNK_BYTES, CHUNK_BYTES + 1, 3 * CHUNK_BYTES] {
            let plain = vec![7; length];
            assert_eq!(decrypted(Some(&key), &encrypted(Some(&key), &plain)).unwrap(), plain);
        }
        let (object, chunk) = (encrypted(Some(&key), &vec![7; 3 * CHUNK_BYTES]), CHUNK_BYTES + TAG_BYTES);
        let (mut changed, mut moved) = (object.clone(), object.clone());
        changed[HEADER_BYTES + chunk] ^= 1;
        moved[HEADER_BYTES..HEADER_BYTES + 2 * chunk].rotate_left(chunk);
        let cut = [HEADER_BYTES - 1, HEADER_BYTES, HEADER_BYTES + chunk].map(|length| object[..length].to_vec());
        for damaged in cut.into_iter().chain([changed, moved]) {
            assert_eq!(decrypted(Some(&key), &damaged), Err(DecryptError::Damaged));
        }
    }

    #[test]
    fn a_key_is_the_same_in_each_editor() {
        let object = encrypted(Some(&key(TEXT).unwrap()), b"rows");
        assert_eq!(decrypted(Some(&key(&format!("\u{feff}{TEXT}\r\n")).unwrap()), &object).unwrap(), b"rows");
        assert_eq!(decrypted(Some(&key(&format!("{TEXT}0")).unwrap()), &object), Err(DecryptError::OtherKey));
        assert_eq!(decrypted(None, &object), Err(DecryptError::NeedsKey));
        assert_eq!(decrypted(Some(&key(TEXT).unwrap()), &encrypted(None, b"rows")), Err(DecryptError::Plain));
        assert!(matches!(key("password\n"), Err(KeyError::Length { .. })));
    }
}
