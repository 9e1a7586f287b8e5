//! What is wrong with one field of an object, as the answer to a request lists it.

/// The most errors of one object that an answer has. Nobody reads more, and each has a text of its own.
pub(crate) const ERRORS_MAX: usize = 100;

/// Why a field is refused, in the words that Kubernetes uses in `details.causes[].reason`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// `FieldValueRequired`: the field is missing.
    Required,
    /// `FieldValueInvalid`: the value does not fit, or a rule refuses it.
    Invalid,
    /// `FieldValueTypeInvalid`: the value has another type than the schema says.
    TypeInvalid,
    /// `FieldValueNotSupported`: the value is not one of those that the schema lists.
    NotSupported,
    /// `FieldValueDuplicate`: a list that must not have the value twice has it twice.
    Duplicate,
    /// `FieldValueForbidden`: the field may not be set here.
    Forbidden,
    /// `FieldValueTooLong`: the value is longer than the schema allows.
    TooLong,
    /// `FieldValueTooMany`: there are more items than the schema allows.
    TooMany,
    /// `FieldManagerConflict`: another manager has applied the field with another value.
    Conflict,
}

/// A field and what is wrong with it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field}{}{message}", separator(.field))]
pub struct FieldError {
    /// The path of the field: `spec.hosts[0].name`. Empty for the whole object.
    pub field: String,
    /// The reason, for programs.
    pub cause: Cause,
    /// The reason, for people.
    pub message: String,
}

impl FieldError {
    pub(crate) fn new(field: impl Into<String>, cause: Cause, message: impl Into<String>) -> Self {
        Self { field: field.into(), cause, message: message.into() }
    }

    /// The same error, for an object that is itself the value of the field `parent`.
    #[must_use]
    pub fn within(mut self, parent: &str) -> Self {
        let separator = if self.field.is_empty() || self.field.starts_with('[') { "" } else { "." };
        self.field = format!("{parent}{separator}{}", self.field);
        self
    }
}

fn separator(field: &str) -> &str {
    if field.is_empty() { "" } else { ": " }
}
