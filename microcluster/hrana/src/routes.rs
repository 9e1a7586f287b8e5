//! The HTTP routes: finds a request's stream or the member that holds it, runs the request, and issues the next baton.

use std::pin::pin;
use std::sync::Arc;
use std::time::Instant;

use microcluster::axum::body::{Body, Bytes};
use microcluster::axum::extract::{FromRequest, Request};
use microcluster::axum::http::StatusCode;
use microcluster::axum::response::Response;
use microcluster::client::Timestamp;
use microcluster::db::Database;
use microcluster::{
    Access, Action, Caller, Endpoint, Json, MovableRead, Resources, Revocation, Served, Shared, State, action,
};
use microcluster_db::internal::{AsInternal, Level};
use serde_json::json;
use serde_json::value::RawValue;

use crate::RESULT_LIMIT_DEFAULT;
use crate::baton::{Baton, Owner, StreamLocation, Suspended};
use crate::error::{self, Error, Failure};
use crate::request::Pipeline;
use crate::response::{self, Reply};
use crate::stream::Stream;
use crate::streams::{OpenStream, Streams};

/// As for SQL through the REST API.
const BODY_BYTES_MAX: usize = 16 << 20;
/// Below this path, streams start with foreign keys off. The URL is the only setting that every driver repeats.
const FOREIGN_KEYS_OFF_PATH: &str = "foreign-keys-off/";
const CURSOR_PATH: &str = "v3/cursor";

/// Each path, with how it reads its request and writes its response.
const ROUTES: [(&str, Parse, Encode); 5] = [
    ("v1/execute", Pipeline::parse_execute, response::single),
    ("v1/batch", Pipeline::parse_batch, response::single),
    ("v2/pipeline", Pipeline::parse, response::pipeline),
    ("v3/pipeline", Pipeline::parse, response::pipeline),
    (CURSOR_PATH, Pipeline::parse_cursor, response::cursor),
];

#[derive(Clone, Copy)]
struct Route {
    parse: Parse,
    encode: Encode,
    /// Whether a new stream enforces foreign keys.
    has_foreign_keys: bool,
    is_cursor: bool,
}

type Parse = fn(&str) -> Result<Pipeline, Error>;
type Encode = fn(Option<String>, Vec<Result<Reply, Error>>) -> Response;

/// One HTTP request of a caller who has SQL permissions.
struct Call {
    state: State,
    streams: Arc<Streams>,
    owner: Owner,
    database: Database,
    revocation: Revocation,
}

pub(crate) fn resources(prefix: &str, has_version_1: bool) -> Resources {
    let mut resources = Resources::at(prefix);
    for (base, has_foreign_keys) in [("", true), (FOREIGN_KEYS_OFF_PATH, false)] {
        let endpoint = |path: &str| Endpoint::new(format!("{base}{path}"));
        for version in ["v2", "v3"] {
            // Drivers ask for the version without a token.
            let check = action(async || "Hrana over HTTP, in JSON\n").access(Access::Open);
            resources = resources.endpoint(endpoint(version).get(check));
        }
        for (path, parse, encode) in ROUTES.into_iter().filter(|(path, ..)| has_version_1 || !path.starts_with("v1/")) {
            let route = Route { parse, encode, has_foreign_keys, is_cursor: path == CURSOR_PATH };
            resources = resources.endpoint(endpoint(path).post(stream_action(route)));
        }
    }
    resources
}

fn stream_action(route: Route) -> Action {
    let handler = move |state: State, caller: Caller, revocation: Revocation, streams: Shared<Streams>, request| {
        serve(route, state, caller, revocation, streams.0, request)
    };
    let action = action(handler).access(Access::User).body_limit(BODY_BYTES_MAX).typed_body().untraced();
    action.errors(|_, error| error::render(error))
}

async fn serve(
    route: Route,
    state: State,
    caller: Caller,
    revocation: Revocation,
    streams: Arc<Streams>,
    request: Request,
) -> Result<Response, Failure> {
    let (owner, mut database) = (Owner::of(&caller), caller.database(&state).await?);
    let (head, body) = request.into_parts();
    let Json(body) = Json::<Box<RawValue>>::from_request(Request::from_parts(head.clone(), body), &()).await?;
    let pipeline = (route.parse)(body.get())?;
    let baton = pipeline.baton.as_deref().map(|text| Baton::decode(text, &owner)).transpose()?;
    let (body, uri) = (Bytes::from(String::from(Box::<str>::from(body))), head.uri.clone());
    if let Some(Baton { place: StreamLocation::Held(member), .. }) = &baton
        && state.name().as_ref() != Some(member)
    {
        // Forwarded, so that a load balancer needs no sticky sessions.
        let request = Request::from_parts(head.clone(), Body::from(body.clone()));
        match Box::pin(state.forward_to(member, request)).await {
            // The request has not reached the member, so the stream is lost.
            Err(error) if matches!(error.status(), StatusCode::NOT_FOUND | StatusCode::SERVICE_UNAVAILABLE) => {}
            response => return Ok(response?),
        }
    }
    let is_portable = !matches!(baton, Some(Baton { place: StreamLocation::Held(_), .. }));
    let read = if is_portable && pipeline.only_reads() {
        MovableRead::new(head, body, &mut database)
    } else {
        drop(body);
        MovableRead::default()
    };
    let may_stream = route.is_cursor && streams.settings.result_limit.is_none();

    let (call, is_new) = (Call { state, streams, owner, database, revocation }, baton.is_none());
    let mut open = call.open(baton, pipeline.closes())?;
    if !route.has_foreign_keys && (is_new || open.stream.is_lost) {
        open.stream.disable_foreign_keys().await?;
    }
    // In a transaction, these are the revocations of this request and of the one that began it.
    let output = {
        // Pinned here, because each guard would hold several copies of a future that it owns.
        let run = pin!(open.stream.run(pipeline.requests, route.has_foreign_keys, may_stream));
        let run = pin!(read.serve(run));
        match call.revocation.guard(pin!(open.revocation.guard(run))).await?? {
            Served::Here(output) => output,
            Served::ByLeader(response) => return Ok(response),
        }
    };
    if let (Some(denied), Caller::User(user)) = (output.denied, &caller) {
        // The daemon's own line has the status 200.
        call.state.write_audit_line(&json!({
            "time": Timestamp::now(),
            "member": call.state.name(),
            "caller": "user",
            "name": user.full_name(),
            "path": uri.path(),
            "denied": denied,
        }));
    }
    let baton = call.next_baton(open);
    Ok(match output.streamed {
        Some(entries) => response::streamed_cursor(baton, entries),
        None => (route.encode)(baton, output.replies),
    })
}

impl Call {
    fn open(&self, baton: Option<Baton>, closes: bool) -> Result<OpenStream, Failure> {
        let (nonce, suspended, is_lost) = match baton {
            None => (None, Suspended::default(), false),
            Some(Baton { nonce, place: StreamLocation::Portable(suspended) }) => (Some(nonce), suspended, false),
            Some(Baton { nonce, place: StreamLocation::Held(_) }) => match self.streams.take(&nonce, &self.owner)? {
                None => (Some(nonce), Suspended::default(), true),
                Some(mut open) => {
                    if open.stream.renew_permissions(&self.database) {
                        open.revocation = self.revocation.clone();
                    }
                    return Ok(open);
                }
            },
        };
        // Taken now, because a request cannot be rejected after its statements have run.
        let slot = (!closes).then(|| self.streams.slot(&self.owner)).transpose()?;
        if let Some(nonce) = nonce {
            self.streams.accept(nonce)?;
        }
        let pool = self.streams.pool(&self.owner, Instant::now());
        let result_limit = self.streams.settings.result_limit.unwrap_or(RESULT_LIMIT_DEFAULT);
        let mut stream = Stream::new(&self.database, pool, &suspended, result_limit);
        stream.is_lost = is_lost;
        Ok(OpenStream { stream, owner: self.owner.clone(), revocation: self.revocation.clone(), _slot: slot })
    }

    /// Holds the stream if it has state, and returns its baton; `None` if it is closed.
    fn next_baton(&self, open: OpenStream) -> Option<String> {
        if open.stream.is_closed() {
            return None;
        }
        // Only for 0.2.0: it would ignore the settings in a baton.
        let is_understood =
            |it: &Suspended| it.settings == 0 || self.database.internal().has_version(Level::EXACT_GUARDS);
        if let Some(suspended) = open.stream.portable().filter(is_understood) {
            return Some(Baton::new(StreamLocation::Portable(suspended)).encode(&self.owner));
        }
        // A daemon that has just left its cluster has no name. Its baton must fail rather than start a new stream.
        let Some(member) = self.state.name() else { return Some("expired".into()) };
        let baton = Baton::new(StreamLocation::Held(member));
        // A lost stream needs no memory: the next request will not find it either.
        if !open.stream.is_lost {
            self.streams.hold(baton.nonce, open, &self.state);
        }
        Some(baton.encode(&self.owner))
    }
}
