//! Generates and names the JSON schemas in the OpenAPI document.

use std::collections::BTreeMap;

use schemars::SchemaGenerator;
use schemars::generate::SchemaSettings;
use serde_json::{Map, Value};

/// Where schemas refer to each other, until they have their names in the document.
const REQUESTS: &str = "/new/requests";
const RESPONSES: &str = "/new/answers";

/// Two generators, because requests and responses differ in the fields that may be missing.
pub(super) struct Schemas {
    pub requests: SchemaGenerator,
    pub responses: SchemaGenerator,
}

impl Schemas {
    pub fn new() -> Schemas {
        let settings = |place: &str| {
            SchemaSettings::draft2020_12().with(|settings| {
                settings.definitions_path = place.to_owned().into();
                settings.meta_schema = None;
            })
        };
        Schemas {
            requests: settings(REQUESTS).for_deserialize().into_generator(),
            responses: settings(RESPONSES).for_serialize().into_generator(),
        }
    }

    /// Adds the schemas to `all`, the schemas of the document, and makes the references in `paths` lead there.
    pub fn add_to(mut self, all: &mut Value, paths: &mut Value) {
        // Responses come first: where a type has two forms, that of the response keeps the name.
        for (place, generator) in [(RESPONSES, &mut self.responses), (REQUESTS, &mut self.requests)] {
            let names = add_schemas(all, place, generator.take_definitions(true));
            rename(paths, place, &names);
        }
    }
}

/// Adds schemas that refer to each other below `place`, and returns the name that each has now. A schema that exists
/// in the same form is shared; a different schema of the same name gets a number.
fn add_schemas(all: &mut Value, place: &str, mut added: Map<String, Value>) -> BTreeMap<String, String> {
    added.values_mut().for_each(leave_out_example);
    let mut names: BTreeMap<String, String> = added.keys().map(|name| (name.clone(), name.clone())).collect();
    // A new name changes the schemas that refer to it, so that they can differ now too.
    loop {
        let differs = |(name, schema): &(&String, &Value)| {
            let mut schema = (*schema).clone();
            rename(&mut schema, place, &names);
            names[*name] == **name && all.get(*name).is_some_and(|other| *other != schema)
        };
        let Some((name, _)) = added.iter().find(differs) else { break };
        let is_used = |name: &str| all.get(name).is_some() || added.contains_key(name);
        let new = unused(name, is_used);
        names.insert(name.clone(), new);
    }
    for (name, mut schema) in added {
        rename(&mut schema, place, &names);
        all[&names[&name]] = schema;
    }
    names
}

/// Lets all references to schemas below `place` lead to those of the document.
fn rename(value: &mut Value, place: &str, names: &BTreeMap<String, String>) {
    match value {
        Value::Object(fields) => fields.values_mut().for_each(|field| rename(field, place, names)),
        Value::Array(items) => items.iter_mut().for_each(|item| rename(item, place, names)),
        Value::String(text) => {
            let name = text.strip_prefix('#').and_then(|text| text.strip_prefix(place)?.strip_prefix('/'));
            if let Some(name) = name.and_then(|name| names.get(name)) {
                *text = format!("#/components/schemas/{name}");
            }
        }
        _ => {}
    }
}

/// The name, or the name with the first number that makes it new.
pub(super) fn unused(name: &str, is_used: impl Fn(&str) -> bool) -> String {
    let numbered = (2_u32..).map(|number| format!("{name}{number}"));
    std::iter::once(name.to_owned()).chain(numbered).find(|name| !is_used(name)).unwrap_or_default()
}

/// Removes the example from the description of a type, because it is in Rust.
fn leave_out_example(schema: &mut Value) {
    if let Some(Value::String(description)) = schema.get_mut("description")
        && let Some(end) = description.find("\n\n```")
    {
        description.truncate(end);
    }
}
