//! The tables that an SQL permission covers.

use std::fmt;
use std::str::FromStr;

use crate::names::serde_as_text;

const BYTES_MAX: usize = 128;

/// The name of a table or view, or a prefix followed by `*`. ASCII letters match in any case, as in SQL.
///
/// ```
/// use microcluster_client::TablePattern;
///
/// assert_eq!("shop_*".parse::<TablePattern>()?.as_str(), "shop_*");
/// assert!("*_log".parse::<TablePattern>().is_err());
/// # Ok::<(), microcluster_client::TablePatternError>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TablePattern(Box<str>);

/// An error from parsing a [`TablePattern`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{text:?} is not a table pattern; give a name of up to {BYTES_MAX} bytes without quotes or surrounding spaces, a \
     prefix such as shop_*, or *"
)]
pub struct TablePatternError {
    text: String,
}

impl TablePattern {
    /// `*`, which matches all of the application's tables.
    #[must_use]
    pub fn all() -> TablePattern {
        TablePattern("*".into())
    }

    /// The pattern as a string.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for TablePattern {
    type Err = TablePatternError;

    fn from_str(text: &str) -> Result<Self, TablePatternError> {
        let name = text.strip_suffix('*').unwrap_or(text);
        let is_valid = (1..=BYTES_MAX).contains(&text.len())
            && text.trim() == text
            && !name.contains(|c: char| c.is_control() || matches!(c, '*' | '"' | '\'' | '`'));
        let shown = || text.chars().take(BYTES_MAX).collect();
        if is_valid { Ok(TablePattern(text.into())) } else { Err(TablePatternError { text: shown() }) }
    }
}

serde_as_text!(TablePattern);

impl fmt::Display for TablePattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}
