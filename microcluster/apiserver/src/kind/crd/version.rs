//! One version of a kind: its schema, printer columns and subresources.

use serde_json::Value;

use super::lazy_schema::LazySchema;
use crate::kind::selector::Selectable;
use crate::wire::json_path::JsonPath;
use crate::wire::name_syntax::reject;
use crate::wire::nesting_limit::DEPTH_MAX;
use crate::wire::object::{items, text};
use crate::wire::template::Template;
use crate::{Cause, FieldError, Schema};

/// One version of a kind.
#[derive(Debug)]
pub(crate) struct KindVersion {
    pub name: String,
    pub is_served: bool,
    /// The warning for the users of a deprecated version. An empty one stands for the default.
    pub deprecation: Option<String>,
    pub schema: LazySchema,
    pub columns: Vec<Column>,
    pub has_status: bool,
    pub scale: Option<Scale>,
    /// The fields that clients can select by, in addition to name and namespace.
    pub selectable: Vec<Selectable>,
}

/// A column of tables.
#[derive(Clone, Debug)]
pub(crate) struct Column {
    pub name: String,
    pub type_name: String,
    pub format: String,
    pub description: String,
    pub priority: i64,
    pub value: ColumnValue,
}

impl Column {
    pub fn new(name: &str, type_name: &str, value: ColumnValue) -> Column {
        let (name, type_name) = (name.into(), type_name.into());
        Column { name, type_name, format: String::new(), description: String::new(), priority: 0, value }
    }
}

/// Where the cells of a column come from.
#[derive(Clone, Debug)]
pub(crate) enum ColumnValue {
    Path(JsonPath),
    Template(Template),
    /// Makes the cell from an object.
    Cell(fn(&Value) -> Value),
    /// Finds a time, of which the cell is the age.
    Age(fn(&Value) -> Value),
}

/// Where an object has the fields of its `Scale`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Scale {
    pub replicas: Vec<String>,
    pub status_replicas: Vec<String>,
    pub selector: Option<Vec<String>>,
}

impl KindVersion {
    pub fn parse(version: &Value) -> Result<KindVersion, Vec<FieldError>> {
        let source = &version["schema"]["openAPIV3Schema"];
        if source.is_null() {
            return Err(vec![reject("schema.openAPIV3Schema", Cause::Required, None, "")]);
        }
        let (schema, read) = (Schema::parse(source), KindVersion::parse_stored(version));
        match (schema, read) {
            (Ok(schema), Ok(read)) => Ok(KindVersion { schema: read.schema.with(schema), ..read }),
            (schema, read) => {
                let faults = schema.err().into_iter().flatten().map(|error| error.within("schema.openAPIV3Schema"));
                Err(read.err().into_iter().flatten().chain(faults).collect())
            }
        }
    }

    /// Reads a version without its schema, which was checked when the definition was stored.
    pub fn parse_stored(version: &Value) -> Result<KindVersion, Vec<FieldError>> {
        let source = &version["schema"]["openAPIV3Schema"];
        let mut errors = Vec::new();
        let columns = parse_columns(&version["additionalPrinterColumns"], &mut errors);
        let scale = parse_scale(&version["subresources"]["scale"], &mut errors);
        let selectable = parse_selectable(&version["selectableFields"], source, &mut errors);
        if !errors.is_empty() {
            return Err(errors);
        }
        let deprecation = (version["deprecated"] == true).then(|| text(version, "/deprecationWarning").to_owned());
        Ok(KindVersion {
            name: text(version, "/name").into(),
            is_served: version["served"] == true,
            deprecation,
            schema: LazySchema::new(source),
            columns,
            has_status: version["subresources"]["status"].is_object(),
            scale,
            selectable,
        })
    }

    /// Checks an object against the schema, and the numbers of its scale.
    pub fn validate(&self, new: &Value, old: Option<&Value>) -> Vec<FieldError> {
        let mut errors = self.schema.validate(new, old);
        let paths = self.scale.iter().flat_map(|scale| [&scale.replicas, &scale.status_replicas]);
        errors.extend(paths.filter_map(|path| check_replicas(new, old, path)));
        errors
    }
}

/// Autoscalers read the number as a whole one with 32 bits.
fn check_replicas(new: &Value, old: Option<&Value>, path: &[String]) -> Option<FieldError> {
    let at_path = |object| path.iter().try_fold(object, |value: &Value, field| value.get(field));
    let value = at_path(new).filter(|value| !value.is_null())?;
    let is_right = value.as_i64().is_some_and(|number| (0..=i64::from(i32::MAX)).contains(&number))
        || old.and_then(at_path) == Some(value);
    let message = format!("must be an integer from 0 to {} for the scale subresource", i32::MAX);
    (!is_right).then(|| reject(path.join("."), Cause::Invalid, value, &message))
}

fn parse_columns(columns: &Value, errors: &mut Vec<FieldError>) -> Vec<Column> {
    let mut parsed = Vec::new();
    for (index, column) in items(columns).iter().enumerate() {
        let place = format!("additionalPrinterColumns[{index}]");
        let type_name = text(column, "/type");
        if !["boolean", "date", "integer", "number", "string"].contains(&type_name) {
            errors.push(wrong_field(&place, column, "type", "must be one of boolean,date,integer,number,string"));
        }
        if text(column, "/name").is_empty() {
            errors.push(wrong_field(&place, column, "name", ""));
        }
        let value = match JsonPath::parse(text(column, "/jsonPath")) {
            Some(path) => ColumnValue::Path(path),
            // Kubernetes checks only the dot. An empty column is better than a kind that cannot be installed.
            None if text(column, "/jsonPath").starts_with('.') => ColumnValue::Cell(|_| Value::Null),
            None => {
                errors.push(wrong_field(&place, column, "jsonPath", "must be a simple json path starting with ."));
                continue;
            }
        };
        parsed.push(Column {
            name: text(column, "/name").into(),
            type_name: type_name.into(),
            format: text(column, "/format").into(),
            description: match text(column, "/description") {
                "" => format!("Custom resource definition column (in JSONPath format): {}", text(column, "/jsonPath")),
                own => own.into(),
            },
            priority: column["priority"].as_i64().unwrap_or_default(),
            value,
        });
    }
    parsed
}

fn parse_scale(scale: &Value, errors: &mut Vec<FieldError>) -> Option<Scale> {
    if scale.is_null() {
        return None;
    }
    let mut path = |field: &str, within: &[&str]| {
        let path = text(scale, &format!("/{field}"));
        let parsed = JsonPath::parse(path);
        // Kubernetes takes an index for a part of the name, and then finds nothing.
        let parts = || path.trim_start_matches('.').split('.').collect();
        let fields = parsed.as_ref().map(|parsed| parsed.fields().unwrap_or_else(parts));
        let fields = fields.filter(|fields| (2..DEPTH_MAX).contains(&fields.len()));
        match fields.filter(|fields| within.contains(&fields[0])) {
            Some(fields) => fields.into_iter().map(Into::into).collect(),
            None => {
                let either = if within.len() > 1 { "either " } else { "" };
                let detail = format!("should be a json path under {either}.{}", within.join(" or ."));
                errors.push(wrong_field("subresources.scale", scale, field, &detail));
                Vec::new()
            }
        }
    };
    let replicas = path("specReplicasPath", &["spec"]);
    let status_replicas = path("statusReplicasPath", &["status"]);
    let has_selector = scale["labelSelectorPath"].as_str().is_some_and(|path| !path.is_empty());
    let selector = has_selector.then(|| path("labelSelectorPath", &["spec", "status"]));
    Some(Scale { replicas, status_replicas, selector })
}

fn parse_selectable(fields: &Value, schema: &Value, errors: &mut Vec<FieldError>) -> Vec<Selectable> {
    let mut parsed = Vec::new();
    for (index, field) in items(fields).iter().enumerate() {
        let path = JsonPath::parse(text(field, "/jsonPath"));
        let names = path.as_ref().and_then(JsonPath::fields);
        let find =
            |names: &Vec<&str>| names.iter().try_fold(schema, |schema, name| schema.get("properties")?.get(*name));
        let described = names.as_ref().and_then(find);
        let type_name = described.map(|schema| text(schema, "/type")).unwrap_or_default();
        match names {
            Some(names) if ["string", "integer", "boolean"].contains(&type_name) => {
                parsed.push(Selectable::new(names.join(".")))
            }
            _ => {
                let detail = match described {
                    None => "is an invalid path: does not refer to a valid field",
                    Some(_) => {
                        "must point to a field of type string, boolean or integer. Enum string fields and strings with \
                         formats are allowed."
                    }
                };
                errors.push(wrong_field(&format!("selectableFields[{index}]"), field, "jsonPath", detail));
            }
        }
    }
    parsed
}

/// The error for a field of `parent`, which is at `place`.
fn wrong_field(place: &str, parent: &Value, name: &str, detail: &str) -> FieldError {
    let cause = if parent[name].as_str().is_none_or(str::is_empty) { Cause::Required } else { Cause::Invalid };
    reject(format_args!("{place}.{name}"), cause, &parent[name], detail)
}
