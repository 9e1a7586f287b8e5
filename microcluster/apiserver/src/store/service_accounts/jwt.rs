//! Encodes, signs and verifies service account tokens, which are JWTs with the Kubernetes claims.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::hmac;
use serde::{Deserialize, Serialize};

/// `{"alg":"HS256","typ":"JWT"}`
const HEADER: &str = "eyJhbGciOiJIUzI1NiIsInR5cCI6IkpXVCJ9";
/// Longer tokens are rejected unread.
const BYTES_MAX: usize = 8 << 10;

/// Who a token belongs to, and for how long. The short names are those of JSON web tokens.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Claims {
    pub iss: String,
    pub sub: String,
    pub aud: Vec<String>,
    /// In seconds since 1970.
    pub exp: i64,
    pub iat: i64,
    pub nbf: i64,
    pub jti: String,
    #[serde(rename = "kubernetes.io")]
    pub objects: Objects,
}

/// The objects that a token needs: it ends with each of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Objects {
    pub namespace: String,
    pub serviceaccount: Reference,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret: Option<Reference>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Reference {
    pub name: String,
    pub uid: String,
}

impl Claims {
    pub fn sign(&self, key: &[u8]) -> String {
        // Texts and numbers always have a JSON form.
        let claims = URL_SAFE_NO_PAD.encode(serde_json::to_vec(self).unwrap_or_default());
        let signed = format!("{HEADER}.{claims}");
        let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), signed.as_bytes());
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature))
    }

    /// Reads a token whose signature nobody has checked yet.
    pub fn read_unchecked(token: &str) -> Option<Claims> {
        let claims = token.strip_prefix(HEADER)?.strip_prefix('.')?.split('.').next()?;
        if token.len() > BYTES_MAX {
            return None;
        }
        serde_json::from_slice(&URL_SAFE_NO_PAD.decode(claims).ok()?).ok()
    }
}

/// Whether the key has signed the token.
pub(super) fn is_signed(token: &str, key: &[u8]) -> bool {
    let Some((signed, signature)) = token.rsplit_once('.') else { return false };
    let key = hmac::Key::new(hmac::HMAC_SHA256, key);
    // In a time that does not depend on the signature.
    URL_SAFE_NO_PAD.decode(signature).is_ok_and(|signature| hmac::verify(&key, signed.as_bytes(), &signature).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_token_is_not_signed() {
        let reference = Reference { name: "till".into(), uid: "u1".into() };
        let claims = Claims {
            iss: "i".into(),
            sub: "s".into(),
            aud: vec!["a".into()],
            exp: 2,
            iat: 1,
            nbf: 1,
            jti: "j".into(),
            objects: Objects { namespace: "shop".into(), serviceaccount: reference, secret: None },
        };
        let token = claims.sign(b"key");
        assert_eq!(Claims::read_unchecked(&token), Some(claims.clone()));
        assert!(is_signed(&token, b"key") && !is_signed(&token, b"other"));
        let other = Claims { exp: 9, ..claims }.sign(b"other");
        let mixed = format!("{}.{}", other.rsplit_once('.').map_or("", |parts| parts.0), &token[token.len() - 43..]);
        assert!(!is_signed(&mixed, b"key"));
        for wrong in ["", "mcu_ab", "a.b.c", &token[1..], &token[..50]] {
            assert!(!is_signed(wrong, b"key") && Claims::read_unchecked(wrong).is_none(), "{wrong}");
        }
    }
}
