//! The CEL validation rules of a schema (`x-kubernetes-validations`).

mod field_path;
mod run;

use serde_json::{Value, json};

pub(super) use run::{run, run_at};

use super::keywords::{LocatedSchema, Reader, SchemaPosition};
use super::node::{Definition, Node};
use crate::Cause;
use crate::wire::field_path::Path;
use crate::wire::name_syntax::{reject, supported_values};

pub(super) const KEYWORD: &str = "x-kubernetes-validations";

impl Definition {
    pub(super) fn read_all(reader: &mut Reader, source: LocatedSchema<'_>, place: SchemaPosition) -> Vec<Self> {
        let parent = Path::Field(source.path, KEYWORD);
        let mut definitions = Vec::new();
        for (index, definition) in reader.array(source, KEYWORD).iter().enumerate() {
            let path = Path::Index(&parent, index);
            if let Some(source) = reader.schema(definition, &path) {
                definitions.push(Self::read(reader, source, place));
            }
        }
        definitions
    }

    fn read(reader: &mut Reader, source: LocatedSchema<'_>, place: SchemaPosition) -> Self {
        let mut text = |keyword: &str| {
            let text = reader.text(source, keyword)?;
            if text.trim().is_empty() {
                reader.report(source, keyword, Cause::Invalid, "must be non-empty if specified");
            }
            Some(text.trim().to_owned())
        };
        let (rule, message) = (text("rule").unwrap_or_default(), text("message"));
        let (message_expression, field) = (text("messageExpression"), text("fieldPath").unwrap_or_default());
        if !source.keywords.get("rule").is_some_and(|rule| *rule != "") {
            reader.report(source, "rule", Cause::Required, "rule is not specified");
        }
        match &message {
            Some(message) if message.contains(['\n', '\r']) => {
                reader.report(source, "message", Cause::Invalid, "must not contain line breaks");
            }
            None if rule.contains(['\n', '\r']) => {
                let detail = "message must be specified if rule contains line breaks";
                reader.report(source, "message", Cause::Required, detail);
            }
            _ => {}
        }
        let optional_previous = source.keywords.get("optionalOldSelf").and_then(Value::as_bool);
        let cause = cause(reader, source);
        Self { rule, message, message_expression, cause, field, optional_previous, has_previous: place.has_previous }
    }
}

fn cause(reader: &mut Reader, source: LocatedSchema<'_>) -> Cause {
    let causes = [Cause::Duplicate, Cause::Forbidden, Cause::Invalid, Cause::Required];
    let Some(reason) = reader.text(source, "reason") else { return Cause::Invalid };
    causes.into_iter().find(|cause| cause.reason() == reason).unwrap_or_else(|| {
        reader.report(source, "reason", Cause::NotSupported, &supported_values(causes.map(Cause::reason)));
        Cause::Invalid
    })
}

/// Finds the fields that errors of the rules name: `.low` becomes `low`.
pub(super) fn find_fields(reader: &mut Reader, source: LocatedSchema<'_>, node: &mut Node) {
    let parent = Path::Field(source.path, KEYWORD);
    let mut definitions = std::mem::take(&mut node.definitions);
    for (index, definition) in definitions.iter_mut().enumerate().filter(|(_, definition)| !definition.field.is_empty())
    {
        match field_path::find(node, &definition.field) {
            Some(field) => definition.field = field,
            None => {
                let path = Path::Index(&parent, index);
                let (path, value) = (Path::Field(&path, "fieldPath"), json!(definition.field));
                reader.errors.push(reject(path, Cause::Invalid, &value, "must be a valid path"));
            }
        }
    }
    node.definitions = definitions;
}
