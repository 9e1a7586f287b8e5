//! Structural schemas of `apiextensions.k8s.io/v1`: pruning, defaulting and validation.
//!
//! ```
//! use microcluster_apiserver::{Cause, Schema};
//! use serde_json::json;
//!
//! let schema = Schema::parse(&json!({
//!     "type": "object",
//!     "properties": {"spec": {
//!         "type": "object",
//!         "properties": {"low": {"type": "integer", "default": 1}, "high": {"type": "integer"}},
//!         "x-kubernetes-validations": [{"rule": "self.low <= self.high", "message": "low is more than high"}],
//!     }},
//! }))?;
//!
//! let mut object = json!({"spec": {"high": 0, "hihg": 5}});
//! assert_eq!(schema.prune(&mut object), ["spec.hihg"]);
//! schema.apply_defaults(&mut object);
//! let errors = schema.validate(&object, None);
//! assert_eq!(errors[0].cause, Cause::Invalid);
//! assert_eq!(errors[0].to_string(), "spec: Invalid value: low is more than high");
//! # Ok::<(), Vec<microcluster_apiserver::FieldError>>(())
//! ```
//!
//! An update is checked only for the fields that it changes (ratcheting). The order of a map list does not count as a
//! change, and rules that use `oldSelf` always apply.

mod cel_rules;
mod cel_types;
mod combinators;
mod constraints;
mod defaults;
mod keywords;
mod list_types;
mod merge_topology;
mod node;
mod old_values;
mod parse;
mod prune;
mod structural;
#[cfg(test)]
mod tests;
mod validation;

use serde_json::Value;

use crate::wire::field_path::Path;
use crate::{Cause, FieldError};
use cel_types::Costs;
use node::Node;

pub(crate) use cel_types::object_type;
pub(crate) use defaults::Nulls;
pub(crate) use merge_topology::{Parts, Shape};

/// The schema of one version of a kind.
#[derive(Debug)]
pub struct Schema {
    root: Node,
    /// Why the schema takes no objects.
    problem: Option<FieldError>,
}

impl Schema {
    /// Parses the value of `openAPIV3Schema`, and compiles its patterns and CEL rules.
    ///
    /// Each error has a path within the schema, such as `properties[spec].type`.
    pub fn parse(schema: &Value) -> Result<Self, Vec<FieldError>> {
        Self::read(schema, Costs::Limited)
    }

    /// Reads the schema of a stored definition, whatever its rules may cost.
    pub(crate) fn parse_stored(schema: &Value) -> Result<Self, Vec<FieldError>> {
        Self::read(schema, Costs::Accepted)
    }

    fn read(schema: &Value, costs: Costs) -> Result<Self, Vec<FieldError>> {
        let (mut root, errors) = parse::parse(schema);
        if !errors.is_empty() {
            return Err(errors);
        }
        cel_types::compile_rules(&mut root, costs)?;
        defaults::check(&root)?;
        Ok(Self { root, problem: None })
    }

    /// Reads the schema of one of Kubernetes' kinds. These break two rules for definitions: the key of a list may be
    /// missing, and several elements may have the same key, as variables of a container do.
    pub(crate) fn of_kubernetes(schema: &Value) -> Result<Self, Vec<FieldError>> {
        let (mut root, _) = parse::parse(schema);
        root.has_structure = false;
        cel_types::compile_rules(&mut root, Costs::Accepted)?;
        Ok(Self { root, problem: None })
    }

    /// In place of a schema with errors: it leaves stored objects as they are, and takes no new ones.
    pub(crate) fn unusable(errors: Vec<FieldError>) -> Self {
        let reason = errors.first().map(ToString::to_string).unwrap_or_default();
        let message = format!("the CRD of this kind must be fixed first: {reason}");
        let root = Node { keeps_unknown: true, ..Node::default() };
        Self { root, problem: Some(Path::Root.error(Cause::Forbidden, message)) }
    }

    pub(crate) fn shape(&self) -> Shape<'_> {
        Shape::of_root(&self.root)
    }

    /// Whether an object has to pass rules.
    pub(crate) fn has_rules(&self) -> bool {
        self.root.has_rules
    }

    /// Removes the fields that the schema does not declare, and returns up to 100 of their paths, in order.
    ///
    /// `apiVersion`, `kind` and `metadata` are left unchanged, in the object and in embedded resources.
    pub fn prune(&self, object: &mut Value) -> Vec<String> {
        prune::prune(&self.root, object)
    }

    /// Applies defaults to missing fields. `null` counts as missing unless the field is nullable.
    ///
    /// Defaults that would add more than 16 MiB are skipped.
    pub fn apply_defaults(&self, object: &mut Value) {
        self.complete(object, Nulls::Drop);
    }

    /// The same. `false` if there was no space for all defaults.
    pub(crate) fn complete(&self, object: &mut Value, nulls: Nulls) -> bool {
        let mut space = defaults::SizeBudget::new();
        defaults::apply(&self.root, object, nulls, &mut space);
        !space.is_full()
    }

    /// The value that an object gets for a missing top-level field.
    pub(crate) fn default_of(&self, field: &str) -> Option<Value> {
        let node = self.root.properties.get(field)?;
        let mut value = node.default.clone()?;
        defaults::apply(node, &mut value, Nulls::Drop, &mut defaults::SizeBudget::new());
        Some(value)
    }

    /// Validates an object and, for an update, the transition from `old`. Values that an update leaves unchanged are
    /// accepted even if the schema has since become stricter (validation ratcheting).
    ///
    /// CEL rules run only if types, enums, required fields and maximum sizes are valid, so rules can rely on those.
    pub fn validate(&self, new: &Value, old: Option<&Value>) -> Vec<FieldError> {
        let mut errors: Vec<FieldError> = self.problem.iter().cloned().collect();
        validation::check(&self.root, new, old, &Path::Root, &mut errors);
        errors.extend(list_types::new_errors(&self.root, new, old));
        if !errors.iter().any(|error| blocks_rules(error.cause)) {
            cel_rules::run(&self.root, new, old, &mut errors);
        }
        errors
    }
}

fn blocks_rules(cause: Cause) -> bool {
    use Cause::*;
    matches!(cause, NotSupported | Required | TooLong | TooMany | TypeInvalid)
}
