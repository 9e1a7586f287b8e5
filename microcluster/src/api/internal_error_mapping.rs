//! Maps internal errors to an HTTP status and a public message.

use std::time::Duration;

use http::StatusCode;
use microcluster_client as client;

use crate::changes::FollowError;
use crate::cluster::certificates::RenewError;
use crate::cluster::fleet::filter::FilterError;
use crate::cluster::join::eligibility::Rejection;
use crate::cluster::join::tokens::RevokeError;
use crate::cluster::rebuild::readmission::ReadmitError;
use crate::cluster::tokens::{AddError, InvalidToken};
use crate::cluster::{
    AdmitError, ConfigError, ConfirmError, GrantError, HeartbeatError, HookError, InstallError, LeaderError,
    LeaveOutError, MarkError, RegisterError, RemoveError, RenewalError, SettingsError, TicketError, UserError,
};
use crate::db;
use crate::error::{CAUSE_SEPARATOR, Chain, Error};
use crate::state::{InitError, ServerCertificateError, SetServerError};
use crate::tasks::TaskLost;
use crate::tls::{CaSettingsError, PairError};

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
            db::Error::ShuttingDown => Error::unavailable(message),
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
                Error::internal(message).caused_by(error)
            }
            error => Error::internal("database error; see the daemon's log for details").caused_by(error),
        }
    }
}

impl From<FollowError> for Error {
    fn from(error: FollowError) -> Error {
        match error {
            FollowError::Database(source) => source.into(),
            gone => Error::new(StatusCode::GONE, gone.to_string()),
        }
    }
}

/// Maps an error in SQL that came with the request. Its caller may see SQLite's message.
pub(super) fn of_given_sql(error: db::Error) -> Error {
    match error {
        db::Error::Sql { message } | db::Error::Refused { message } => Error::bad_request(message),
        db::Error::TooLong { what: "the write", .. } => Error::bad_request(format!(
            "{error}; nothing was changed. To allow more time, run it with microctl sql --timeout, or set the REST \
             parameter timeout_ms"
        )),
        other => other.into(),
    }
}

impl From<AdmitError> for Error {
    fn from(error: AdmitError) -> Error {
        let message = error.to_string();
        match error {
            AdmitError::Address(_)
            | AdmitError::Certificate(_)
            | AdmitError::CertificateName { .. }
            | AdmitError::Unreachable { .. } => Error::bad_request(message),
            AdmitError::Clock { refused, .. } => Error::new(Error::from(*refused).status(), message),
            AdmitError::Rejected(Rejection::Token(InvalidToken::Unknown { .. })) => Error::not_found(message),
            AdmitError::Rejected(Rejection::Token(_)) => Error::forbidden(message),
            AdmitError::InProgress { .. } | AdmitError::Rejected(Rejection::Upgrading) => {
                Error::unavailable(message).retry_after(10)
            }
            AdmitError::Rejected(_) | AdmitError::AlreadyVotes { .. } => Error::conflict(message),
            AdmitError::Queued => Error::new(StatusCode::TOO_MANY_REQUESTS, message).retry_after(1),
            AdmitError::Database { source, .. } => source.into(),
        }
    }
}

impl From<ConfirmError> for Error {
    fn from(error: ConfirmError) -> Error {
        let message = error.to_string();
        match error {
            ConfirmError::Gone { .. } => Error::not_found(message),
            ConfirmError::Leaving { .. } | ConfirmError::InProgress { .. } => {
                Error::unavailable(message).retry_after(1)
            }
            ConfirmError::IsMember { .. } => Error::conflict(message),
            ConfirmError::Hook { hook, .. } => hook.into(),
            ConfirmError::Database { source, .. } => source.into(),
        }
    }
}

impl From<ReadmitError> for Error {
    fn from(error: ReadmitError) -> Error {
        let message = error.to_string();
        match error {
            ReadmitError::Gone { .. } => Error::not_found(message),
            ReadmitError::OtherId { .. } => Error::conflict(message),
            ReadmitError::Leaving { .. } | ReadmitError::InProgress { .. } | ReadmitError::Leads { .. } => {
                Error::unavailable(message).retry_after(1)
            }
            ReadmitError::Database { source, .. } => source.into(),
        }
    }
}

impl From<RemoveError> for Error {
    fn from(error: RemoveError) -> Error {
        let message = error.to_string();
        match error {
            RemoveError::NotFound { .. } => Error::not_found(message),
            RemoveError::OtherAddress { .. } => Error::bad_request(message),
            RemoveError::Last { .. } | RemoveError::LastVoter { .. } | RemoveError::NoMajority { .. } => {
                Error::conflict(message)
            }
            RemoveError::Unreachable { .. } | RemoveError::LostPartner { .. } | RemoveError::Leads { .. } => {
                Error::unavailable(message)
            }
            RemoveError::Interrupted { .. } => Error::timeout(message),
            RemoveError::PreRemove { hook, .. } | RemoveError::PostRemove { hook, .. } => {
                Error::new(hook_status(&hook), message).caused_by(hook)
            }
            RemoveError::Database { source, .. } => source.into(),
        }
    }
}

impl From<MarkError> for Error {
    fn from(error: MarkError) -> Error {
        let message = error.to_string();
        match error {
            MarkError::NotFound { .. } => Error::not_found(message),
            MarkError::TooManyLabels { .. } => Error::bad_request(message),
            MarkError::LastVoter { .. } => Error::conflict(message),
            MarkError::Upgrading => Error::unavailable(message),
            MarkError::Database(source) => source.into(),
        }
    }
}

impl From<TicketError> for Error {
    fn from(error: TicketError) -> Error {
        let message = error.to_string();
        match error {
            TicketError::NameTaken { .. } => Error::conflict(message),
            TicketError::NotFound { .. } => Error::not_found(message),
            TicketError::NoLimits | TicketError::ExpiresTooLate | TicketError::TooMany { .. } => {
                Error::bad_request(message)
            }
            TicketError::Upgrading => Error::unavailable(message),
            TicketError::KeyPair(_) => Error::internal(message).caused_by(error),
            TicketError::Database(source) => source.into(),
        }
    }
}

impl From<RegisterError> for Error {
    fn from(error: RegisterError) -> Error {
        let message = error.to_string();
        match error {
            RegisterError::TooMany => Error::unavailable(message),
            RegisterError::NoCertificate
            | RegisterError::UnknownTicket
            | RegisterError::ClosedTicket { .. }
            | RegisterError::Rejected { .. } => Error::forbidden(message),
            RegisterError::IsMember { .. }
            | RegisterError::Twins
            | RegisterError::HasJoined { .. }
            | RegisterError::JoinsAs { .. } => Error::conflict(message),
            RegisterError::NotFound { .. } => Error::not_found(message),
            RegisterError::Name(taken) => taken.into(),
            RegisterError::Database(source) => source.into(),
        }
    }
}

impl From<FilterError> for Error {
    fn from(error: FilterError) -> Error {
        match error {
            #[cfg(feature = "filters")]
            FilterError::Wrong { .. } => Error::bad_request(error.to_string()),
            #[cfg(feature = "filters")]
            FilterError::Lost(lost) => lost.into(),
            #[cfg(not(feature = "filters"))]
            FilterError::Missing => Error::new(StatusCode::NOT_IMPLEMENTED, error.to_string()),
            FilterError::Database(source) => source.into(),
        }
    }
}

impl From<LeaveOutError> for Error {
    fn from(error: LeaveOutError) -> Error {
        match error {
            LeaveOutError::NotFound { .. } => Error::not_found(error.to_string()),
            LeaveOutError::NotBehind { .. } | LeaveOutError::Responsive { .. } => Error::conflict(error.to_string()),
            LeaveOutError::Database(source) => source.into(),
        }
    }
}

impl From<SettingsError> for Error {
    fn from(error: SettingsError) -> Error {
        match error {
            SettingsError::Voters { .. } | SettingsError::EmptyDomain { .. } => Error::bad_request(error.to_string()),
            SettingsError::Database(source) => source.into(),
        }
    }
}

impl From<LeaderError> for Error {
    fn from(error: LeaderError) -> Error {
        let message = error.to_string();
        match error {
            LeaderError::NotFound { .. } => Error::not_found(message),
            LeaderError::NotVoter { .. } | LeaderError::OtherDomain { .. } => Error::conflict(message),
            LeaderError::NeverLeads { .. } => Error::conflict(message),
            LeaderError::Unfit { .. } | LeaderError::Lost { .. } => Error::unavailable(message),
            LeaderError::Database(source) => source.into(),
        }
    }
}

impl From<AddError> for Error {
    fn from(error: AddError) -> Error {
        let message = error.to_string();
        match error {
            AddError::NameTaken { .. } | AddError::MemberExists { .. } => Error::conflict(message),
            AddError::ExpiresTooLate => Error::bad_request(message),
            AddError::Database(source) => source.into(),
        }
    }
}

impl From<RevokeError> for Error {
    fn from(error: RevokeError) -> Error {
        match error {
            RevokeError::NotFound { .. } => Error::not_found(error.to_string()),
            RevokeError::Database(source) => source.into(),
        }
    }
}

impl From<UserError> for Error {
    fn from(error: UserError) -> Error {
        let message = error.to_string();
        match error {
            UserError::Reserved { .. }
            | UserError::TooManyGroups { .. }
            | UserError::TooLong
            | UserError::SeveralCredentials { .. }
            | UserError::RenewableToken
            | UserError::NoCertificate => Error::bad_request(message),
            UserError::OtherGroups { .. }
            | UserError::TooMany { .. }
            | UserError::Evicts { .. }
            | UserError::NotRenewable
            | UserError::MemberCertificate => Error::conflict(message),
            UserError::NotFound { .. } | UserError::NoCredential { .. } => Error::not_found(message),
            UserError::Upgrading => Error::unavailable(message).retry_after(10),
            UserError::Invitation => Error::forbidden(message),
            UserError::Database(source) => source.into(),
        }
    }
}

impl From<GrantError> for Error {
    fn from(error: GrantError) -> Error {
        let message = error.to_string();
        match error {
            GrantError::Group
            | GrantError::Admins
            | GrantError::Empty
            | GrantError::TooManyPatterns
            | GrantError::Reserved { .. } => Error::bad_request(message),
            GrantError::TooManyGrants => Error::conflict(message),
            GrantError::NotFound { .. } => Error::not_found(message),
            GrantError::Database(source) => source.into(),
        }
    }
}

impl From<PairError> for Error {
    fn from(error: PairError) -> Error {
        Error::bad_request(error.to_string())
    }
}

impl From<InstallError> for Error {
    fn from(error: InstallError) -> Error {
        match error {
            InstallError::Database(source) => source.into(),
            other => of_file(other),
        }
    }
}

impl From<RenewError> for Error {
    fn from(error: RenewError) -> Error {
        match error {
            RenewError::CaSettings(
                CaSettingsError::Reserved(_)
                | CaSettingsError::Unspecified(_)
                | CaSettingsError::Contradiction(_)
                | CaSettingsError::TooMany,
            ) => Error::bad_request(error.to_string()),
            RenewError::Given | RenewError::CaSettings(_) => Error::conflict(error.to_string()),
            RenewError::Database(source) => source.into(),
            RenewError::Install(source) => source.into(),
            RenewError::KeyPair(_) => Error::internal(error.to_string()).caused_by(error),
        }
    }
}

impl From<RenewalError> for Error {
    fn from(error: RenewalError) -> Error {
        let message = error.to_string();
        match error {
            RenewalError::Given { .. } | RenewalError::OtherName { .. } | RenewalError::Taken { .. } => {
                Error::conflict(message)
            }
            RenewalError::Database(source) => source.into(),
            RenewalError::Lost(lost) => lost.into(),
            RenewalError::Files(_) | RenewalError::File(_) => of_file(error),
            RenewalError::KeyPair(_) | RenewalError::Tls(_) => Error::internal(message).caused_by(error),
        }
    }
}

impl From<ServerCertificateError> for Error {
    fn from(error: ServerCertificateError) -> Error {
        use ServerCertificateError::{Custom, Fallback, File, Generate, Load, Lost, Missing, NoTls, NotGenerated};
        match error {
            NoTls(_) | Custom(_) | Fallback(..) | NotGenerated(_) | Missing(_) => Error::conflict(error.to_string()),
            Load(_) => Error::conflict(format!(
                "{}; to discard the files, run `microctl certificates unset NAME`",
                Chain(&error)
            )),
            Generate(_) | File(_) => of_file(error),
            Lost(lost) => lost.into(),
        }
    }
}

impl From<SetServerError> for Error {
    fn from(error: SetServerError) -> Error {
        match error {
            SetServerError::Member { .. } => Error::conflict(error.to_string()),
            SetServerError::NotNow(reason) => reason.into(),
            SetServerError::Lost(lost) => lost.into(),
            SetServerError::File(_) => of_file(error),
        }
    }
}

impl From<ConfigError> for Error {
    fn from(error: ConfigError) -> Error {
        let message = error.to_string();
        match error {
            ConfigError::AddressTwice { .. }
            | ConfigError::AddressTaken { .. }
            | ConfigError::Listen(_)
            | ConfigError::NotOpened { .. } => Error::conflict(message),
            ConfigError::Over => Error::unavailable(message),
            ConfigError::Fixed { .. } | ConfigError::UnknownServer { .. } | ConfigError::PortZero { .. } => {
                Error::bad_request(message)
            }
            ConfigError::Lost(lost) => lost.into(),
            ConfigError::Hook(hook) => Error::new(hook_status(&hook), message).caused_by(hook),
            ConfigError::File(_) => of_file(error),
        }
    }
}

impl From<InitError> for Error {
    fn from(error: InitError) -> Error {
        let message = error.to_string();
        match error {
            InitError::AlreadyInitialised { .. }
            | InitError::AddressTaken { .. }
            | InitError::PreviousCluster { .. }
            | InitError::Recovered
            | InitError::Gone => Error::conflict(message),
            InitError::NotNow(reason) => reason.into(),
            InitError::Server { is_taken: true, .. } => Error::conflict(message),
            InitError::Server { is_taken: false, .. } => Error::internal(message),
            InitError::Listen { ref source, .. } if source.kind() == std::io::ErrorKind::AddrInUse => {
                Error::conflict(message)
            }
            InitError::Token(_)
            | InitError::Address(_)
            | InitError::Host(_)
            | InitError::Listen { .. }
            | InitError::Import { .. }
            | InitError::Migration { .. }
            | InitError::Role(_)
            | InitError::CertificateFiles { .. }
            | InitError::CertificateName { .. }
            | InitError::CertificateDates { .. } => Error::bad_request(message),
            InitError::OtherCluster { .. } => Error::forbidden(message),
            InitError::Unreachable { .. } | InitError::Interrupted => Error::unavailable(message),
            InitError::Rejected { code, retry_after, .. } => relayed(code, message, retry_after),
            InitError::StillJoining => Error::timeout(message),
            InitError::Database(source) => source.into(),
            InitError::Hook(hook) => hook.into(),
            InitError::BuiltInCa(error) | InitError::Restore(error) => {
                error.of("the bootstrap was rolled back, so repeat `microctl init` once this is fixed")
            }
            InitError::EarlierRemoval(hook) => Error::new(hook_status(&hook), message),
            InitError::NotTakenIn { code, .. } => relayed(code, message, None),
            InitError::Open(_) | InitError::File(_) => of_file(error),
            InitError::Config(_)
            | InitError::KeyPair(_)
            | InitError::Tls(_)
            | InitError::BadResponse { .. }
            | InitError::Lost(_) => Error::internal(message).caused_by(error),
        }
    }
}

/// A failed file access of an operator's command. The operator needs the error of the operating system.
fn of_file(error: impl std::error::Error + 'static) -> Error {
    Error::internal(Chain(&error).to_string())
}

/// The error with which another member has responded.
fn relayed(code: u16, message: String, retry_after: Option<Duration>) -> Error {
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

impl From<HookError> for Error {
    fn from(error: HookError) -> Error {
        Error::new(hook_status(&error), error.to_string()).caused_by(error)
    }
}

impl From<HeartbeatError> for Error {
    fn from(error: HeartbeatError) -> Error {
        match error {
            HeartbeatError::NotLeader => Error::unavailable(error.to_string()).retry_after(1),
            HeartbeatError::Database(source) => source.into(),
            HeartbeatError::Hook(hook) => hook.into(),
        }
    }
}

/// The application chooses the status for a failure of its hook. A panic or a timeout of the hook is an internal error.
fn hook_status(error: &HookError) -> StatusCode {
    match error {
        HookError::Failed { error, .. } => error.status(),
        HookError::Panicked { .. } | HookError::TooLong { .. } => StatusCode::INTERNAL_SERVER_ERROR,
        HookError::Busy { .. } | HookError::Stopped { .. } => StatusCode::SERVICE_UNAVAILABLE,
        HookError::Unavailable { .. } => StatusCode::CONFLICT,
        HookError::Unknown { .. } => StatusCode::NOT_FOUND,
        HookError::Elsewhere { code, .. } => {
            code.and_then(|code| StatusCode::from_u16(code).ok()).unwrap_or(StatusCode::SERVICE_UNAVAILABLE)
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
    use std::time::Duration;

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
            (E::Damaged { message: text() }, 500),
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
