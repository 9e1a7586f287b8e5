//! Compares responses, ignoring what may differ between correct servers: timestamps, wording, and the values of UIDs
//! and resource versions, for which only equality matters.

use std::collections::{BTreeSet, HashMap};

use serde_json::{Map, Value, json};

const DROPPED: [&str; 10] = [
    "creationTimestamp",
    "deletionTimestamp",
    "selfLink",
    "lastTransitionTime",
    "serverAddressByClientCIDRs",
    "description",
    "storageVersionHash",
    "responseKind",
    "time",
    "managedFields",
];

/// The uids and versions of this server, paired with the recorded ones.
#[derive(Default)]
pub struct Values {
    ours: HashMap<String, String>,
    recorded: HashMap<String, String>,
}

impl Values {
    fn is_same(&mut self, wanted: &str, found: &str) -> bool {
        let ours = self.ours.entry(wanted.into()).or_insert_with(|| found.into());
        let recorded = self.recorded.entry(found.into()).or_insert_with(|| wanted.into());
        ours == found && recorded == wanted
    }
}

/// The part of a response that has to be the same.
pub fn plain(value: &Value, has_fields: bool, inside: &str) -> Value {
    let map = match value {
        Value::Array(list) => return list.iter().map(|item| plain(item, has_fields, inside)).collect(),
        Value::Object(map) => map,
        other => return other.clone(),
    };
    if value["kind"] == "Status" && value["status"] == "Failure" {
        return failure(value);
    }
    let mut shown = Map::new();
    for (field, value) in map {
        let is_dropped = DROPPED.contains(&field.as_str()) && inside != "properties";
        let is_wording = field == "message" && (map.contains_key("reason") || map.contains_key("status"));
        if field == "deletionTimestamp" && inside != "properties" {
            shown.insert(field.clone(), json!("set"));
        } else if is_wording || (is_dropped && !(field == "managedFields" && has_fields)) {
            continue;
        } else if let ("managedFields", Value::Array(managers)) = (field.as_str(), value) {
            // Servers order them by their times, and the recorded requests came within one second.
            let mut managers = managers.clone();
            managers.sort_by_key(|entry| ["operation", "manager"].map(|key| entry[key].to_string()));
            shown.insert(field.clone(), plain(&managers.into(), has_fields, field));
        } else if field == "uid" && value.is_string() {
            shown.insert(field.clone(), json!(format!("uid {}", value.as_str().unwrap_or_default())));
        } else if field == "resourceVersion" {
            let is_list = map.contains_key("items") || (inside == "metadata" && map.contains_key("continue"));
            if !is_list && map.contains_key("uid") {
                shown.insert(field.clone(), json!(format!("version {}", value.as_str().unwrap_or_default())));
            }
        } else if field == "continue" {
            shown.insert(field.clone(), json!(if value == "" { "" } else { "set" }));
        } else if field == "name" && map.get("generateName").is_some_and(|prefix| prefix != "") {
            let name = value.as_str().unwrap_or_default();
            shown.insert(field.clone(), json!(format!("{}*****", &name[..name.len().saturating_sub(5)])));
        } else {
            shown.insert(field.clone(), plain(value, has_fields, field));
        }
    }
    if value["kind"] == "Table" {
        hide_ages(&mut shown);
    }
    Value::Object(shown)
}

/// Of a failure the code, the reason, the subject and the causes.
fn failure(status: &Value) -> Value {
    let details = &status["details"];
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let causes: BTreeSet<[String; 2]> = details["causes"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|cause| [text(&cause["reason"]), text(&cause["field"]).trim_start_matches('.').to_owned()])
        .filter(|[_, field]| field != "<nil>")
        .collect();
    let subject = ["group", "kind", "name"].map(|field| text(&details[field]));
    let mut shown = json!({"kind": "Status", "code": status["code"], "reason": status["reason"], "of": subject});
    if !causes.is_empty() {
        shown["causes"] = json!(causes);
    }
    shown
}

/// Cells of dates are ages.
fn hide_ages(table: &mut Map<String, Value>) {
    let columns = table["columnDefinitions"].as_array().cloned().unwrap_or_default();
    let dates: Vec<usize> = (0..columns.len()).filter(|index| columns[*index]["type"] == "date").collect();
    for row in table["rows"].as_array_mut().into_iter().flatten() {
        for index in &dates {
            let cell = &mut row["cells"][*index];
            if !cell.is_null() && cell != "<unknown>" {
                *cell = json!("age");
            }
        }
    }
}

/// The values at some paths, whose parts are separated by `|`.
pub fn pick(response: &Value, paths: &[Value]) -> Value {
    let picked = paths.iter().filter_map(Value::as_str).map(|path| {
        let found = path.split('|').try_fold(response, |value, key| match value {
            Value::Array(list) => list.get(key.parse::<usize>().ok()?),
            value => value.get(key),
        });
        (path.to_owned(), found.cloned().unwrap_or_default())
    });
    Value::Object(picked.collect())
}

/// What differs, with its place.
pub fn differences(wanted: &Value, found: &Value, values: &mut Values, at: &str) -> Vec<String> {
    match (wanted, found) {
        (Value::Object(wanted_map), Value::Object(found_map)) => {
            if wanted_map.get("status").is_some_and(|status| status == "4xx") {
                let is_rejected = found["status"].as_u64().is_some_and(|status| (400..500).contains(&status));
                return if is_rejected { vec![] } else { vec![format!("wanted a refusal, got {}", found["status"])] };
            }
            let fields: BTreeSet<&String> = wanted_map.keys().chain(found_map.keys()).collect();
            // More causes than Kubernetes names are welcome.
            let is_extra =
                |field: &String| wanted["kind"] == "Status" && field == "causes" && !wanted_map.contains_key("causes");
            fields
                .into_iter()
                .filter(|field| !is_extra(field))
                .flat_map(|field| differences(&wanted[field], &found[field], values, &format!("{at}.{field}")))
                .collect()
        }
        (Value::Array(wanted), Value::Array(found)) if wanted.len() == found.len() => {
            let pairs = wanted.iter().zip(found).enumerate();
            pairs.flat_map(|(index, (w, f))| differences(w, f, values, &format!("{at}[{index}]"))).collect()
        }
        (Value::String(wanted), Value::String(found)) if is_counted(wanted) => {
            let is_same = values.is_same(wanted, found);
            if is_same { vec![] } else { vec![format!("{at}: wanted {wanted}, got {found}")] }
        }
        _ if wanted == found => vec![],
        _ => vec![format!("{at}: wanted {}, got {}", short(wanted), short(found))],
    }
}

/// Whether the text is the number of a uid or of a version.
fn is_counted(text: &str) -> bool {
    let number = text.strip_prefix("uid ").or_else(|| text.strip_prefix("version "));
    number.is_some_and(|number| !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit()))
}

fn short(value: &Value) -> String {
    value.to_string().chars().take(200).collect()
}
