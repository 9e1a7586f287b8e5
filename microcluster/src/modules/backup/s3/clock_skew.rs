//! Signs requests with the time of a server whose clock differs from the local one.
//!
//! S3 rejects a signature that is more than 15 minutes off, and `object_store` always signs with the local time. So
//! after such a rejection, this module computes the library's Signature Version 4 again for the server's time.

use std::fmt::Write;
use std::sync::atomic::{AtomicI64, Ordering};

use data_encoding::HEXLOWER;
use http::header::{AUTHORIZATION, DATE};
use http::{Request, Response};
use microcluster_client::internal::QueryString;
use object_store::aws::AwsCredential;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use ring::{digest, hmac};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc2822;
use time::macros::format_description;

/// A smaller difference between the clocks is not the reason for a rejection.
const TOLERANCE_SECONDS: i64 = 60;
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// How many seconds the clock of the server is ahead; 0 while the difference is small.
#[derive(Debug, Default)]
pub(super) struct ClockSkew(AtomicI64);

impl ClockSkew {
    /// Reads the server's time from a response, and returns whether requests need another time from now on.
    pub fn learn<B>(&self, response: &Response<B>) -> bool {
        let date = response.headers().get(DATE).and_then(|date| date.to_str().ok());
        let Some(date) = date.and_then(|date| OffsetDateTime::parse(date, &Rfc2822).ok()) else { return false };
        let ahead = (date - OffsetDateTime::now_utc()).whole_seconds();
        let ahead = if ahead.abs() > TOLERANCE_SECONDS { ahead } else { 0 };
        (self.0.swap(ahead, Ordering::Relaxed) - ahead).abs() > TOLERANCE_SECONDS
    }

    /// Replaces the signature of a request if the clocks differ.
    pub fn adjust<B>(&self, request: &mut Request<B>, credential: &AwsCredential, region: &str) {
        let ahead = time::Duration::seconds(self.0.load(Ordering::Relaxed));
        let now = OffsetDateTime::now_utc().checked_add(ahead).filter(|_| !ahead.is_zero());
        let format = format_description!("[year][month][day]T[hour][minute][second]Z");
        if let Some(time) = now.and_then(|now| now.format(format).ok()) {
            sign_again(request, credential, region, &time);
        }
    }
}

/// Signs the headers that the existing signature covers. Returns `None` for a request without a signature.
fn sign_again<B>(request: &mut Request<B>, credential: &AwsCredential, region: &str, time: &str) -> Option<()> {
    request.headers_mut().insert("x-amz-date", time.parse().ok()?);
    let (uri, header) = (request.uri(), |name: &str| request.headers().get(name)?.to_str().ok());
    let signed = header("authorization")?.split_once("SignedHeaders=")?.1.split_once(',')?.0;
    let encode = |text: &str| utf8_percent_encode(text, RESERVED).to_string();
    let pairs = QueryString(uri.query().unwrap_or_default()).pairs();
    let mut pairs: Vec<_> = pairs.map(|(name, value)| (encode(&name), encode(&value))).collect();
    pairs.sort();
    let query: Vec<String> = pairs.iter().map(|(name, value)| format!("{name}={value}")).collect();
    let mut canonical = format!("{}\n{}\n{}\n", request.method(), uri.path(), query.join("&"));
    for name in signed.split(';') {
        let value = if name == "host" { uri.authority()?.as_str() } else { header(name)? };
        writeln!(canonical, "{name}:{}", value.trim()).ok()?;
    }
    write!(canonical, "\n{signed}\n{}", header("x-amz-content-sha256")?).ok()?;

    let scope = format!("{}/{region}/s3/aws4_request", time.get(..8)?);
    let hash = HEXLOWER.encode(digest::digest(&digest::SHA256, canonical.as_bytes()).as_ref());
    let mac = |key: Vec<u8>, text: &str| {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), text.as_bytes()).as_ref().to_vec()
    };
    let key = scope.split('/').fold(format!("AWS4{}", credential.secret_key).into_bytes(), mac);
    let signature = HEXLOWER.encode(&mac(key, &format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{hash}")));
    let id = &credential.key_id;
    let value = format!("AWS4-HMAC-SHA256 Credential={id}/{scope}, SignedHeaders={signed}, Signature={signature}");
    request.headers_mut().insert(AUTHORIZATION, value.parse().ok()?);
    Some(())
}

#[cfg(test)]
mod tests {
    use object_store::aws::AwsAuthorizer;
    use object_store::client::HttpRequestBody;

    use super::*;

    #[test]
    fn the_signature_equals_that_of_the_library() {
        let credential = AwsCredential { key_id: "id".into(), secret_key: "secret".into(), token: Some("t/=".into()) };
        for uri in ["http://store:9/b/?prefix=a%2Fb&list-type=2&continuation-token=x%2B+y", "https://b.s3/k?uploads="] {
            let request = Request::put(uri).header("content-md5", "1B2M2Y8AsgTpgAmY7PhCfg==");
            let mut request = request.body(HttpRequestBody::empty()).unwrap();
            let authorizer = AwsAuthorizer::new(&credential, "s3", "auto").with_sign_payload(false);
            authorizer.try_authorize(&mut request, None).unwrap();
            let expected = request.headers().clone();
            sign_again(&mut request, &credential, "auto", "20010203T040506Z").unwrap();
            assert_ne!(request.headers()[AUTHORIZATION], expected[AUTHORIZATION]);
            sign_again(&mut request, &credential, "auto", expected["x-amz-date"].to_str().unwrap()).unwrap();
            assert_eq!(*request.headers(), expected);
        }
    }
}
