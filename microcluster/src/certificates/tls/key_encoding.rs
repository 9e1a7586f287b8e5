//! Converts a cluster key back to the encoding in which a daemon has generated it, because the built-in CA is derived
//! from that encoding.

use microcluster_client::{Secret, pem};

use super::key_pair::KeyPair;

/// The fixed parts of a generated key in PKCS #8.
struct Encoding {
    /// `id-ecPublicKey` and the curve, up to the content of the `ECPrivateKey`.
    header: &'static [u8],
    /// The version and the length that precede the private scalar, in SEC 1 too.
    before_scalar: &'static [u8],
    scalar_bytes: usize,
    before_point: &'static [u8],
}

const P256: Encoding = Encoding {
    header: b"\x30\x81\x87\x02\x01\x00\x30\x13\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\
              \x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07\x04\x6d\x30\x6b",
    before_scalar: b"\x02\x01\x01\x04\x20",
    scalar_bytes: 32,
    before_point: b"\xa1\x44\x03\x42\x00",
};
/// Versions up to 0.1.17 generated such keys if they were built with rcgen 0.14.12.
const P384: Encoding = Encoding {
    header: b"\x30\x81\xb6\x02\x01\x00\x30\x10\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\
              \x06\x05\x2b\x81\x04\x00\x22\x04\x81\x9e\x30\x81\x9b",
    before_scalar: b"\x02\x01\x01\x04\x30",
    scalar_bytes: 48,
    before_point: b"\xa1\x64\x03\x62\x00",
};

/// A key of a type that no daemon has generated stays unchanged.
pub(crate) fn with_generated_encoding(pair: KeyPair) -> KeyPair {
    [P256, P384].iter().find_map(|encoding| encoding.encode(&pair)).unwrap_or(pair)
}

impl Encoding {
    fn encode(&self, pair: &KeyPair) -> Option<KeyPair> {
        let key = pem::private_key(pair.key_pem().expose()).ok()?;
        let mut windows = key.secret_der().windows(self.before_scalar.len() + self.scalar_bytes);
        let scalar = windows.find_map(|window| window.strip_prefix(self.before_scalar))?;
        let (_, certificate) = x509_parser::parse_x509_certificate(pair.chain().first()?).ok()?;
        let point: &[u8] = &certificate.public_key().subject_public_key.data;
        let der = [self.header, self.before_scalar, scalar, self.before_point, point].concat();
        // This fails unless the result is the key of the certificate.
        KeyPair::parse(&pair.certificate.pem, &Secret::new(rcgen::KeyPair::try_from(der).ok()?.serialize_pem())).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `sec1.key` is the result of `openssl ec -in cluster.key`.
    #[test]
    fn a_converted_key_gets_its_encoding_back() {
        for curve in ["p256", "p384"] {
            let dir = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released-ca").join(curve);
            let read = |name| std::fs::read_to_string(dir.join(name)).unwrap();
            let converted = KeyPair::parse(&read("trust.pem"), &Secret::new(read("sec1.key"))).unwrap();
            assert_eq!(with_generated_encoding(converted).key_pem().expose(), read("cluster.key"), "{curve}");
        }
    }

    #[test]
    fn new_keys_still_have_that_encoding() {
        let generated = KeyPair::generate_for("c1", &[]).unwrap();
        assert_eq!(P256.encode(&generated).unwrap().key_pem().expose(), generated.key_pem().expose());
    }
}
