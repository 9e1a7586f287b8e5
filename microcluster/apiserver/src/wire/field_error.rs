//! Per-field validation errors, as listed in an error response.

/// The most errors of one object that a response has. Nobody reads more, and each has a text of its own.
pub(crate) const ERRORS_MAX: usize = 100;

/// The reason why a field was rejected, as Kubernetes reports it in `details.causes[].reason`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// `FieldValueRequired`: the field is missing.
    Required,
    /// `FieldValueInvalid`: the value violates a constraint or a rule.
    Invalid,
    /// `FieldValueTypeInvalid`: the value's type does not match the schema.
    TypeInvalid,
    /// `FieldValueNotSupported`: the value is not one of those that the schema lists.
    NotSupported,
    /// `FieldValueDuplicate`: the value is repeated in a list that must be unique.
    Duplicate,
    /// `FieldValueForbidden`: the field may not be set here.
    Forbidden,
    /// `FieldValueTooLong`: the value is longer than the schema allows.
    TooLong,
    /// `FieldValueTooMany`: there are more items than the schema allows.
    TooMany,
    /// `FieldManagerConflict`: another field manager has applied a different value.
    Conflict,
}

impl Cause {
    /// The name in `details.causes[].reason`.
    pub(crate) fn reason(self) -> &'static str {
        match self {
            Self::Required => "FieldValueRequired",
            Self::Invalid => "FieldValueInvalid",
            Self::TypeInvalid => "FieldValueTypeInvalid",
            Self::NotSupported => "FieldValueNotSupported",
            Self::Duplicate => "FieldValueDuplicate",
            Self::Forbidden => "FieldValueForbidden",
            Self::TooLong => "FieldValueTooLong",
            Self::TooMany => "FieldValueTooMany",
            Self::Conflict => "FieldManagerConflict",
        }
    }
}

/// A validation error for one field.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field}{}{message}", separator(.field))]
pub struct FieldError {
    /// The path of the field: `spec.hosts[0].name`. Empty for the whole object.
    pub field: String,
    /// The machine-readable reason.
    pub cause: Cause,
    /// The human-readable message.
    pub message: String,
}

impl FieldError {
    pub(crate) fn new(field: impl Into<String>, cause: Cause, message: impl Into<String>) -> Self {
        Self { field: field.into(), cause, message: message.into() }
    }

    /// Prefixes the field path with `parent`, for an object that is nested in that field.
    #[must_use]
    pub fn within(mut self, parent: &str) -> Self {
        let separator =
            if parent.is_empty() || self.field.is_empty() || self.field.starts_with('[') { "" } else { "." };
        self.field = format!("{parent}{separator}{}", self.field);
        self
    }
}

fn separator(field: &str) -> &str {
    if field.is_empty() { "" } else { ": " }
}
