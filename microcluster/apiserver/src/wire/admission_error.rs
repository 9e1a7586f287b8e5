//! The error with which an admission rule rejects a write.

use crate::wire::api_error::{ApiError, Subject};
use crate::{Cause, FieldError};

/// An admission rule's rejection of a write. The client receives it as a `Status`.
///
/// [`FieldError`] and [`microcluster::Error`] convert to this type with `?` or `into`.
#[doc(alias("Rejected", "Denied"))]
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Refused(Reason);

#[derive(Debug, thiserror::Error)]
enum Reason {
    #[error("{}", .0.iter().map(FieldError::to_string).collect::<Vec<_>>().join("; "))]
    Fields(Vec<FieldError>),
    #[error(transparent)]
    Error(microcluster::Error),
}

impl Refused {
    /// Rejects an invalid field value with 422. `field` is a path such as `spec.zone`.
    pub fn field(field: impl Into<String>, message: impl Into<String>) -> Refused {
        FieldError { field: field.into(), cause: Cause::Invalid, message: message.into() }.into()
    }

    /// Rejects the request with 403.
    pub fn forbidden(message: impl Into<String>) -> Refused {
        microcluster::Error::forbidden(message).into()
    }

    pub(crate) fn unreadable(error: serde_json::Error) -> Refused {
        Refused::field("", format!("the object does not match the application's type: {error}"))
    }

    pub(crate) fn into_failure(self, subject: Subject) -> ApiError {
        match self.0 {
            Reason::Fields(errors) => ApiError::invalid(subject, errors),
            Reason::Error(error) if error.status().as_u16() == 403 => ApiError::forbidden(error.message()),
            Reason::Error(error) => error.into(),
        }
    }
}

impl From<FieldError> for Refused {
    fn from(error: FieldError) -> Refused {
        vec![error].into()
    }
}

impl From<Vec<FieldError>> for Refused {
    fn from(errors: Vec<FieldError>) -> Refused {
        Refused(Reason::Fields(errors))
    }
}

impl From<microcluster::Error> for Refused {
    fn from(error: microcluster::Error) -> Refused {
        Refused(Reason::Error(error))
    }
}

impl From<microcluster::db::Error> for Refused {
    fn from(error: microcluster::db::Error) -> Refused {
        microcluster::Error::from(error).into()
    }
}
