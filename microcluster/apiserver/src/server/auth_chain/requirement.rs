//! Has each read and write of a request confirm the roles and the credential that have admitted it.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use microcluster::axum::http::StatusCode;
use microcluster::{Caller, State, db};
use microcluster_db::internal::{Authorization, Denial, Premise, Requirement, Review};

use super::reauthorization::is_rejection;
use super::{Admitted, Proof};
use crate::auth::rbac::{Rbac, Roles, roles_unchanged};
use crate::auth::requester::Requester;
use crate::store::objects::Store;
use crate::wire::api_error::ApiError;

const UNCONFIRMED: &str = "this member cannot confirm the caller's access";

/// A state that is not newer than any which the following checks see.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CheckedAt {
    /// A log index.
    pub index: u64,
    /// A resource version.
    pub version: i64,
}

impl CheckedAt {
    /// Needs no query.
    pub fn recently(state: &State, rbac: &Rbac) -> CheckedAt {
        let Ok(database) = state.database() else { return CheckedAt::default() };
        let index = *database.applied_index_watch().borrow();
        CheckedAt { index, version: rbac.seen_version(&database) }
    }

    pub async fn now(state: &State, rbac: &Rbac) -> Result<CheckedAt, db::Error> {
        let recently = CheckedAt::recently(state, rbac);
        let database = state.database().map_err(|_| db::Error::ShuttingDown)?;
        let version = Store::new(database.clone()).version().await.map_err(CheckedAt::unknown)?.cast_signed();
        rbac.note_version(&database, version);
        Ok(CheckedAt { version, ..recently })
    }

    /// The error of a review that has no verdict.
    pub fn unknown(failure: ApiError) -> db::Error {
        tracing::debug!(%failure, "cannot authorize a request again");
        db::Error::Busy { detail: UNCONFIRMED }
    }
}

impl Admitted {
    /// `None` if the API server's tables have no part in the request's access.
    pub fn requirement(self, checked_at: CheckedAt) -> Option<Requirement> {
        if self.identity.user.is_from_host {
            return None;
        }
        let premise = self.premise(checked_at);
        Some(Requirement { premise, review: Some(Arc::new(self)), denial: Denial::Permission, is_initial: false })
    }

    fn premise(&self, checked_at: CheckedAt) -> Arc<Premise> {
        let (user, is_own) = (&self.identity.user, matches!(Requester::acted_for(&self.headers), Ok(None)));
        let needs_no_role = is_own && Roles::default().allow(user, &self.action);
        let version = if needs_no_role { i64::MAX } else { checked_at.version };
        let mut query = roles_unchanged(version, is_own.then(|| (user, self.action.namespace())));
        match (&self.identity.proof, &self.caller) {
            (Proof::Token { objects, .. }, _) => query = objects.and_exist(query),
            (Proof::Certificate { .. }, Caller::Certificate(fingerprint)) => {
                query.sql.push_str(" AND EXISTS (SELECT 1 FROM apiserver_certificates WHERE fingerprint = ?4)");
                query = query.bind(fingerprint.to_string());
            }
            _ => {}
        }
        Premise::new(query, checked_at.index)
    }
}

impl Review for Admitted {
    fn review(&self) -> BoxFuture<'_, Result<Option<Arc<Premise>>, db::Error>> {
        Box::pin(async move {
            let (checked_at, mut current) = (CheckedAt::now(&self.state, &self.checks.rbac).await?, self.clone());
            let has_stored_credential = matches!(self.identity.proof, Proof::Token { .. } | Proof::Certificate { .. });
            match current.check(has_stored_credential, None).await {
                Ok(()) => Ok(Some(current.premise(checked_at))),
                Err(failure) if is_rejection(&failure) => Ok(None),
                Err(failure) => Err(CheckedAt::unknown(failure)),
            }
        })
    }
}

/// The error to send instead of a response with this status, if the request failed because of its access.
pub(crate) fn explain_denial(authorization: &Authorization, status: StatusCode) -> Option<ApiError> {
    if !matches!(status, StatusCode::BAD_REQUEST | StatusCode::SERVICE_UNAVAILABLE) {
        return None;
    }
    if authorization.is_in_doubt() {
        return Some(ApiError::timeout(format!(
            "{UNCONFIRMED}, and the request may be applied; check before you retry"
        )));
    }
    match authorization.denial()? {
        Denial::Unconfirmed => Some(ApiError::unavailable(format!("{UNCONFIRMED}; try again"))),
        Denial::Permission => {
            Some(ApiError::forbidden("the caller's access was revoked while the request was running"))
        }
        // The daemon reports these.
        Denial::Credential | Denial::Member => None,
    }
}
