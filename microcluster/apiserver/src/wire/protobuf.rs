//! Protobuf encoding of built-in kinds, which Go clients use by default.
//!
//! The server works with JSON internally. It decodes protobuf requests on arrival, and encodes responses when it sends
//! them.

mod message;
mod openapi;
mod time;
mod wire;

use serde_json::Value;

use crate::wire::nesting_limit::TOO_DEEP;
use crate::wire::object::text;
use crate::wire::types::{META, Type};
use message::{last, read, write};
use wire::{Data, WireError, write_bytes};

pub(crate) use openapi::write_openapi;

/// The media type of objects.
pub(crate) const MEDIA_TYPE: &str = "application/vnd.kubernetes.protobuf";
/// The media type of watches.
pub(crate) const WATCH_TYPE: &str = "application/vnd.kubernetes.protobuf;stream=watch";
/// Each object begins with these bytes.
const MAGIC: [u8; 4] = *b"k8s\0";

/// Why a body cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum MessageError {
    #[error("it does not start with the bytes 'k8s' and 0")]
    Magic,
    #[error("objects of the kind {kind} in {api_version:?} must be sent as JSON")]
    Kind { api_version: String, kind: String },
    #[error("it has more than {0} fields; send JSON")]
    Fields(usize),
    #[error("{1}")]
    Memory(microcluster::axum::http::StatusCode, String),
    #[error("{TOO_DEEP}")]
    Depth,
    #[error("{0} is not valid UTF-8")]
    Text(&'static str),
    #[error("{0} is not valid JSON")]
    Json(&'static str),
    #[error("{0} is not a valid time")]
    Time(&'static str),
    #[error(transparent)]
    Wire(#[from] WireError),
}

/// The type of a body or a response.
fn find(api_version: &str, kind: &str) -> Option<&'static Type> {
    match (api_version, kind) {
        // Clients send the options with the apiVersion of any group.
        (_, "DeleteOptions") | ("v1", "Status") => Type::find(META, kind),
        _ => Type::find(api_version, kind).filter(|of| of.field("metadata").is_some()),
    }
}

/// Reads an object with its type.
pub(crate) fn decode(body: &[u8]) -> Result<Value, MessageError> {
    let body = Data::Bytes(body.strip_prefix(&MAGIC).ok_or(MessageError::Magic)?);
    let part = |number, message| last(number, message).map(|part| part.unwrap_or(Data::Bytes(&[])));
    let text = |number, name| {
        let bytes = part(number, part(1, body)?)?.bytes()?;
        String::from_utf8(bytes.to_vec()).map_err(|_| MessageError::Text(name))
    };
    let (api_version, kind) = (text(1, "apiVersion")?, text(2, "kind")?);
    let Some(message) = find(&api_version, &kind) else { return Err(MessageError::Kind { api_version, kind }) };
    let mut object = read(message, part(2, body)?.bytes()?)?;
    (object["apiVersion"], object["kind"]) = (api_version.into(), kind.into());
    Ok(object)
}

/// Writes an object or a list with its type. `None` if its kind has no message.
pub(crate) fn encode(object: &Value) -> Option<Vec<u8>> {
    let (api_version, kind) = (text(object, "/apiVersion"), text(object, "/kind"));
    let raw = match (find(api_version, kind), &object["items"]) {
        (Some(message), _) => write(Some(message), object),
        (None, Value::Array(items)) => {
            let message = find(api_version, kind.strip_suffix("List")?)?;
            let mut raw = Vec::new();
            write_bytes(1, &write(Type::find(META, "ListMeta"), &object["metadata"]), &mut raw);
            items.iter().for_each(|item| write_bytes(2, &write(Some(message), item), &mut raw));
            raw
        }
        _ => return None,
    };
    Some(with_type(api_version, kind, &raw))
}

fn with_type(api_version: &str, kind: &str, raw: &[u8]) -> Vec<u8> {
    let (mut names, mut bytes) = (Vec::new(), MAGIC.to_vec());
    write_bytes(1, api_version.as_bytes(), &mut names);
    write_bytes(2, kind.as_bytes(), &mut names);
    write_bytes(1, &names, &mut bytes);
    write_bytes(2, raw, &mut bytes);
    bytes
}

// Protobuf watch streams. Each event has a four-byte length prefix.

/// The frame of an event whose object is given in JSON. `None` if the object has no protobuf form.
pub(crate) fn watch_frame(event: &str, json: &[u8]) -> Option<Vec<u8>> {
    let (mut object, mut bytes) = (Vec::new(), Vec::new());
    write_bytes(1, &encode(&serde_json::from_slice(json).ok()?)?, &mut object);
    write_bytes(1, event.as_bytes(), &mut bytes);
    write_bytes(2, &object, &mut bytes);
    let length = u32::try_from(bytes.len()).ok()?;
    Some([&length.to_be_bytes(), &bytes[..]].concat())
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;
    use crate::fuzz::{almost, cases};

    /// What client-go sends for a new lease.
    const LEASE: &str = "azhzAAofChZjb29yZGluYXRpb24uazhzLmlvL3YxEgVMZWFzZRJCChwKBWZsb3dzEgAaB2RlZmF1bHQiACoAMgA4AEIAEiIKAm1l\
                         EAQaCwjHypXZBhCYwqN3IgsIx8qV2QYQmMKjdygAGgAiAA==";

    fn lease() -> Vec<u8> {
        STANDARD.decode(LEASE).unwrap()
    }

    #[test]
    fn the_lease_of_a_client_is_read() {
        let expected = json!({
            "apiVersion": "coordination.k8s.io/v1",
            "kind": "Lease",
            "metadata": {"name": "flows", "namespace": "default"},
            "spec": {
                "holderIdentity": "me",
                "leaseDurationSeconds": 4,
                "acquireTime": "2026-12-18T16:54:31.250143Z",
                "renewTime": "2026-12-18T16:54:31.250143Z",
                "leaseTransitions": 0,
            },
        });
        assert_eq!(decode(&lease()), Ok(expected.clone()));
        assert_eq!(decode(&encode(&expected).unwrap()), Ok(expected));
    }

    #[test]
    fn objects_and_lists_are_written() {
        let map = json!({
            "apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {"name": "a", "labels": {"b": ""}, "managedFields": [{"manager": "m", "fieldsV1": {"f:data": {}}}]},
            "data": {"x": "ü", "y": ""}, "binaryData": {"z": "AAE="}, "immutable": false,
        });
        assert_eq!(decode(&encode(&map).unwrap()), Ok(map.clone()));
        let list =
            json!({"apiVersion": "v1", "kind": "ConfigMapList", "metadata": {"resourceVersion": "7"}, "items": [map]});
        // The object is in the field `items`, after the magic bytes and the type.
        let bytes = encode(&list).unwrap();
        let object = write(find("v1", "ConfigMap"), &list["items"][0]);
        assert!(bytes.windows(object.len()).any(|part| part == object));
        assert_eq!(encode(&json!({"apiVersion": "shop.example/v1", "kind": "Widget"})), None);
    }

    #[test]
    fn definitions_keep_their_schemas() {
        let schema = json!({
            "type": "object",
            "properties": {
                "list": {"type": "array", "maxItems": 0, "items": {"type": "string", "enum": ["a", null]}},
                "map": {"type": "object", "additionalProperties": {"type": "number", "minimum": 0, "maximum": 1.5}},
                "free": {"type": "object", "x-kubernetes-preserve-unknown-fields": true, "default": {"a": [1]}},
                "none": {"type": "object", "additionalProperties": false},
            },
            "x-kubernetes-validations": [{"rule": "has(self.list)", "optionalOldSelf": false}],
        });
        let definition = json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": "things.shop.example"},
            "spec": {
                "group": "shop.example", "scope": "Cluster", "names": {"plural": "things", "kind": "Thing"},
                "versions": [{
                    "name": "v1", "served": true, "storage": false, "schema": {"openAPIV3Schema": schema},
                    "subresources": {"status": {}},
                }],
            },
        });
        assert_eq!(decode(&encode(&definition).unwrap()), Ok(definition));
    }

    #[test]
    fn values_with_messages_of_their_own_come_back() {
        let probe = json!({"httpGet": {"port": "web"}, "periodSeconds": 3});
        let container = json!({
            "name": "a", "resources": {"limits": {"cpu": "500m"}}, "livenessProbe": probe,
            "readinessProbe": {"tcpSocket": {"port": 80}},
        });
        let spec = json!({"containers": [container], "priority": -1, "volumes": [{"name": "v", "emptyDir": {}}]});
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "spec": spec});
        assert_eq!(decode(&encode(&pod).unwrap()), Ok(pod));
    }

    /// The module has an object of each kind with all its fields, in both forms.
    #[test]
    #[ignore = "needs the folder of the Go module k8s.io/api in KUBERNETES_API"]
    fn the_objects_of_kubernetes_are_read_and_written() {
        let folder = std::path::Path::new(&std::env::var("KUBERNETES_API").unwrap()).join("testdata/HEAD");
        let mut count = 0;
        for path in folder.read_dir().unwrap().map(|entry| entry.unwrap().path()) {
            let Ok(mut expected) = serde_json::from_slice::<Value>(&std::fs::read(&path).unwrap()) else { continue };
            let Some(of) = find(text(&expected, "/apiVersion"), text(&expected, "/kind")) else { continue };
            let mut object = decode(&std::fs::read(path.with_extension("pb")).unwrap()).unwrap();
            assert_eq!(decode(&encode(&object).unwrap()).as_ref(), Ok(&object), "{path:?}");
            for form in [&mut object, &mut expected] {
                crate::wire::types::canonicalize(of, form);
            }
            assert_eq!(object, expected, "{path:?}");
            count += 1;
        }
        assert!(count > 60, "{count}");
    }

    /// Messages within messages, as deep as a body is long.
    #[test]
    fn messages_have_the_depth_of_other_bodies() {
        let mut schema = Vec::new();
        for _ in 0..1_000 {
            let mut outer = Vec::new();
            write_bytes(28, &schema, &mut outer);
            schema = outer;
        }
        assert_eq!(read(message::schema().unwrap(), &schema), Err(MessageError::Depth));
    }

    #[test]
    fn wrong_bodies_are_rejected_with_the_reason() {
        let of = |kind: &str, raw: &[u8]| decode(&with_type("v1", kind, raw)).unwrap_err();
        assert_eq!(decode(b"{}"), Err(MessageError::Magic));
        assert_eq!(of("Box", b""), MessageError::Kind { api_version: "v1".into(), kind: "Box".into() });
        assert_eq!(of("Secret", b"\x0a\x05a"), MessageError::Wire(WireError::End));
        assert_eq!(of("Secret", b"\x1a\x01\xff"), MessageError::Text("type"));
        assert_eq!(of("Secret", b"\x08\x01"), MessageError::Wire(WireError::OtherType));
        // Two bytes each.
        assert_matches!(of("Secret", &b"\x12\x00".repeat(400_000)), MessageError::Fields(_));
    }

    proptest! {
        #![proptest_config(cases(20_000))]

        #[test]
        fn any_bytes_are_read_or_rejected(random in any::<Vec<u8>>(), almost in almost(Just(lease()))) {
            let _ = decode(&[&MAGIC[..], &random].concat());
            // What can be read can be written, and means the same.
            if let Ok(object) = decode(&almost)
                && let Some(written) = encode(&object)
            {
                prop_assert_eq!(decode(&written), Ok(object));
            }
        }
    }
}
