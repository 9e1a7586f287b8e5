//! Parses the header `Idempotency-Key`. `doc/retries.md` compares its two contracts.

use http::HeaderMap;
use microcluster_client::internal::key_headers::KEY;

use crate::error::Error;

const BYTES_MAX: usize = 255;

/// Which keys a route accepts, and what they mean.
#[derive(Clone, Copy, Debug)]
pub(crate) enum KeySyntax {
    /// An application's route: visible ASCII characters, none of which has a meaning.
    Opaque,
    /// The SQL route: a string without a colon, or `CLIENT:NUMBER`.
    Sql,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Key {
    pub name: String,
    /// The number of a client's write, on the SQL route.
    pub number: Option<u64>,
}

impl KeySyntax {
    /// `None` if the request has no key.
    pub fn parse(self, headers: &HeaderMap) -> Result<Option<Key>, Error> {
        let Some(value) = headers.get(KEY) else { return Ok(None) };
        let is_repeated = headers.get_all(KEY).iter().nth(1).is_some();
        let parts = value.to_str().ok().and_then(|text| self.split(text, is_repeated));
        let (name, number) = parts.filter(|(name, _)| !name.is_empty()).ok_or_else(|| self.rejection())?;
        Ok(Some(Key { name: name.to_owned(), number }))
    }

    /// The IETF draft puts the key in quotes.
    fn split(self, text: &str, is_repeated: bool) -> Option<(&str, Option<u64>)> {
        let name = match self {
            KeySyntax::Opaque => {
                let name = text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(text);
                (!is_repeated && name.bytes().all(|byte| byte.is_ascii_graphic())).then_some(name)?
            }
            KeySyntax::Sql => match text.trim_matches('"').rsplit_once(':') {
                Some((client, number)) => return Some((client, Some(number.parse().ok()?))),
                None => text.trim_matches('"'),
            },
        };
        (name.len() <= BYTES_MAX).then_some((name, None))
    }

    fn rejection(self) -> Error {
        Error::bad_request(match self {
            KeySyntax::Opaque => {
                format!("send one Idempotency-Key of 1 to {BYTES_MAX} ASCII characters without spaces, such as a UUID")
            }
            KeySyntax::Sql => format!(
                "Idempotency-Key must be a UUID or another unique string of up to {BYTES_MAX} characters without a \
                 colon, or CLIENT:NUMBER with a number that increases with each write"
            ),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_route_keeps_its_keys_and_their_meaning() {
        let (long, plain) = ("k".repeat(256), |name| Some((name, None)));
        for (values, opaque, sql) in [
            (&["\"a\""][..], plain("a"), plain("a")),
            (&["order:7"], plain("order:7"), Some(("order", Some(7)))),
            (&["order:abc"], plain("order:abc"), None),
            (&["a b"], None, plain("a b")),
            (&["a", "b"], None, plain("a")),
            (&["\"\""], None, None),
            (&[long.as_str()], None, None),
        ] {
            let headers: HeaderMap = values.iter().map(|value| (KEY, value.parse().unwrap())).collect();
            for (syntax, expected) in [(KeySyntax::Opaque, opaque), (KeySyntax::Sql, sql)] {
                let expected = expected.map(|(name, number): (&str, _)| Some(Key { name: name.to_owned(), number }));
                assert_eq!(syntax.parse(&headers).ok(), expected, "{syntax:?} {values:?}");
            }
        }
    }
}
