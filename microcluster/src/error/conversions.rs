//! Conversions of the errors of the database, the client and tasks, which are defined in other crates.

use std::time::Duration;

use http::StatusCode;
use microcluster_client as client;
use microcluster_db as db;
use microcluster_db::internal::support::tasks::TaskLost;

use super::{CAUSE_SEPARATOR, Error};

impl From<db::SessionError> for Error {
    fn from(error: db::SessionError) -> Error {
        error.into_error().into()
    }
}

impl From<db::Error> for Error {
    fn from(error: db::Error) -> Error {
        // A closure's own error stays as it is.
        let error = match error.downcast::<Error>() {
            Ok(specific) => return specific,
            Err(error) => error,
        };
        let message = error.to_string();
        match error {
            db::Error::NoQuorum { .. }
            | db::Error::NotLeader { .. }
            | db::Error::Busy { .. }
            | db::Error::RolledBack { .. } => Error::unavailable(message).retry_after(1),
            db::Error::ShuttingDown => Error::without_cluster(message),
            db::Error::Conflict { .. } | db::Error::Constraint { unique: true, .. } | db::Error::Fenced { .. } => {
                Error::conflict(message)
            }
            // SQLite's message names tables, and only the author of the application can fix the statement.
            db::Error::Sql { .. } | db::Error::Refused { .. } => {
                Error::internal("the daemon ran invalid SQL; see its log for details").caused_by(error)
            }
            db::Error::Constraint { unique: false, .. }
            | db::Error::TooLong { .. }
            | db::Error::Cancelled { .. }
            | db::Error::TooManySteps { .. } => Error::bad_request(message),
            db::Error::Forbidden { .. } => Error::forbidden(message),
            db::Error::TooLarge { .. } => Error::too_large(message),
            db::Error::NoRoom { .. } => Error::new(StatusCode::INSUFFICIENT_STORAGE, message),
            db::Error::OutcomeUnknown { .. } => Error::timeout(message),
            db::Error::ResultLost | db::Error::ResultMismatch { .. } => Error::internal(message),
            error @ db::Error::Damaged { .. } => {
                let message = "this member's database is corrupt; use another member, and run `microctl status`";
                Error::unavailable(message).retry_after(1).caused_by(error)
            }
            error => Error::internal("database error; see the daemon's log for details").caused_by(error),
        }
    }
}

/// Maps an error in SQL that came with the request. Its caller may see SQLite's message.
pub(crate) fn of_given_sql(error: db::Error) -> Error {
    match error {
        db::Error::Sql { message } | db::Error::Refused { message } => Error::bad_request(message),
        db::Error::TooLong { what: "the write", .. } => Error::bad_request(format!(
            "{error}; nothing was changed. To allow more time, run it with microctl sql --timeout, or set the REST \
             parameter timeout_ms"
        )),
        db::Error::TooLarge { what: "the result", .. } => Error::too_large(format!(
            "{error}; a request that is one SELECT streams any number of rows, as `microctl sql -f csv` does"
        )),
        other => other.into(),
    }
}

/// The failure of a transaction whose caller handles a database error differently from a rejected request.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TransactionError {
    #[error(transparent)]
    Database(#[from] db::Error),
    #[error(transparent)]
    Rejected(#[from] Error),
}

impl From<TransactionError> for Error {
    fn from(error: TransactionError) -> Error {
        match error {
            TransactionError::Database(error) => error.into(),
            TransactionError::Rejected(error) => error,
        }
    }
}

/// A failed call to another member, as the caller of this member sees it.
impl From<client::Error> for Error {
    fn from(error: client::Error) -> Error {
        let message = error.to_string();
        if let client::Error::Status { code, retry_after, .. } = &error {
            return relayed(*code, message, *retry_after);
        }
        if error.outcome_unknown() {
            Error::timeout(message).caused_by(error)
        } else {
            Error::unavailable(message).retry_after(1).caused_by(error)
        }
    }
}

/// The error with which another member has responded.
pub(crate) fn relayed(code: u16, message: String, retry_after: Option<Duration>) -> Error {
    let error = match message.split_once(CAUSE_SEPARATOR).filter(|_| code == 500) {
        // It came from a control socket, and this handler's caller may be remote.
        Some((public, cause)) => Error::internal(public).caused_by(cause),
        None => Error::new(StatusCode::from_u16(code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR), message),
    };
    match retry_after {
        Some(after) => error.retry_after(u32::try_from(after.as_secs()).unwrap_or(u32::MAX)),
        None => error,
    }
}

/// An application's configuration comes from the caller of `init`, so an error in it is a bad request.
impl From<client::InitConfigError> for Error {
    fn from(error: client::InitConfigError) -> Error {
        Error::bad_request(error.to_string())
    }
}

impl From<TaskLost> for Error {
    fn from(lost: TaskLost) -> Error {
        match lost {
            TaskLost::Panicked { .. } => Error::hidden(lost),
            TaskLost::CutOff { .. } => {
                Error::timeout("the daemon stopped before the request completed; its outcome is unknown")
                    .caused_by(lost)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::Chain;

    #[test]
    fn each_database_error_has_its_status() {
        use db::Error as E;
        let text = || "what".to_owned();
        let limit = Duration::from_secs(1);
        for (error, code) in [
            (E::NoQuorum { detail: text() }, 503),
            (E::NotLeader { leader: None }, 503),
            (E::Busy { detail: "what" }, 503),
            (E::ShuttingDown, 503),
            (E::Conflict { attempts: 64 }, 409),
            (E::Constraint { unique: true, message: text() }, 409),
            (E::Constraint { unique: false, message: text() }, 400),
            (E::Sql { message: text() }, 500),
            (E::Refused { message: text() }, 500),
            (E::TooLong { what: "what", limit }, 400),
            (E::TooManySteps { limit: 1 }, 400),
            (E::TooLarge { what: "what", size: 2, limit: 1 }, 413),
            (E::OutcomeUnknown { waited: limit }, 504),
            (E::ResultLost, 500),
            (E::Fatal(text()), 500),
            (E::Damaged { message: text() }, 503),
        ] {
            let what = format!("{error:?}");
            assert_eq!(Error::from(error).status().as_u16(), code, "{what}");
        }
    }

    #[test]
    fn only_the_author_of_the_sql_sees_the_text_of_sqlite() {
        let mistake = || db::Error::Sql { message: "no such column: secret".into() };
        let of_the_application = Error::from(mistake());
        assert!(!of_the_application.message().contains("secret"), "{of_the_application}");
        assert!(Chain(&of_the_application).to_string().contains("secret"), "the log has it");
        let given = of_given_sql(mistake());
        assert_eq!((given.status().as_u16(), given.message()), (400, "no such column: secret"));
    }

    #[test]
    fn the_limits_of_the_database_have_their_own_statuses() {
        let errors = [
            db::Error::Busy { detail: "full" },
            db::Error::TooLong { what: "the read", limit: Duration::ZERO },
            db::Error::TooManySteps { limit: 1 },
            db::Error::TooLarge { what: "the request", size: 2, limit: 1 },
        ];
        assert_eq!(errors.map(|error| Error::from(error).status().as_u16()), [503, 400, 400, 413]);
    }
}
