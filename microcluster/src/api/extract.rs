//! Extractors for Core API handlers: the state, a JSON body, path parameters and query parameters.

use axum::body::Bytes;
use axum::extract::{FromRequest, FromRequestParts, Path, Request};
use futures_util::FutureExt;
use http::Uri;
use http::request::Parts;
use microcluster_client::internal::QueryString;
use microcluster_client::{Address, Name};
use serde::de::DeserializeOwned;

use super::context::RequestContext;
use super::limits::body_limits::{self, read_body};
use crate::error::Error;
use crate::state::State;

/// The longest string from a body that an error may quote, in characters. Secrets are longer.
const QUOTED_LENGTH_MAX: usize = 48;

/// The body as a JSON object. The content type does not matter: clients of the Go daemon send none.
pub(crate) struct Body<T>(pub T);

/// As [`Body`], with the request that it came from, for a handler that may forward it. These routes have a high rate,
/// so this compiles a second, faster parser for the type.
pub(crate) struct KeptBody<T>(pub T, pub Parts, pub Bytes);

/// As [`Body`], for a change that an operator asks for. It rejects unknown fields, because a misspelt setting or limit
/// would otherwise have no effect. Calls between members use [`Body`], so that a later version can add fields.
///
/// With `IS_MAP`, `null` is an object without fields: clients of the Go daemon write an empty map like this.
pub(crate) struct StrictBody<T, const IS_MAP: bool = false>(pub T);

/// The body as two types that share one JSON object: the fields that every version knows, and later ones.
pub(crate) struct BothBodies<A, B>(pub A, pub B);

/// The `{name}` in the path.
pub(crate) struct PathName(pub Name);

/// The query parameters of the request.
pub(crate) struct Flags(Uri);

/// Generic over the router state, because the routers that an application mounts have their own.
impl<S: Sync> FromRequestParts<S> for State {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<State, Error> {
        RequestContext::of(&parts.extensions).map(|context| context.state.clone())
    }
}

impl<T: DeserializeOwned> FromRequest<State> for Body<T> {
    type Rejection = Error;

    fn from_request(request: Request, _state: &State) -> impl Future<Output = Result<Self, Error>> + Send {
        read_body(request).map(|bytes| parse_object(&bytes?).map(Body))
    }
}

impl<T: DeserializeOwned> FromRequest<State> for KeptBody<T> {
    type Rejection = Error;

    async fn from_request(request: Request, _state: &State) -> Result<Self, Error> {
        let (head, body) = request.into_parts();
        let bytes = body_limits::read(RequestContext::of(&head.extensions)?, body).await?;
        Ok(KeptBody(parse_json(check_object(&bytes)?)?, head, bytes))
    }
}

impl<T: DeserializeOwned, const IS_MAP: bool> FromRequest<State> for StrictBody<T, IS_MAP> {
    type Rejection = Error;

    fn from_request(request: Request, _state: &State) -> impl Future<Output = Result<Self, Error>> + Send {
        read_body(request).map(|bytes| {
            let bytes = bytes?;
            parse_strictly(if IS_MAP && bytes.trim_ascii() == b"null" { b"{}" } else { &bytes }).map(StrictBody)
        })
    }
}

impl<A: DeserializeOwned, B: DeserializeOwned> FromRequest<State> for BothBodies<A, B> {
    type Rejection = Error;

    async fn from_request(request: Request, _state: &State) -> Result<Self, Error> {
        let bytes = read_body(request).await?;
        Ok(BothBodies(parse_object(&bytes)?, parse_object(&bytes)?))
    }
}

impl FromRequestParts<State> for PathName {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, state: &State) -> Result<Self, Error> {
        let Path(name) =
            Path::<String>::from_request_parts(parts, state).await.map_err(|e| Error::bad_request(e.body_text()))?;
        name.parse().map(PathName).map_err(|e: microcluster_client::NameError| Error::bad_request(e.to_string()))
    }
}

impl FromRequestParts<State> for Flags {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, _state: &State) -> Result<Self, Error> {
        Ok(Flags(parts.uri.clone()))
    }
}

impl Flags {
    /// Rejects a parameter that is neither one of the route's `flags` nor of its `others`, and a flag whose value is
    /// unclear. Routes that delete data call this first, because they would run without a misspelt limit or check.
    pub fn reject_unknown(&self, flags: &[&str], others: &[&str]) -> Result<(), Error> {
        for (name, value) in self.query().pairs() {
            let name: &str = &name;
            if flags.contains(&name) {
                if !["1", "true", "0", "false"].iter().any(|known| value.eq_ignore_ascii_case(known)) {
                    return Err(unreadable(name, "expected 1, true, 0 or false"));
                }
            } else if name != "target" && !others.contains(&name) {
                let known = [flags, others].concat().join(", ");
                return Err(Error::bad_request(format!("unknown query parameter {name:?}; expected one of: {known}")));
            }
        }
        Ok(())
    }

    /// Whether a flag is set: `name=1` or `name=true`.
    pub fn has(&self, name: &str) -> bool {
        self.query().flag(name)
    }

    /// The boolean parameter `name`, if present. Accepts the same forms as Go.
    pub fn boolean(&self, name: &str) -> Result<Option<bool>, Error> {
        match self.query().values(name).next().as_deref() {
            None | Some("") => Ok(None),
            Some("1" | "t" | "T" | "true" | "TRUE" | "True") => Ok(Some(true)),
            Some("0" | "f" | "F" | "false" | "FALSE" | "False") => Ok(Some(false)),
            Some(_) => Err(Error::bad_request(format!("query parameter {name} is neither true nor false"))),
        }
    }

    /// The numeric parameter `name`, if present.
    pub fn number(&self, name: &str) -> Result<Option<u64>, Error> {
        let number = self.query().values(name).next().map(|value| value.parse()).transpose();
        number.map_err(|_| Error::bad_request(format!("query parameter {name} is not a number")))
    }

    /// The address parameter `name`, if present. Its colons and brackets may be percent-encoded.
    pub fn address(&self, name: &str) -> Result<Option<Address>, Error> {
        let address = self.text(name).map(|text| text.parse()).transpose();
        address.map_err(|e: microcluster_client::AddressError| unreadable(name, &e.to_string()))
    }

    /// The string parameter `name`, if present. It may be percent-encoded.
    pub fn text(&self, name: &str) -> Option<String> {
        self.query().value(name).map(String::from)
    }

    fn query(&self) -> QueryString<'_> {
        QueryString::of(&self.0)
    }
}

fn unreadable(name: &str, reason: &str) -> Error {
    Error::bad_request(format!("query parameter {name}: {reason}"))
}

pub(crate) fn parse_json<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    if bytes.iter().all(u8::is_ascii_whitespace) {
        return Err(Error::bad_request("the request has no body; expected a JSON value"));
    }
    // Parses a second time to find the path of the error, because keeping the path makes parsing slower.
    serde_json::from_slice(bytes).or_else(|_| parse_with_path(bytes))
}

fn parse_with_path<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    let mut json = serde_json::Deserializer::from_slice(bytes);
    let parsed = serde_path_to_error::deserialize(&mut json).map_err(|e| invalid(&e.path().to_string(), e.inner()))?;
    json.end().map_err(|e| invalid(".", &e))?;
    Ok(parsed)
}

fn parse_strictly<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    let (mut json, mut unknown) = (serde_json::Deserializer::from_slice(check_object(bytes)?), None);
    let mut note = |path: serde_ignored::Path<'_>| {
        // An `Option` appears as `?` in the path.
        unknown.get_or_insert_with(|| path.to_string().replace("?.", ""));
    };
    let parsed = serde_path_to_error::deserialize(serde_ignored::Deserializer::new(&mut json, &mut note));
    let parsed = parsed.map_err(|e| invalid(&e.path().to_string(), e.inner()))?;
    json.end().map_err(|e| invalid(".", &e))?;
    unknown.map_or(Ok(parsed), |field| {
        Err(Error::bad_request(format!(
            "invalid request body: unknown field \"{field:.QUOTED_LENGTH_MAX$}\"; check its spelling in the REST API \
             reference"
        )))
    })
}

/// The error for an invalid value at `path`, which is `.` for the whole body.
fn invalid(path: &str, error: &serde_json::Error) -> Error {
    let reason = if path == "." { error.to_string() } else { format!("{path}: {error}") };
    Error::bad_request(format!("invalid request body: {}", without_long_texts(&reason)))
}

/// Shortens long quoted strings, so that a key or a token in the wrong field does not get into the response or the log.
fn without_long_texts(message: &str) -> String {
    let mut short = String::with_capacity(message.len().min(1024));
    // Inside a quoted string, quotes are escaped by a backslash.
    let mut rest = message;
    while let Some((before, quoted)) = rest.split_once('"') {
        let mut is_escaped = false;
        let end = quoted.find(|c: char| {
            let is_end = c == '"' && !is_escaped;
            is_escaped = c == '\\' && !is_escaped;
            is_end
        });
        let text = &quoted[..end.unwrap_or(quoted.len())];
        let is_long = text.chars().nth(QUOTED_LENGTH_MAX).is_some();
        short.extend([before, "\"", if is_long { "…" } else { text }, "\""]);
        rest = end.map_or("", |end| &quoted[end + 1..]);
    }
    short.push_str(rest);
    short
}

pub(crate) fn parse_object<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    parse_with_path(check_object(bytes)?)
}

/// Rejects lists, because serde would read a list as the fields of an object in their order.
fn check_object(bytes: &[u8]) -> Result<&[u8], Error> {
    match bytes.iter().find(|byte| !byte.is_ascii_whitespace()) {
        Some(b'{') => Ok(bytes),
        Some(_) => Err(Error::bad_request("the request body must be a JSON object")),
        None => Err(Error::bad_request("the request has no body; expected a JSON object")),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use http::StatusCode;
    use microcluster_client::{
        ControlRequest, DaemonConfigUpdate, HeartbeatInfo, JoinRequest, KeyPair, MemberLocal, ServerConfig, SqlRequest,
        TokenRequest,
    };
    use proptest::prelude::*;

    use super::*;
    use crate::fuzz::{almost, cases};
    use crate::membership::join::Claim;
    use crate::repair::readmission::RebuildRequest;

    #[test]
    fn a_body_must_be_an_object() {
        assert!(parse_object::<SqlRequest>(b" {\"query\":\"SELECT 1\"}\n").is_ok());
        for body in ["", "  ", "null", "[1]", "[\"SELECT 1\"]", "1", "\"x\"", "{", "{bad", "{} x", "{}"] {
            let error = parse_object::<SqlRequest>(body.as_bytes()).unwrap_err();
            assert_eq!(error.status(), 400, "{body:?}: {error}");
        }
    }

    #[test]
    fn the_error_names_the_wrong_field() {
        let rejected = |body: &[u8]| parse_object::<TokenRequest>(body).unwrap_err().message().to_owned();
        assert!(rejected(br#"{"name":"a_b"}"#).contains("a_b"));
        assert!(rejected(br#"{"expire_after":1}"#).contains("name"));
        assert!(rejected(br#"{"name":"x","expire_after":"3h"}"#).contains("expire_after: invalid type"));
        assert!(rejected(br#"{"name":"x"} {}"#).contains("trailing"));
    }

    #[test]
    fn errors_do_not_quote_long_texts() {
        let (token, name) = ("x\\\"".repeat(40), "a_b");
        let rejected = |body: String| parse_object::<ControlRequest>(body.as_bytes()).unwrap_err().message().to_owned();
        let message = rejected(format!(r#"{{"bootstrap":"{token}"}}"#));
        assert!(message.contains("bootstrap: invalid type: string \"…\", expected a boolean"), "{message}");
        let message = rejected(format!(r#"{{"config":"{token}"}}"#));
        assert!(!message.contains("xx") && !message.contains("x\\"), "{message}");
        assert!(rejected(format!(r#"{{"name":"{name}"}}"#)).contains("\"a_b\" contains '_'"));
        assert_eq!(without_long_texts("a \"b\\\"c\" d \"e"), "a \"b\\\"c\" d \"e\"");
    }

    #[test]
    fn flags_are_one_or_true() {
        let flags = |query: &str| Flags(format!("/core/internal/sql{query}").parse().unwrap());
        for query in ["?schema=1", "?a=b&schema=true", "?schema=1&schema=0"] {
            assert!(flags(query).has("schema"), "{query}");
        }
        for query in ["", "?schema=0", "?schema", "?schema=", "?xschema=1"] {
            assert!(!flags(query).has("schema"), "{query}");
        }
    }

    #[test]
    fn unknown_parameters_and_unclear_flags_can_be_rejected() {
        let check = |query: &str| {
            Flags(format!("/core/1.0/cluster/c2{query}").parse().unwrap()).reject_unknown(&["force"], &["address"])
        };
        for query in ["", "?", "?force=0", "?force=True&address=", "?target=c1&"] {
            assert!(check(query).is_ok(), "{query}");
        }
        for query in ["?force", "?force=yes", "?Force=1", "?force=1&addr=x"] {
            assert_eq!(check(query).unwrap_err().status(), 400, "{query}");
        }
    }

    #[test]
    fn an_unknown_boolean_in_the_query_is_rejected() {
        let boolean =
            |query: &str| Flags(format!("/core/1.0/daemon/config{query}").parse().unwrap()).boolean("restart");
        for (query, expected) in [("?restart=1", true), ("?a=b&restart=True", true), ("?restart=false", false)] {
            assert_eq!(boolean(query).unwrap(), Some(expected), "{query}");
        }
        for none in ["", "?restart", "?restart=", "?other=maybe"] {
            assert_eq!(boolean(none).unwrap(), None, "{none}");
        }
        assert_eq!(boolean("?restart=maybe").unwrap_err().status(), 400);
    }

    #[test]
    fn an_address_in_the_query_may_be_percent_encoded() {
        let address = |query: &str| Flags(format!("/core/1.0/cluster/c2{query}").parse().unwrap()).address("address");
        let given = |query: &str| address(query).unwrap().unwrap().to_string();
        assert_eq!(given("?force=1&address=127.0.0.1:9001"), "127.0.0.1:9001");
        assert_eq!(given("?address=127.0.0.1%3A9001"), "127.0.0.1:9001");
        assert_eq!(given("?address=%5B%3A%3A1%5D%3A9001"), "[::1]:9001");
        for none in ["", "?force=1", "?address", "?address="] {
            assert_eq!(address(none).unwrap(), None, "{none}");
        }
        assert_eq!(address("?address=nowhere").unwrap_err().status(), 400);
    }

    /// A body of every route that takes one.
    const BODIES: [&str; 9] = [
        r#"{"bootstrap":true,"config":{"a":"b"},"join_token":"eyJ9","address":"127.0.0.1:9001","name":"c1"}"#,
        r#"{"name":"c2","expire_after":10800000000000}"#,
        r#"{"name":"c2","address":"[::1]:9002","certificate":"-----BEGIN","schema_internal_version":1,"extensions":["x"],"secret":"ab"}"#,
        r#"{"cert":"-----BEGIN","key":"-----BEGIN","ca":""}"#,
        r#"{"name":"c1","address":"127.0.0.1:9001","servers":{"metrics":{"address":"127.0.0.1:9443"}},"failure-domain":7}"#,
        r#"{"query":"SELECT ?1; SELECT 2","parameters":[1,-9223372036854775808,1.5,"x",null,true],"consistency":"local"}"#,
        r#"{"begin_round":true,"cluster_members":{"127.0.0.1:9001":{"name":"c1","address":"127.0.0.1:9001","certificate":"x","role":"voter","last_heartbeat":"2026-01-01T00:00:00Z","status":"ONLINE"}},"leader_address":""}"#,
        r#"{"member_id":3,"secret":"ab"}"#,
        r#"{"metrics":{"address":"127.0.0.1:9443"}}"#,
    ];

    fn parsed_or_rejected<T: DeserializeOwned>(body: &[u8]) -> Result<(), TestCaseError> {
        if let Err(e) = parse_object::<T>(body) {
            prop_assert_eq!(e.status(), StatusCode::BAD_REQUEST);
            prop_assert!(!e.message().is_empty());
        }
        Ok(())
    }

    fn parse_as_every_type(body: &[u8]) -> Result<(), TestCaseError> {
        parsed_or_rejected::<ControlRequest>(body)?;
        parsed_or_rejected::<TokenRequest>(body)?;
        parsed_or_rejected::<JoinRequest>(body)?;
        parsed_or_rejected::<KeyPair>(body)?;
        parsed_or_rejected::<DaemonConfigUpdate>(body)?;
        parsed_or_rejected::<SqlRequest>(body)?;
        parsed_or_rejected::<HeartbeatInfo>(body)?;
        parsed_or_rejected::<Claim>(body)?;
        parsed_or_rejected::<RebuildRequest>(body)?;
        parsed_or_rejected::<MemberLocal>(body)?;
        parsed_or_rejected::<BTreeMap<Name, ServerConfig>>(body)
    }

    proptest! {
        #![proptest_config(cases(1000))]

        #[test]
        fn any_body_is_an_object_or_a_bad_request(body in proptest::collection::vec(any::<u8>(), 0..300)) {
            parse_as_every_type(&body)?;
            let braced = [b"{".as_slice(), &body, b"}"].concat();
            parse_as_every_type(&braced)?;
        }

        #[test]
        fn a_body_that_is_almost_right_is_an_object_or_a_bad_request(
            body in almost(proptest::sample::select(&BODIES[..]).prop_map(|body| body.as_bytes().to_vec())),
        ) {
            parse_as_every_type(&body)?;
        }

        #[test]
        fn any_query_can_be_searched_for_a_flag(query in "[a-z=&%;?1]{0,60}") {
            if let Ok(uri) = format!("/core?{query}").parse() {
                let flags = Flags(uri);
                prop_assert!(!flags.has("schema") || query.contains("schema="));
            }
        }
    }

    #[test]
    fn every_sample_is_valid() {
        assert!(parse_object::<ControlRequest>(BODIES[0].as_bytes()).is_ok());
        assert!(parse_object::<TokenRequest>(BODIES[1].as_bytes()).is_ok());
        assert!(parse_object::<JoinRequest>(BODIES[2].as_bytes()).is_ok());
        assert!(parse_object::<KeyPair>(BODIES[3].as_bytes()).is_ok());
        assert!(parse_object::<DaemonConfigUpdate>(BODIES[4].as_bytes()).is_ok());
        assert!(parse_object::<SqlRequest>(BODIES[5].as_bytes()).is_ok());
        assert!(parse_object::<HeartbeatInfo>(BODIES[6].as_bytes()).is_ok());
        assert!(parse_object::<Claim>(BODIES[7].as_bytes()).is_ok());
        assert!(parse_object::<BTreeMap<Name, ServerConfig>>(BODIES[8].as_bytes()).is_ok());
    }
}
