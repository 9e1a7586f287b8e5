//! Encodes and decodes join tokens.

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD, URL_SAFE, URL_SAFE_NO_PAD};
use data_encoding::HEXLOWER;
use microcluster_client::{Address, Fingerprint, Secret};
use rand::RngExt;
use serde::{Deserialize, Serialize};

/// Longest token that is decoded: hundreds of addresses fit.
const TOKEN_LENGTH_MAX: usize = 64 * 1024;
/// Hexadecimal digits of a secret: 256 bits.
const SECRET_LENGTH: usize = 64;

/// The content of a join token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct JoinToken {
    /// Proves to the cluster that the joiner was invited.
    pub secret: Secret,
    /// Fingerprint of the cluster's certificate, by which the joiner recognises the cluster.
    pub fingerprint: Fingerprint,
    /// The addresses of members when the token was made.
    pub join_addresses: Vec<Address>,
}

pub(crate) const EMPTY: &str = "the join token is empty; create one with `microctl tokens add NAME` on a member";

impl JoinToken {
    pub fn encode(&self) -> Secret {
        let addresses: Vec<String> = self.join_addresses.iter().map(ToString::to_string).collect();
        let json = serde_json::json!({
            "secret": self.secret.expose(),
            "fingerprint": self.fingerprint.to_string(),
            "join_addresses": addresses,
        });
        Secret::new(STANDARD.encode(json.to_string()))
    }

    pub fn decode(text: &str) -> Result<JoinToken, String> {
        let text = text.trim();
        if text.is_empty() {
            return Err(EMPTY.to_owned());
        }
        if text.len() > TOKEN_LENGTH_MAX {
            return Err(corrupt(&format!("it has {} characters", text.len())));
        }
        let json = [STANDARD, STANDARD_NO_PAD, URL_SAFE, URL_SAFE_NO_PAD]
            .iter()
            .find_map(|engine| engine.decode(text).ok())
            .ok_or("the join token is corrupt: it is not base64; copy it again, complete and without line breaks")?;
        let token = parse(&json).map_err(|reason| corrupt(&reason))?;
        if !is_secret(token.secret.expose()) {
            return Err(corrupt(&format!("its secret does not have {SECRET_LENGTH} hexadecimal digits")));
        }
        if token.join_addresses.is_empty() {
            return Err(corrupt("it names no member to join through"));
        }
        Ok(token)
    }
}

/// Errors name only the place of a mistake. The parser's messages quote the text, and in a corrupt token the secret can
/// be anywhere.
fn parse(json: &[u8]) -> Result<JoinToken, String> {
    let mut deserializer = serde_json::Deserializer::from_slice(json);
    let parsed = serde_path_to_error::deserialize(&mut deserializer).map_err(|error| {
        let place = error.path().to_string();
        match error.into_inner() {
            inner if !inner.is_data() => "its content is not JSON".to_owned(),
            _ if place == "." => "it needs a secret, a fingerprint and join_addresses".to_owned(),
            _ => format!("its {place} cannot be read"),
        }
    });
    let token = parsed?;
    deserializer.end().map(|()| token).map_err(|_| "its content is not JSON".to_owned())
}

/// Makes the secret of a new token.
pub(crate) fn new_secret() -> Secret {
    let bytes: [u8; SECRET_LENGTH / 2] = rand::rng().random();
    Secret::new(HEXLOWER.encode(&bytes))
}

/// Whether a text has the form of a secret.
pub(crate) fn is_secret(text: &str) -> bool {
    text.len() == SECRET_LENGTH && text.bytes().all(|b| b.is_ascii_hexdigit())
}

fn corrupt(reason: &str) -> String {
    format!(
        "the join token is corrupt: {reason}; copy it again, or create one with `microctl tokens add NAME` on a member"
    )
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, SocketAddr};

    use proptest::prelude::*;

    use super::*;
    use crate::fuzz::almost;

    fn token() -> JoinToken {
        JoinToken {
            secret: new_secret(),
            fingerprint: Fingerprint::of_der(b"certificate"),
            join_addresses: vec!["127.0.0.1:9001".parse().unwrap(), "[::1]:9002".parse().unwrap()],
        }
    }

    fn encode(json: &str) -> String {
        STANDARD.encode(json)
    }

    #[test]
    fn tokens_round_trip() {
        let token = token();
        let text = token.encode();
        assert_eq!(JoinToken::decode(text.expose()).unwrap(), token);
        assert_eq!(JoinToken::decode(&format!(" {}\n", text.expose())).unwrap(), token);
        assert_eq!(JoinToken::decode(text.expose().trim_end_matches('=')).unwrap(), token);
    }

    #[test]
    fn secrets_differ_and_have_256_bits() {
        let (one, two) = (new_secret(), new_secret());
        assert!(is_secret(one.expose()));
        assert_ne!(one.expose(), two.expose());
    }

    #[test]
    fn rejections_name_the_mistake() {
        let rejected = |text: &str| JoinToken::decode(text).unwrap_err();
        assert_eq!(rejected(" "), EMPTY);
        assert!(rejected("not a token!").contains("it is not base64"));
        let whole = token().encode().into_string();
        assert!(rejected(&whole[..40]).contains("; copy it again, or create one"), "cut");
        assert!(rejected(&encode("null")).contains("; copy it again, or create one"));
        let fingerprint = Fingerprint::of_der(b"x");
        let secret = new_secret();
        let secret = secret.expose();
        for (json, words) in [
            (format!(r#"{{"secret":"short","fingerprint":"{fingerprint}","join_addresses":["1.1.1.1:1"]}}"#), "secret"),
            (format!(r#"{{"secret":"{secret}","fingerprint":"zz","join_addresses":["1.1.1.1:1"]}}"#), "fingerprint"),
            (format!(r#"{{"secret":"{secret}","fingerprint":"{fingerprint}","join_addresses":[]}}"#), "no member"),
            (format!(r#"{{"secret":"{secret}","fingerprint":"{fingerprint}","join_addresses":["x"]}}"#), "address"),
            (format!(r#"{{"fingerprint":"{fingerprint}","join_addresses":["1.1.1.1:1"]}}"#), "secret"),
            (
                format!(r#"{{"secret":"{secret}","fingerprint":"{fingerprint}","join_addresses":["[::1{secret}"]}}"#),
                "join_addresses[0]",
            ),
            (
                format!(r#"{{"secret":["{secret}"],"fingerprint":"{fingerprint}","join_addresses":["1.1.1.1:1"]}}"#),
                "its secret",
            ),
            (
                format!(r#"{{"secret":"short","fingerprint":"{secret}x","join_addresses":["1.1.1.1:1"]}}"#),
                "its fingerprint",
            ),
            (format!(r#"{{"{secret}":1,"secret":"x"}}"#), "fingerprint"),
            (
                format!(
                    r#"{{"secret":"{secret}","fingerprint":"{fingerprint}","join_addresses":["1.1.1.1:1"]}}{secret}"#
                ),
                "JSON",
            ),
        ] {
            let message = rejected(&encode(&json)).to_string();
            assert!(message.contains(words), "{message}");
            assert!(!message.contains(secret), "{message}");
        }
    }

    #[test]
    fn debug_hides_the_secret() {
        let token = token();
        assert!(!format!("{token:?}").contains(token.secret.expose()));
    }

    proptest! {
        #[test]
        fn any_text_is_a_token_or_an_error(text in ".{0,300}") {
            let _ = JoinToken::decode(&text);
        }

        #[test]
        fn any_content_is_a_token_or_an_error(content in proptest::collection::vec(any::<u8>(), 0..300)) {
            let _ = JoinToken::decode(&STANDARD.encode(content));
        }

        #[test]
        fn rejections_never_quote_the_secret(
            content in almost(Just(STANDARD.decode(token().encode().expose()).unwrap())),
            text in almost(Just(token().encode().into_string().into_bytes())),
        ) {
            if let Err(e) = JoinToken::decode(&STANDARD.encode(&content)) {
                // Only the secret and the fingerprint have so many digits in a row.
                let message = e.to_string();
                let longest = message.split(|c: char| !c.is_ascii_hexdigit()).map(str::len).max();
                prop_assert!(longest < Some(16), "{}", message);
            }
            let _ = JoinToken::decode(&String::from_utf8_lossy(&text));
        }

        #[test]
        fn any_token_round_trips(
            secret in "[0-9a-f]{64}", certificate in any::<[u8; 8]>(),
            addresses in proptest::collection::vec(any::<(IpAddr, u16)>(), 1..8),
        ) {
            let token = JoinToken {
                secret: secret.into(),
                fingerprint: Fingerprint::of_der(&certificate),
                join_addresses: addresses.into_iter().map(|address| SocketAddr::from(address).into()).collect(),
            };
            prop_assert_eq!(JoinToken::decode(token.encode().expose()).unwrap(), token);
        }
    }
}
