//! Reads certificates and keys from PEM text, also after files were joined or a paste was indented.
//!
//! The parser of rustls skips a section whose marker does not start its line. So this module puts each marker on a line
//! of its own, and compares the number of markers with the number of certificates. No message quotes the input.
//!
//! Lines that start with `#` are comments. A truncated certificate is an error, but a member that finds one at startup
//! uses the intact certificates and fails `microctl status --check`.

use std::borrow::Cow;
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::text;

const DASHES: &str = "-----";

/// Why a PEM text cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PemError {
    /// The text has no certificate.
    #[error("expected PEM certificates, which begin with -----BEGIN CERTIFICATE-----")]
    NoCertificate,
    /// A section is truncated or corrupt.
    #[error(
        "only {readable} of {found} PEM sections can be read; copy each certificate again, from \
         -----BEGIN CERTIFICATE----- to -----END CERTIFICATE-----"
    )]
    Incomplete {
        /// The number of intact certificates.
        readable: usize,
        /// The number of certificates that the markers announce.
        found: usize,
    },
    /// Certificates in another format, with the command that converts them.
    #[error("it contains {0}")]
    CertificateFormat(&'static str),
    /// The text has no private key.
    #[error("it is not a private key in PEM that can be read without a password")]
    NoKey,
    /// What the text is instead of a usable private key, and the next step.
    #[error("{0}")]
    KeyFormat(&'static str),
}

/// Reads a PEM file like [`text::read_file`].
///
/// # Errors
/// As that function. For DER, PKCS #12 and similar formats, the message names the command that converts them.
pub fn read_file(path: impl AsRef<Path>) -> io::Result<String> {
    let (file, mut start) = (File::open(path)?, Vec::new());
    (&file).take(16).read_to_end(&mut start)?;
    text::read_to_string(start.as_slice().chain(file), text::FILE_BYTES_MAX).map_err(
        |error| match binary_format_advice(&start).filter(|_| error.kind() == ErrorKind::InvalidData) {
            Some(advice) => io::Error::new(ErrorKind::InvalidData, format!("the input is {advice}")),
            None => error,
        },
    )
}

/// All certificates of a text, and at least one. Keys, comments and lines that start with `#` are skipped.
///
/// # Errors
/// Fails unless every certificate can be read.
pub fn certificates(text: &str) -> Result<Vec<CertificateDer<'static>>, PemError> {
    let lines: Vec<&str> = lines(text).into_iter().filter(|line| !line.starts_with('#')).collect();
    let text = lines.join("\n");
    if let Some(advice) = certificate_format_advice(&text) {
        return Err(PemError::CertificateFormat(advice));
    }
    let sections: Vec<_> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    // Without the dashes, which a word processor may have replaced. A space follows in a signing request's marker.
    let count = |marker: &str| text.split(marker).skip(1).filter(|rest| !rest.starts_with(' ')).count();
    let found = sections.len().max(count("BEGIN CERTIFICATE")).max(count("END CERTIFICATE"));
    let intact: Vec<_> = sections.into_iter().flatten().collect();
    match intact.len() {
        readable if readable < found => Err(PemError::Incomplete { readable, found }),
        0 => Err(PemError::NoCertificate),
        _ => Ok(intact),
    }
}

/// Like [`certificates`], for a text that a member may already depend on. If the parser of rustls reports no error, the
/// text loads even if a section is incomplete, and its first certificate stays the one that this parser finds.
///
/// # Errors
/// As [`certificates`], if that parser fails too.
pub fn stored_certificates(text: &str) -> Result<Vec<CertificateDer<'static>>, PemError> {
    let found: Vec<_> = CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<_, _>>().unwrap_or_default();
    match certificates(text) {
        Ok(all) if all.first() == found.first() => Ok(all),
        result if found.is_empty() => result,
        _ => Ok(found),
    }
}

/// The first of [`stored_certificates`]. The rest of the text is not checked.
///
/// # Errors
/// Fails if the text has no readable certificate.
pub fn first_certificate(text: &str) -> Result<CertificateDer<'static>, PemError> {
    CertificateDer::from_pem_slice(text.as_bytes())
        .or_else(|_| certificates(text)?.into_iter().next().ok_or(PemError::NoCertificate))
}

/// The first private key of a text.
///
/// # Errors
/// Fails if there is none, or if it has a password.
pub fn private_key(text: &str) -> Result<PrivateKeyDer<'static>, PemError> {
    PrivateKeyDer::from_pem_slice(text.as_bytes())
        .or_else(|_| PrivateKeyDer::from_pem_slice(normalise(text).as_bytes()))
        .map_err(|_| key_format_advice(text).map_or(PemError::NoKey, PemError::KeyFormat))
}

/// The text in a form that other programs read too: without indentation and byte-order marks, and with each marker on a
/// line of its own. A text that already has this form does not change.
#[must_use]
pub fn normalise(text: &str) -> Cow<'_, str> {
    let lines = lines(text);
    if text.lines().filter(|line| !line.is_empty()).eq(lines.iter().copied()) {
        return Cow::Borrowed(text);
    }
    Cow::Owned(lines.join("\n") + "\n")
}

/// The lines that are not blank, trimmed, and split at the markers. Other text before a `BEGIN` marker stays on its
/// line, because the author may have put it there to disable the section.
fn lines(text: &str) -> Vec<&str> {
    let is_padding = |c: char| c.is_whitespace() || c == '\u{feff}';
    let mut lines = Vec::new();
    for line in text.split(['\n', '\r']) {
        let mut rest = line.trim_matches(is_padding);
        while !rest.is_empty() {
            let end = match rest.strip_prefix(DASHES) {
                Some(label) => label.find(DASHES).map(|length| length + 2 * DASHES.len()),
                None if rest.starts_with('#') => None,
                None => rest.find("-----END "),
            };
            let (part, after) = rest.split_at(end.unwrap_or(rest.len()));
            lines.push(part.trim_end_matches(is_padding));
            rest = after.trim_start_matches(is_padding);
        }
    }
    lines
}

#[cfg(test)]
mod tests;

// Recognises keys and certificates in unsupported formats, and says how to convert them. No message quotes the input.

const SEQUENCE: u8 = 0x30;
const INTEGER: u8 = 0x02;
const OBJECT_IDENTIFIER: u8 = 0x06;

/// Names the binary format of a file that starts with these bytes, with the command that converts it to PEM.
fn binary_format_advice(start: &[u8]) -> Option<&'static str> {
    if start.starts_with(&[0xfe, 0xed, 0xfe, 0xed]) {
        return Some(
            "a Java keystore, not PEM; convert it with `keytool -importkeystore -deststoretype PKCS12`, and then \
             with `openssl pkcs12`",
        );
    }
    Some(match sequence_content(start)? {
        [INTEGER, 1, 3, ..] => {
            "a PKCS #12 bundle, not PEM; extract the certificate with `openssl pkcs12 -in FILE -nokeys -out \
             cert.pem`, and the key with `openssl pkcs12 -in FILE -nocerts -nodes -out key.pem`"
        }
        [INTEGER, 1, 0 | 1, ..] | [SEQUENCE, _, OBJECT_IDENTIFIER, ..] => {
            "a DER key, not PEM; convert it with `openssl pkey -inform der -in FILE -out key.pem`"
        }
        [OBJECT_IDENTIFIER, 9, ..] => {
            "a PKCS #7 bundle, not PEM; convert it with `openssl pkcs7 -inform der -in FILE -print_certs -out cert.pem`"
        }
        [SEQUENCE, 0x81 | 0x82, ..] => {
            "a DER certificate, not PEM; convert it with `openssl x509 -inform der -in FILE -out cert.pem`"
        }
        _ => return None,
    })
}

/// Names a PEM section that holds certificates in an unsupported format, with the command that converts it.
fn certificate_format_advice(text: &str) -> Option<&'static str> {
    const ADVICE: [(&str, &str); 3] = [
        ("BEGIN PKCS7", "a PKCS #7 bundle; convert it with `openssl pkcs7 -in FILE -print_certs -out cert.pem`"),
        ("BEGIN TRUSTED", "OpenSSL's trust format; convert it with `openssl x509 -in FILE -out cert.pem`"),
        ("BEGIN X509 CERTIFICATE", "an obsolete label; convert it with `openssl x509 -in FILE -out cert.pem`"),
    ];
    ADVICE.into_iter().find(|(marker, _)| text.contains(marker)).map(|(_, advice)| advice)
}

/// Says what a string without a readable private key contains instead, and what to do.
fn key_format_advice(text: &str) -> Option<&'static str> {
    const ADVICE: [(&str, &str); 6] = [
        ("ENCRYPTED", "it is protected by a password; decrypt it with `openssl pkey -in FILE -out key.pem`"),
        ("BEGIN OPENSSH", "it is an OpenSSH key; convert a copy with `ssh-keygen -p -N '' -m PKCS8 -f FILE`"),
        ("PuTTY-User-Key-File", "it is a PuTTY key; convert it with `puttygen FILE -O private-openssh -o key.pem`"),
        ("PUBLIC KEY-----", "it is a public key; give the private key that belongs to it"),
        ("CERTIFICATE REQUEST-----", "it is a signing request (CSR); give the key that it was created with"),
        ("BEGIN CERTIFICATE-----", "it is a certificate; give the private key that belongs to it"),
    ];
    ADVICE.into_iter().find(|(marker, _)| text.contains(marker)).map(|(_, advice)| advice)
}

/// The bytes after the tag and the length of an ASN.1 sequence.
fn sequence_content(bytes: &[u8]) -> Option<&[u8]> {
    match bytes {
        [SEQUENCE, 0..=0x80, content @ ..]
        | [SEQUENCE, 0x81, _, content @ ..]
        | [SEQUENCE, 0x82, _, _, content @ ..] => Some(content),
        _ => None,
    }
}
