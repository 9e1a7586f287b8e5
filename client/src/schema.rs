//! JSON schemas of the types that implement serde by hand. The other types derive their schemas.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};

use crate::{
    Address, CertificateName, ClusterName, Fingerprint, HostAddress, LabelText, Name, Secret, TablePattern, Timestamp,
};

/// Implements the schema of a type that is a JSON string.
macro_rules! text_schema {
    ($type:ident, $($json:tt)+) => {
        impl JsonSchema for $type {
            fn schema_name() -> Cow<'static, str> {
                stringify!($type).into()
            }

            fn schema_id() -> Cow<'static, str> {
                concat!(module_path!(), "::", stringify!($type)).into()
            }

            fn json_schema(_: &mut SchemaGenerator) -> Schema {
                json_schema!($($json)+)
            }
        }
    };
}

text_schema!(Name, {
    "type": "string",
    "minLength": 1,
    "maxLength": 255,
    "pattern": r"^[A-Za-z0-9]([A-Za-z0-9-]{0,61}[A-Za-z0-9])?(\.[A-Za-z0-9]([A-Za-z0-9-]{0,61}[A-Za-z0-9])?)*$",
    "description": "The name of a member, a token or a server: dot-separated labels of 1 to 63 letters, digits and inner hyphens.",
});
text_schema!(ClusterName, {
    "type": "string",
    "minLength": 1,
    "maxLength": 63,
    "description": "The display name of a cluster: letters, digits, inner hyphens and dots.",
});
text_schema!(Address, {
    "type": "string",
    "description": "An IP address with a port, IPv6 in brackets.",
    "examples": ["10.0.0.1:9000", "[fd00::1]:9000"],
});
text_schema!(CertificateName, {
    "type": "string",
    "description": "A subject alternative name: a DNS name, a `*.` wildcard for one level, or an IP address.",
    "examples": ["db.example", "*.db.example", "10.0.0.1"],
});
text_schema!(Fingerprint, {
    "type": "string",
    "pattern": "^[0-9a-fA-F]{64}$",
    "description": "The SHA-256 of a certificate in DER form, as hexadecimal digits.",
});
text_schema!(HostAddress, {
    "type": "string",
    "description": "A host name or an IP address, with a port.",
    "examples": ["cluster.example.org:9443", "10.0.0.1:9443"],
});
text_schema!(LabelText, {
    "type": "string",
    "pattern": "^[A-Za-z0-9]([A-Za-z0-9_./-]{0,61}[A-Za-z0-9])?$",
    "description": "The key or the value of a label: 1 to 63 letters, digits, `-`, `_`, `.` and `/`.",
});
text_schema!(TablePattern, {
    "type": "string",
    "description": "The name of a table or view, or a prefix followed by `*`.",
    "examples": ["orders", "shop_*", "*"],
});
text_schema!(Timestamp, {
    "type": "string",
    "format": "date-time",
    "description": "An RFC 3339 timestamp in UTC. `0001-01-01T00:00:00Z` means \"never\".",
});
text_schema!(Secret, {
    "type": "string",
    "format": "password",
    "description": "A private key, a join token or its secret.",
});

/// A `T`, or the empty text for `None`.
pub(crate) fn empty_or<T: JsonSchema>(generator: &mut SchemaGenerator) -> Schema {
    json_schema!({ "anyOf": [generator.subschema_for::<T>(), { "const": "" }] })
}

/// A duration as a whole number of nanoseconds.
pub(crate) fn nanoseconds(_: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": "integer", "format": "int64", "minimum": 0 })
}
