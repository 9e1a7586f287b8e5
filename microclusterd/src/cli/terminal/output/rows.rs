//! Converts serializable rows into a table with one column per field.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};

use super::{Field, Listing};

/// The columns are the fields of all rows, in their order.
pub(crate) fn listing<T: Serialize>(rows: &[T]) -> anyhow::Result<Listing> {
    let rows: Vec<Box<RawValue>> = rows.iter().map(to_raw_value).collect::<Result<_, _>>()?;
    let rows: Vec<_> = rows.iter().map(|row| fields(row)).collect();
    let mut columns: Vec<&String> = Vec::new();
    for (name, _) in rows.iter().flatten() {
        if !columns.contains(&name) {
            columns.push(name);
        }
    }
    let mut listing = Listing::new(columns.iter().map(|name| name.replace('_', " ").to_uppercase()));
    for row in &rows {
        let value = |column: &String| row.iter().find(|(name, _)| name == column).map(|(_, value)| text(value));
        listing.row(columns.iter().map(|column| Field::new(value(column).unwrap_or_default())));
    }
    Ok(listing)
}

/// The fields of an object in their order, which a `Value` would lose. Each value is a slice of `json`.
fn fields(json: &RawValue) -> Vec<(String, &RawValue)> {
    let mut fields = Vec::from_iter(serde_json::from_str::<BTreeMap<_, &RawValue>>(json.get()).unwrap_or_default());
    fields.sort_by_key(|(_, value)| value.get().as_ptr());
    fields
}

/// A value in one field: `gpu=a100 disks=2` for an object, `a b` for a list.
fn text(json: &RawValue) -> String {
    let items = || serde_json::from_str::<Vec<&RawValue>>(json.get()).unwrap_or_default();
    let parts: Vec<String> = match serde_json::from_str(json.get()).unwrap_or_default() {
        Value::Null => Vec::new(),
        Value::Bool(_) | Value::Number(_) => vec![json.to_string()],
        Value::String(value) => vec![value],
        Value::Array(_) => items().into_iter().map(text).collect(),
        Value::Object(_) => fields(json).into_iter().map(|(name, value)| format!("{name}={}", text(value))).collect(),
    };
    parts.join(" ")
}

#[cfg(test)]
mod tests {
    use super::super::Look;
    use super::*;

    #[derive(Serialize)]
    struct Host {
        name: &'static str,
        #[serde(skip_serializing_if = "Option::is_none")]
        expires_at: Option<u32>,
        labels: BTreeMap<&'static str, u32>,
        groups: [&'static str; 2],
    }

    #[test]
    fn fields_are_columns_in_their_order() {
        let labels = BTreeMap::from([("gpus", 2), ("disks", 4)]);
        let host = |name, expires_at| Host { name, expires_at, labels: labels.clone(), groups: ["a", "b"] };
        let listing = listing(&[host("h1", None), host("h2", Some(7))]).unwrap();
        assert_eq!(
            listing.compact(Look::PLAIN),
            "NAME  LABELS          GROUPS  EXPIRES AT\n\
             h1    disks=4 gpus=2  a b\n\
             h2    disks=4 gpus=2  a b     7\n"
        );
    }
}
