//! The cookie of a browser session: its attributes, and where a request has it.

use axum::response::Response;
use http::header::{CACHE_CONTROL, COOKIE, SET_COOKIE};
use http::{HeaderMap, HeaderValue};

/// The name of the cookie. The prefix makes browsers accept it only from this host, over TLS, and for all paths.
const SESSION_COOKIE: &str = "__Host-microcluster";
/// Browsers drop a cookie that has more than 4,096 bytes with its name.
pub(crate) const COOKIE_BYTES_MAX: usize = 4000;

/// Adds a session cookie to the response. The browser keeps it for `seconds`.
pub(crate) fn with_cookie(mut response: Response, secret: &str, seconds: u64) -> Response {
    let cookie = format!("{SESSION_COOKIE}={secret}; Path=/; Max-Age={seconds}; HttpOnly; Secure; SameSite=Strict");
    // Secrets, tokens and these attributes contain only characters that are valid in a header.
    let cookie = HeaderValue::try_from(cookie).unwrap_or(HeaderValue::from_static(""));
    response.headers_mut().insert(SET_COOKIE, cookie);
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

pub(crate) fn session_cookie(headers: &HeaderMap) -> Option<&str> {
    let cookies = headers.get_all(COOKIE).iter().filter_map(|value| value.to_str().ok());
    let mut pairs = cookies.flat_map(|cookies| cookies.split(';')).filter_map(|pair| pair.trim().split_once('='));
    pairs.find(|(name, _)| *name == SESSION_COOKIE).map(|(_, value)| value)
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use axum::extract::Request;

    use super::*;
    use crate::api::origin_policy::may_use_cookie;

    fn request(headers: &[(&str, &str)]) -> Request {
        let request = headers.iter().fold(Request::get("/x"), |request, (name, value)| request.header(*name, *value));
        request.body(Body::empty()).unwrap()
    }

    #[test]
    fn the_cookie_is_found_among_others() {
        let cookie = |value: &str| session_cookie(request(&[("cookie", value)]).headers()).map(str::to_owned);
        assert_eq!(cookie("a=b; __Host-microcluster=ab12; c=d").as_deref(), Some("ab12"));
        assert_eq!(cookie("a=__Host-microcluster; x__Host-microcluster=ab"), None);
    }

    #[test]
    fn a_cookie_counts_only_for_pages_of_this_server() {
        let counts =
            |headers: &[(&str, &str)]| may_use_cookie(&request(&[&[("host", "a.example:8443")], headers].concat()));
        assert!(counts(&[("origin", "https://a.example:8443")]) && counts(&[]));
        for other in ["https://a.example:9999", "http://a.example:8443", "https://b.example:8443", "null", ""] {
            assert!(!counts(&[("origin", other)]), "{other}");
        }
        let (origin, proxy) = (("origin", "https://b.example"), ("x-forwarded-host", "b.example"));
        assert!(counts(&[origin, proxy]) && counts(&[origin, ("sec-fetch-site", "same-origin")]));
        assert!(!counts(&[origin, proxy, ("sec-fetch-site", "same-site")]));
    }
}
