//! Generates and names the JSON schemas in the OpenAPI document.
//!
//! The name of an application's schema depends only on its type and on the Core API, so a new route renames nothing.
//! The exception is two types with the same name, which get numbers and a warning.

use std::collections::BTreeMap;

use schemars::SchemaGenerator;
use schemars::generate::SchemaSettings;
use serde_json::{Map, Value};

use super::portable::make_portable;
use crate::api::route::openapi_operation::Type;

/// The temporary prefixes of references between schemas, until the schemas have their final names.
const REQUESTS: &str = "/new/requests";
const RESPONSES: &str = "/new/answers";

/// Separate generators, because requests and responses differ in the fields that may be missing.
pub(super) struct Schemas {
    requests: SchemaGenerator,
    responses: SchemaGenerator,
    /// The form that each type of a request has in a response, whether or not a route returns it.
    requests_as_responses: SchemaGenerator,
}

impl Schemas {
    pub fn new() -> Schemas {
        let settings = |place: &str| {
            SchemaSettings::draft2020_12().with(|settings| {
                settings.definitions_path = place.to_owned().into();
                settings.meta_schema = None;
                settings.transforms.push(Box::new(make_portable));
            })
        };
        Schemas {
            requests: settings(REQUESTS).for_deserialize().into_generator(),
            responses: settings(RESPONSES).for_serialize().into_generator(),
            requests_as_responses: settings(REQUESTS).for_serialize().into_generator(),
        }
    }

    pub fn request(&mut self, of: Type) -> Value {
        of(&mut self.requests_as_responses);
        generate(of, &mut self.requests)
    }

    pub fn response(&mut self, of: Type) -> Value {
        generate(of, &mut self.responses)
    }

    /// Adds the schemas to `all`, the schemas of the document, and makes the references in `paths` lead there. `all` is
    /// empty for the Core API, and has its schemas for the application. Equal schemas are shared.
    pub fn add_to(mut self, all: &mut Map<String, Value>, paths: &mut Value) {
        let core = all.clone();
        let mut requests = Definitions::take(REQUESTS, &mut self.requests);
        if !core.is_empty() {
            let as_responses = Definitions::take(REQUESTS, &mut self.requests_as_responses).named();
            requests.distinguish_from(&as_responses, &|name| format!("{name}Input"));
        }
        for mut added in [Definitions::take(RESPONSES, &mut self.responses), requests] {
            added.distinguish_from(&core, &|name| format!("App{name}"));
            added.distinguish_from(all, &str::to_owned);
            rename(paths, added.place, &added.names);
            all.extend(added.named());
        }
    }
}

/// Warns of types that were numbered in the order of their routes.
pub(super) fn warn_of_numbered(all: &Map<String, Value>) {
    for name in all.keys() {
        if let Some(stem) = name.trim_end_matches("Input").strip_suffix('2')
            && [stem.to_owned(), format!("{stem}Input"), format!("App{stem}")].iter().any(|name| all.contains_key(name))
        {
            tracing::warn!(
                "the OpenAPI schemas {stem} and {name} seem to be types of the same name, which a new route can swap; \
                 name them with #[schemars(rename = \"…\")], or a generic type with \"{{T}}{stem}\""
            );
        }
    }
}

fn generate(of: Type, generator: &mut SchemaGenerator) -> Value {
    let mut schema = of(generator);
    make_portable(&mut schema);
    schema.to_value()
}

/// Schemas that refer to each other below `place`.
struct Definitions {
    place: &'static str,
    schemas: Map<String, Value>,
    /// The name of each schema in the document.
    names: BTreeMap<String, String>,
}

impl Definitions {
    fn take(place: &'static str, generator: &mut SchemaGenerator) -> Definitions {
        let mut schemas = generator.take_definitions(true);
        schemas.values_mut().for_each(leave_out_example);
        let names = schemas.keys().map(|name| (name.clone(), name.clone())).collect();
        Definitions { place, schemas, names }
    }

    /// Renames each schema whose name stands for a different one in `others`.
    fn distinguish_from(&mut self, others: &Map<String, Value>, new_name: &dyn Fn(&str) -> String) {
        // Renaming a schema changes those that refer to it, which may cause further conflicts.
        while let Some((key, name)) =
            self.names.iter().find(|(key, name)| others.get(*name).is_some_and(|other| *other != self.resolved(key)))
        {
            let is_used = |name: &str| others.contains_key(name) || self.names.values().any(|used| used == name);
            let (key, name) = (key.clone(), unused(&new_name(name), is_used));
            self.names.insert(key, name);
        }
    }

    fn named(&self) -> Map<String, Value> {
        self.names.iter().map(|(key, name)| (name.clone(), self.resolved(key))).collect()
    }

    fn resolved(&self, key: &str) -> Value {
        let mut schema = self.schemas[key].clone();
        rename(&mut schema, self.place, &self.names);
        schema
    }
}

/// Rewrites all references below `place` to point to the document's schemas.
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

/// The name, or the name with the first number that makes it unique.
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
