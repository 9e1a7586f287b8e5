//! The `Idempotency-Key` header, which lets a client safely retry a write after losing the response.

use axum::extract::OptionalFromRequestParts;
use http::StatusCode;
use http::request::Parts;
use microcluster_client::Outcome;

use crate::api::caller::Caller;
use crate::api::context::RequestContext;
use crate::api::openapi::Describe;
use crate::db::{
    self, AsInternal, Database, KeyReused, QueryResult, SentKey, Statement, Undone, WriteForm, WriteOptions,
};
use crate::error::{Error, of_given_sql};
use crate::membership::tables::request_records::Certainty;
use crate::retries::idempotency_key::{Key, KeySyntax};
use crate::retries::undone;

/// A unique string such as a UUID, or `CLIENT:NUMBER`: a name that a client has chosen, and the number of its write.
pub(super) struct IdempotencyKey {
    /// Empty for members and the control socket, whose clients may retry on any member.
    owner: String,
    key: Key,
}

impl IdempotencyKey {
    /// Runs the SQL as one transaction, or returns the results of an earlier request with this key.
    pub async fn run(
        &self,
        database: &Database,
        texts: Vec<Statement>,
        form: WriteForm,
    ) -> Result<Vec<QueryResult>, Error> {
        let IdempotencyKey { owner, key: Key { name, number } } = self;
        let key = Some(SentKey { owner, name, number: *number });
        let ran = database.internal().write(texts, WriteOptions { key, ..form.into() }).await;
        ran.map_err(|error| match (error.downcast::<KeyReused>(), number) {
            (Ok(reused), _) => Error::new(StatusCode::UNPROCESSABLE_ENTITY, reused.to_string()),
            (Err(db::Error::Conflict { .. }), Some(number)) => Error::conflict(format!(
                "the client {name} has already sent a higher number than {number}, and only the response to its last \
                 write is kept; use different client names in Idempotency-Key for concurrent writes"
            )),
            (Err(lost @ db::Error::ResultLost), _) => of_given_sql(lost).with_outcome(Outcome::FinishedWithoutBody),
            (Err(other), _) => match other.downcast() {
                Ok(Undone { is_certain: true }) => undone("the write with this key", Certainty::Certain),
                Ok(Undone { is_certain: false }) => undone("the write with this key", Certainty::Possible),
                Err(other) => of_given_sql(other),
            },
        })
    }
}

impl Describe for IdempotencyKey {}

impl<S: Sync> OptionalFromRequestParts<S> for IdempotencyKey {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Option<Self>, Error> {
        let Some(key) = KeySyntax::Sql.parse(&parts.headers)? else { return Ok(None) };
        let context = RequestContext::of(&parts.extensions)?;
        let owner = match context.caller() {
            Caller::User(user) => Box::pin(context.state.node()?.users.key_owner(&user)).await?,
            _ => String::new(),
        };
        Ok(Some(IdempotencyKey { owner, key }))
    }
}
