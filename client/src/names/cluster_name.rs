//! The name that people give to a cluster.

use std::fmt;
use std::str::FromStr;

use crate::names::{Name, NameError, serde_as_text};

const LENGTH_MAX: usize = 63;

/// The name that people give to a cluster, so that they can tell it from others: a [`Name`] of up to 63 characters.
/// It is `Copy`, as the settings of a cluster are.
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

/// Why a text is not a [`ClusterName`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ClusterNameError {
    /// The text is empty, or has more than 63 characters.
    #[error("the name of a cluster has 1 to {LENGTH_MAX} characters")]
    Length,
    /// The text is no name.
    #[error(transparent)]
    Name(#[from] NameError),
}

impl ClusterName {
    /// The name as text.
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
