//! Canonicalizes objects of built-in types. Clients send equivalent objects in different forms: with or without empty
//! fields, or with `0.5` or `500m`. Without this step, each difference would count as a change.

use microcluster_rules::formats::canonical_quantity;
use serde_json::{Map, Value};

use super::{Field, Shape, Type, ValueType};
use crate::wire::object::{parse_time, precise_timestamp, timestamp, use_integers};

/// Drops the fields that stand for missing ones, and writes amounts and times as Kubernetes does. Values of a wrong
/// type stay, so that the schema rejects them. The metadata of the object itself has its own rules.
pub(crate) fn canonicalize(of: &Type, object: &mut Value) {
    let Value::Object(fields) = object else { return };
    fields.retain(|name, value| name == "metadata" || rewrite_field(of, name, value));
}

/// `false` if the object is the same without the field.
fn rewrite_field(of: &Type, name: &str, value: &mut Value) -> bool {
    let Some(field) = of.field(name) else { return true };
    match (field.shape, value) {
        (_, Value::Null) => false,
        (Shape::List, Value::Array(items)) => {
            items.iter_mut().for_each(|item| rewrite(field, item));
            !items.is_empty()
        }
        (Shape::Map, Value::Object(entries)) => {
            entries.values_mut().for_each(|entry| rewrite(field, entry));
            !entries.is_empty()
        }
        (Shape::List | Shape::Map, _) => true,
        (shape, value) => {
            rewrite(field, value);
            let is_empty = field.object().is_some() && value.as_object().is_some_and(|fields| fields.is_empty());
            shape == Shape::Optional || !(is_empty || field.zero().as_ref() == Some(&*value))
        }
    }
}

fn rewrite(field: &Field, value: &mut Value) {
    let rewritten: Option<Value> = match (field.value, &mut *value) {
        (ValueType::Quantity, Value::Null) => Some("0".into()),
        // Go decodes a null item of a list as an empty struct.
        (ValueType::Object(_), Value::Null) => Some(Value::Object(Map::new())),
        (_, Value::Null) => field.zero(),
        (ValueType::Object(_), Value::Object(fields)) => {
            fields.retain(|name, value| field.object().is_none_or(|inner| rewrite_field(inner, name, value)));
            None
        }
        (ValueType::Quantity, Value::String(text)) => canonical_quantity(text.trim()).map(Into::into),
        (ValueType::Quantity, Value::Number(number)) => canonical_quantity(&number.to_string()).map(Into::into),
        (ValueType::Time, Value::String(text)) => parse_time(text).map(|time| timestamp(time).into()),
        (ValueType::MicroTime, Value::String(text)) => parse_time(text).map(|time| precise_timestamp(time).into()),
        // An empty port name stands for a missing port.
        (ValueType::IntOrText, Value::String(text)) if text.is_empty() && field.shape == Shape::Plain => field.zero(),
        (ValueType::Int32 | ValueType::Int64 | ValueType::IntOrText, number) => return use_integers(number),
        _ => None,
    };
    if let Some(rewritten) = rewritten {
        *value = rewritten;
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_forms_of_one_object_become_one() {
        let container = json!({
            "name": "a", "args": [], "tty": false, "workingDir": "", "ports": [{"containerPort": 80.0}],
            "resources": {"limits": {"cpu": 0.5, "memory": "1024Mi"}, "requests": {}},
            "securityContext": {"privileged": false},
        });
        let mut pod = json!({
            "spec": {"containers": [container], "priority": 0, "nodeSelector": {"a": null}, "affinity": null},
            "status": {"startTime": "2026-01-01T02:00:00.5+02:00"},
        });
        canonicalize(Type::find("v1", "Pod").unwrap(), &mut pod);
        let container = json!({
            "name": "a", "ports": [{"containerPort": 80}], "resources": {"limits": {"cpu": "500m", "memory": "1Gi"}},
            "securityContext": {"privileged": false},
        });
        let expected = json!({
            "spec": {"containers": [container], "priority": 0, "nodeSelector": {"a": ""}},
            "status": {"startTime": "2026-01-01T00:00:00Z"},
        });
        assert_eq!(pod, expected);
    }

    #[test]
    fn values_of_a_wrong_type_stay() {
        let wrong = json!({"spec": {"containers": {}, "hostname": 0, "overhead": {"cpu": "much"}}, "status": []});
        let mut pod = wrong.clone();
        canonicalize(Type::find("v1", "Pod").unwrap(), &mut pod);
        assert_eq!(pod, wrong);
    }
}
