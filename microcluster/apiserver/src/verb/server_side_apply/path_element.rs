//! Path elements in `FieldsV1` notation: `f:size` is a field, `v:"a"` a set element, and `k:{"name":"a"}` an element of
//! a map list.

use serde_json::{Map, Value};

use crate::kind::schema::{Parts, Shape};

pub(super) fn field_name(field: &str) -> String {
    ["f:", field].concat()
}

/// The name of an element. `None` if it cannot be distinguished from others: then the schema rejects it later.
pub(super) fn element_name(parts: Parts<'_>, shape: Shape<'_>, element: &Value) -> Option<String> {
    match parts {
        Parts::Elements => Some(format!("v:{}", text(element))),
        Parts::Keyed(keys) => {
            let fields = element.as_object()?;
            let value_of = |key: &str| fields.get(key).or_else(|| shape.default_of(key));
            let mut values: Vec<_> = keys.iter().filter_map(|key| Some((key, value_of(key)?))).collect();
            values.sort_unstable_by_key(|(key, _)| *key);
            (!values.is_empty()).then(|| key_name(values))
        }
        Parts::Single | Parts::Fields => None,
    }
}

/// The name in the form in which this server writes it. `None` for a name that parts cannot have.
pub(super) fn canonical(name: &str) -> Option<String> {
    let (kind, rest) = name.split_once(':')?;
    match kind {
        "f" | "i" => Some(name.to_owned()),
        "v" => Some(format!("v:{}", text(&serde_json::from_str(rest).ok()?))),
        "k" => {
            let mut values: Vec<(String, Value)> = serde_json::from_str::<Map<_, _>>(rest).ok()?.into_iter().collect();
            values.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
            Some(key_name(values.iter().map(|(key, value)| (key, value))))
        }
        _ => None,
    }
}

/// The name as a part of a path for people: `.size`, `[="a"]`, `[name="a"]`.
pub(super) fn readable(name: &str) -> String {
    match name.split_once(':') {
        Some(("f", field)) => format!(".{field}"),
        Some(("v", value)) => format!("[={value}]"),
        Some(("k", keys)) => {
            let keys: Map<String, Value> = serde_json::from_str(keys).unwrap_or_default();
            let keys: Vec<String> = keys.iter().map(|(key, value)| format!("{key}={value}")).collect();
            format!("[{}]", keys.join(","))
        }
        Some((_, index)) => format!("[{index}]"),
        None => name.to_owned(),
    }
}

fn key_name<'a>(values: impl IntoIterator<Item = (&'a String, &'a Value)>) -> String {
    let values = values.into_iter().map(|(key, value)| format!("{}:{}", Value::from(key.as_str()), text(value)));
    format!("k:{{{}}}", values.collect::<Vec<_>>().join(","))
}

/// The value in JSON. Equal numbers have equal texts: `2.0` is `2`.
fn text(value: &Value) -> String {
    match value.as_f64() {
        Some(number) if value.is_f64() && number.fract() == 0.0 && number.abs() < 1e15 => format!("{number:.0}"),
        _ => value.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_parts_have_equal_names() {
        assert_eq!(canonical(r#"k:{"port": 80.0, "name": "a"}"#).unwrap(), r#"k:{"name":"a","port":80}"#);
        assert_eq!(canonical(r#"v: "a""#).unwrap(), r#"v:"a""#);
        for wrong in ["spec", "x:spec", "k:[1]", "v:"] {
            assert_eq!(canonical(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn people_read_paths() {
        let names = ["f:a.b", r#"v:"x""#, r#"k:{"name":"a","port":80}"#, "i:3"];
        assert_eq!(names.map(readable), [".a.b", r#"[="x"]"#, r#"[name="a",port=80]"#, "[3]"]);
    }
}
