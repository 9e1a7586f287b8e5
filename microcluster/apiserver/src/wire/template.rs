//! String templates with object fields, such as `{.status.readyReplicas|0}/{.spec.replicas}`.

use serde_json::Value;

use crate::wire::json_path::JsonPath;

/// Stands for a missing value, unless the template names another text after `|`.
pub(crate) const NONE: &str = "<none>";

#[derive(Clone, Debug)]
pub(crate) struct Template(Vec<Segment>);

#[derive(Clone, Debug)]
struct Segment {
    before: String,
    path: JsonPath,
    missing: String,
}

impl Template {
    /// `None` for a text that does not end with a path in braces.
    pub fn parse(text: &str) -> Option<Template> {
        let chunk = |text: &str| {
            let (before, inside) = text.split_once('{')?;
            let (path, missing) = inside.split_once('|').unwrap_or((inside, NONE));
            Some(Segment { before: before.into(), path: JsonPath::parse(path)?, missing: missing.into() })
        };
        text.strip_suffix('}')?.split('}').map(chunk).collect::<Option<_>>().map(Template)
    }

    /// Several values at one path have commas between them.
    pub fn fill(&self, object: &Value) -> String {
        let fill = |Segment { before, path, missing }: &Segment| {
            let values: Vec<String> = path.find(object).into_iter().map(show).collect();
            if values.is_empty() { format!("{before}{missing}") } else { format!("{before}{}", values.join(",")) }
        };
        self.0.iter().map(fill).collect()
    }
}

fn show(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Object(map) => {
            map.iter().map(|(key, value)| format!("{key}={}", show(value))).collect::<Vec<_>>().join(",")
        }
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn values_take_the_places_of_their_paths() {
        let object = json!({"a": 2, "list": [{"b": "x"}, {"b": "y"}], "labels": {"k": "v", "l": "w"}});
        let fill = |text: &str| Template::parse(text).map(|template| template.fill(&object));
        assert_eq!(fill("{.none|0}/{.a}").as_deref(), Some("0/2"));
        assert_eq!(fill("{.list[*].b} {.labels} {.none}").as_deref(), Some("x,y k=v,l=w <none>"));
        assert_eq!((fill("age"), fill("{.a} more")), (None, None));
    }
}
