//! Reads the S3 server and its region from the environment variables that the AWS tools use.
//!
//! There is no default server: a machine without these settings gets an error, and sends nothing.

use std::io;
use std::path::PathBuf;

use url::Url;

use super::address::S3Address;
use crate::support::http_client::WebError;

/// The region for servers that have no regions.
const REGION_DEFAULT: &str = "us-east-1";

/// Looks up an environment variable.
pub(super) type Variable<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Why the S3 settings cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SettingsError {
    #[error("no S3 server is configured: set AWS_REGION for Amazon, or AWS_ENDPOINT_URL for another server")]
    NoServer,
    #[error("{variable} must have the form https://HOST or http://HOST:PORT")]
    Endpoint { variable: &'static str },
    #[error("AWS_REGION must be the name of a region, such as eu-central-1")]
    Region,
    #[error(
        "no credentials for S3 are configured: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or \
         AWS_SHARED_CREDENTIALS_FILE, or AWS_EC2_METADATA_DISABLED=false to use the role of this machine"
    )]
    NoCredentials,
    #[error("{set} is set, but {missing} is not; set both")]
    Incomplete { set: &'static str, missing: &'static str },
    #[error("cannot read the credentials for S3 from {path}")]
    File { path: String, source: io::Error },
    #[error("{} has no aws_access_key_id and aws_secret_access_key in the section [{profile}]", .path.display())]
    Profile { path: PathBuf, profile: String },
    #[error("{name} has no value in the section [{profile}] of {}", .path.display())]
    EmptyValue { path: PathBuf, profile: String, name: &'static str },
    #[error(transparent)]
    Authorities(#[from] WebError),
    #[error("cannot configure the S3 client")]
    Client(#[from] object_store::Error),
}

/// Returns the URL of the bucket and its region.
pub(super) fn locate(address: &S3Address, variable: Variable<'_>) -> Result<(Url, String), SettingsError> {
    let region = variable("AWS_REGION").or_else(|| variable("AWS_DEFAULT_REGION"));
    if region.as_ref().is_some_and(|region| !region.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')) {
        return Err(SettingsError::Region);
    }
    let custom = endpoint(variable, &["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"])?;
    let (endpoint, is_virtual_hosted) = match (custom, &region) {
        (Some(endpoint), _) => (endpoint, is_set_to(variable, "AWS_VIRTUAL_HOSTED_STYLE_REQUEST", "true")),
        // Amazon's wildcard certificate covers a bucket name only if that is a single DNS label.
        (None, Some(region)) => (
            format!("https://s3.{region}.{}", amazon_domain(region)),
            address.bucket.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-')),
        ),
        (None, None) => return Err(SettingsError::NoServer),
    };
    let url = match is_virtual_hosted {
        true => endpoint.replacen("://", &format!("://{}.", address.bucket), 1),
        false => format!("{endpoint}/{}", address.bucket),
    };
    let url = url.parse().map_err(|_| SettingsError::Endpoint { variable: "AWS_ENDPOINT_URL" })?;
    Ok((url, region.unwrap_or_else(|| REGION_DEFAULT.to_owned())))
}

pub(super) fn amazon_domain(region: &str) -> &'static str {
    match region.split_once('-') {
        Some(("cn", _)) => "amazonaws.com.cn",
        Some(("eusc", _)) => "amazonaws.eu",
        _ => "amazonaws.com",
    }
}

/// The URL in the first of these variables that is set, without a trailing slash.
pub(super) fn endpoint(variable: Variable<'_>, names: &[&'static str]) -> Result<Option<String>, SettingsError> {
    let Some((name, value)) = names.iter().find_map(|name| Some((*name, variable(name)?))) else { return Ok(None) };
    let is_plain = |url: &Url| {
        let has_extras = !url.username().is_empty() || url.password().or(url.query()).or(url.fragment()).is_some();
        matches!(url.scheme(), "http" | "https") && !has_extras && url.as_str().parse::<http::Uri>().is_ok()
    };
    let url = value.parse().ok().filter(is_plain).ok_or(SettingsError::Endpoint { variable: name })?;
    Ok(Some(url.as_str().trim_end_matches('/').to_owned()))
}

pub(super) fn is_set_to(variable: Variable<'_>, name: &str, expected: &str) -> bool {
    variable(name).is_some_and(|value| value.eq_ignore_ascii_case(expected))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn url(address: &str, variables: &[(&str, &str)]) -> Result<String, SettingsError> {
        let variable = |name: &str| variables.iter().find(|(key, _)| *key == name).map(|(_, value)| value.to_string());
        locate(&address.parse().unwrap(), &variable).map(|(url, _)| url.into())
    }

    #[test]
    fn the_server_must_be_configured() {
        assert_matches!(url("s3://abc", &[]), Err(SettingsError::NoServer));
        let amazon = [("AWS_REGION", "eu-west-1")];
        assert_eq!(url("s3://abc", &amazon).unwrap(), "https://abc.s3.eu-west-1.amazonaws.com/");
        assert_eq!(url("s3://a.c", &amazon).unwrap(), "https://s3.eu-west-1.amazonaws.com/a.c");
        let sovereign = [("AWS_REGION", "eusc-de-east-1")];
        assert_eq!(url("s3://abc", &sovereign).unwrap(), "https://abc.s3.eusc-de-east-1.amazonaws.eu/");
        let custom = ("AWS_ENDPOINT_URL", "http://store:9/");
        assert_eq!(url("s3://abc", &[custom]).unwrap(), "http://store:9/abc");
        let virtual_hosted = [custom, ("AWS_VIRTUAL_HOSTED_STYLE_REQUEST", "true")];
        assert_eq!(url("s3://abc", &virtual_hosted).unwrap(), "http://abc.store:9/");
        for wrong in ["store:9", "http://store:99999", "http://id:secret@store", "http://store?a", "http://a{b"] {
            let url = url("s3://abc", &[("AWS_ENDPOINT_URL", wrong)]);
            assert_matches!(url, Err(SettingsError::Endpoint { .. }), "{wrong}");
        }
        assert_matches!(url("s3://abc", &[("AWS_REGION", "x.example/")]), Err(SettingsError::Region));
    }
}
