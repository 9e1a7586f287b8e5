//! Chooses the source of the S3 credentials.
//!
//! The order is: keys in the environment, a named credentials file, web identity, `~/.aws/credentials`, a container
//! role, the instance role. `object_store` falls back to the instance metadata service whenever no other source is
//! complete, so this module gives it only the settings of one complete source.

use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use http::Request;
use http_body_util::BodyExt;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, AwsCredential, AwsCredentialProvider};
use object_store::client::{HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService};
use object_store::{ClientOptions, StaticCredentialProvider};

use super::credentials_file::CredentialsFile;
use super::endpoint_and_region::{SettingsError, Variable, amazon_domain, endpoint, is_set_to};
use super::error::{Rejection, S3Error, element};
use super::retries::{FAIL_FAST, http_error};
use crate::error::{Chain, printable_path};
use crate::support::http_client::Web;

const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// A source of credentials.
#[derive(Debug, PartialEq)]
enum CredentialSource {
    Keys(AwsCredential),
    File(CredentialsFile),
    /// The library gets temporary credentials from STS with these settings.
    WebIdentity(Vec<(Key, String)>),
    /// The same from a service on this machine or its link, which no proxy can reach.
    LocalService(Vec<(Key, String)>),
}

/// Returns the provider for the source that the environment names. Sends nothing. Blocks.
pub(super) fn provider(
    variable: Variable<'_>,
    region: &str,
    web: &Web,
) -> Result<AwsCredentialProvider, SettingsError> {
    let (settings, web) = match source(variable, region)? {
        CredentialSource::Keys(keys) => return Ok(Arc::new(StaticCredentialProvider::new(keys))),
        CredentialSource::File(file) => return Ok(Arc::new(file)),
        CredentialSource::WebIdentity(settings) => (settings, web.clone()),
        CredentialSource::LocalService(settings) => (settings, Web::new(None)?),
    };
    // The library exposes its providers only through a client, whose bucket does not matter here.
    let builder = AmazonS3Builder::new().with_bucket_name("unused").with_retry(FAIL_FAST);
    let builder = settings.into_iter().fold(builder, |builder, (key, value)| builder.with_config(key, value));
    Ok(builder.with_http_connector(TokenTransport(web)).build()?.credentials().clone())
}

/// Returns the current credentials, renewing temporary ones if necessary.
pub(super) async fn current(provider: &AwsCredentialProvider) -> Result<Arc<AwsCredential>, S3Error> {
    let failed = |reason: &str| S3Error::Credentials { reason: reason.to_owned(), is_transient: false };
    // The library's own messages can quote a response that contains credentials.
    let unreadable = || failed("the token file cannot be read, or the response of the service cannot be parsed");
    let credential = provider.get_credential().await.map_err(|e| S3Error::within(&e).unwrap_or_else(unreadable))?;
    // The library panics on a value that does not fit into a header.
    let mut in_headers = credential.key_id.bytes().chain(credential.token.iter().flat_map(|token| token.bytes()));
    match in_headers.all(|byte| byte.is_ascii_graphic()) {
        true => Ok(credential),
        false => Err(failed("the access key ID or the session token contains a space or a control character")),
    }
}

fn source(variable: Variable<'_>, region: &str) -> Result<CredentialSource, SettingsError> {
    if let Some((key_id, secret_key)) = pair(variable, "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")? {
        return Ok(CredentialSource::Keys(AwsCredential { key_id, secret_key, token: variable("AWS_SESSION_TOKEN") }));
    }
    let profile = variable("AWS_PROFILE").unwrap_or_else(|| "default".to_owned());
    if let Some(path) = variable("AWS_SHARED_CREDENTIALS_FILE") {
        return CredentialsFile::open(path.into(), profile).map(CredentialSource::File);
    }
    if let Some(token_file) = variable("AWS_WEB_IDENTITY_TOKEN_FILE") {
        let incomplete = SettingsError::Incomplete { set: "AWS_WEB_IDENTITY_TOKEN_FILE", missing: "AWS_ROLE_ARN" };
        let sts = endpoint(variable, &["AWS_ENDPOINT_URL_STS", "AWS_ENDPOINT_URL"])?;
        return Ok(CredentialSource::WebIdentity(vec![
            (Key::RoleArn, variable("AWS_ROLE_ARN").ok_or(incomplete)?),
            (Key::WebIdentityTokenFile, readable(token_file)?),
            (Key::RoleSessionName, variable("AWS_ROLE_SESSION_NAME").unwrap_or_else(|| "microcluster".to_owned())),
            (Key::StsEndpoint, sts.unwrap_or_else(|| format!("https://sts.{region}.{}", amazon_domain(region)))),
        ]));
    }
    let in_home = variable("HOME").map(|home| Path::new(&home).join(".aws/credentials"));
    if let Some(path) = in_home.filter(|path| path.exists()) {
        return CredentialsFile::open(path, profile).map(CredentialSource::File);
    }
    local_service(variable).map(CredentialSource::LocalService)
}

fn local_service(variable: Variable<'_>) -> Result<Vec<(Key, String)>, SettingsError> {
    if let Some(path) = variable("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI").filter(|path| path.starts_with('/')) {
        return Ok(vec![(Key::ContainerCredentialsRelativeUri, path)]);
    }
    let names = ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE");
    if let Some((uri, token_file)) = pair(variable, names.0, names.1)? {
        let token_file = (Key::ContainerAuthorizationTokenFile, readable(token_file)?);
        return Ok(vec![(Key::ContainerCredentialsFullUri, uri), token_file]);
    }
    if !is_set_to(variable, "AWS_EC2_METADATA_DISABLED", "false") {
        return Err(SettingsError::NoCredentials);
    }
    let service = endpoint(variable, &["AWS_EC2_METADATA_SERVICE_ENDPOINT"])?;
    Ok(service.map(|service| (Key::MetadataEndpoint, service)).into_iter().collect())
}

/// The values of two variables that are only valid together.
fn pair(
    variable: Variable<'_>,
    first: &'static str,
    second: &'static str,
) -> Result<Option<(String, String)>, SettingsError> {
    match (variable(first), variable(second)) {
        (Some(_), None) => Err(SettingsError::Incomplete { set: first, missing: second }),
        (None, Some(_)) => Err(SettingsError::Incomplete { set: second, missing: first }),
        (first, second) => Ok(first.zip(second)),
    }
}

fn readable(path: String) -> Result<String, SettingsError> {
    match std::fs::File::open(&path) {
        Ok(_) => Ok(path),
        Err(source) => Err(SettingsError::File { path: printable_path(Path::new(&path)), source }),
    }
}

/// Sends the library's requests for temporary credentials. Its errors quote neither the request nor a message.
#[derive(Clone, Debug)]
struct TokenTransport(Web);

impl HttpConnector for TokenTransport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for TokenTransport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (mut head, body) = request.into_parts();
        let (host, body) = (head.uri.host().unwrap_or_default().to_owned(), body.collect().await?.to_bytes());
        if !head.method.is_safe() {
            head.headers.insert(http::header::CONTENT_LENGTH, body.len().into());
        }
        let (reason, is_transient) = match self.0.send(Request::from_parts(head, body), RESPONSE_BYTES_MAX).await {
            Ok(response) if response.status().is_success() => return Ok(response.map(Into::into)),
            Ok(response) => {
                let code =
                    element(response.body(), "Code").filter(|code| code.bytes().all(|b| b.is_ascii_alphabetic()));
                let is_transient = Rejection::of(code.as_deref(), response.status()) == Rejection::Transient;
                let code = code.map(|code| format!(" ({code})")).unwrap_or_default();
                let advice = if is_transient { "try again later" } else { "check the role" };
                (format!("{host} responded with {}{code}; {advice}", response.status()), is_transient)
            }
            Err(error) => (Chain(&error).to_string(), true),
        };
        Err(http_error(is_transient, S3Error::Credentials { reason, is_transient }))
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn source_of(variables: &[(&str, &str)]) -> Result<CredentialSource, SettingsError> {
        let variable = |name: &str| variables.iter().find(|(key, _)| *key == name).map(|(_, value)| value.to_string());
        source(&variable, "eu-west-1")
    }

    /// Only chooses a source, and sends nothing.
    #[test]
    fn the_metadata_service_is_no_fallback() {
        let mock = ("AWS_EC2_METADATA_SERVICE_ENDPOINT", "http://127.0.0.1:1");
        assert_matches!(source_of(&[mock]), Err(SettingsError::NoCredentials));
        assert_matches!(source_of(&[mock, ("AWS_ROLE_ARN", "role")]), Err(SettingsError::NoCredentials));
        let enabled = ("AWS_EC2_METADATA_DISABLED", "false");
        for half in ["AWS_ACCESS_KEY_ID", "AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_CONTAINER_CREDENTIALS_FULL_URI"] {
            assert!(
                matches!(source_of(&[mock, enabled, (half, "x")]), Err(SettingsError::Incomplete { .. })),
                "{half}"
            );
        }
        let expected = CredentialSource::LocalService(vec![(Key::MetadataEndpoint, mock.1.to_owned())]);
        assert_eq!(source_of(&[mock, enabled]).unwrap(), expected);
    }
}
