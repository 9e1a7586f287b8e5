//! The API server's audit log, in the Kubernetes format and filtered by the audit policy.

mod policy;

use std::collections::BTreeMap;
use std::net::IpAddr;

use futures_util::StreamExt as _;
use microcluster::axum::body::{Body, Bytes, HttpBody as _, to_bytes};
use microcluster::axum::http::header::{CONTENT_ENCODING, CONTENT_TYPE, USER_AGENT};
use microcluster::axum::http::request::Parts;
use microcluster::axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Uri};
use microcluster::axum::response::Response;
use microcluster::{ClientAddress, OwnAuditLine, State};
use serde::Serialize;
use serde_json::{Value, json};
use time::OffsetDateTime;

use crate::auth::admission_rules::Remarks;
use crate::auth::rbac::{Action, user_info};
use crate::auth::requester::Requester;
use crate::wire::object::{metadata, precise_timestamp, text, uid};
use crate::wire::request::{Path, ResourcePath, media_type, parse_object};
use policy::{Decision, Level, Stage};

pub use policy::{AuditPolicy, AuditPolicyError};

/// Clients find the line of a request by it.
const AUDIT_ID: HeaderName = HeaderName::from_static("audit-id");
const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
/// The longest id that a client can give, in bytes.
const ID_MAX: usize = 64;
/// Longer responses are left out of the log.
const RESPONSE_MAX: usize = 3 << 20;
/// The query parameters of the Kubernetes API. Others are not logged, because a client may have put a token there.
const PARAMETERS: &str = "allowWatchBookmarks command container continue dryRun fieldManager fieldSelector \
    fieldValidation follow force gracePeriodSeconds includeObject labelSelector limit orphanDependents ports pretty \
    previous propagationPolicy resourceVersion resourceVersionMatch sendInitialEvents timeout timeoutSeconds watch";

/// In the extensions of a response: the roles do not allow the request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NotAllowed;

/// The lines of one request. A request without its end, because the client has hung up, has a line of the daemon.
pub(crate) struct Audited {
    state: State,
    decision: Decision,
    event: Event,
}

impl AuditPolicy {
    /// Begins the lines of a request; `None` if the daemon has no audit log.
    pub(crate) fn begin(
        &self,
        state: &State,
        user: &Requester,
        action: &Action,
        path: &Path,
        parts: &Parts,
        is_proxied: bool,
    ) -> Option<Audited> {
        if !state.has_audit_log() {
            return None;
        }
        let header = |name: &HeaderName| parts.headers.get(name).and_then(|value| value.to_str().ok());
        let given = header(&AUDIT_ID).filter(|id| !id.is_empty() && id.len() <= ID_MAX);
        let address = parts.extensions.get::<ClientAddress>().and_then(|address| address.0);
        let decision = self.decide(user, action);
        let received = now();
        let event = Event {
            kind: "Event",
            api_version: "audit.k8s.io/v1",
            level: decision.level,
            audit_id: given.map_or_else(uid, Into::into),
            stage: Stage::RequestReceived,
            request_uri: without_unknown_parameters(&parts.uri),
            verb: action.verb.clone(),
            user: user_info(user),
            impersonated_user: Requester::acted_for(&parts.headers).ok().flatten().map(|other| user_info(&other)),
            source_ips: source_ips(header(&FORWARDED_FOR).filter(|_| is_proxied), address.map(|peer| peer.ip())),
            user_agent: header(&USER_AGENT).unwrap_or_default().into(),
            object_ref: if let Path::Resource(path) = path { Some(ObjectReference::from(path)) } else { None },
            response_status: None,
            request_object: None,
            response_object: None,
            stage_timestamp: received.clone(),
            request_received_timestamp: received,
            annotations: BTreeMap::new(),
        };
        let audited = Audited { state: state.clone(), decision, event };
        audited.write();
        Some(audited)
    }
}

fn without_unknown_parameters(uri: &Uri) -> String {
    let is_known = |pair: &&str| PARAMETERS.split(' ').any(|name| pair.split('=').next() == Some(name));
    let known = uri.query().unwrap_or_default().split('&').filter(is_known).collect::<Vec<_>>().join("&");
    if known.is_empty() { uri.path().to_owned() } else { format!("{}?{known}", uri.path()) }
}

impl Audited {
    /// Whether the log has the body of the request.
    pub fn wants_body(&self) -> bool {
        self.event.level >= Level::Request
    }

    /// Adds the body of the request.
    pub fn add_body(&mut self, headers: &HeaderMap, body: &Bytes) {
        // A patch can have another type.
        let parsed = parse_object(media_type(headers), body).map(|document| document.value);
        let parsed = parsed.ok().or_else(|| serde_json::from_slice(body).ok());
        self.event.request_object = parsed.map(|object| self.cut(object));
    }

    /// Writes the line of the response. That of a watch comes when the watch ends, and another one now.
    pub async fn end(mut self, response: Response) -> Response {
        let (mut parts, mut body) = response.into_parts();
        parts.extensions.insert(OwnAuditLine);
        if let Ok(id) = HeaderValue::from_str(&self.event.audit_id) {
            parts.headers.insert(AUDIT_ID, id);
        }
        let is_rejected = [StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN].contains(&parts.status);
        if is_rejected {
            self.event.level = self.decision.rejected;
        }
        if self.event.level == Level::None {
            return Response::from_parts(parts, body);
        }
        let decision = if parts.extensions.get::<NotAllowed>().is_some() { "forbid" } else { "allow" };
        self.event.annotations.insert("authorization.k8s.io/decision".into(), decision.into());
        self.event.annotations.extend(parts.extensions.remove::<Remarks>().unwrap_or_default().annotations);
        self.event.response_status = Some(json!({"metadata": {}, "code": parts.status.as_u16()}));
        let is_small = body.size_hint().exact().is_some_and(|bytes| bytes <= RESPONSE_MAX as u64);
        if is_small && self.needs_response(parts.status) {
            // The whole response is in memory already.
            let bytes = to_bytes(body, RESPONSE_MAX).await.unwrap_or_default();
            self.add_response(&parts.headers, parts.status, &bytes);
            body = bytes.into();
        }
        if self.event.verb == "watch" && parts.status == StatusCode::OK {
            self.enter(Stage::ResponseStarted);
            let mut ending = Ending(self);
            let chunks = body.into_data_stream().map(move |chunk| {
                // The line is written when the stream is dropped, however it ends.
                let _ = &mut ending;
                chunk
            });
            return Response::from_parts(parts, Body::from_stream(chunks));
        }
        self.enter(Stage::ResponseComplete);
        Response::from_parts(parts, body)
    }

    /// Only the response names a new object, and says why a request has failed.
    fn needs_response(&self, status: StatusCode) -> bool {
        self.event.level == Level::RequestResponse || self.event.verb == "create" || !status.is_success()
    }

    fn add_response(&mut self, headers: &HeaderMap, status: StatusCode, bytes: &Bytes) {
        let is_plain = !headers.contains_key(CONTENT_ENCODING);
        let content_type = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let Some(Ok(response)) = is_plain.then(|| parse_object(content_type, bytes)) else { return };
        let response = response.value;
        if status.is_success() {
            if let Some(object) = self.event.object_ref.as_mut().filter(|object| object.name.is_empty()) {
                object.name = text(&response, "/metadata/name").into();
                object.uid = text(&response, "/metadata/uid").into();
            }
        } else if response["kind"] == "Status" {
            let fields = ["metadata", "status", "message", "reason", "code"];
            let short = fields.into_iter().map(|field| (field.to_owned(), response[field].clone()));
            self.event.response_status = Some(Value::Object(short.collect()));
        }
        if self.event.level == Level::RequestResponse {
            self.event.response_object = Some(self.cut(response));
        }
    }

    /// Leaves out what the policy does not want of an object.
    fn cut(&self, mut object: Value) -> Value {
        if self.decision.omits_managed_fields && object["metadata"].is_object() {
            metadata(&mut object).remove("managedFields");
        }
        object
    }

    fn enter(&mut self, stage: Stage) {
        (self.event.stage, self.event.stage_timestamp) = (stage, now());
        self.write();
    }

    fn write(&self) {
        if self.event.level != Level::None && !self.decision.omitted.contains(&self.event.stage) {
            self.state.write_audit_line(&self.event);
        }
    }
}

/// Writes the last line of a watch.
struct Ending(Audited);

impl Drop for Ending {
    fn drop(&mut self) {
        self.0.enter(Stage::ResponseComplete);
    }
}

const SOURCES_MAX: usize = 16;

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Event {
    pub kind: &'static str,
    pub api_version: &'static str,
    pub level: Level,
    #[serde(rename = "auditID")]
    pub audit_id: String,
    pub stage: Stage,
    #[serde(rename = "requestURI")]
    pub request_uri: String,
    pub verb: String,
    pub user: Value,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub impersonated_user: Option<Value>,
    #[serde(rename = "sourceIPs", skip_serializing_if = "Vec::is_empty")]
    pub source_ips: Vec<IpAddr>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub user_agent: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub object_ref: Option<ObjectReference>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub response_status: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request_object: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub response_object: Option<Value>,
    pub request_received_timestamp: String,
    pub stage_timestamp: String,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}

/// The object that a request is about.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct ObjectReference {
    pub resource: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub uid: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub api_group: String,
    pub api_version: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub subresource: String,
}

impl From<&ResourcePath> for ObjectReference {
    fn from(path: &ResourcePath) -> ObjectReference {
        let text = |part: &Option<String>| part.clone().unwrap_or_default();
        ObjectReference {
            resource: path.plural.clone(),
            namespace: text(&path.namespace),
            name: text(&path.name),
            uid: String::new(),
            api_group: path.group.clone(),
            api_version: path.version.clone(),
            subresource: text(&path.subresource),
        }
    }
}

/// The present time, in microseconds.
fn now() -> String {
    precise_timestamp(OffsetDateTime::now_utc())
}

/// The addresses that a request has passed: those in the `X-Forwarded-For` of a trusted proxy, then the peer.
fn source_ips(forwarded: Option<&str>, peer: Option<IpAddr>) -> Vec<IpAddr> {
    // The proxy appends its peer to what the client has sent, so the end of the list counts most.
    let listed = forwarded.unwrap_or_default().rsplit(',').filter_map(|address| address.trim().parse().ok());
    let mut addresses: Vec<IpAddr> = peer.into_iter().chain(listed).take(SOURCES_MAX).collect();
    addresses.reverse();
    addresses.dedup();
    addresses
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forwarded_addresses_precede_the_peer() {
        let [client, proxy] = [1, 2].map(|host| IpAddr::from([10, 0, 0, host]));
        assert_eq!(source_ips(None, Some(proxy)), [proxy]);
        assert_eq!(source_ips(Some("unknown, 10.0.0.1, 10.0.0.2"), Some(proxy)), [client, proxy]);
        let long = format!("{}10.0.0.1", "::1, ::2, ".repeat(100));
        let addresses = source_ips(Some(&long), Some(proxy));
        assert!(addresses.len() == SOURCES_MAX && addresses.ends_with(&[client, proxy]), "{addresses:?}");
    }
}
