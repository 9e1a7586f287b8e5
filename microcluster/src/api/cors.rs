//! Cross-origin resource sharing (CORS): lets pages from other origins use a server.

use http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_HEADERS,
    ACCESS_CONTROL_REQUEST_METHOD, ORIGIN, VARY,
};
use http::uri::{Authority, Scheme};
use http::{HeaderMap, HeaderValue, Method};

/// The response headers that a page may read, in addition to those that browsers always show.
const EXPOSED: HeaderValue = HeaderValue::from_static(
    "Audit-Id, Date, ETag, Idempotent-Replayed, Microcluster-Executed-By, Microcluster-Operation, \
     Microcluster-Outcome, Retry-After, Warning, X-Request-Id",
);
/// For how many seconds a browser may cache a preflight response.
const MAX_AGE: HeaderValue = HeaderValue::from_static("600");

/// The origins whose pages may use a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum AllowedOrigin {
    /// Every origin, but without the browser's cookies and client certificates.
    Any,
    Exact(String),
    /// All subdomains of a domain. `scheme` includes `://`, and `suffix` is the domain and port with a leading dot.
    Subdomains {
        scheme: String,
        suffix: String,
    },
}

impl AllowedOrigin {
    pub fn parse(text: &str) -> Result<AllowedOrigin, String> {
        if text == "*" {
            return Ok(AllowedOrigin::Any);
        }
        let invalid = || {
            format!(
                "{text:?} is not a valid origin: use SCHEME://HOST[:PORT], https://*.DOMAIN[:PORT] or *, without a path"
            )
        };
        let origin = text.to_ascii_lowercase();
        let (scheme, host) = origin.split_once("://").ok_or_else(invalid)?;
        // Browsers omit the default port.
        let host = match scheme {
            "https" => host.strip_suffix(":443").unwrap_or(host),
            "http" => host.strip_suffix(":80").unwrap_or(host),
            // Desktop and mobile applications and browser extensions have schemes of their own.
            _ if !scheme.is_empty() && scheme.parse::<Scheme>().is_ok() => host,
            _ => return Err(invalid()),
        };
        let domain = host.strip_prefix("*.");
        let plain = domain.unwrap_or(host);
        if plain.contains(['*', '@']) || plain.parse::<Authority>().is_err() {
            return Err(invalid());
        }
        Ok(match domain {
            Some(domain) => AllowedOrigin::Subdomains { scheme: format!("{scheme}://"), suffix: format!(".{domain}") },
            None => AllowedOrigin::Exact(format!("{scheme}://{host}")),
        })
    }

    pub(super) fn names(&self, origin: &str) -> bool {
        match self {
            AllowedOrigin::Any => false,
            AllowedOrigin::Exact(allowed) => allowed.eq_ignore_ascii_case(origin),
            AllowedOrigin::Subdomains { scheme, suffix } => origin.starts_with(scheme) && origin.ends_with(suffix),
        }
    }
}

pub(super) fn is_preflight<B>(request: &http::Request<B>) -> bool {
    request.method() == Method::OPTIONS && request.headers().contains_key(ACCESS_CONTROL_REQUEST_METHOD)
}

/// The CORS headers of the response to a request.
pub(crate) fn response_headers(allowed: &[AllowedOrigin], method: &Method, request: &HeaderMap) -> HeaderMap {
    let mut headers = HeaderMap::new();
    headers.insert(VARY, HeaderValue::from_static("Origin"));
    let Some(origin) = request.get(ORIGIN) else { return headers };
    if origin.to_str().is_ok_and(|origin| allowed.iter().any(|allowed| allowed.names(origin))) {
        headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin.clone());
        headers.insert(ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
    } else if allowed.contains(&AllowedOrigin::Any) {
        headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, HeaderValue::from_static("*"));
    } else {
        return headers;
    }
    match request.get(ACCESS_CONTROL_REQUEST_METHOD).filter(|_| method == Method::OPTIONS) {
        Some(wanted) => {
            headers.insert(ACCESS_CONTROL_ALLOW_METHODS, wanted.clone());
            headers.insert(ACCESS_CONTROL_MAX_AGE, MAX_AGE);
            if let Some(wanted) = request.get(ACCESS_CONTROL_REQUEST_HEADERS) {
                headers.insert(ACCESS_CONTROL_ALLOW_HEADERS, wanted.clone());
            }
        }
        None => drop(headers.insert(ACCESS_CONTROL_EXPOSE_HEADERS, EXPOSED)),
    }
    headers
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The allowed origin in the response, and whether credentials are allowed.
    fn granted(allowed: &str, origin: &'static str) -> Option<(String, bool)> {
        let request = HeaderMap::from_iter([(ORIGIN, HeaderValue::from_static(origin))]);
        let headers = response_headers(&[AllowedOrigin::parse(allowed).unwrap()], &Method::GET, &request);
        let origin = headers.get(ACCESS_CONTROL_ALLOW_ORIGIN)?.to_str().unwrap().to_owned();
        Some((origin, headers.contains_key(ACCESS_CONTROL_ALLOW_CREDENTIALS)))
    }

    #[test]
    fn only_named_origins_may_send_credentials() {
        let named = Some(("https://ui.example.org".to_owned(), true));
        assert_eq!(granted("https://UI.example.org:443", "https://ui.example.org"), named);
        assert_eq!(granted("https://*.example.org", "https://ui.example.org"), named);
        assert_eq!(granted("*", "https://ui.example.org"), Some(("*".to_owned(), false)));
        for other in ["http://ui.example.org", "https://notexample.org", "https://ui.example.org:8443", "null"] {
            assert_eq!(granted("https://*.example.org", other), None, "{other}");
        }
    }

    #[test]
    fn an_origin_can_have_any_scheme() {
        for origin in ["tauri://localhost", "chrome-extension://abcdefgh", "safari-web-extension://0A1B-2C"] {
            assert_eq!(granted(origin, origin), Some((origin.to_owned(), true)));
            assert_eq!(granted(origin, "http://localhost"), None);
        }
    }

    #[test]
    fn an_origin_has_a_scheme_and_no_path() {
        for wrong in [
            "",
            "example.org",
            "https://",
            "https://a/",
            "https://a*",
            "https://*",
            "://a",
            "a b://c",
            "file://",
            "https://u@a",
        ] {
            assert!(AllowedOrigin::parse(wrong).is_err(), "{wrong}");
        }
    }
}
