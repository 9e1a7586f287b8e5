//! The CEL validation rules of a schema (`x-kubernetes-validations`).

mod field_path;
mod run;

use microcluster_rules::Rule;
use serde_json::Value;

pub(super) use run::{run, run_at};

use super::node::Node;
use super::parse::Place;
use super::source::{Reader, Source};
use crate::Cause;
use crate::wire::field_path::Path;

pub(super) const KEYWORD: &str = "x-kubernetes-validations";

/// A rule as the schema has it.
#[derive(Debug)]
pub(super) struct Definition {
    pub(super) rule: String,
    pub(super) message: String,
    pub(super) message_expression: Option<String>,
    pub(super) cause: Cause,
    /// The field that errors name, relative to the value of the rule.
    pub(super) field: String,
    /// Whether `oldSelf` is an optional. The rule runs for new values too then.
    pub(super) optional_former: Option<bool>,
    /// Whether the rule may use `oldSelf`.
    pub(super) has_former: bool,
}

/// A rule that is ready for use.
#[derive(Debug)]
pub(super) struct FieldRule {
    pub(super) rule: Rule,
    /// The rule compares with the former value.
    pub(super) uses_former: bool,
    /// The rule does not run without a former value.
    pub(super) needs_former: bool,
    pub(super) message: String,
    pub(super) message_expression: Option<Rule>,
    pub(super) cause: Cause,
    pub(super) field: String,
}

impl Definition {
    pub(super) fn read_all(reader: &mut Reader, source: Source<'_>, place: Place) -> Vec<Self> {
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

    fn read(reader: &mut Reader, source: Source<'_>, place: Place) -> Self {
        let mut text = |keyword: &str| {
            let text = reader.text(source, keyword)?;
            if text.trim().is_empty() {
                reader.refuse(source, keyword, Cause::Invalid, "must not be empty");
            }
            Some(text.trim().to_owned())
        };
        let (rule, message) = (text("rule").unwrap_or_default(), text("message"));
        let (message_expression, field) = (text("messageExpression"), text("fieldPath").unwrap_or_default());
        if !source.keywords.get("rule").is_some_and(|rule| *rule != "") {
            reader.refuse(source, "rule", Cause::Required, "is missing");
        }
        match &message {
            Some(message) if message.contains(['\n', '\r']) => {
                reader.refuse(source, "message", Cause::Invalid, "must be a single line");
            }
            None if rule.contains(['\n', '\r']) => {
                reader.refuse(source, "message", Cause::Required, "is required for a multi-line rule");
            }
            _ => {}
        }
        let optional_former = source.keywords.get("optionalOldSelf").and_then(Value::as_bool);
        let cause = cause(reader, source);
        let message = message.unwrap_or_else(|| format!("failed rule: {rule}"));
        Self { rule, message, message_expression, cause, field, optional_former, has_former: place.has_former }
    }
}

fn cause(reader: &mut Reader, source: Source<'_>) -> Cause {
    match reader.text(source, "reason") {
        None | Some("FieldValueInvalid") => Cause::Invalid,
        Some("FieldValueForbidden") => Cause::Forbidden,
        Some("FieldValueRequired") => Cause::Required,
        Some("FieldValueDuplicate") => Cause::Duplicate,
        Some(_) => {
            let message = "must be FieldValueDuplicate, FieldValueForbidden, FieldValueInvalid or FieldValueRequired";
            reader.refuse(source, "reason", Cause::NotSupported, message);
            Cause::Invalid
        }
    }
}

/// Finds the fields that errors of the rules name: `.low` becomes `low`.
pub(super) fn find_fields(reader: &mut Reader, source: Source<'_>, node: &mut Node) {
    let parent = Path::Field(source.path, KEYWORD);
    let mut definitions = std::mem::take(&mut node.definitions);
    for (index, definition) in definitions.iter_mut().enumerate().filter(|(_, definition)| !definition.field.is_empty())
    {
        match field_path::find(node, &definition.field) {
            Some(field) => definition.field = field,
            None => {
                let path = Path::Index(&parent, index);
                reader.errors.push(Path::Field(&path, "fieldPath").error(Cause::Invalid, "does not refer to a field"));
            }
        }
    }
    node.definitions = definitions;
}
