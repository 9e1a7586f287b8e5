//! The nesting limit for all request bodies and stored objects.

use serde_json::Value;

use crate::wire::api_error::{ApiError, Result};

/// The most lists and maps within each other, counted with the object itself. Many clients read 127 levels, and lists
/// and events put a few more around an object.
pub(crate) const DEPTH_MAX: usize = 100;
/// What stands in place of the deeper values of an object that an earlier release has stored.
const CUT: &str = r#""(left out: it was nested too deep)""#;
/// The most levels of such an object. Clients can read it within a list too.
const STORED_MAX: usize = 120;

/// What is wrong with a value that has more levels.
pub(crate) const TOO_DEEP: &str = "lists and maps are nested more than 100 levels deep";

/// Whether the value is nested at most `levels` deep.
pub(crate) fn fits(value: &Value, levels: usize) -> bool {
    let mut any_number = usize::MAX;
    is_within(value, levels, &mut any_number)
}

/// Like [`fits`], and subtracts each value from `values_left`. `false` if that runs out.
pub(crate) fn is_within(value: &Value, levels: usize, values_left: &mut usize) -> bool {
    if *values_left == 0 {
        return false;
    }
    *values_left -= 1;
    match value {
        Value::Array(items) => levels > 0 && items.iter().all(|item| is_within(item, levels - 1, values_left)),
        Value::Object(fields) => levels > 0 && fields.values().all(|field| is_within(field, levels - 1, values_left)),
        _ => true,
    }
}

/// Checks a value of a client.
pub(crate) fn check(value: &Value) -> Result<()> {
    if fits(value, DEPTH_MAX) { Ok(()) } else { Err(ApiError::bad_request(TOO_DEEP)) }
}

/// A stored object as text that this server and its clients can read, whatever an earlier release has stored.
pub(crate) fn readable(body: String) -> String {
    // Nearly all objects have fewer brackets than that, and counting them is quick.
    if body.bytes().filter(|byte| matches!(byte, b'{' | b'[')).count() <= STORED_MAX {
        return body;
    }
    let (mut text, mut kept_from, mut depth) = (String::new(), 0, 0_usize);
    let (mut is_quoted, mut is_escaped) = (false, false);
    for (index, byte) in body.bytes().enumerate() {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' if is_quoted => is_escaped = true,
            b'"' => is_quoted = !is_quoted,
            b'{' | b'[' if !is_quoted => {
                depth += 1;
                if depth == STORED_MAX + 1 {
                    text.push_str(&body[kept_from..index]);
                    text.push_str(CUT);
                }
            }
            b'}' | b']' if !is_quoted => {
                if depth == STORED_MAX + 1 {
                    kept_from = index + 1;
                }
                depth = depth.saturating_sub(1);
            }
            _ => {}
        }
    }
    if kept_from == 0 {
        return body;
    }
    text.push_str(&body[kept_from..]);
    text
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn nested(levels: usize, inner: &str) -> String {
        format!("{}{inner}{}", r#"{"a":["#.repeat(levels / 2), "]}".repeat(levels / 2))
    }

    #[test]
    fn levels_count_from_the_object_itself() {
        let value = json!({"a": [{"b": 1}], "c": {}});
        assert!(fits(&value, 3) && !fits(&value, 2) && fits(&json!(1), 0));
        assert!(TOO_DEEP.contains(&DEPTH_MAX.to_string()));
        // The object, its list, the item, its number, and the empty map.
        assert!(is_within(&value, 3, &mut 5) && !is_within(&value, 3, &mut 4));
    }

    #[test]
    fn a_stored_object_can_always_be_read() {
        for levels in [2, 100, 120] {
            let text = nested(levels, "1");
            assert_eq!(readable(text.clone()), text);
        }
        // Brackets in texts do not count.
        let text = nested(20, &format!("{:?}", "[{\\\"".repeat(200)));
        assert_eq!(readable(text.clone()), text);
        let deep = format!(r#"{{"x":{},"y":[1]}}"#, nested(20_000, "1"));
        let read: Value = serde_json::from_str(&readable(deep)).unwrap();
        assert!(fits(&read, STORED_MAX) && !fits(&read, STORED_MAX - 1));
        assert_eq!(read["y"], json!([1]));
    }
}
