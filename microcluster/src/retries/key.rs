//! A request's `Idempotency-Key`, and what identifies the request under it.

use std::sync::Arc;

use axum::extract::Request;
use sha2::{Digest, Sha256};

use super::canonical_json;
use super::owner::{self, AcceptedName};
use crate::api::context::RequestContext;
use crate::api::limits::body_limits;
use crate::api::route::{Route, Tracking};
use crate::db::Consistency;
use crate::error::Error;
use crate::membership::tables::request_records::{self, Digests, KeyRecord, NewRecord};
use crate::retries::idempotency_key::KeySyntax;
use crate::state::State;

/// The longest path in a record, in characters.
const PATH_MAX: usize = 256;

/// In the extensions of each request to a route that honours keys.
#[derive(Clone)]
pub(crate) struct RequestKey {
    pub(super) route: Arc<Route>,
    pub key: Option<String>,
    /// `None` if the request gets no record.
    pub(super) owner: Option<String>,
    /// The key has a record, so the request has skipped the stage `place`. It must therefore not start on this member.
    pub is_repetition: bool,
    /// The request is a call of a fan-out, so its caller expects this very member to run it.
    pub is_for_each_member: bool,
}

/// A request that needs a record, or repeats one that has it.
pub(super) struct RecordedRequest {
    pub key: RequestKey,
    pub context: RequestContext,
    pub record: NewRecord,
}

impl RequestKey {
    /// Fails if the key or the route's lock cannot be honoured.
    pub async fn read(route: &Arc<Route>, request: &mut Request) -> Result<RequestKey, Error> {
        let key = KeySyntax::Opaque.parse(request.headers())?.map(|key| key.name);
        let accepted = request.extensions().get::<AcceptedName>().copied();
        let context = RequestContext::of(request.extensions())?;
        let is_recorded = key.is_some() || route.tracking != Tracking::InTransaction;
        let owner = if is_recorded { Some(owner::of(context, accepted).await?) } else { None };
        if key.is_some() && owner.as_deref() == Some(owner::ANONYMOUS) {
            return Err(Error::bad_request(
                "only an authenticated caller can use an Idempotency-Key; send a credential, or omit the header",
            ));
        }
        Ok(RequestKey { route: Arc::clone(route), key, owner, is_repetition: false, is_for_each_member: false })
    }

    pub(super) fn take(request: &mut Request) -> Result<RequestKey, Error> {
        let missing = || Error::internal("a layer has removed the extensions of a request to a tracked route");
        request.extensions_mut().remove().ok_or_else(missing)
    }

    /// The key's record on the cluster's newest state, on which the read also confirms the caller's access.
    pub async fn find(&self, state: &State) -> Result<Option<KeyRecord>, Error> {
        let Some((owner, key)) = self.owner.clone().zip(self.key.clone()) else { return Ok(None) };
        let read = move |db: &rusqlite::Connection| request_records::of_key(db, &owner, &key);
        Ok(state.node()?.system_db.read(Consistency::Linearizable, read).await?)
    }

    /// Reads the body, and puts it back. An upload that fails therefore leaves no record, and a slow one holds no lock.
    pub(super) async fn recorded(self, request: &mut Request) -> Result<Option<RecordedRequest>, Error> {
        let Some(owner) = self.owner.clone() else { return Ok(None) };
        let context = RequestContext::of(request.extensions())?.clone();
        let body = body_limits::read(&context, std::mem::take(request.body_mut())).await?;
        let (method, path, query) = (request.method(), request.uri().path(), request.uri().query().unwrap_or_default());
        let (target, node) = (Sha256::new().chain_update(format!("{method} {path}?{query}\n")), context.state.node()?);
        let canonical =
            self.key.as_ref().and_then(|_| canonical_json::digest(target.clone(), request.headers(), &body));
        let record = NewRecord {
            owner,
            key: self.key.clone(),
            digests: Digests { of_bytes: target.chain_update(&body).finalize().to_vec(), canonical },
            caller: owner::describe(&context),
            request: format!("{method} {path:.PATH_MAX$}"),
            member: node.id,
            lock: None,
            process: 0,
            run: 0,
            now: node.now(),
            limits: context.state.settings().operation_limits,
        };
        *request.body_mut() = body.into();
        Ok(Some(RecordedRequest { key: self, context, record }))
    }
}
