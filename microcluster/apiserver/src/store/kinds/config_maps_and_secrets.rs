//! Config maps and secrets.

use base64::Engine as _;
use base64::alphabet::STANDARD as ALPHABET;
use base64::engine::general_purpose::{GeneralPurpose, GeneralPurposeConfig, STANDARD};
use serde_json::Value;

use crate::store::objects::{ACCOUNT_NAME, TOKEN_TYPE};
use crate::wire::api_error::{ApiError, Result};
use crate::wire::object::{as_map, map, text};
use crate::{Cause, FieldError};

/// The largest sum of all values, in bytes.
const BYTES_MAX: usize = 1 << 20;
const KEY_MAX: usize = 253;

/// The keys that secrets of a type need.
const NEEDED: [(&str, &[&str]); 5] = [
    ("kubernetes.io/tls", &["tls.crt", "tls.key"]),
    ("kubernetes.io/ssh-auth", &["ssh-privatekey"]),
    ("kubernetes.io/dockercfg", &[".dockercfg"]),
    ("kubernetes.io/dockerconfigjson", &[".dockerconfigjson"]),
    ("bootstrap.kubernetes.io/token", &["token-id", "token-secret"]),
];

/// Takes what other encoders write.
const LENIENT: GeneralPurpose =
    GeneralPurpose::new(&ALPHABET, GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true));

pub(super) fn complete_config_map(object: &mut Value) {
    normalize(object, "binaryData");
}

/// Writes base64 in its usual form. Clients may have broken it into lines.
fn normalize(object: &mut Value, field: &str) {
    let data = object.get_mut(field).and_then(Value::as_object_mut);
    for value in data.into_iter().flat_map(|data| data.values_mut()) {
        let Some(text) = value.as_str() else { continue };
        if let Ok(bytes) = LENIENT.decode(text.replace(['\r', '\n'], "")) {
            *value = STANDARD.encode(bytes).into();
        }
    }
}

pub(super) fn check_string_data(secret: &Value) -> Result<()> {
    match &secret["stringData"] {
        Value::Null => Ok(()),
        Value::Object(values) if values.values().all(|value| value.is_string() || value.is_null()) => Ok(()),
        _ => Err(ApiError::bad_request("stringData must be a map of keys to strings, such as {\"password\": \"…\"}")),
    }
}

/// Moves texts to the data.
pub(super) fn complete_secret(object: &mut Value) {
    // The schema rejects wrong types.
    let has_data = object["data"].is_object() || object["data"].is_null();
    if has_data && let Some(Value::Object(texts)) = as_map(object).remove("stringData") {
        let data = map(object, "data");
        for (key, value) in texts {
            let encoded = value.as_str().map(|text| STANDARD.encode(text).into());
            data.insert(key, encoded.unwrap_or(value));
        }
    }
    normalize(object, "data");
}

pub(super) fn check_secret(object: &Value, old: Option<&Value>) -> Vec<FieldError> {
    let mut errors = check(object, old, &["data"], true);
    let secret_type = text(object, "/type");
    let needed = NEEDED.iter().find(|(name, _)| *name == secret_type).map_or(&[][..], |(_, keys)| keys);
    for key in needed.iter().filter(|key| object["data"].get(**key).is_none()) {
        errors.push(FieldError::new(format!("data[{key}]"), Cause::Required, "is required for secrets of this type"));
    }
    // Earlier versions have stored such secrets, which must remain writable.
    let lacks_account =
        |secret: &Value| secret["metadata"]["annotations"][ACCOUNT_NAME].as_str().is_none_or(str::is_empty);
    if secret_type == TOKEN_TYPE && lacks_account(object) && !old.is_some_and(lacks_account) {
        let field = format!("metadata.annotations[{ACCOUNT_NAME}]");
        errors.push(FieldError::new(field, Cause::Required, "is required for secrets of this type"));
    }
    errors
}

pub(super) fn check_config_map(object: &Value, old: Option<&Value>) -> Vec<FieldError> {
    let mut errors = check(object, old, &["data", "binaryData"], false);
    let both = object["data"].as_object().into_iter().flat_map(|data| data.keys());
    for key in both.filter(|key| object["binaryData"].get(key.as_str()).is_some()) {
        errors.push(FieldError::new(format!("data[{key}]"), Cause::Invalid, "binaryData has the same key"));
    }
    errors
}

fn check(object: &Value, old: Option<&Value>, fields: &[&str], is_encoded: bool) -> Vec<FieldError> {
    let (mut errors, mut bytes) = (Vec::new(), 0);
    for field in fields {
        for (key, value) in object[field].as_object().into_iter().flatten() {
            if !is_key(key) {
                let message = "a key must be at most 253 letters, digits, -, _ and ., and must not start with two dots";
                errors.push(FieldError::new(format!("{field}[{key}]"), Cause::Invalid, message));
            }
            let text = value.as_str().unwrap_or_default();
            let length = if is_encoded || *field == "binaryData" {
                STANDARD.decode(text).map(|bytes| bytes.len())
            } else {
                Ok(text.len())
            };
            match length {
                Ok(length) => bytes += length,
                Err(_) => errors.push(FieldError::new(format!("{field}[{key}]"), Cause::Invalid, "must be base64")),
            }
        }
    }
    if bytes > BYTES_MAX {
        errors.push(FieldError::new("data", Cause::TooLong, "the total size of the values must not exceed 1 MiB"));
    }
    if let Some(old) = old.filter(|old| old["immutable"] == true) {
        let changed = fields.iter().filter(|field| object[**field] != old[**field]);
        errors.extend(changed.map(|field| {
            FieldError::new(*field, Cause::Forbidden, "Forbidden: field is immutable when `immutable` is set")
        }));
        if object["immutable"] != true {
            errors.push(FieldError::new(
                "immutable",
                Cause::Forbidden,
                "Forbidden: field is immutable when `immutable` is set",
            ));
        }
    }
    errors
}

fn is_key(key: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    (1..=KEY_MAX).contains(&key.len()) && key.bytes().all(is_allowed) && key != "." && !key.starts_with("..")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn fields(errors: &[FieldError]) -> Vec<&str> {
        errors.iter().map(|error| error.field.as_str()).collect()
    }

    #[test]
    fn texts_of_a_secret_become_data() {
        let mut secret = json!({"data": {"a": "eA==", "b": "eQ=="}, "stringData": {"b": "new"}});
        complete_secret(&mut secret);
        assert_eq!(secret, json!({"data": {"a": "eA==", "b": "bmV3"}}));
        assert_eq!(check_secret(&secret, None), []);
        let tls = json!({"type": "kubernetes.io/tls", "data": {"tls.crt": ""}});
        assert_eq!(fields(&check_secret(&tls, Some(&secret))), ["data[tls.key]"]);
    }

    #[test]
    fn base64_may_have_lines() {
        let mut map = json!({"binaryData": {"a": "AA\nE=\n", "b": "AAF=", "c": "", "d": "?"}});
        complete_config_map(&mut map);
        assert_eq!(map, json!({"binaryData": {"a": "AAE=", "b": "AAE=", "c": "", "d": "?"}}));
        assert_eq!(fields(&check_config_map(&map, None)), ["binaryData[d]"]);
    }

    #[test]
    fn immutable_data_stays() {
        let old = json!({"immutable": true, "data": {"a": "1"}});
        assert_eq!(check_config_map(&old, Some(&old)), []);
        let new = json!({"data": {"a": "2"}});
        assert_eq!(fields(&check_config_map(&new, Some(&old))), ["data", "immutable"]);
    }

    #[test]
    fn keys_and_sizes_have_limits() {
        let map = json!({"data": {"..a": "", "b": "", "c d": ""}, "binaryData": {"b": ""}});
        assert_eq!(fields(&check_config_map(&map, None)), ["data[..a]", "data[c d]", "data[b]"]);
        assert_eq!(fields(&check_config_map(&json!({"data": {"a": "x".repeat(BYTES_MAX + 1)}}), None)), ["data"]);
    }
}
