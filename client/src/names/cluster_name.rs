//! The display name of a cluster.

use std::fmt;
use std::str::FromStr;

use crate::names::{Name, NameError, serde_as_text};

const LENGTH_MAX: usize = 63;

/// The display name of a cluster: a [`Name`] of up to 63 characters. It is `Copy`, like the cluster
/// settings that contain it.
///
/// ```
/// use microcluster_client::ClusterName;
///
/// assert_eq!("production".parse::<ClusterName>()?.as_str(), "production");
/// assert!("a b".parse::<ClusterName>().is_err() && ["a"; 40].join(".").parse::<ClusterName>().is_err());
/// # Ok::<(), microcluster_client::ClusterNameError>(())
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct ClusterName {
    bytes: [u8; LENGTH_MAX],
    length: usize,
}

/// An error from parsing a [`ClusterName`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ClusterNameError {
    /// The input is empty or longer than 63 characters.
    #[error("a cluster name must have 1 to {LENGTH_MAX} characters")]
    Length,
    /// The input is not a valid [`Name`].
    #[error(transparent)]
    Name(#[from] NameError),
}

impl ClusterName {
    /// The name as a string.
    #[must_use]
    pub fn as_str(&self) -> &str {
        // The bytes are those of a text.
        str::from_utf8(&self.bytes[..self.length]).unwrap_or_default()
    }
}

impl FromStr for ClusterName {
    type Err = ClusterNameError;

    fn from_str(text: &str) -> Result<Self, ClusterNameError> {
        let (mut bytes, length) = ([0; LENGTH_MAX], text.len());
        if !(1..=LENGTH_MAX).contains(&length) {
            return Err(ClusterNameError::Length);
        }
        text.parse::<Name>()?;
        bytes[..length].copy_from_slice(text.as_bytes());
        Ok(ClusterName { bytes, length })
    }
}

serde_as_text!(ClusterName);

impl fmt::Display for ClusterName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl fmt::Debug for ClusterName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}
