//! Brings each valid response to a request for a byte range into the only form that `object_store` accepts.

use std::ops::RangeInclusive;

use bytes::Bytes;
use http::header::{CONTENT_LENGTH, CONTENT_RANGE, RANGE};
use http::{HeaderMap, HeaderValue, Response, StatusCode};

/// The range that a request asks for.
pub(super) fn requested(headers: &HeaderMap) -> Option<RangeInclusive<usize>> {
    parse(headers.get(RANGE)?.to_str().ok()?.strip_prefix("bytes=")?)
}

/// Turns a successful response into 206 with a `Content-Range`, or into 416. `None` if the body does not have the
/// length that its `Content-Range` states.
pub(super) fn normalise(range: RangeInclusive<usize>, mut response: Response<Bytes>) -> Option<Response<Bytes>> {
    let (first, length) = (*range.start(), response.body().len());
    if let Some(stated) = response.headers().get(CONTENT_RANGE) {
        let stated = parse(stated.to_str().ok()?.trim().strip_prefix("bytes ")?.split_once('/')?.0)?;
        (stated.start().checked_add(length) == stated.end().checked_add(1)).then_some(())?;
    } else {
        // RFC 9110 lets a server ignore the range, and send the whole object with 200.
        let offset = if response.status() == StatusCode::PARTIAL_CONTENT { first } else { 0 };
        let total = offset + length;
        if first >= total {
            *response.status_mut() = StatusCode::RANGE_NOT_SATISFIABLE;
            return Some(response.map(|_| Bytes::new()));
        }
        let last = (total - 1).min(*range.end());
        response = response.map(|body| body.slice(first - offset..=last - offset));
        let stated = HeaderValue::try_from(format!("bytes {first}-{last}/{total}")).ok()?;
        response.headers_mut().insert(CONTENT_RANGE, stated);
    }
    let length = response.body().len();
    response.headers_mut().insert(CONTENT_LENGTH, length.into());
    *response.status_mut() = StatusCode::PARTIAL_CONTENT;
    Some(response)
}

fn parse(text: &str) -> Option<RangeInclusive<usize>> {
    let (first, last) = text.split_once('-')?;
    Some(first.parse().ok()?..=last.parse().ok()?).filter(|range| !range.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_is_cut_from_a_whole_object_and_a_short_one_is_rejected() {
        let whole = || Response::new(Bytes::from_static(b"abcde"));
        let part = normalise(1..=2, whole()).unwrap();
        assert_eq!((part.status().as_u16(), &part.body()[..]), (206, &b"bc"[..]));
        assert_eq!(normalise(3..=9, whole()).unwrap().headers()[CONTENT_RANGE], "bytes 3-4/5");
        assert_eq!(normalise(5..=9, whole()).unwrap().status(), 416);
        let mut short = whole();
        short.headers_mut().insert(CONTENT_RANGE, HeaderValue::from_static("bytes 0-9/10"));
        assert!(normalise(0..=9, short).is_none());
    }
}
