//! An S3 address: `s3://BUCKET/PREFIX`.

use std::fmt;
use std::str::FromStr;

/// S3 allows 1,024 bytes for a whole key.
const PREFIX_BYTES_MAX: usize = 800;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct S3Address {
    pub bucket: String,
    /// Without a slash at either end. Empty for the whole bucket.
    prefix: String,
}

impl S3Address {
    /// The key of an object under this address.
    pub fn key(&self, name: &str) -> String {
        if self.prefix.is_empty() { name.to_owned() } else { format!("{}/{name}", self.prefix) }
    }

    /// The address of an object under this address.
    pub fn url(&self, name: &str) -> String {
        format!("s3://{}/{}", self.bucket, self.key(name))
    }

    /// Removes the last segment of the prefix if it has this suffix, and returns it.
    pub fn split_off_file(&mut self, ending: &str) -> Option<String> {
        let (folder, file) = self.prefix.rsplit_once('/').unwrap_or(("", &self.prefix));
        let (folder, file) = file.ends_with(ending).then(|| (folder.to_owned(), file.to_owned()))?;
        self.prefix = folder;
        Some(file)
    }
}

impl FromStr for S3Address {
    type Err = String;

    fn from_str(text: &str) -> Result<S3Address, String> {
        let rest = text.trim().strip_prefix("s3://").ok_or("an S3 address has the form s3://BUCKET/PREFIX")?;
        let rest = rest.trim_end_matches('/');
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        if !is_plain(bucket) || !(3..=63).contains(&bucket.len()) {
            return Err(String::from(
                "a bucket name has 3 to 63 letters, digits, dots, hyphens and underscores; the server belongs in \
                 AWS_ENDPOINT_URL, and the credentials in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
            ));
        }
        if prefix.len() > PREFIX_BYTES_MAX || !(prefix.is_empty() || prefix.split('/').all(is_plain)) {
            return Err(format!(
                "a prefix has at most {PREFIX_BYTES_MAX} letters, digits, dots, hyphens and underscores, with single \
                 slashes between its segments"
            ));
        }
        Ok(S3Address { bucket: bucket.to_owned(), prefix: prefix.to_owned() })
    }
}

impl fmt::Display for S3Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.url("").trim_end_matches('/'))
    }
}

/// Whether a segment of an address means the same to all servers and in all URLs.
fn is_plain(part: &str) -> bool {
    !matches!(part, "" | "." | "..") && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_parsed_or_rejected() {
        let key = |text: &str| text.parse::<S3Address>().map(|address| address.key("x"));
        assert_eq!(key("s3://backups").unwrap(), "x");
        assert_eq!(key("s3://backups/a/b/\r\n").unwrap(), "a/b/x");
        assert!(key("backups/a").unwrap_err().contains("has the form"));
        assert!(key("s3://").unwrap_err().contains("a bucket name has"));
        assert!(key("s3://id:secret@host/backups").unwrap_err().contains("a bucket name has"));
        for prefix in ["a//b", "a/../b", "a b", "a?b"] {
            assert!(key(&format!("s3://backups/{prefix}")).unwrap_err().contains("a prefix has"), "{prefix}");
        }
    }
}
