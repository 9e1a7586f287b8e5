//! Converts serializable rows into a table with one column per field.

use serde::Serialize;
use serde_norway::Value;

use super::{Field, Listing};

/// The columns are the fields of all rows, in their order.
pub(in crate::cli) fn listing<T: Serialize>(rows: &[T]) -> anyhow::Result<Listing> {
    // Unlike JSON in this program, YAML keeps the order of the fields.
    let rows: Vec<Value> = rows.iter().map(serde_norway::to_value).collect::<Result<_, _>>()?;
    let mut columns: Vec<&str> = Vec::new();
    for name in rows.iter().filter_map(Value::as_mapping).flat_map(|row| row.keys()).filter_map(Value::as_str) {
        if !columns.contains(&name) {
            columns.push(name);
        }
    }
    let mut listing = Listing::new(columns.iter().map(|name| name.replace('_', " ").to_uppercase()));
    for row in &rows {
        listing.row(columns.iter().map(|name| Field::new(row.get(name).map(text).unwrap_or_default())));
    }
    Ok(listing)
}

/// A value in one field: `gpu=a100 disks=2` for an object, `a b` for a list.
fn text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::Bool(value) => value.to_string(),
        Value::Number(value) => value.to_string(),
        Value::String(value) => value.clone(),
        Value::Sequence(values) => values.iter().map(text).collect::<Vec<_>>().join(" "),
        Value::Mapping(fields) => {
            let fields = fields.iter().map(|(name, value)| format!("{}={}", text(name), text(value)));
            fields.collect::<Vec<_>>().join(" ")
        }
        Value::Tagged(tagged) => text(&tagged.value),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::collections::BTreeMap;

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
