//! Certificates that Go and OpenSSL accept, but webpki does not: those with `CA:TRUE` at the end of a chain, and X.509
//! version 1. They are the defaults of `openssl req -x509`, and of `openssl x509 -req` before OpenSSL 3.2.
//!
//! webpki has no option for either. So it validates an adjusted copy, while the issuer's signature is verified on the
//! original. All other checks, such as name constraints, remain webpki's.

use rustls::pki_types::{AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm};

use super::crypto_provider;

const SEQUENCE: u8 = 0x30;
const INTEGER: u8 = 0x02;
/// The DER encoding of the version field, which version 1 omits.
const VERSION_3: &[u8] = &[0xa0, 0x03, INTEGER, 0x01, 0x02];
/// The DER encoding of the object identifier 2.5.29.19.
const BASIC_CONSTRAINTS: &[u8] = &[0x06, 0x03, 0x55, 0x1d, 0x13];
/// The DER encoding of the boolean `TRUE`.
const TRUE: &[u8] = &[0x01, 0x01, 0xff];

/// Returns a version 3 copy of a version 1 certificate, and any other certificate unchanged. The copy has the same
/// public key, so it can verify the signature of a handshake.
#[must_use]
pub fn as_version_3(certificate: &[u8]) -> CertificateDer<'_> {
    match split_sequence(certificate).filter(|(_, rest)| rest.is_empty()).and_then(|(all, _)| split_sequence(all)) {
        // The serial number comes first.
        Some((fields @ [INTEGER, ..], signature)) => sequence([&sequence([VERSION_3, fields]), signature]).into(),
        _ => certificate.into(),
    }
}

/// Runs `verify` on a form of the certificate that webpki accepts. `is_ca_flag` recognises its error for `CA:TRUE`.
pub(super) fn verify_adjusted<E>(
    original: &[u8],
    is_ca_flag: fn(&E) -> bool,
    verify: impl Fn(&CertificateDer<'_>, &[&dyn SignatureVerificationAlgorithm]) -> Result<(), E>,
) -> Result<(), E> {
    let algorithms = crypto_provider().signature_verification_algorithms.all;
    let verify_copy = |copy: &CertificateDer<'_>| {
        let wrapped: Vec<_> = algorithms.iter().map(|&inner| OnOriginal { inner, original, copy }).collect();
        let wrapped: Vec<&dyn SignatureVerificationAlgorithm> = wrapped.iter().map(|one| one as _).collect();
        verify(copy, &wrapped)
    };
    match verify_copy(&as_version_3(original)) {
        Err(error) if is_ca_flag(&error) => verify_copy(&without_ca_flag(original).ok_or(error)?.into()),
        verified => verified,
    }
}

/// Changes exactly one byte. If the pattern matches anything but the real flag, webpki therefore rejects the copy too.
pub(super) fn without_ca_flag(certificate: &[u8]) -> Option<Vec<u8>> {
    let after_flag = (0..certificate.len()).find_map(|start| {
        let extension = certificate[start..].strip_prefix(BASIC_CONSTRAINTS)?;
        // The optional `critical`, then an octet string that holds a sequence.
        let [0x04, _, 0x30, _, fields @ ..] = extension.strip_prefix(TRUE).unwrap_or(extension) else { return None };
        fields.strip_prefix(TRUE)
    })?;
    let mut copy = certificate.to_vec();
    copy[certificate.len() - after_flag.len() - 1] = 0;
    Some(copy)
}

/// Verifies a signature on the original certificate when it is asked about the copy.
#[derive(Debug)]
struct OnOriginal<'a> {
    inner: &'static dyn SignatureVerificationAlgorithm,
    original: &'a [u8],
    copy: &'a [u8],
}

impl SignatureVerificationAlgorithm for OnOriginal<'_> {
    fn verify_signature(&self, public_key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let is_copy = signed_part(self.copy) == Some(message);
        let message = if is_copy { signed_part(self.original).ok_or(InvalidSignature)? } else { message };
        self.inner.verify_signature(public_key, message, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.inner.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.inner.signature_alg_id()
    }
}

/// The bytes of a certificate that its issuer has signed.
fn signed_part(certificate: &[u8]) -> Option<&[u8]> {
    let (all, _) = split_sequence(certificate)?;
    all.strip_suffix(split_sequence(all)?.1)
}

/// The contents of the DER sequence at the start, and the bytes after it. Like webpki, this reads at most 64 KiB.
fn split_sequence(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    match bytes.strip_prefix(&[SEQUENCE])? {
        [length @ ..=0x7f, rest @ ..] | [0x81, length, rest @ ..] => rest.split_at_checked(usize::from(*length)),
        [0x82, high, low, rest @ ..] => rest.split_at_checked(u16::from_be_bytes([*high, *low]).into()),
        _ => None,
    }
}

fn sequence(parts: [&[u8]; 2]) -> Vec<u8> {
    let contents = parts.concat();
    let mut length: Vec<u8> = contents.len().to_be_bytes().into_iter().skip_while(|byte| *byte == 0).collect();
    if contents.len() >= 0x80 {
        length.insert(0, 0x80 | length.len() as u8);
    }
    [vec![SEQUENCE], length, contents].concat()
}
