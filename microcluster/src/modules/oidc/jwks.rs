//! An issuer's public keys (JWKS, RFC 7517) and the signature algorithms (RFC 7518, RFC 8037).

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use p521::ecdsa::signature::Verifier;
use ring::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm};
use serde::Deserialize;
use serde_json::Value;

/// A token without the id of its key is tried with each key, and any client can send one.
const ATTEMPTS_MAX: usize = 64;

/// The keys for signatures.
#[derive(Debug, Default)]
pub(super) struct Keys(Vec<SigningKey>);

#[derive(Deserialize)]
struct KeySet {
    keys: Vec<Value>,
}

#[derive(Debug)]
struct SigningKey {
    id: Option<String>,
    /// The one algorithm for which the issuer allows the key.
    algorithm: Option<String>,
    public: Public,
}

#[derive(Debug)]
enum Public {
    Rsa(RsaPublicKeyComponents<Vec<u8>>),
    Curve { name: String, point: Vec<u8> },
}

/// The algorithms that prove an issuer. With `none` and HMAC, any holder of the public keys could sign.
pub(super) const ALGORITHMS: [&str; 11] =
    ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "EdDSA", "Ed25519"];

impl Keys {
    /// Reads a set of keys, and leaves out those of other kinds and for other uses. `None` for another document.
    pub fn parse(document: &[u8]) -> Option<Keys> {
        let set: KeySet = serde_json::from_slice(document).ok()?;
        Some(Keys(set.keys.iter().filter_map(SigningKey::parse).collect()))
    }

    /// Whether a token has to name its key, because there are too many to try.
    pub fn need_id(&self) -> bool {
        self.0.len() > ATTEMPTS_MAX
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether one of the keys has made a signature.
    pub fn have_signed(&self, key_id: Option<&str>, algorithm: &str, message: &[u8], signature: &[u8]) -> bool {
        let is_meant = |key: &&SigningKey| {
            let has_id = key_id.zip(key.id.as_deref()).is_none_or(|(wanted, id)| wanted == id);
            has_id && key.algorithm.as_deref().is_none_or(|allowed| allowed == algorithm)
        };
        self.0
            .iter()
            .filter(is_meant)
            .take(ATTEMPTS_MAX)
            .any(|key| key.public.has_signed(algorithm, message, signature))
    }
}

impl SigningKey {
    fn parse(key: &Value) -> Option<SigningKey> {
        let text = |name: &str| key[name].as_str().map(str::to_owned);
        let bytes = |name: &str| URL_SAFE_NO_PAD.decode(key[name].as_str()?.trim_end_matches('=')).ok();
        // Some issuers write a zero in front of a number, which `ring` rejects.
        let number = |name: &str| Some(bytes(name)?.into_iter().skip_while(|byte| *byte == 0).collect());
        let public = match key["kty"].as_str()? {
            "RSA" => Public::Rsa(RsaPublicKeyComponents { n: number("n")?, e: number("e")? }),
            // 4 marks a point that is not compressed.
            "EC" => Public::Curve { name: text("crv")?, point: [vec![4], bytes("x")?, bytes("y")?].concat() },
            "OKP" => Public::Curve { name: text("crv")?, point: bytes("x")? },
            _ => return None,
        };
        let is_for_signatures = key["use"].as_str().is_none_or(|usage| usage == "sig");
        is_for_signatures.then(|| SigningKey { id: text("kid"), algorithm: text("alg"), public })
    }
}

impl Public {
    fn has_signed(&self, algorithm: &str, message: &[u8], signed: &[u8]) -> bool {
        match self {
            Public::Rsa(key) => {
                let parameters = match algorithm {
                    "RS256" => &signature::RSA_PKCS1_2048_8192_SHA256,
                    "RS384" => &signature::RSA_PKCS1_2048_8192_SHA384,
                    "RS512" => &signature::RSA_PKCS1_2048_8192_SHA512,
                    "PS256" => &signature::RSA_PSS_2048_8192_SHA256,
                    "PS384" => &signature::RSA_PSS_2048_8192_SHA384,
                    "PS512" => &signature::RSA_PSS_2048_8192_SHA512,
                    _ => return false,
                };
                key.verify(parameters, message, signed).is_ok()
            }
            // ring has no P-521.
            Public::Curve { name, point } if (algorithm, name.as_str()) == ("ES512", "P-521") => {
                let key = p521::ecdsa::VerifyingKey::from_sec1_bytes(point);
                key.and_then(|key| key.verify(message, &p521::ecdsa::Signature::from_slice(signed)?)).is_ok()
            }
            Public::Curve { name, point } => {
                let parameters: &dyn VerificationAlgorithm = match (algorithm, name.as_str()) {
                    ("ES256", "P-256") => &signature::ECDSA_P256_SHA256_FIXED,
                    ("ES384", "P-384") => &signature::ECDSA_P384_SHA384_FIXED,
                    ("EdDSA" | "Ed25519", "Ed25519") => &signature::ED25519,
                    _ => return false,
                };
                UnparsedPublicKey::new(parameters, point).verify(message, signed).is_ok()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_es512_signature_from_openssl_is_verified() {
        let x = "AZPFaxtB8oBbEXDRjcleeqfUQWVQcEEV95Xg8EWdpuKqYvMq2VEXGLMfHDKKi3VL4XtMnXZ_wcaAUUPdAuYwMjWK";
        let y = "AYAuEwWRjThwwWRjcM4zjWOsOdoPofFUBrzHe1Bgd68pVEEK5TSG_VWUoeO92x5ItV0a6VhrQmtXfY3Y-1F9GBNL";
        let signature = "ANHTUUez3inZ7vQ82yWyeX0ulZzw4cRUVCyi9U9TGHVyzXkWpsJmnLl6BZEg_NurOVp5gXKCnlpjj0UM4XRTK0VP\
            AVNogWmP9y9jAlv586R-07nohsfObWtnrgHsJ91JQjUIVr8DhufD5_6wLr7h37CMguFBDXg6aFHtkhb1RxflEORZ";
        let document = serde_json::json!({"keys": [{"kty": "EC", "crv": "P-521", "x": x, "y": y}]});
        let (keys, signature) =
            (Keys::parse(document.to_string().as_bytes()).unwrap(), URL_SAFE_NO_PAD.decode(signature).unwrap());
        assert!(keys.have_signed(None, "ES512", b"text", &signature));
        assert!(!keys.have_signed(None, "ES512", b"test", &signature));
        assert!(!keys.have_signed(None, "ES384", b"text", &signature));
    }

    #[test]
    fn a_document_that_is_not_one_whole_set_has_no_keys() {
        assert!(Keys::parse(br#"{"keys": []}"#).unwrap().is_empty());
        for document in ["", "{}", r#"{"keys": null}"#, r#"{"keys": [], "keys": []}"#, r#"{"keys": []} {}"#] {
            assert!(Keys::parse(document.as_bytes()).is_none(), "{document}");
        }
    }
}
