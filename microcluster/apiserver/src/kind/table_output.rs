//! Renders objects as a `Table` for `kubectl get`.

use serde_json::{Value, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::kind::crd::{Column, ColumnValue};
use crate::wire::object::name;
use crate::wire::request::IncludeObject;

/// The column for kinds that declare none.
pub(crate) fn age() -> Column {
    let created = ColumnValue::Age(|object| object["metadata"]["creationTimestamp"].clone());
    Column { description: "The time since the object was created".into(), ..Column::new("Age", "date", created) }
}

/// Whether one of the columns is for the name. Else the name comes first.
fn has_name(columns: &[Column]) -> bool {
    columns.iter().any(|column| column.format == "name")
}

/// The descriptions of the columns.
pub(crate) fn header(columns: &[Column]) -> Value {
    let name = json!({
        "name": "Name", "type": "string", "format": "name", "priority": 0, "description": "The name of the object",
    });
    let declared = columns.iter().map(|column| {
        let Column { name, type_name, format, description, priority, .. } = column;
        json!({
            "name": name, "type": type_name, "format": format, "description": description, "priority": priority,
        })
    });
    (!has_name(columns)).then_some(name).into_iter().chain(declared).collect()
}

/// The row of an object.
pub(crate) fn row(object: Value, columns: &[Column], include: IncludeObject, meta: &str) -> Value {
    let name = (!has_name(columns)).then(|| name(&object).into());
    let cells: Vec<Value> = name.into_iter().chain(columns.iter().map(|column| cell(&object, column))).collect();
    let object = match include {
        IncludeObject::None => Value::Null,
        IncludeObject::Metadata => metadata_only(&object, meta),
        IncludeObject::Object => object,
    };
    json!({"cells": cells, "object": object})
}

/// The table of a single object. A watch sends the header only with its first event.
pub(crate) fn single(object: Value, columns: &[Column], include: IncludeObject, meta: &str, has_header: bool) -> Value {
    let metadata = json!({"resourceVersion": object["metadata"]["resourceVersion"]});
    json!({
        "kind": "Table",
        "apiVersion": format!("meta.k8s.io/{meta}"),
        "metadata": metadata,
        "columnDefinitions": has_header.then(|| header(columns)),
        "rows": [row(object, columns, include, meta)],
    })
}

/// The object without everything but its metadata.
pub(crate) fn metadata_only(object: &Value, meta: &str) -> Value {
    let api_version = format!("meta.k8s.io/{meta}");
    json!({"kind": "PartialObjectMetadata", "apiVersion": api_version, "metadata": object["metadata"]})
}

fn cell(object: &Value, column: &Column) -> Value {
    let path = match &column.value {
        ColumnValue::Path(path) => path,
        ColumnValue::Template(template) => return template.fill(object).into(),
        ColumnValue::Cell(cell) => return cell(object),
        ColumnValue::Age(time) => return time(object).as_str().map_or("<unknown>".into(), since).into(),
    };
    let Some(value) = path.first(object) else { return Value::Null };
    match (column.type_name.as_str(), value) {
        (_, Value::Null) => Value::Null,
        ("integer", Value::Number(number)) => {
            number.as_i64().or_else(|| number.as_f64().map(|real| real as i64)).map_or(Value::Null, Value::from)
        }
        ("number", Value::Number(_)) | ("boolean", Value::Bool(_)) => value.clone(),
        ("date", Value::String(text)) => since(text).into(),
        ("string", Value::String(text)) => text.as_str().into(),
        // A list or a map is shown as JSON.
        ("string", other) => other.to_string().into(),
        _ => Value::Null,
    }
}

fn since(time: &str) -> String {
    match OffsetDateTime::parse(time, &Rfc3339) {
        Ok(time) => duration((OffsetDateTime::now_utc() - time).whole_seconds()),
        Err(_) => "<invalid>".into(),
    }
}

/// A duration in its one or two largest units, less exact the longer it is.
fn duration(seconds: i64) -> String {
    const MINUTE: i64 = 60;
    const HOUR: i64 = 60 * MINUTE;
    const DAY: i64 = 24 * HOUR;
    const YEAR: i64 = 365 * DAY;
    let two = |large: i64, large_name: &str, small: i64, small_name: &str| match seconds % large / small {
        0 => format!("{}{large_name}", seconds / large),
        rest => format!("{}{large_name}{rest}{small_name}", seconds / large),
    };
    match seconds {
        // Clocks of two machines can differ by a second.
        ..-1 => "<invalid>".into(),
        -1..=0 => "0s".into(),
        _ if seconds < 2 * MINUTE => format!("{seconds}s"),
        _ if seconds < 10 * MINUTE => two(MINUTE, "m", 1, "s"),
        _ if seconds < 3 * HOUR => format!("{}m", seconds / MINUTE),
        _ if seconds < 8 * HOUR => two(HOUR, "h", MINUTE, "m"),
        _ if seconds < 2 * DAY => format!("{}h", seconds / HOUR),
        _ if seconds < 8 * DAY => two(DAY, "d", HOUR, "h"),
        _ if seconds < 2 * YEAR => format!("{}d", seconds / DAY),
        _ if seconds < 8 * YEAR => two(YEAR, "y", DAY, "d"),
        _ => format!("{}y", seconds / YEAR),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_durations_are_less_exact() {
        let shown = [-5, 0, 119, 120, 150, 3600, 11_000, 90_000, 200_000, 900_000, 70_000_000].map(duration);
        let expected = ["<invalid>", "0s", "119s", "2m", "2m30s", "60m", "3h3m", "25h", "2d7h", "10d", "2y80d"];
        assert_eq!(shown, expected);
    }
}
