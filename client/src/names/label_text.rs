//! The key or the value of a label.

use std::fmt;
use std::str::FromStr;

use crate::names::serde_as_text;

/// Maximum length of a key or a value.
const LENGTH_MAX: usize = 63;

/// The key or the value of a label: 1 to 63 letters, digits, `-`, `_`, `.` and `/`, with a letter or digit at both
/// ends.
///
/// ```
/// use microcluster_client::LabelText;
///
/// assert_eq!("example.org/rack".parse::<LabelText>()?.as_str(), "example.org/rack");
/// assert!("rack a1".parse::<LabelText>().is_err());
/// # Ok::<(), microcluster_client::LabelError>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LabelText(Box<str>);

/// An error from parsing a [`LabelText`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{text:?} cannot be the key or the value of a label; give 1 to {LENGTH_MAX} letters, digits, '-', '_', '.' and \
     '/', with a letter or digit at both ends"
)]
pub struct LabelError {
    text: String,
}

impl LabelText {
    /// The key or value as a string.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for LabelText {
    type Err = LabelError;

    fn from_str(text: &str) -> Result<Self, LabelError> {
        let is_inner = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./".contains(&byte);
        let is_outer = |byte: Option<&u8>| byte.is_some_and(u8::is_ascii_alphanumeric);
        let bytes = text.as_bytes();
        let is_valid = bytes.len() <= LENGTH_MAX
            && bytes.iter().copied().all(is_inner)
            && is_outer(bytes.first())
            && is_outer(bytes.last());
        // A long text is no label, and could be a secret.
        let shown = || text.chars().take(LENGTH_MAX / 2).collect();
        if is_valid { Ok(LabelText(text.into())) } else { Err(LabelError { text: shown() }) }
    }
}

serde_as_text!(LabelText);

impl fmt::Display for LabelText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_and_values_have_one_form() {
        let longest = "a".repeat(LENGTH_MAX);
        for valid in ["a", "1", "rack", "a1", "example.org/rack_number-1", &longest] {
            assert!(valid.parse::<LabelText>().is_ok(), "{valid}");
        }
        for wrong in ["", "-a", "a-", ".", "a b", "a=b", "ä", "a,b", "a'b", &format!("{longest}a")] {
            assert!(wrong.parse::<LabelText>().is_err(), "{wrong}");
        }
    }
}
