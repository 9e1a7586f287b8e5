//! The HTTP routes: finds a request's stream or the member that holds it, runs the request, and issues the next baton.

use std::pin::pin;
use std::sync::Arc;

use microcluster::axum::body::Body;
use microcluster::axum::extract::{FromRequest, Request};
use microcluster::axum::http::StatusCode;
use microcluster::axum::response::Response;
use microcluster::client::Timestamp;
use microcluster::db::Database;
use microcluster::{Access, Action, Caller, Endpoint, Json, Name, Resources, Revocation, Shared, State, action};
use serde_json::json;
use serde_json::value::RawValue;

use crate::baton::{Baton, Counters, Owner, Place};
use crate::error::{self, Code, Error, Failure};
use crate::request::Pipeline;
use crate::response::{self, Reply};
use crate::stream::Stream;
use crate::streams::{Open, Streams};

/// As for SQL through the REST API.
const BODY_BYTES_MAX: usize = 16 << 20;

/// How a route reads its request and writes its response.
#[derive(Clone, Copy)]
struct Codec {
    parse: fn(&str) -> Result<Pipeline, Error>,
    encode: fn(Option<String>, Replies) -> Response,
}

type Replies = Vec<Result<Reply, Error>>;

/// One HTTP request of a caller who has SQL permissions.
struct Call {
    state: State,
    streams: Arc<Streams>,
    owner: Owner,
    database: Database,
    revocation: Revocation,
}

pub(crate) fn resources(prefix: &str) -> Resources {
    // Drivers ask for the version without a token.
    let version = |path| Endpoint::new(path).get(action(async || "Hrana over HTTP, in JSON\n").access(Access::Open));
    let pipeline = Codec { parse: Pipeline::parse, encode: response::pipeline };
    let cursor = Codec { parse: Pipeline::parse_cursor, encode: response::cursor };
    Resources::at(prefix)
        .endpoint(version("v2"))
        .endpoint(version("v3"))
        .endpoint(Endpoint::new("v2/pipeline").post(stream_action(pipeline)))
        .endpoint(Endpoint::new("v3/pipeline").post(stream_action(pipeline)))
        .endpoint(Endpoint::new("v3/cursor").post(stream_action(cursor)))
}

fn stream_action(codec: Codec) -> Action {
    let handler = move |state: State, caller: Caller, revocation: Revocation, streams: Shared<Streams>, request| {
        serve(codec, state, caller, revocation, streams.0, request)
    };
    let action = action(handler).access(Access::User).body_limit(BODY_BYTES_MAX).typed_body().untraced();
    action.errors(|_, error| error::render(error))
}

async fn serve(
    codec: Codec,
    state: State,
    caller: Caller,
    revocation: Revocation,
    streams: Arc<Streams>,
    request: Request,
) -> Result<Response, Failure> {
    let (owner, database) = (Owner::of(&caller), caller.database(&state).await?);
    let (head, body) = request.into_parts();
    let Json(body) = Json::<Box<RawValue>>::from_request(Request::from_parts(head.clone(), body), &()).await?;
    let pipeline = (codec.parse)(body.get())?;
    let baton = pipeline.baton.as_deref().map(|text| Baton::decode(text, &owner)).transpose()?;
    if let Some(Baton { place: Place::Held(member), .. }) = &baton
        && state.name().as_ref() != Some(member)
    {
        let request = Request::from_parts(head, Body::from(String::from(Box::<str>::from(body))));
        return Box::pin(forward(&state, member, request)).await;
    }
    drop(body);

    let call = Call { state, streams, owner, database, revocation };
    let mut open = call.open(baton, pipeline.closes())?;
    // In a transaction, these are the revocations of this request and of the one that began it.
    let output = {
        // Pinned here, because each guard would hold several copies of a future that it owns.
        let run = pin!(open.stream.run(pipeline.requests));
        call.revocation.guard(pin!(open.revocation.guard(run))).await??
    };
    if let (Some(denied), Caller::User(user)) = (output.denied, &caller) {
        // The daemon's own line has the status 200.
        call.state.write_audit_line(&json!({
            "time": Timestamp::now(),
            "member": call.state.name(),
            "caller": "user",
            "name": user.full_name(),
            "path": head.uri.path(),
            "denied": denied,
        }));
    }
    Ok((codec.encode)(call.next_baton(open), output.replies))
}

/// Passes the request to the member that holds its stream, so that a load balancer needs no sticky sessions.
async fn forward(state: &State, member: &Name, request: Request) -> Result<Response, Failure> {
    state.forward_to(member, request).await.map_err(|error| match error.status() {
        StatusCode::NOT_FOUND | StatusCode::SERVICE_UNAVAILABLE => {
            let message = format!(
                "the stream was lost with the member {member}, and its transaction is not committed; open a new stream \
                 ({})",
                error.message()
            );
            Error::new(Code::StreamExpired, message).into()
        }
        _ => error.into(),
    })
}

impl Call {
    fn open(&self, baton: Option<Baton>, closes: bool) -> Result<Open, Failure> {
        let (nonce, counters) = match baton {
            None => (None, Counters::default()),
            Some(Baton { nonce, place: Place::Portable(counters) }) => (Some(nonce), counters),
            Some(Baton { nonce, place: Place::Held(_) }) => {
                let mut open = self.streams.take(&nonce, &self.owner)?;
                if open.stream.renew_permissions(&self.database) {
                    open.revocation = self.revocation.clone();
                }
                return Ok(open);
            }
        };
        // Taken now, because a request cannot be rejected after its statements have run.
        let slot = (!closes).then(|| self.streams.slot(&self.owner)).transpose()?;
        if let Some(nonce) = nonce {
            self.streams.accept(nonce)?;
        }
        let stream = Stream::new(&self.database, counters, self.streams.settings.result_limit);
        Ok(Open { stream, owner: self.owner.clone(), revocation: self.revocation.clone(), _slot: slot })
    }

    /// Holds the stream if it has state, and returns its baton; `None` if it is closed.
    fn next_baton(&self, open: Open) -> Option<String> {
        if open.stream.is_closed() {
            return None;
        }
        if let Some(counters) = open.stream.portable() {
            return Some(Baton::new(Place::Portable(counters)).encode(&self.owner));
        }
        // A daemon that has just left its cluster has no name. Its baton must fail rather than start a new stream.
        let Some(member) = self.state.name() else { return Some("expired".into()) };
        let baton = Baton::new(Place::Held(member));
        self.streams.hold(baton.nonce, open, &self.state);
        Some(baton.encode(&self.owner))
    }
}
