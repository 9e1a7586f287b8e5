//! The `Idempotency-Key` header, which lets a client safely retry a write after losing the response.

use axum::extract::OptionalFromRequestParts;
use http::request::Parts;
use http::{HeaderName, StatusCode};

use crate::api::caller::Caller;
use crate::api::context::RequestContext;
use crate::api::internal_error_mapping::of_given_sql;
use crate::api::openapi::Describe;
use crate::api::rare_headers;
use crate::db::{self, AsInternal, Database, KeyReused, QueryResult, SentKey, Statement, WriteForm, WriteOptions};
use crate::error::Error;

const HEADER: HeaderName = HeaderName::from_static("idempotency-key");
const NAME_BYTES_MAX: usize = 255;

/// A unique string such as a UUID, or `CLIENT:NUMBER`: a name that a client has chosen, and the number of its write.
pub(in crate::api) struct IdempotencyKey {
    /// Empty for members and the control socket, whose clients may retry on any member.
    owner: String,
    name: String,
    number: Option<u64>,
}

impl IdempotencyKey {
    fn parse(text: &str, owner: String) -> Option<IdempotencyKey> {
        // The IETF draft puts the key in quotes.
        let text = text.trim_matches('"');
        let (name, number) = match text.rsplit_once(':') {
            Some((client, number)) => (client, Some(number.parse().ok()?)),
            None if text.len() > NAME_BYTES_MAX => return None,
            None => (text, None),
        };
        (!name.is_empty()).then(|| IdempotencyKey { owner, name: name.to_owned(), number })
    }

    /// Runs the SQL as one transaction, or returns the results of an earlier request with this key.
    pub async fn run(
        &self,
        database: &Database,
        texts: Vec<Statement>,
        form: WriteForm,
    ) -> Result<Vec<QueryResult>, Error> {
        let IdempotencyKey { owner, name, number } = self;
        let key = Some(SentKey { owner, name, number: *number });
        let ran = database.internal().write(texts, WriteOptions { key, ..form.into() }).await;
        ran.map_err(|error| match (error.downcast::<KeyReused>(), number) {
            (Ok(reused), _) => Error::new(StatusCode::UNPROCESSABLE_ENTITY, reused.to_string()),
            (Err(db::Error::Conflict { .. }), Some(number)) => Error::conflict(format!(
                "the client {name} has already sent a higher number than {number}, and only the response to its last \
                 write is kept; use different client names in Idempotency-Key for concurrent writes"
            )),
            (Err(other), _) => of_given_sql(other),
        })
    }
}

impl Describe for IdempotencyKey {}

impl<S: Sync> OptionalFromRequestParts<S> for IdempotencyKey {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Option<Self>, Error> {
        let Some(value) = rare_headers::find(&parts.headers, &HEADER) else { return Ok(None) };
        let context = RequestContext::of(&parts.extensions)?;
        let owner = match context.caller() {
            Caller::User(user) => Box::pin(context.state.node()?.users.key_owner(&user)).await?,
            _ => String::new(),
        };
        let key = value.to_str().ok().and_then(|text| IdempotencyKey::parse(text, owner));
        key.map(Some).ok_or_else(|| {
            Error::bad_request(format!(
                "Idempotency-Key must be a UUID or another unique string of up to {NAME_BYTES_MAX} characters without \
                 a colon, or CLIENT:NUMBER with a number that increases with each write"
            ))
        })
    }
}
