//! Derives CEL types from a schema, and compiles its rules against them.
//!
//! Types carry maximum sizes, so a schema with a potentially too expensive rule is rejected. Where the schema sets no
//! maximum, the request size limit is used.

use std::collections::BTreeSet;

use microcluster_rules::{Environment, Rule, Type};
use serde_json::{Value, json};

use super::cel_rules::KEYWORD;
use super::node::{Additional, Definition, FieldRule, Limits, List, Node, SchemaType};
use crate::wire::field_path::Path;
use crate::wire::name_syntax::reject;
use crate::wire::object::map;
use crate::{Cause, FieldError};

/// The largest request, in bytes.
const REQUEST_MAX: u64 = 3 << 20;
/// What a rule may cost, for all values of an object that it applies to.
const RULE_COST_MAX: u64 = 10_000_000;
/// What all rules of a schema may cost together.
const SCHEMA_COST_MAX: u64 = 100_000_000;

/// Whether rules have to stay within the limits for their estimated cost.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Costs {
    Limited,
    /// The release that stored the schema may have had other estimates. Each run of a rule still has its budget.
    Accepted,
}

pub(super) fn compile_rules(root: &mut Node, costs: Costs) -> Result<(), Vec<FieldError>> {
    let mut declarer = Declarer::new(costs);
    declarer.declare(root, &Path::Root, true, Some(1));
    let what = "x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema";
    declarer.check_cost(&Path::Root, what, declarer.cost, SCHEMA_COST_MAX);
    if declarer.errors.is_empty() { Ok(()) } else { Err(declarer.errors) }
}

/// The type that admission policies see for the objects of a schema. They see all of the metadata.
pub(crate) fn object_type(mut schema: Value) -> Type {
    // This keyword gives a field any type.
    let any = json!({"x-kubernetes-int-or-string": true});
    let properties = map(&mut schema, "properties");
    properties.extend(["apiVersion", "kind", "metadata"].map(|field| (field.to_owned(), any.clone())));
    let (mut root, _) = super::parse::parse(&schema);
    let declared = Declarer::new(Costs::Accepted).declare(&mut root, &Path::Root, false, Some(1));
    declared.map_or_else(Type::any, |declared| declared.value)
}

struct Declarer {
    errors: Vec<FieldError>,
    cost: u64,
    costs: Costs,
}

/// A type, and the smallest size of its values in JSON.
struct Declared {
    value: Type,
    size_min: u64,
}

/// How often a value may occur in an object. `None` if only the size of a request bounds that.
type Count = Option<u64>;

impl Declarer {
    fn new(costs: Costs) -> Self {
        Self { errors: Vec::new(), cost: 0, costs }
    }

    /// The type of a node, which rules further up need too. `None` if rules cannot use the value.
    fn declare(&mut self, node: &mut Node, path: &Path<'_>, is_root: bool, count: Count) -> Option<Declared> {
        let declared = match node.kind {
            _ if node.int_or_string => Some(Declared { value: Type::any().at_most(text_size(node)), size_min: 1 }),
            Some(SchemaType::Array) => self.list(node, path, count),
            Some(SchemaType::Object) => self.object(node, path, is_root, count),
            Some(SchemaType::String) => Some(text(node)),
            Some(SchemaType::Boolean) => Some(Declared { value: Type::bool(), size_min: 4 }),
            Some(SchemaType::Number) => Some(Declared { value: Type::double(), size_min: 1 }),
            Some(SchemaType::Integer) => Some(Declared { value: Type::int(), size_min: 1 }),
            None => self.untyped(node, path, count),
        };
        let definitions = std::mem::take(&mut node.definitions);
        if !definitions.is_empty() {
            match &declared {
                Some(declared) => self.compile_all(node, definitions, declared, path, count),
                None => {
                    let message = "rules require a value with a declared type";
                    self.errors.push(Path::Field(path, KEYWORD).error(Cause::Invalid, message));
                }
            }
        }
        node.has_rules = !node.rules.is_empty() || node.children().any(|child| child.has_rules);
        declared
    }

    fn list(&mut self, node: &mut Node, path: &Path<'_>, count: Count) -> Option<Declared> {
        let most = node.limits.as_ref().and_then(|limits| limits.items.most).map(size);
        let items = node.items.as_deref_mut()?;
        let item = self.declare(items, &Path::Field(path, "items"), false, times(count, most))?;
        let value = match &node.list {
            List::Atomic => Type::list(item.value),
            List::Set => Type::set(item.value),
            List::Map(keys) => Type::keyed_list(item.value, keys.iter().cloned()),
        };
        Some(Declared { value: value.at_most(most.unwrap_or((REQUEST_MAX - 2) / (item.size_min + 1))), size_min: 2 })
    }

    fn object(&mut self, node: &mut Node, path: &Path<'_>, is_root: bool, count: Count) -> Option<Declared> {
        if let Some(Additional::Node(values)) = &mut node.additional {
            let most = node.limits.as_ref().and_then(|limits| limits.properties.most).map(size);
            let value = self.declare(values, &Path::Field(path, "additionalProperties"), false, times(count, most))?;
            let entries = most.unwrap_or((REQUEST_MAX - 2) / (value.size_min + 6));
            return Some(Declared { value: Type::map(value.value).at_most(entries), size_min: 2 });
        }
        let declares_identity = declares_identity(node);
        let parent = Path::Field(path, "properties");
        let required: BTreeSet<&String> = node.limits.iter().flat_map(|limits| &limits.required).collect();
        let mut fields = Vec::with_capacity(node.properties.len());
        let mut size_min = 2;
        for (name, property) in &mut node.properties {
            let Some(field) = self.declare(property, &Path::Key(&parent, name), false, count) else { continue };
            if required.contains(name) && property.default.is_none() {
                size_min += name.len() as u64 + field.size_min + 4;
            }
            fields.push((name.as_str(), field.value));
        }
        if (is_root || node.embedded) && !declares_identity {
            let name = || Type::string().at_most(REQUEST_MAX - 2);
            fields.extend([("apiVersion", name()), ("kind", name())]);
            fields.push(("metadata", Type::object([("name", name()), ("generateName", name())])));
        }
        Some(Declared { value: Type::object(fields), size_min })
    }

    /// Rules cannot use a value without a type, but values within may have rules.
    fn untyped(&mut self, node: &mut Node, path: &Path<'_>, count: Count) -> Option<Declared> {
        let parent = Path::Field(path, "properties");
        for (name, property) in &mut node.properties {
            self.declare(property, &Path::Key(&parent, name), false, count);
        }
        None
    }

    fn compile_all(
        &mut self,
        node: &mut Node,
        definitions: Vec<Definition>,
        value: &Declared,
        path: &Path<'_>,
        count: Count,
    ) {
        let count = count.unwrap_or(REQUEST_MAX / (value.size_min + 1));
        let parent = Path::Field(path, KEYWORD);
        for (index, definition) in definitions.into_iter().enumerate() {
            let path = Path::Index(&parent, index);
            let rule = self.compile(definition, &value.value, &path, count);
            node.rules.extend(rule);
        }
    }

    fn compile(&mut self, definition: Definition, value: &Type, path: &Path<'_>, count: u64) -> Option<FieldRule> {
        let optional = definition.optional_previous == Some(true);
        let previous = if optional { Type::optional(value.clone()) } else { value.clone() };
        let environment = Environment::new().with("self", value.clone()).with("oldSelf", previous);

        let rule = self.expression(&definition.rule, &environment, &Type::bool(), (path, "rule"), count)?;
        let message_expression = definition
            .message_expression
            .as_ref()
            .and_then(|text| self.expression(text, &environment, &Type::string(), (path, "messageExpression"), 1));
        let uses_previous = rule.uses("oldSelf");
        if uses_previous && !definition.has_previous {
            let detail = "oldSelf cannot be used on the uncorrelatable portion of the schema: a list without keys, or \
                          an atomic map";
            self.errors.push(reject(Path::Field(path, "rule"), Cause::Invalid, &json!(definition.rule), detail));
        }
        if !uses_previous && definition.optional_previous.is_some() {
            let detail = "may not be set if oldSelf is not used in rule";
            self.errors.push(reject(Path::Field(path, "optionalOldSelf"), Cause::Invalid, &json!(optional), detail));
        }
        Some(FieldRule { definition, rule, uses_previous, message_expression })
    }

    fn expression(
        &mut self,
        text: &str,
        environment: &Environment,
        result: &Type,
        (parent, field): (&Path<'_>, &str),
        count: u64,
    ) -> Option<Rule> {
        let path = Path::Field(parent, field);
        let rule = match Rule::compile_as(text, environment, result) {
            Ok(rule) => rule,
            Err(error) => {
                self.errors.push(reject(path, Cause::Invalid, &json!(text), &format!("compilation failed: {error}")));
                return None;
            }
        };
        let cost = rule.cost_estimate().saturating_mul(count);
        self.cost = self.cost.saturating_add(cost);
        self.check_cost(&path, &format!("estimated {field} cost"), cost, RULE_COST_MAX);
        Some(rule)
    }

    /// Rejects a cost above its limit, in the words of Kubernetes.
    fn check_cost(&mut self, path: &Path<'_>, what: &str, cost: u64, limit: u64) {
        if cost <= limit || self.costs == Costs::Accepted {
            return;
        }
        let factor = match cost as f64 / limit as f64 {
            factor @ ..1.5 => format!("{factor:.6}"),
            factor @ ..=100.0 => format!("{factor:.1}"),
            _ => "more than 100".into(),
        };
        let message = format!(
            "Forbidden: {what} exceeds budget by factor of {factor}x (try simplifying the rule, or adding maxItems, \
             maxProperties, and maxLength where arrays, maps, and strings are declared)"
        );
        self.errors.push(path.error(Cause::Forbidden, message));
    }
}

/// Whether the schema of an object has its type and both of its names. As in Kubernetes, rules then see these fields
/// with their declared lengths.
fn declares_identity(node: &Node) -> bool {
    let has_texts = |node: &Node, names: [&str; 2]| {
        names
            .into_iter()
            .all(|name| node.properties.get(name).is_some_and(|field| field.kind == Some(SchemaType::String)))
    };
    has_texts(node, ["apiVersion", "kind"])
        && node.properties.get("metadata").is_some_and(|metadata| has_texts(metadata, ["name", "generateName"]))
}

fn times(count: Count, most: Option<u64>) -> Count {
    Some(count?.saturating_mul(most?))
}

fn size(declared: i64) -> u64 {
    declared.max(0).unsigned_abs()
}

/// The type of a text, which is another one for some formats.
fn text(node: &Node) -> Declared {
    let format = node.limits.as_ref().and_then(|limits| limits.format.as_ref());
    match format.map(|format| format.name.as_str()) {
        Some("byte") => {
            let declared = node.limits.as_ref().and_then(|limits| limits.length.most).map(size);
            Declared { value: Type::bytes().at_most(declared.unwrap_or(REQUEST_MAX - 2)), size_min: 2 }
        }
        Some("duration") => Declared { value: Type::duration(), size_min: 3 },
        Some("date") => Declared { value: Type::timestamp(), size_min: 12 },
        Some("date-time") => Declared { value: Type::timestamp(), size_min: 21 },
        _ => Declared { value: Type::string().at_most(text_size(node)), size_min: 2 },
    }
}

/// The largest size of a text in bytes. A character has up to four of them.
fn text_size(node: &Node) -> u64 {
    let declared = |limits: &Limits| match (limits.length.most, &limits.choices) {
        (Some(most), _) => Some(size(most).saturating_mul(4)),
        (None, Some(choices)) => choices.all.iter().filter_map(Value::as_str).map(|text| text.len() as u64).max(),
        (None, None) => None,
    };
    node.limits.as_deref().and_then(declared).unwrap_or(REQUEST_MAX - 2)
}
