//! The errors of S3, each with the next step.

use bytes::Bytes;
use http::{Method, Response, StatusCode};
use rusty_s3::Credentials;

use super::access::AccessError;
use crate::web::WebError;

/// The most characters that an error quotes from a server.
const QUOTE_MAX: usize = 200;

/// Why a request to S3 has failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum S3Error {
    #[error(transparent)]
    Access(#[from] AccessError),
    #[error(transparent)]
    NoAnswer(WebError),
    #[error("{server} does not answer as S3 does; check AWS_ENDPOINT_URL")]
    NoS3 { server: String },
    #[error("S3 refuses to {action} {url} ({reason}): {advice}")]
    Refused { action: &'static str, url: String, reason: String, advice: &'static str },
}

impl S3Error {
    pub(super) fn refused(method: &Method, url: String, answer: &Response<Bytes>, secrets: &Credentials) -> S3Error {
        let action = match *method {
            Method::GET => "read",
            Method::DELETE => "delete",
            _ => "write",
        };
        // Some servers repeat parts of the request.
        let secrets = [Some(secrets.key()), Some(secrets.secret()), secrets.token(), Some("X-Amz-Signature=")];
        let is_harmless = |text: &String| secrets.iter().flatten().all(|secret| !text.contains(secret));
        let code = element(answer.body(), "Code");
        let quoted = [code.clone(), element(answer.body(), "Message")].into_iter().flatten().filter(is_harmless);
        let reason = quoted.fold(answer.status().as_u16().to_string(), |reason, text| {
            let text: String = text.chars().filter(|character| !character.is_control()).take(QUOTE_MAX).collect();
            format!("{reason}, {}", text.trim_end_matches('.'))
        });
        S3Error::Refused { action, url, reason, advice: advice(code.as_deref(), answer.status(), action == "write") }
    }
}

fn advice(code: Option<&str>, status: StatusCode, is_write: bool) -> &'static str {
    match code {
        Some("InvalidAccessKeyId") => "check AWS_ACCESS_KEY_ID",
        Some("SignatureDoesNotMatch") => "check AWS_SECRET_ACCESS_KEY",
        Some("ExpiredToken" | "InvalidToken") => "renew the credentials with their AWS_SESSION_TOKEN",
        Some("NoSuchBucket") => "create the bucket, or correct its name",
        Some("NoSuchKey") => "the object was deleted meanwhile; try again",
        Some("RequestTimeTooSkewed") => "set the clock of this machine, or that of the server",
        Some("PermanentRedirect" | "AuthorizationQueryParametersError") => "set AWS_REGION to the region of the bucket",
        Some("InvalidObjectState") => "bring the object back from the archive of the server",
        _ if is_write => "check that the bucket has room, and that the credentials may write to it",
        _ if status == StatusCode::FORBIDDEN => "check the credentials, and their rights on the bucket",
        _ if status.is_server_error() => "the server has a fault; try again later",
        _ => "check AWS_ENDPOINT_URL, AWS_REGION and the name of the bucket",
    }
}

/// The text of the first element with this name in the XML of an error.
pub(super) fn element(body: &[u8], name: &str) -> Option<String> {
    let body = String::from_utf8_lossy(body);
    let (_, rest) = body.split_once(&format!("<{name}>"))?;
    Some(rest.split_once('<')?.0.to_owned())
}
