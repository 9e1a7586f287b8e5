//! The `Idempotency-Key` header, which lets a client safely retry a write after losing the response.

use axum::extract::OptionalFromRequestParts;
use http::request::Parts;

use crate::api::errors::of_given_sql;
use crate::api::openapi::Describe;
use crate::db::{self, Database, Level, QueryResult, Statement};
use crate::error::Error;

const HEADER: &str = "idempotency-key";
const UPGRADING: &str =
    "the cluster accepts an Idempotency-Key only after all members are upgraded; see `microctl status`";

/// `CLIENT:NUMBER`: a name that a client has chosen, and the number of its write.
pub(in crate::api) struct IdempotencyKey {
    client: String,
    number: u64,
}

impl IdempotencyKey {
    fn parse(text: &str) -> Option<IdempotencyKey> {
        // The draft of the IETF has the key in quotes.
        let (client, number) = text.trim_matches('"').rsplit_once(':').filter(|(client, _)| !client.is_empty())?;
        Some(IdempotencyKey { client: client.to_owned(), number: number.parse().ok()? })
    }

    /// Runs the SQL as one transaction, or returns the results of an earlier request with this key.
    pub async fn run(
        &self,
        database: &Database,
        texts: Vec<Statement>,
        is_piece: bool,
    ) -> Result<Vec<QueryResult>, Error> {
        let IdempotencyKey { client, number } = self;
        if !database.has_version(Level::BOUNDED) {
            return Err(Error::unavailable(UPGRADING).retry_after(10));
        }
        database.numbered(client, *number, texts, is_piece).await.map_err(|error| match error {
            db::Error::Conflict { .. } => Error::conflict(format!(
                "the client {client} has already sent a higher number than {number}, and only the response to its \
                 last write is kept; use different client names in Idempotency-Key for concurrent writes"
            )),
            other => of_given_sql(other),
        })
    }
}

impl Describe for Option<IdempotencyKey> {}

impl<S: Sync> OptionalFromRequestParts<S> for IdempotencyKey {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Option<Self>, Error> {
        let Some(value) = parts.headers.get(HEADER) else { return Ok(None) };
        let key = value.to_str().ok().and_then(IdempotencyKey::parse);
        key.map(Some).ok_or_else(|| {
            Error::bad_request(
                "Idempotency-Key must be CLIENT:NUMBER, such as 7f3a9c01:1: a random name that the client keeps while \
                 it runs, and a number that increases with each write",
            )
        })
    }
}
