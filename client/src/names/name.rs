//! The name of a member, a token or a server.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use crate::names::serde_as_text;

/// Maximum length of a name.
const NAME_LENGTH_MAX: usize = 255;
/// Maximum length of one label, as in DNS: a name is used in certificates.
const LABEL_LENGTH_MAX: usize = 63;

/// The name of a member, a token or a server: 1 to 255 characters, dot-separated labels of 1 to 63
/// letters, digits and inner hyphens.
///
/// ```
/// use microcluster_client::Name;
///
/// let name: Name = "node-1.rack-7".parse()?;
/// assert_eq!(name.as_str(), "node-1.rack-7");
/// assert!("node_1".parse::<Name>().is_err());
/// # Ok::<(), microcluster_client::NameError>(())
/// ```
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Name(Arc<str>);

/// An error from parsing a [`Name`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NameError {
    /// The input is empty.
    #[error("the name is empty; give 1 to 255 letters, digits, hyphens and dots")]
    Empty,
    /// The input is longer than 255 characters.
    #[error("the name has {length} characters; at most 255 are allowed")]
    TooLong {
        /// The length of the input in characters.
        length: usize,
    },
    /// The name has consecutive dots, or a leading or trailing dot.
    #[error(
        "name {name:?} has a leading, trailing or repeated dot; each part between dots must have 1 to 63 characters"
    )]
    EmptyLabel {
        /// The rejected input.
        name: String,
    },
    /// A label of more than 63 characters.
    #[error("name {name:?} has a part of {length} characters; at most 63 are allowed between dots")]
    LabelTooLong {
        /// The rejected input.
        name: String,
        /// The length of the label in characters.
        length: usize,
    },
    /// A label that begins or ends with a hyphen.
    #[error("name {name:?} has a part that starts or ends with a hyphen; hyphens are allowed only inside a part")]
    OuterHyphen {
        /// The rejected input.
        name: String,
    },
    /// A character other than a letter, digit, hyphen or dot.
    #[error("name {name:?} contains {character:?}; allowed are letters, digits, inner hyphens and dots")]
    Character {
        /// The rejected input.
        name: String,
        /// The first character that is not allowed.
        character: char,
    },
}

impl Name {
    /// The name as a string.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for Name {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        if text.is_empty() {
            return Err(NameError::Empty);
        }
        let length = text.chars().count();
        if length > NAME_LENGTH_MAX {
            return Err(NameError::TooLong { length });
        }
        let allowed = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '.';
        if let Some(character) = text.chars().find(|c| !allowed(*c)) {
            return Err(NameError::Character { name: text.into(), character });
        }
        for label in text.split('.') {
            if label.is_empty() {
                return Err(NameError::EmptyLabel { name: text.into() });
            }
            if label.len() > LABEL_LENGTH_MAX {
                return Err(NameError::LabelTooLong { name: text.into(), length: label.len() });
            }
            if label.starts_with('-') || label.ends_with('-') {
                return Err(NameError::OuterHyphen { name: text.into() });
            }
        }
        Ok(Name(text.into()))
    }
}

serde_as_text!(Name);

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl fmt::Debug for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

impl AsRef<str> for Name {
    fn as_ref(&self) -> &str {
        &self.0
    }
}

impl PartialEq<str> for Name {
    fn eq(&self, other: &str) -> bool {
        &*self.0 == other
    }
}

impl PartialEq<&str> for Name {
    fn eq(&self, other: &&str) -> bool {
        &*self.0 == *other
    }
}

impl From<Name> for String {
    fn from(name: Name) -> String {
        name.as_str().to_owned()
    }
}

#[cfg(feature = "rusqlite")]
impl rusqlite::ToSql for Name {
    #[cfg(rusqlite_before_0_44)]
    fn to_sql(&self) -> rusqlite::Result<rusqlite::types::ToSqlOutput<'_>> {
        self.as_str().to_sql()
    }

    #[cfg(not(rusqlite_before_0_44))]
    fn to_sql(&self, target: rusqlite::types::Assign<'_>) -> rusqlite::Result<()> {
        self.as_str().to_sql(target)
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn accepts_labels_of_letters_digits_and_hyphens() {
        let longest = vec!["a".repeat(63); 4].join(".");
        for text in ["a", "7", "c1", "UPPER", "node-1.rack-7", "a--b", &longest] {
            assert_eq!(text.parse::<Name>().unwrap().as_str(), text);
        }
        assert_eq!(longest.len(), 255);
    }

    #[test]
    fn rejections_name_the_mistake() {
        let rejected = |text: &str| text.parse::<Name>().unwrap_err();
        assert_eq!(rejected(""), NameError::Empty);
        assert_eq!(rejected(&"a.".repeat(128)), NameError::TooLong { length: 256 });
        assert_matches!(rejected(&"a".repeat(64)), NameError::LabelTooLong { length: 64, .. });
        for text in [".a", "a.", "a..b", "."] {
            assert_matches!(rejected(text), NameError::EmptyLabel { .. }, "{text}");
        }
        for text in ["-a", "a-", "a.-b", "-"] {
            assert_matches!(rejected(text), NameError::OuterHyphen { .. }, "{text}");
        }
        for (text, bad) in [("a_b", '_'), ("a b", ' '), ("a/b", '/'), ("näme", 'ä'), ("a\n", '\n')] {
            assert_matches!(rejected(text), NameError::Character { character, .. } if character == bad, "{text}");
        }
    }

    #[test]
    fn a_bad_name_in_json_says_why() {
        let error = serde_json::from_str::<Name>("\"a_b\"").unwrap_err().to_string();
        assert!(error.contains("contains '_'"), "{error}");
        assert!(error.contains("letters, digits"), "{error}");
    }
}
