//! Accessors for the fields of objects, which are plain JSON.

use serde_json::{Map, Value, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use time::macros::format_description;

/// The metadata; an empty map if the object has none.
pub(crate) fn metadata(object: &mut Value) -> &mut Map<String, Value> {
    map(object, "metadata")
}

/// The field as a map. Another value is replaced by an empty map.
pub(crate) fn map<'a>(object: &'a mut Value, field: &str) -> &'a mut Map<String, Value> {
    as_map(as_map(object).entry(field).or_insert(Value::Null))
}

/// The value as a map. Another value is replaced by an empty map.
pub(crate) fn as_map(value: &mut Value) -> &mut Map<String, Value> {
    if !value.is_object() {
        *value = json!({});
    }
    match value {
        Value::Object(map) => map,
        _ => unreachable!("the lines above have made it a map"),
    }
}

/// The value at a JSON pointer without escapes. `Value::pointer` allocates memory for each step.
fn at<'a>(object: &'a Value, pointer: &str) -> Option<&'a Value> {
    pointer.split('/').skip(1).try_fold(object, |value, step| match value {
        Value::Object(fields) => fields.get(step),
        Value::Array(items) => items.get(step.parse::<usize>().ok()?),
        _ => None,
    })
}

/// The text at a JSON pointer without escapes, or an empty one.
pub(crate) fn text<'a>(object: &'a Value, pointer: &str) -> &'a str {
    at(object, pointer).and_then(Value::as_str).unwrap_or_default()
}

/// The elements of a list. Another value has none.
pub(crate) fn items(list: &Value) -> &[Value] {
    list.as_array().map(Vec::as_slice).unwrap_or_default()
}

/// The elements of the list in a field.
pub(crate) fn items_mut<'a>(object: &'a mut Value, field: &str) -> &'a mut [Value] {
    object.get_mut(field).and_then(Value::as_array_mut).map(Vec::as_mut_slice).unwrap_or_default()
}

/// Sets the field at a path if it is missing, and the maps around it. A value of another type in their place stays.
pub(crate) fn provide(object: &mut Value, path: &[&str], value: impl Into<Value>) {
    let (value, mut place) = (value.into(), object);
    if value.is_null() {
        return;
    }
    for field in path {
        if !place.is_null() && !place.is_object() {
            return;
        }
        place = &mut place[*field];
    }
    if place.is_null() {
        *place = value;
    }
}

/// Adds to the list in a field. A value of another type stays, and validation rejects it later.
pub(crate) fn append(owner: &mut Value, list: &str, item: Value) {
    provide(owner, &[list], json!([]));
    if let Some(Value::Array(list)) = owner.get_mut(list) {
        list.push(item);
    }
}

/// Adds a condition to the status, in place of one with the same type.
pub(crate) fn set_condition(object: &mut Value, condition: Value) {
    let others = items(&object["status"]["conditions"]).iter().filter(|other| other["type"] != condition["type"]);
    let mut conditions: Vec<Value> = others.cloned().collect();
    conditions.push(condition);
    map(object, "status").insert("conditions".into(), conditions.into());
}

pub(crate) fn name(object: &Value) -> &str {
    text(object, "/metadata/name")
}

pub(crate) fn is_deleting(object: &Value) -> bool {
    at(object, "/metadata/deletionTimestamp").is_some_and(|at| !at.is_null())
}

pub(crate) fn finalizers(object: &Value) -> Vec<&str> {
    items(&object["metadata"]["finalizers"]).iter().filter_map(Value::as_str).collect()
}

/// Copies the field of one object to another, where it may be missing.
pub(crate) fn copy(field: &str, from: &Value, to: &mut Value) {
    let Value::Object(to) = to else { return };
    match from.get(field) {
        Some(value) => drop(to.insert(field.into(), value.clone())),
        None => drop(to.remove(field)),
    }
}

/// Rewrites each whole number such as `3.0` as `3`. Typed clients cannot decode the former into an integer.
pub(crate) fn use_integers(value: &mut Value) {
    match value {
        Value::Object(fields) => fields.values_mut().for_each(use_integers),
        Value::Array(items) => items.iter_mut().for_each(use_integers),
        Value::Number(number) if number.is_f64() => {
            if let Some(whole) = number.as_f64().filter(|real| real.fract() == 0.0 && real.abs() < i64::MAX as f64) {
                *number = (whole as i64).into();
            }
        }
        _ => {}
    }
}

/// Two texts of one group: `shop.example/v1`, and `v1` for the group without a name.
pub(crate) fn api_version(group: &str, version: &str) -> String {
    if group.is_empty() { version.to_owned() } else { format!("{group}/{version}") }
}

/// The present time, in whole seconds.
pub(crate) fn now() -> String {
    timestamp(OffsetDateTime::now_utc())
}

/// A time in whole seconds, as objects have it.
pub(crate) fn timestamp(time: OffsetDateTime) -> String {
    let format = format_description!("[year]-[month]-[day]T[hour]:[minute]:[second]Z");
    // The format has only parts that every date has.
    time.format(&format).unwrap_or_default()
}

/// A time in microseconds, as leases and events have it.
pub(crate) fn precise_timestamp(time: OffsetDateTime) -> String {
    let format = format_description!("[year]-[month]-[day]T[hour]:[minute]:[second].[subsecond digits:6]Z");
    // The format has only parts that every date has.
    time.format(&format).unwrap_or_default()
}

/// A time of any zone, in UTC.
pub(crate) fn parse_time(text: &str) -> Option<OffsetDateTime> {
    OffsetDateTime::parse(text, &Rfc3339).ok()?.checked_to_offset(time::UtcOffset::UTC).filter(|time| time.year() >= 0)
}

/// A random UUID of version 4.
pub(crate) fn uid() -> String {
    uid_of(rand::random())
}

/// The UUID of version 4 with the bits of a number.
pub(crate) fn uid_of(number: u128) -> String {
    let random = (number & !(0xf << 76) & !(0x3 << 62)) | (0x4 << 76) | (0x2 << 62);
    let hex = format!("{random:032x}");
    format!("{}-{}-{}-{}-{}", &hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_uid_names_its_version_and_variant() {
        let uid = uid();
        assert_eq!((uid.len(), &uid[14..15]), (36, "4"), "{uid}");
        assert!("89ab".contains(&uid[19..20]), "{uid}");
    }

    #[test]
    fn a_wrong_value_becomes_an_empty_map() {
        let mut object = json!({"metadata": 5});
        metadata(&mut object).insert("name".into(), json!("a"));
        assert_eq!((name(&object), text(&object, "/metadata/uid")), ("a", ""));
        assert_eq!(text(&json!({"a": [{"b": "c"}]}), "/a/0/b"), "c");
    }
}
