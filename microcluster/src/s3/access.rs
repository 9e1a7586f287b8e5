//! Finds the server and the credentials for S3, in the variables and the file that the tools of AWS use.
//!
//! No other source is asked: a machine without these settings gets an error, and sends nothing anywhere.

use std::io;
use std::path::{Path, PathBuf};

use rusty_s3::{Bucket, Credentials, UrlStyle};

use super::address::S3Address;
use crate::web::{Web, WebError};

/// The region for servers that have no regions.
const REGION_DEFAULT: &str = "us-east-1";

/// The source of the credentials.
#[derive(Debug)]
pub(super) enum Access {
    Fixed(Credentials),
    /// Read for each request, because other programs renew temporary credentials in this file.
    File {
        path: PathBuf,
        profile: String,
    },
}

/// Why the settings for S3 cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AccessError {
    #[error("the server for S3 is unknown: set AWS_REGION for Amazon, or AWS_ENDPOINT_URL for another server")]
    NoServer,
    #[error("AWS_ENDPOINT_URL must have the form https://HOST or http://HOST:PORT")]
    Endpoint,
    #[error("AWS_REGION must be the name of a region, such as eu-central-1")]
    Region,
    #[error(
        "there are no credentials for S3: set both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or name a file with \
         them in AWS_SHARED_CREDENTIALS_FILE"
    )]
    NoCredentials,
    #[error("cannot read the credentials for S3 in {}", .path.display())]
    File { path: PathBuf, source: io::Error },
    #[error("{} has no aws_access_key_id and aws_secret_access_key below [{profile}]", .path.display())]
    Profile { path: PathBuf, profile: String },
    #[error(transparent)]
    Authorities(#[from] WebError),
}

/// Reads the settings from the variables of an environment. Blocks.
pub(super) fn read(
    address: &S3Address,
    environment: &dyn Fn(&str) -> Option<String>,
) -> Result<(Bucket, Access, Web), AccessError> {
    let variable =
        |name: &str| environment(name).map(|value| value.trim().to_owned()).filter(|value| !value.is_empty());
    let bucket = bucket(address, &variable)?;
    let access = access(&variable)?;
    Ok((bucket, access, Web::new(variable("AWS_CA_BUNDLE").as_ref().map(Path::new))?))
}

fn bucket(address: &S3Address, variable: &dyn Fn(&str) -> Option<String>) -> Result<Bucket, AccessError> {
    let region = variable("AWS_REGION").or_else(|| variable("AWS_DEFAULT_REGION"));
    if region.as_ref().is_some_and(|region| !region.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')) {
        return Err(AccessError::Region);
    }
    let (endpoint, style) = match (variable("AWS_ENDPOINT_URL_S3").or_else(|| variable("AWS_ENDPOINT_URL")), &region) {
        (Some(endpoint), _) => (endpoint, UrlStyle::Path),
        (None, Some(region)) => {
            // Amazon's certificate covers one label in front of its name.
            let is_label = address.bucket.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
            (
                format!("https://s3.{region}.amazonaws.com"),
                if is_label { UrlStyle::VirtualHost } else { UrlStyle::Path },
            )
        }
        (None, None) => return Err(AccessError::NoServer),
    };
    let endpoint = endpoint.parse().map_err(|_| AccessError::Endpoint)?;
    let region = region.unwrap_or_else(|| REGION_DEFAULT.to_owned());
    Bucket::new(endpoint, style, address.bucket.clone(), region).map_err(|_| AccessError::Endpoint)
}

fn access(variable: &dyn Fn(&str) -> Option<String>) -> Result<Access, AccessError> {
    match (variable("AWS_ACCESS_KEY_ID"), variable("AWS_SECRET_ACCESS_KEY")) {
        (Some(id), Some(secret)) => return Ok(Access::Fixed(credentials(id, secret, variable("AWS_SESSION_TOKEN")))),
        (None, None) => {}
        _ => return Err(AccessError::NoCredentials),
    }
    let in_home = || Some(Path::new(&variable("HOME")?).join(".aws/credentials")).filter(|path| path.exists());
    let path = variable("AWS_SHARED_CREDENTIALS_FILE").map(PathBuf::from).or_else(in_home);
    let path = path.ok_or(AccessError::NoCredentials)?;
    let profile = variable("AWS_PROFILE").unwrap_or_else(|| "default".to_owned());
    in_file(&path, &profile, std::fs::read_to_string(&path))?;
    Ok(Access::File { path, profile })
}

impl Access {
    pub async fn credentials(&self) -> Result<Credentials, AccessError> {
        match self {
            Access::Fixed(credentials) => Ok(credentials.clone()),
            Access::File { path, profile } => in_file(path, profile, tokio::fs::read_to_string(path).await),
        }
    }
}

/// The credentials of a profile in the text of a file.
fn in_file(path: &Path, profile: &str, text: io::Result<String>) -> Result<Credentials, AccessError> {
    let text = text.map_err(|source| AccessError::File { path: path.to_owned(), source })?;
    let heading = format!("[{profile}]");
    let value = |name: &str| {
        let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim);
        let section = lines.skip_while(|line| *line != heading).skip(1).take_while(|line| !line.starts_with('['));
        let mut pairs = section.filter_map(|line| line.split_once('='));
        pairs.find(|(key, _)| key.trim().eq_ignore_ascii_case(name)).map(|(_, value)| value.trim().to_owned())
    };
    match (value("aws_access_key_id"), value("aws_secret_access_key")) {
        (Some(id), Some(secret)) => Ok(credentials(id, secret, value("aws_session_token"))),
        _ => Err(AccessError::Profile { path: path.to_owned(), profile: profile.to_owned() }),
    }
}

fn credentials(id: String, secret: String, token: Option<String>) -> Credentials {
    match token {
        Some(token) => Credentials::new_with_token(id, secret, token),
        None => Credentials::new(id, secret),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn base_url(address: &str, variables: &[(&str, &str)]) -> Result<String, AccessError> {
        let variable = |name: &str| variables.iter().find(|(key, _)| *key == name).map(|(_, value)| value.to_string());
        bucket(&address.parse().unwrap(), &variable).map(|bucket| bucket.base_url().to_string())
    }

    #[test]
    fn the_server_must_be_named() {
        assert!(matches!(base_url("s3://abc", &[]), Err(AccessError::NoServer)));
        let amazon = [("AWS_REGION", "eu-west-1")];
        assert_eq!(base_url("s3://abc", &amazon).unwrap(), "https://abc.s3.eu-west-1.amazonaws.com/");
        assert_eq!(base_url("s3://a.c", &amazon).unwrap(), "https://s3.eu-west-1.amazonaws.com/a.c/");
        assert_eq!(base_url("s3://abc", &[("AWS_ENDPOINT_URL", "http://store:9")]).unwrap(), "http://store:9/abc/");
        assert!(matches!(base_url("s3://abc", &[("AWS_ENDPOINT_URL", "store:9")]), Err(AccessError::Endpoint)));
        assert!(matches!(base_url("s3://abc", &[("AWS_REGION", "x.example/")]), Err(AccessError::Region)));
    }

    #[test]
    fn a_file_has_the_credentials_of_several_profiles() {
        let text = "\u{feff}[default]\r\naws_access_key_id=a\r\n[other]\r\naws_access_key_id = b\r\n\
                    aws_secret_access_key = c=\r\n";
        let read = |profile| in_file(Path::new("credentials"), profile, Ok(text.to_owned()));
        assert_eq!(read("other").unwrap(), Credentials::new("b", "c="));
        assert!(matches!(read("default"), Err(AccessError::Profile { .. })));
    }
}
