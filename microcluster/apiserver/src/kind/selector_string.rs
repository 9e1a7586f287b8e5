//! Converts a structured label selector to the string form used in requests.

use serde_json::Value;

use crate::wire::object::{items, text};

/// `a=b,c in (d,e)` for a selector with `matchLabels` and `matchExpressions`, or for a plain map of labels.
pub(crate) fn label_text(selector: &Value) -> String {
    let labels = selector["matchLabels"].as_object().or(selector.as_object()).into_iter().flatten();
    let labels = labels.filter_map(|(key, value)| Some(format!("{key}={}", value.as_str()?)));
    let expressions = items(&selector["matchExpressions"]).iter().map(|expression| {
        let values: Vec<&str> = items(&expression["values"]).iter().filter_map(Value::as_str).collect();
        let (key, values) = (text(expression, "/key"), values.join(","));
        match text(expression, "/operator") {
            "Exists" => key.to_owned(),
            "DoesNotExist" => format!("!{key}"),
            operator => format!("{key} {} ({values})", operator.to_lowercase()),
        }
    });
    labels.chain(expressions).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn both_forms_of_a_selector_become_text() {
        let expressions = json!([
            {"key": "c", "operator": "NotIn", "values": ["d", "e"]}, {"key": "f", "operator": "DoesNotExist"},
        ]);
        let selector = json!({"matchLabels": {"a": "b"}, "matchExpressions": expressions});
        assert_eq!(label_text(&selector), "a=b,c notin (d,e),!f");
        assert_eq!(label_text(&json!({"a": "b"})), "a=b");
    }
}
