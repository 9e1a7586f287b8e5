//! Reads a profile from an AWS credentials file.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use microcluster_client::text;
use object_store::CredentialProvider;
use object_store::aws::AwsCredential;

use super::endpoint_and_region::SettingsError;
use super::error::S3Error;
use crate::error::{Chain, printable_path};

const KEY_ID: &str = "aws_access_key_id";
const SECRET_KEY: &str = "aws_secret_access_key";

/// A profile in a credentials file. It is read for each request, because other tools renew temporary credentials there.
#[derive(Debug, PartialEq)]
pub(super) struct CredentialsFile {
    path: PathBuf,
    profile: String,
}

impl CredentialsFile {
    /// Fails if the file or the profile is missing. Faults in their content fail each request instead, so that a member
    /// starts and reports them.
    pub fn open(path: PathBuf, profile: String) -> Result<CredentialsFile, SettingsError> {
        let file = CredentialsFile { path, profile };
        match file.parse(text::read_file(&file.path)) {
            Ok(_) | Err(SettingsError::EmptyValue { .. }) => Ok(file),
            Err(SettingsError::File { source, .. }) if source.kind() == io::ErrorKind::InvalidData => Ok(file),
            Err(error) => Err(error),
        }
    }

    fn parse(&self, text: io::Result<String>) -> Result<AwsCredential, SettingsError> {
        let text = text.map_err(|source| SettingsError::File { path: printable_path(&self.path), source })?;
        let mut values = profile_values(&text, &self.profile);
        let mut required = |name: &'static str| match values.remove(name) {
            Some("") => Err(SettingsError::EmptyValue { path: self.path.clone(), profile: self.profile.clone(), name }),
            Some(value) => Ok(value.to_owned()),
            None => Err(SettingsError::Profile { path: self.path.clone(), profile: self.profile.clone() }),
        };
        let (key_id, secret_key) = (required(KEY_ID)?, required(SECRET_KEY)?);
        let token = values.remove("aws_session_token").filter(|token| !token.is_empty()).map(str::to_owned);
        Ok(AwsCredential { key_id, secret_key, token })
    }
}

#[async_trait]
impl CredentialProvider for CredentialsFile {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let saved = tokio::fs::read(&self.path).await;
        let text = saved.and_then(|saved| text::read_to_string(saved.as_slice(), usize::MAX));
        self.parse(text).map(Arc::new).map_err(|error| {
            // Another tool may be in the middle of rewriting the file.
            let error = S3Error::Credentials { reason: Chain(&error).to_string(), is_transient: true };
            object_store::Error::Generic { store: "S3", source: Box::new(error) }
        })
    }
}

/// The values of a profile, by their names in lower case. Tools append renewed credentials, so a later value replaces
/// an earlier one. A later section with both keys replaces all values, because a session token belongs to its keys.
fn profile_values<'a>(text: &'a str, profile: &str) -> BTreeMap<String, &'a str> {
    let mut sections: Vec<(&str, BTreeMap<String, &str>)> = Vec::new();
    for line in text.lines().map(str::trim) {
        if let Some(heading) = line.strip_prefix('[') {
            sections.push((heading.split_once(']').map_or("", |(name, _)| name.trim()), BTreeMap::new()));
        } else if let Some(((name, value), (_, values))) = line.split_once('=').zip(sections.last_mut()) {
            // No credential contains a quote, or a character that starts a comment after a space.
            let is_comment = |(at, _): &(usize, &str)| value[..*at].ends_with([' ', '\t']);
            let end = value.match_indices(['#', ';']).find(is_comment).map_or(value.len(), |(at, _)| at);
            values.insert(name.trim().to_ascii_lowercase(), value[..end].trim().trim_matches(['"', '\'']));
        }
    }
    let mut merged = BTreeMap::new();
    for (_, values) in sections.into_iter().filter(|(name, _)| *name == profile) {
        if values.contains_key(KEY_ID) && values.contains_key(SECRET_KEY) {
            merged.clear();
        }
        merged.extend(values);
    }
    merged
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn read(text: &str, profile: &str) -> Result<AwsCredential, SettingsError> {
        CredentialsFile { path: "file".into(), profile: profile.into() }.parse(Ok(text.into()))
    }

    fn keys(key_id: &str, secret_key: &str) -> AwsCredential {
        AwsCredential { key_id: key_id.into(), secret_key: secret_key.into(), token: None }
    }

    #[test]
    fn a_file_has_several_profiles() {
        let text = "[default]\r\naws_access_key_id=a\r\n[ other ] # backups\r\naws_access_key_id = \"b\"\r\n\
                    # aws_access_key_id = old\r\naws_secret_access_key = c#= ; new\r\naws_session_token =\r\n";
        assert_eq!(read(text, "other").unwrap(), keys("b", "c#="));
        assert_matches!(read(text, "default"), Err(SettingsError::Profile { .. }));
    }

    #[test]
    fn appended_credentials_replace_the_earlier_ones() {
        let old = "[default]\naws_access_key_id=a\naws_secret_access_key=b\n";
        let new = "aws_access_key_id=c\naws_secret_access_key=d\n";
        assert_eq!(read(&format!("{old}{new}"), "default").unwrap(), keys("c", "d"));
        let appended = format!("{old}aws_session_token=t\n[other]\n[default]\n{new}[default]\nregion=r\n");
        assert_eq!(read(&appended, "default").unwrap(), keys("c", "d"));
    }

    #[test]
    fn an_empty_key_fails_the_requests_and_not_the_start() {
        let (file, text) =
            (tempfile::NamedTempFile::new().unwrap(), "[p]\naws_access_key_id=\naws_secret_access_key=b");
        std::fs::write(file.path(), text).unwrap();
        CredentialsFile::open(file.path().to_owned(), "p".to_owned()).unwrap();
        assert_matches!(read(text, "p"), Err(SettingsError::EmptyValue { name: KEY_ID, .. }));
    }
}
