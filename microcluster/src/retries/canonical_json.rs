//! A digest of a JSON body that ignores white space and the order of keys. Strings and numbers count as they are
//! written, because a handler may tell `1.0` from `1`.
//!
//! Records store these digests, so their computation must not change.
//!
//! Two kinds of body must be identical byte for byte:
//!
//! - those with a `Content-Type` other than JSON or curl's default, so a multipart request needs the same boundary;
//! - JSON with a duplicate key, more than 128 levels, or more than 100,000 keys in an object and its enclosing ones.

use std::borrow::Cow;

use http::HeaderMap;
use http::header::CONTENT_TYPE;
use serde_json::value::RawValue;
use sha2::{Digest, Sha256};

/// The same as the limit of `serde_json`.
const DEPTH_MAX: usize = 128;
/// Bounds the memory for sorting the members of the objects that are open at one time.
const OPEN_MEMBERS_MAX: usize = 100_000;

/// Adds the body to `digest`. `None` if it is not JSON, has a duplicate key, or exceeds a limit.
pub(super) fn digest(mut digest: Sha256, headers: &HeaderMap, body: &[u8]) -> Option<Vec<u8>> {
    if !may_be_json(headers) {
        return None;
    }
    let valid = serde_json::from_slice::<&RawValue>(body).ok()?;
    Scanner { rest: valid.get(), open_members: 0 }.value(&mut digest, 0)?;
    Some(digest.finalize().to_vec())
}

/// White space matters in other types, such as an uploaded text file. `curl -d` declares a form by default.
fn may_be_json(headers: &HeaderMap) -> bool {
    headers.get(CONTENT_TYPE).is_none_or(|value| {
        let essence = value.to_str().unwrap_or_default().split(';').next().unwrap_or_default().trim();
        let essence = essence.to_ascii_lowercase();
        matches!(&*essence, "application/json" | "application/x-www-form-urlencoded") || essence.ends_with("+json")
    })
}

/// Reads text that is known to be valid JSON.
struct Scanner<'a> {
    rest: &'a str,
    open_members: usize,
}

impl<'a> Scanner<'a> {
    fn value(&mut self, digest: &mut Sha256, depth: usize) -> Option<()> {
        let token = self.token().filter(|_| depth <= DEPTH_MAX)?;
        digest.update(token);
        match token {
            "[" => {
                while !self.closes(']') {
                    self.value(digest, depth + 1)?;
                }
            }
            "{" => self.members(digest, depth + 1)?,
            _ => {}
        }
        digest.update(";");
        Some(())
    }

    fn members(&mut self, digest: &mut Sha256, depth: usize) -> Option<()> {
        let mut members = Vec::new();
        while !self.closes('}') {
            self.open_members += 1;
            let key = self.token().filter(|_| self.open_members <= OPEN_MEMBERS_MAX)?;
            let mut member = Sha256::new().chain_update(key);
            self.value(&mut member, depth)?;
            // Two spellings of one key are duplicates too.
            let name: Cow<'_, str> = match key.contains('\\') {
                true => serde_json::from_str::<String>(key).ok()?.into(),
                false => key.trim_matches('"').into(),
            };
            members.push((name, member.finalize()));
        }
        self.open_members -= members.len();
        members.sort_unstable_by(|one, other| one.0.cmp(&other.0));
        if members.windows(2).any(|pair| pair[0].0 == pair[1].0) {
            return None;
        }
        digest.update((members.len() as u64).to_be_bytes());
        members.iter().for_each(|(_, member)| digest.update(member));
        Some(())
    }

    fn closes(&mut self, bracket: char) -> bool {
        self.rest.trim_start_matches(is_separator).strip_prefix(bracket).map(|rest| self.rest = rest).is_some()
    }

    /// An opening bracket, a string with its quotes, or another scalar.
    fn token(&mut self) -> Option<&'a str> {
        let text = self.rest.trim_start_matches(is_separator);
        let length = match text.bytes().next()? {
            b'[' | b'{' => 1,
            b'"' => {
                let mut is_escaped = false;
                let is_end = |byte| {
                    let is_end = byte == b'"' && !is_escaped;
                    is_escaped = byte == b'\\' && !is_escaped;
                    is_end
                };
                text.bytes().skip(1).position(is_end)? + 2
            }
            _ => text.find(|it| is_separator(it) || it == ']' || it == '}').unwrap_or(text.len()),
        };
        let token;
        (token, self.rest) = text.split_at(length);
        Some(token)
    }
}

fn is_separator(character: char) -> bool {
    matches!(character, ' ' | '\t' | '\r' | '\n' | ',' | ':')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(body: &str) -> Option<Vec<u8>> {
        digest(Sha256::new(), &HeaderMap::new(), body.as_bytes())
    }

    #[test]
    fn only_white_space_and_the_order_of_keys_are_ignored() {
        let first = of(r#"{"a":[1,{"x":null,"é":"\\"}],"b":"} \"","c":{}}"#).unwrap();
        assert_eq!(
            of(" {\"c\": { },\n\"b\": \"} \\\"\",\t\"a\" : [ 1, {\"é\": \"\\\\\", \"x\": null} ] }\r\n"),
            Some(first)
        );
        let different = [
            "1",
            "1.0",
            "1e0",
            "\"1\"",
            "9007199254740992.0",
            "9007199254740993.0",
            "[12]",
            "[1,2]",
            "[2,1]",
            "[[1],2]",
            "[[1,2]]",
            "[]",
            "{}",
            r#""a b""#,
            r#""ab""#,
            r#"{"a":1,"b":2}"#,
            r#"{"a":2,"b":1}"#,
            r#"{"a":{"b":2}}"#,
        ];
        let digests: std::collections::BTreeSet<_> = different.iter().map(|body| of(body).unwrap()).collect();
        assert_eq!(digests.len(), different.len());
    }

    #[test]
    fn other_bodies_compare_as_bytes() {
        let deep = "[".repeat(100_000) + &"]".repeat(100_000);
        for body in ["", "{", "1 2", "a=1", r#"[{"a":1,"a":1}]"#, r#"{"a":1,"\u0061":2}"#, &deep] {
            assert_eq!(of(body), None, "{body:.20}");
        }
        let text = HeaderMap::from_iter([(CONTENT_TYPE, "text/plain".parse().unwrap())]);
        assert_eq!(digest(Sha256::new(), &text, b"1"), None);
    }
}
