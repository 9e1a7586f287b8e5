//! Recognises keys and certificates in unsupported formats, and says how to convert them. No message quotes the input.

const SEQUENCE: u8 = 0x30;
const INTEGER: u8 = 0x02;
const OBJECT_IDENTIFIER: u8 = 0x06;

/// Names the binary format of a file that starts with these bytes, with the command that converts it to PEM.
pub(super) fn binary_format_advice(start: &[u8]) -> Option<&'static str> {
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
pub(super) fn certificate_format_advice(text: &str) -> Option<&'static str> {
    const ADVICE: [(&str, &str); 3] = [
        ("BEGIN PKCS7", "a PKCS #7 bundle; convert it with `openssl pkcs7 -in FILE -print_certs -out cert.pem`"),
        ("BEGIN TRUSTED", "OpenSSL's trust format; convert it with `openssl x509 -in FILE -out cert.pem`"),
        ("BEGIN X509 CERTIFICATE", "an obsolete label; convert it with `openssl x509 -in FILE -out cert.pem`"),
    ];
    ADVICE.into_iter().find(|(marker, _)| text.contains(marker)).map(|(_, advice)| advice)
}

/// Says what a string without a readable private key contains instead, and what to do.
pub(super) fn key_format_advice(text: &str) -> Option<&'static str> {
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
