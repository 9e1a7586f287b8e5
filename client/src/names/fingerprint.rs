//! The SHA-256 fingerprint of a certificate.

use std::fmt;
use std::str::FromStr;

use ring::digest::{SHA256, digest};

use crate::names::serde_as_text;
use crate::pem;

/// The SHA-256 hash of a DER-encoded certificate, written as 64 hexadecimal digits. It identifies a
/// certificate, and clients pin it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Fingerprint([u8; 32]);

/// An error from parsing or computing a [`Fingerprint`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FingerprintError {
    /// The input is not 64 characters long.
    #[error("a fingerprint has 64 hexadecimal digits, this text has {length} characters")]
    Length {
        /// The length of the input in characters.
        length: usize,
    },
    /// A character that is not a hexadecimal digit.
    #[error("a fingerprint has 64 hexadecimal digits, this text contains {character:?}")]
    Character {
        /// The first character that is not allowed.
        character: char,
    },
    /// The PEM input contains no certificate.
    #[error("there is no certificate in the PEM text: {reason}")]
    Pem {
        /// The PEM parser's error.
        reason: String,
    },
}

impl Fingerprint {
    /// Computes the fingerprint of a DER-encoded certificate.
    #[must_use]
    pub fn of_der(certificate: &[u8]) -> Self {
        // Each request with a token needs a hash. On CPUs without SHA instructions, ring is faster than `sha2`.
        let mut hash = [0; 32];
        hash.copy_from_slice(digest(&SHA256, certificate).as_ref());
        Fingerprint(hash)
    }

    /// Computes the fingerprint of the first certificate in a PEM string.
    ///
    /// # Errors
    /// [`FingerprintError::Pem`] if the string contains no certificate.
    pub fn of_pem(certificate: &str) -> Result<Self, FingerprintError> {
        pem::first_certificate(certificate)
            .map(|der| Fingerprint::of_der(&der))
            .map_err(|e| FingerprintError::Pem { reason: e.to_string() })
    }

    /// The TLS server name for which a member presents this certificate after it has renewed it.
    #[doc(hidden)]
    #[must_use]
    pub fn former_server_name(&self) -> String {
        format!("{:.32}.member.microcluster", self.to_string())
    }

    /// The 32 bytes of the SHA-256.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }
}

impl FromStr for Fingerprint {
    type Err = FingerprintError;

    fn from_str(text: &str) -> Result<Self, FingerprintError> {
        if let Some(character) = text.chars().find(|c| !c.is_ascii_hexdigit()) {
            return Err(FingerprintError::Character { character });
        }
        if text.len() != 64 {
            return Err(FingerprintError::Length { length: text.len() });
        }
        let mut bytes = [0; 32];
        for (byte, digits) in bytes.iter_mut().zip(text.as_bytes().as_chunks::<2>().0) {
            // Both are hexadecimal digits: checked above.
            let digit = |c: u8| char::from(c).to_digit(16).unwrap_or_default();
            *byte = u8::try_from(digit(digits[0]) << 4 | digit(digits[1])).unwrap_or_default();
        }
        Ok(Fingerprint(bytes))
    }
}

serde_as_text!(Fingerprint);

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    /// The SHA-256 of "abc", from FIPS 180-2.
    const ABC: &str = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";

    #[test]
    fn text_round_trips() {
        let fingerprint = Fingerprint::of_der(b"abc");
        assert_eq!(fingerprint.to_string(), ABC);
        assert_eq!(ABC.parse::<Fingerprint>().unwrap(), fingerprint);
        assert_eq!(ABC.to_uppercase().parse::<Fingerprint>().unwrap(), fingerprint);
    }

    #[test]
    fn rejections_name_the_mistake() {
        let rejected = |text: &str| text.parse::<Fingerprint>().unwrap_err();
        assert_eq!(rejected("abc"), FingerprintError::Length { length: 3 });
        assert_eq!(rejected(&ABC.replace('b', "x")), FingerprintError::Character { character: 'x' });
        assert_matches!(Fingerprint::of_pem("nope"), Err(FingerprintError::Pem { .. }));
    }
}
