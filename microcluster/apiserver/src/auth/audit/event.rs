//! An audit event in the Kubernetes format.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::Serialize;
use serde_json::Value;
use time::OffsetDateTime;

use super::policy::{Level, Stage};
use crate::wire::object::precise_timestamp;
use crate::wire::request::ResourcePath;

const SOURCES_MAX: usize = 16;

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Event {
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
pub(super) struct ObjectReference {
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
pub(super) fn now() -> String {
    precise_timestamp(OffsetDateTime::now_utc())
}

/// The addresses that a request has passed: those in the `X-Forwarded-For` of a trusted proxy, then the peer.
pub(super) fn source_ips(forwarded: Option<&str>, peer: Option<IpAddr>) -> Vec<IpAddr> {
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
