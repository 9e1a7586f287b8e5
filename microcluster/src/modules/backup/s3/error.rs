//! Errors of S3 requests, each with the next step. No error contains a credential.

use std::error::Error;

use bytes::Bytes;
use http::{Response, StatusCode};

/// The most characters that an error quotes from a server.
const QUOTE_MAX: usize = 200;

/// Why a request to S3 failed.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum S3Error {
    #[error("cannot get credentials for S3: {reason}")]
    Credentials { reason: String, is_transient: bool },
    #[error("{reason}")]
    NoResponse { reason: String },
    #[error("{server} does not respond like an S3 server; check AWS_ENDPOINT_URL")]
    NotS3 { server: String },
    #[error("cannot list all of {address}: {reason}; use a server or a proxy that supports ListObjectsV2")]
    IncompleteListing { address: String, reason: &'static str },
    #[error("{server} sends a whole object instead of a byte range; let it, and any proxy, accept the header Range")]
    IgnoresRanges { server: String },
    #[error("S3 did not store {url}, although it accepted all parts; try again")]
    NotStored { url: String },
    #[error("S3 rejected the request to {action} {url} ({reason}): {advice}")]
    Rejected { action: &'static str, url: String, reason: String, advice: &'static str, kind: Rejection },
}

/// The kinds of error responses that callers distinguish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rejection {
    /// A retry can succeed.
    Transient,
    /// The credentials or a retention policy forbid the request.
    Forbidden,
    NoSuchKey,
    NoSuchUpload,
    /// The range starts after the end of the object.
    OutOfRange,
    /// A conditional write found an existing object.
    Exists,
    Unsupported,
    Other,
}

impl S3Error {
    /// Describes an error response. Some servers echo parts of the request, so nothing with a secret is quoted.
    pub(super) fn rejected(action: &'static str, url: String, response: &Response<Bytes>, secrets: &[&str]) -> S3Error {
        let (status, code) = (response.status(), element(response.body(), "Code"));
        let kind = Rejection::of(code.as_deref(), status);
        let advice = advice(code.as_deref(), status, kind, action);
        S3Error::Rejected { action, url, reason: reason(response, secrets), advice, kind }
    }

    /// Finds the error of the transport among the causes of a library error.
    pub(super) fn within(error: &(dyn Error + 'static)) -> Option<S3Error> {
        std::iter::successors(Some(error), |error| (*error).source()).find_map(|error| error.downcast_ref()).cloned()
    }

    pub fn is(&self, rejection: Rejection) -> bool {
        matches!(self, S3Error::Rejected { kind, .. } if *kind == rejection)
    }
}

impl Rejection {
    pub(super) fn of(code: Option<&str>, status: StatusCode) -> Rejection {
        match (code, status.as_u16()) {
            (Some("NoSuchKey"), _) | (None, 404) => Rejection::NoSuchKey,
            (Some("NoSuchUpload"), _) => Rejection::NoSuchUpload,
            (Some("NotImplemented"), _) | (_, 501) => Rejection::Unsupported,
            (Some("RequestTimeout" | "BadDigest" | "IncompleteBody" | "ConditionalRequestConflict"), _)
            | (Some("InternalError" | "SlowDown" | "OperationAborted"), _)
            // STS sends these with the status 400.
            | (Some("Throttling" | "ThrottlingException" | "RequestLimitExceeded" | "IDPCommunicationError"), _)
            // From 520, Cloudflare has failed to reach the server behind it.
            | (_, 408 | 429 | 500 | 502..=504 | 520..=524) => Rejection::Transient,
            // R2 documents 403 for this code, but also sends 409.
            (Some("ObjectLockedByBucketPolicy"), _) | (_, 403) => Rejection::Forbidden,
            (_, 412) => Rejection::Exists,
            (_, 416) => Rejection::OutOfRange,
            _ => Rejection::Other,
        }
    }
}

/// The status of a response, followed by its error code and message unless they contain a secret.
fn reason(response: &Response<Bytes>, secrets: &[&str]) -> String {
    let is_harmless = |text: &String| !text.contains("Signature=") && !secrets.iter().any(|s| text.contains(s));
    let quoted = ["Code", "Message"].into_iter().filter_map(|name| element(response.body(), name)).filter(is_harmless);
    quoted.fold(response.status().as_u16().to_string(), |reason, text| {
        let text: String = text.chars().filter(|character| !character.is_control()).take(QUOTE_MAX).collect();
        format!("{reason}, {}", text.trim_end_matches('.'))
    })
}

fn advice(code: Option<&str>, status: StatusCode, kind: Rejection, action: &str) -> &'static str {
    match code {
        Some("InvalidAccessKeyId") => "check AWS_ACCESS_KEY_ID",
        Some("SignatureDoesNotMatch") => "check AWS_SECRET_ACCESS_KEY",
        Some("ExpiredToken" | "InvalidToken") => "renew the credentials and their AWS_SESSION_TOKEN",
        Some("NoSuchBucket") => "create the bucket, or correct its name",
        // A bucket in the path of the endpoint makes the listing look like the read of an object.
        _ if kind == Rejection::NoSuchKey && action == "list" => {
            "check that AWS_ENDPOINT_URL names only the server, without the bucket"
        }
        Some("NoSuchKey") if action == "read" => "the object was deleted in the meantime; try again",
        Some("RequestTimeTooSkewed") => "correct the clock of this machine or of the server",
        Some("AuthorizationHeaderMalformed") => "set AWS_REGION to the region of the bucket",
        Some("InvalidObjectState") => "restore the object from its archive storage class first",
        Some("ObjectLockedByBucketPolicy") => "a lock rule of the bucket protects the object; shorten or remove it",
        Some("BadDigest") => "the data was corrupted in transit; check the network and any proxy",
        _ if code == Some("EntityTooLarge") || status == StatusCode::PAYLOAD_TOO_LARGE => {
            "raise the limit for request bodies in the server or its proxy, such as client_max_body_size in nginx"
        }
        _ if status == StatusCode::PROXY_AUTHENTICATION_REQUIRED => "check the credentials in HTTP_PROXY",
        _ if status.is_redirection() => "set AWS_REGION to the region of the bucket",
        _ if kind == Rejection::Transient => "the server is failing or overloaded; try again later",
        _ if action == "write" && !matches!(status.as_u16(), 404 | 405) => {
            "check the quota of the bucket, and that the credentials may write to it"
        }
        _ if kind == Rejection::Forbidden => "check the credentials and their permissions on the bucket",
        _ => "check AWS_ENDPOINT_URL, AWS_REGION and the name of the bucket",
    }
}

/// The text of the first element with this name in an XML error response.
pub(super) fn element(body: &[u8], name: &str) -> Option<String> {
    let body = String::from_utf8_lossy(body);
    let (_, rest) = body.split_once(&format!("<{name}>"))?;
    Some(rest.split_once('<')?.0.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advice_fits_the_request() {
        for (action, status, code, expected) in [
            ("list", 404, Some("NoSuchKey"), "without the bucket"),
            ("list", 404, Some("NoSuchBucket"), "create the bucket"),
            ("read", 404, Some("NoSuchKey"), "deleted in the meantime"),
            ("write", 413, None, "client_max_body_size"),
            ("write", 400, Some("EntityTooLarge"), "limit for request bodies"),
            ("write", 405, None, "check AWS_ENDPOINT_URL"),
            ("write", 407, None, "HTTP_PROXY"),
            ("write", 403, Some("QuotaExceeded"), "check the quota"),
        ] {
            let status = StatusCode::from_u16(status).unwrap();
            let advice = advice(code, status, Rejection::of(code, status), action);
            assert!(advice.contains(expected), "{action} {status}: {advice}");
        }
    }
}
