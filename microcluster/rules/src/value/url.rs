//! Splits a URL into its components, without normalizing them.

use std::fmt;

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Url {
    text: String,
    pub(crate) scheme: String,
    /// With the port.
    pub(crate) host: String,
    pub(crate) path: String,
    query: String,
}

impl Url {
    /// Reads a URL with a scheme, or a path that begins with `/`.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        if text.chars().any(|next| next.is_ascii_control()) {
            return None;
        }
        let (scheme, rest) = split_scheme(text)?;
        let (rest, _fragment) = rest.split_once('#').unwrap_or((rest, ""));
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (host, path) = match rest.strip_prefix("//") {
            Some(rest) if !scheme.is_empty() => {
                let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
                (authority.rsplit_once('@').map_or(authority, |(_user, host)| host), path)
            }
            // What follows the scheme of a URL such as `mailto:ann@example.org` is no path.
            _ => ("", if rest.starts_with('/') { rest } else { "" }),
        };
        (is_host(host) && decode(path, false).is_some()).then(|| Self {
            text: text.into(),
            scheme: scheme.to_ascii_lowercase(),
            host: host.into(),
            path: path.replace(' ', "%20"),
            query: query.into(),
        })
    }

    pub(crate) fn hostname(&self) -> &str {
        let host = split_port(&self.host).0;
        host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host)
    }

    pub(crate) fn port(&self) -> &str {
        split_port(&self.host).1
    }

    /// Names and values, decoded, in the order of the URL. Pairs that are badly encoded are left out.
    pub(crate) fn query(&self) -> impl Iterator<Item = (String, String)> {
        let pairs = self.query.split('&').filter(|pair| !pair.is_empty() && !pair.contains(';'));
        pairs.filter_map(|pair| {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            Some((decode(name, true)?, decode(value, true)?))
        })
    }
}

/// The scheme without its colon, and the rest. The scheme is empty for a path.
fn split_scheme(text: &str) -> Option<(&str, &str)> {
    if text.starts_with('/') {
        return Some(("", text));
    }
    let (scheme, rest) = text.split_once(':')?;
    let valid = scheme.starts_with(|first: char| first.is_ascii_alphabetic())
        && scheme.chars().all(|next| next.is_ascii_alphanumeric() || "+-.".contains(next));
    valid.then_some((scheme, rest))
}

fn split_port(host: &str) -> (&str, &str) {
    match host.rsplit_once(':') {
        Some((name, port)) if !port.contains(']') => (name, port),
        _ => (host, ""),
    }
}

fn is_host(host: &str) -> bool {
    let (name, port) = split_port(host);
    let v6 = name.strip_prefix('[').map(|name| name.strip_suffix(']').is_some_and(|name| !name.contains(['[', ']'])));
    let valid = v6.unwrap_or_else(|| !name.contains(['[', ']', ':']));
    valid
        && port.bytes().all(|digit| digit.is_ascii_digit())
        && !name.contains([' ', '"', '<', '>', '\\', '^', '`', '{', '}', '|'])
}

/// Decodes `%20`, and `+` in queries. Bytes that are not UTF-8 are replaced.
fn decode(text: &str, query: bool) -> Option<String> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.bytes();
    while let Some(next) = rest.next() {
        bytes.push(match next {
            b'%' => {
                let mut digit = || char::from(rest.next()?).to_digit(16);
                (digit()? * 16 + digit()?) as u8
            }
            b'+' if query => b' ',
            next => next,
        });
    }
    Some(String::from_utf8_lossy(&bytes).into_owned())
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_urls_and_paths() {
        let url = Url::parse("https://ann:secret@[::1]:8080/p%20x?q=1&q=a+b&bad=%zz#end").unwrap();
        assert_eq!((url.scheme.as_str(), url.host.as_str(), url.hostname()), ("https", "[::1]:8080", "::1"));
        assert_eq!((url.port(), url.path.as_str()), ("8080", "/p%20x"));
        assert_eq!(url.query().collect::<Vec<_>>(), [("q".into(), "1".into()), ("q".into(), "a b".into())]);
        for good in ["/only/path", "mailto:ann@example.org", "http://a", "http://a/b c"] {
            assert!(Url::parse(good).is_some(), "{good}");
        }
        for bad in ["", "no url", "://", "a/b", "http://a:b/", "http://a b/", "http://a/%zz", "http://[::1/", "1:x"] {
            assert!(Url::parse(bad).is_none(), "{bad}");
        }
    }
}
