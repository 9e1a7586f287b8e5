//! Everything that a request to a bucket needs: its server, region and credentials.

use std::path::Path;

use object_store::aws::AwsCredentialProvider;

use super::address::S3Address;
use super::credentials;
use super::endpoint_and_region::{SettingsError, Variable, locate};
use crate::support::http_client::Web;

#[derive(Debug)]
pub(super) struct S3Settings {
    /// The origin of the server.
    pub server: String,
    /// The URL of the bucket, without a trailing slash.
    pub bucket_url: String,
    pub region: String,
    pub credentials: AwsCredentialProvider,
    pub web: Web,
}

impl S3Settings {
    /// Reads the settings from an environment. Blocks.
    pub fn read(address: &S3Address, environment: Variable<'_>) -> Result<S3Settings, SettingsError> {
        let variable =
            |name: &str| environment(name).map(|value| value.trim().to_owned()).filter(|value| !value.is_empty());
        let (url, region) = locate(address, &variable)?;
        let web = Web::with_proxies(variable("AWS_CA_BUNDLE").as_ref().map(Path::new))?;
        let credentials = credentials::provider(&variable, &region, &web)?;
        let (server, bucket_url) = (url.origin().ascii_serialization(), url.as_str().trim_end_matches('/').to_owned());
        Ok(S3Settings { server, bucket_url, region, credentials, web })
    }
}
