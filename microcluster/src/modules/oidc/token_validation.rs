//! Parses a signed JSON Web Token (JWT, RFC 7519), and checks its signature, audience and lifetime.

use std::borrow::Cow;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::StatusCode;
use microcluster_client::{Name, Timestamp};
use serde_json::Value;

use super::issuers_file::{IssuerSettings, is_blank};
use super::jwks::Keys;
use crate::error::Error;

/// Half of the limit for the headers of a request.
const TOKEN_BYTES_MAX: usize = 32 << 10;
/// A token counts for so many seconds after its end, because the clock of its issuer may be behind.
const LATE_MAX: i64 = 60;
/// A token counts so many seconds before its beginning, because the clock of its issuer may be ahead.
const EARLY_MAX: i64 = 120;

/// A token that is not checked yet.
pub(super) struct Token<'a> {
    header: Value,
    claims: Value,
    signed: &'a str,
    signature: Vec<u8>,
    length: usize,
}

/// Why a token is rejected. The texts have settings of the daemon, and nothing of the token.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum TokenError {
    #[error(
        "the token must be signed with RSA, ECDSA (P-256, P-384, P-521) or Ed25519; configure that for the client at \
         the issuer"
    )]
    Algorithm,
    #[error("the token is not signed by a current key of the issuer {issuer}; sign in again")]
    Signature { issuer: Name },
    #[error("this member cannot fetch the keys of the issuer {issuer}; `microctl status` shows the reason")]
    NoKeys { issuer: Name },
    #[error("the token's audience is not {audience:?}; send the ID token of that client")]
    Audience { audience: String },
    #[error(
        "the token has several audiences and was issued to another client (`azp`); list that client in \
         `authorized-parties`"
    )]
    AuthorizedParty,
    #[error("this is a logout or security event token; send an ID token")]
    Event,
    #[error(
        "the token is larger than {} KiB; configure the issuer to send fewer groups or claims",
        TOKEN_BYTES_MAX >> 10
    )]
    TooLarge,
    #[error("the token has expired; sign in again")]
    Expired,
    #[error("the token is not valid yet; the clock of the issuer or of the cluster is wrong")]
    Early,
    #[error("the token has no usable claim {claim:?}; have the issuer add it, or request the scope that includes it")]
    Claim { claim: String },
    #[error("the claim {claim:?} of the token does not have the value that this cluster requires")]
    Required { claim: String },
    #[error("the issuer has not verified the email address of the user")]
    Unverified,
    #[error(
        "this account is not a user of the cluster; an admin can add it to `users` or `groups` of the issuer {issuer}"
    )]
    Unlisted { issuer: Name },
    /// The account may be in a listed group that the token lacks.
    #[error("{0}")]
    Omitted(&'static str),
    #[error(
        "the token names no key (`kid`), and the issuer {issuer} has too many to try; configure it to name the key"
    )]
    KeyId { issuer: Name },
}

impl<'a> Token<'a> {
    pub fn parse(text: &'a str) -> Option<Token<'a>> {
        let (signed, signature) = text.rsplit_once('.')?;
        let (header, claims) = signed.split_once('.')?;
        let json = |part| serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).ok()?).ok();
        let signature = URL_SAFE_NO_PAD.decode(signature).unwrap_or_default();
        Some(Token { header: json(header)?, claims: json(claims)?, signed, signature, length: text.len() })
    }

    pub fn issuer(&self) -> Option<&str> {
        self.claims["iss"].as_str()
    }

    pub fn algorithm(&self) -> &str {
        self.header["alg"].as_str().unwrap_or_default()
    }

    pub fn key_id(&self) -> Option<&str> {
        self.header["kid"].as_str()
    }

    pub fn is_signed_by(&self, keys: &Keys) -> bool {
        // `crit` names extensions that change what the signature means.
        self.header["crit"].is_null()
            && keys.have_signed(self.key_id(), self.algorithm(), self.signed.as_bytes(), &self.signature)
    }

    /// Checks the claims of a token whose signature is right, and returns when it expires.
    pub fn check_claims(&self, issuer: &IssuerSettings, now: Timestamp) -> Result<Timestamp, TokenError> {
        if self.length > TOKEN_BYTES_MAX {
            return Err(TokenError::TooLarge);
        }
        if self.is_event() {
            return Err(TokenError::Event);
        }
        self.check_audience(issuer)?;
        let ends_at = self.check_times(now)?;
        for (claim, required) in issuer.required() {
            if !satisfies(self.claim(claim), required) {
                return Err(TokenError::Required { claim: claim.clone() });
            }
        }
        Ok(ends_at)
    }

    /// Whether this is a security event token (RFC 8417), such as a back-channel logout token. It has the issuer,
    /// audience and subject of an ID token, but the issuer sends it to applications, not to the user.
    fn is_event(&self) -> bool {
        let kind = self.header["typ"].as_str().unwrap_or_default().to_ascii_lowercase();
        // The type is optional. The names of events are URIs.
        matches!(kind.trim_start_matches("application/"), "logout+jwt" | "secevent+jwt")
            || self.claims["events"].as_object().is_some_and(|events| events.keys().any(|name| name.contains(':')))
    }

    fn check_audience(&self, issuer: &IssuerSettings) -> Result<(), TokenError> {
        let audiences = || items(&self.claims["aud"]).iter().filter_map(Value::as_str);
        if !audiences().any(|audience| issuer.has_audience(audience)) {
            return Err(TokenError::Audience { audience: issuer.public().client_id });
        }
        // If the cluster is the only audience, the token was requested for it, and `azp` names the requester: a CI
        // job or a service account, for example. Otherwise it may be a token that another application is replaying.
        let is_shared = audiences().any(|audience| !issuer.has_audience(audience));
        let is_trusted =
            |party: &str| issuer.has_audience(party) || issuer.authorized_parties.0.iter().any(|known| known == party);
        match &self.claims["azp"] {
            Value::Null => Ok(()),
            party if !is_shared || party.as_str().is_some_and(is_trusted) => Ok(()),
            _ => Err(TokenError::AuthorizedParty),
        }
    }

    /// Returns when the token counts no longer.
    fn check_times(&self, now: Timestamp) -> Result<Timestamp, TokenError> {
        // The cast saturates.
        #[allow(clippy::cast_possible_truncation)]
        let seconds = |claim: &str| self.claims[claim].as_f64().map(|seconds| seconds as i64);
        let ends_at = seconds("exp").and_then(|end| Timestamp::from_unix_seconds(end.saturating_add(LATE_MAX)));
        let ends_at = ends_at.ok_or_else(|| TokenError::Claim { claim: "exp".to_owned() })?;
        if ends_at <= now {
            return Err(TokenError::Expired);
        }
        if seconds("nbf").max(seconds("iat")) > Some(now.unix_seconds() + EARLY_MAX) {
            return Err(TokenError::Early);
        }
        Ok(ends_at)
    }

    /// A claim by its name, or by a path such as `realm_access.roles`.
    pub fn claim(&self, name: &str) -> &Value {
        self.claims.get(name).unwrap_or_else(|| name.split('.').fold(&self.claims, |value, part| &value[part]))
    }
}

/// Whether a claim has the required value, or is a list that contains it.
fn satisfies(claim: &Value, required: &Value) -> bool {
    let text = scalar_text(required);
    let is_equal = |value: &Value| value == required || text.is_some() && scalar_text(value) == text;
    !is_blank(required) && (claim == required || items(claim).iter().any(is_equal))
}

/// The items of a claim that is a list or a single value.
pub(super) fn items(claim: &Value) -> &[Value] {
    claim.as_array().map_or(std::slice::from_ref(claim), Vec::as_slice)
}

/// The text of a string, an integer or a boolean. Issuers and operators differ in which of them they quote.
pub(super) fn scalar_text(value: &Value) -> Option<Cow<'_, str>> {
    match value {
        Value::String(text) => Some(Cow::Borrowed(text)),
        Value::Bool(_) | Value::Number(_) if !value.is_f64() => Some(Cow::Owned(value.to_string())),
        _ => None,
    }
}

impl From<TokenError> for Error {
    fn from(error: TokenError) -> Error {
        match error {
            // A client takes a 401 for final.
            TokenError::NoKeys { .. } => Error::unavailable(error.to_string()).retry_after(5),
            _ => Error::new(StatusCode::UNAUTHORIZED, error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use proptest::prelude::*;
    use serde_json::json;

    use super::*;
    use crate::fuzz::{almost, cases};
    use crate::modules::oidc::claim_mapping;
    use crate::modules::oidc::issuers_file;
    use crate::users::credential_cache::Verified;

    const NOW: i64 = 1_800_000_000;
    const FILE: &str = "[{name: corp, url: 'https://login.example', audience: db, name-claim: email, \
        authorized-parties: ci, device-client: {id: tv}, \
        groups-claim: access.roles, groups: {ops: [admins, a]}, users: {b@x: viewers}, require: {hd: x}}]";
    const KEYS: &[u8] = br#"{"keys":[{"kty":"RSA","n":"AAEC","e":"AQAB"},{"kty":"OKP","crv":"Ed25519","x":"AA"}]}"#;

    fn claims() -> Value {
        let access = json!({"roles": ["ops", "admins"]});
        json!({"aud": ["other", "db"], "exp": NOW + 300, "email": "a@x", "hd": "x", "access": access})
    }

    fn user(file: &str, claims: &[u8]) -> Option<Result<Verified, TokenError>> {
        let text = format!("e30.{}.", URL_SAFE_NO_PAD.encode(claims));
        let now = Timestamp::from_unix_seconds(NOW).unwrap();
        Some(claim_mapping::user(&Token::parse(&text)?, &issuers_file::parse(file).unwrap().issuers[0], now))
    }

    /// The groups of the cluster for the usual claims with these changes.
    fn groups(changes: Value) -> Result<String, TokenError> {
        groups_by(FILE, changes)
    }

    /// The same for an issuer with only these rules.
    fn groups_with(rules: &str, changes: Value) -> Result<String, TokenError> {
        let issuer = "name: corp, url: 'https://login.example', audience: db, name-claim: email";
        groups_by(&format!("[{{{issuer}, {rules}}}]"), changes)
    }

    fn groups_by(file: &str, changes: Value) -> Result<String, TokenError> {
        let mut claims = claims();
        claims.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        let user = user(file, claims.to_string().as_bytes()).unwrap()?;
        Ok(user.groups.iter().map(Name::as_str).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn only_the_file_gives_groups_of_the_cluster() {
        assert_eq!(groups(json!({})).unwrap(), "a admins");
        assert_eq!(groups(json!({"access": {"roles": "admins"}})).unwrap(), "");
        assert_eq!(groups(json!({"access": 1, "email": "b@x"})).unwrap(), "viewers");
    }

    #[test]
    fn only_the_accounts_that_the_file_describes_are_users() {
        let claims = || json!({"groups": ["ops"]});
        for rules in ["users: {a@x: []}", "groups: {ops: []}", "require: {hd: x}", "require: {}"] {
            assert_eq!(groups_with(rules, claims()).as_deref(), Ok(""), "{rules}");
        }
        for rules in ["users: {b@x: admins}", "groups: {dev: admins}", "require: ", "scopes: email"] {
            assert_matches!(groups_with(rules, claims()), Err(TokenError::Unlisted { .. }), "{rules}");
        }
        assert_matches!(groups_with("groups: {ops: a}", json!({"hasgroups": true})), Err(TokenError::Omitted(_)));
    }

    #[test]
    fn a_mistake_in_the_file_denies_the_access_in_doubt() {
        for rules in ["require: {org: }", "require: {org: ''}", "require: {org: a, org: b}"] {
            for org in [json!(null), json!(""), json!("a"), json!("b")] {
                assert_matches!(groups_with(rules, json!({"org": org})), Err(TokenError::Required { .. }), "{rules}");
            }
        }
        assert_eq!(groups_with("users: {a@x: [a, b], a@x: [b, admins]}", json!({})).as_deref(), Ok("b"));
    }

    #[test]
    fn a_required_value_matches_with_and_without_quotes() {
        for (required, claim, is_admitted) in [
            ("12345", json!("12345"), true),
            ("'12345'", json!([1, 12345]), true),
            ("true", json!("true"), true),
            ("12345", json!("012345"), false),
            ("2.10", json!("2.1"), false),
        ] {
            let admitted = groups_with(&format!("require: {{id: {required}}}"), json!({"id": claim}));
            assert_eq!(admitted.is_ok(), is_admitted, "{required} {claim}");
        }
    }

    #[test]
    fn groups_may_be_the_keys_of_an_object_or_numbers() {
        let groups = |claim: Value| groups_with("groups: {ops: a, dev: b, 7: c}", json!({"groups": claim})).unwrap();
        assert_eq!(groups(json!({"ops": {"281": "corp.example"}, "dev": false})), "a");
        assert_eq!(groups(json!(["dev", 7])), "b c");
    }

    #[test]
    fn clocks_may_differ_by_a_minute() {
        groups(json!({"exp": NOW - 59})).unwrap();
        groups(json!({"iat": NOW + 61, "nbf": NOW + 61})).unwrap();
        assert_eq!(groups(json!({"exp": NOW - 60})), Err(TokenError::Expired));
        assert_eq!(groups(json!({"nbf": NOW + 121})), Err(TokenError::Early));
    }

    #[test]
    fn a_token_may_be_issued_to_a_trusted_client_or_for_the_cluster_alone() {
        for changes in [
            json!({"azp": "db"}),
            json!({"azp": "ci"}),
            json!({"aud": "tv", "azp": "tv"}),
            json!({"aud": ["db"], "azp": "other"}),
            json!({"events": {"conference": 1}}),
        ] {
            assert_eq!(groups(changes.clone()).as_deref(), Ok("a admins"), "{changes}");
        }
    }

    #[test]
    fn the_type_marks_an_event_token() {
        for (kind, is_event) in [("logout+jwt", true), ("application/SecEvent+JWT", true), ("JWT", false)] {
            let text = format!("{}.e30.", URL_SAFE_NO_PAD.encode(json!({"typ": kind}).to_string()));
            assert_eq!(Token::parse(&text).unwrap().is_event(), is_event, "{kind}");
        }
    }

    #[test]
    fn wrong_claims_are_rejected() {
        let claim = |claim: &str| TokenError::Claim { claim: claim.to_owned() };
        for (changes, error) in [
            (json!({"aud": "other"}), TokenError::Audience { audience: "db".to_owned() }),
            (json!({"azp": "other"}), TokenError::AuthorizedParty),
            (json!({"azp": ["db"]}), TokenError::AuthorizedParty),
            (json!({"aud": "ci", "azp": "ci"}), TokenError::Audience { audience: "db".to_owned() }),
            (json!({"events": {"http://schemas.openid.net/event/backchannel-logout": {}}}), TokenError::Event),
            (json!({"padding": "x".repeat(TOKEN_BYTES_MAX)}), TokenError::TooLarge),
            (json!({"exp": null}), claim("exp")),
            (json!({"exp": 1e300}), claim("exp")),
            (json!({"email": ""}), claim("email")),
            (json!({"email": "a\n"}), claim("email")),
            (json!({"email_verified": "false"}), TokenError::Unverified),
            (json!({"hd": null}), TokenError::Required { claim: "hd".to_owned() }),
        ] {
            assert_eq!(groups(changes), Err(error));
        }
    }

    proptest! {
        #![proptest_config(cases(128))]

        #[test]
        fn any_claims_and_keys_are_read_or_rejected(
            claims in almost(Just(claims().to_string().into_bytes())),
            keys in almost(Just(KEYS.to_vec())),
        ) {
            drop(user(FILE, &claims));
            for algorithm in crate::modules::oidc::jwks::ALGORITHMS {
                prop_assert!(!Keys::parse(&keys).unwrap_or_default().have_signed(None, algorithm, b"text", &claims));
            }
        }
    }
}
