//! Compiles an entry of a table. Paths and CEL rules are checked against the type table.

use std::collections::BTreeMap;

use microcluster_rules::{Environment, Rule, Type as RuleType};
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Map, Value};

use super::{Check, Condition, Entry, Relation, Test, formats, table};
use crate::Cause;
use crate::wire::types::{Field, Shape, Type, ValueType};

type Result<T> = std::result::Result<T, String>;

/// The map form of a check, as the parent module describes it.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct Keywords {
    #[serde(default)]
    required: bool,
    forbidden: Option<String>,
    #[serde(rename = "enum")]
    choices: Option<Vec<Value>>,
    pattern: Option<String>,
    format: Option<String>,
    minimum: Option<i64>,
    above: Option<i64>,
    maximum: Option<i64>,
    max_size: Option<usize>,
    unique: Option<Vec<String>>,
    one_of: Option<Value>,
    at_most_one: Option<Value>,
    immutable: Option<Value>,
    rule: Option<String>,
    message: Option<String>,
    reason: Option<String>,
    is: Option<Value>,
    #[serde(default)]
    fields: Map<String, Value>,
    each: Option<Value>,
    keys: Option<Value>,
    when: Option<String>,
}

/// The type of the value that a check applies to.
#[derive(Clone, Copy)]
enum CheckedType {
    Object(&'static Type),
    /// A whole list or map.
    Collection(&'static Field),
    Scalar(ValueType),
}

/// The checks of a type, or those of its updates, compiled on first use.
pub(super) fn entry(of: &'static Type, is_update: bool) -> Option<&'static Entry> {
    let block = table::of_type(of, is_update)?;
    Some(block.entry.get_or_init(|| {
        // A test compiles all entries.
        compile(of, block.source(), is_update).unwrap_or_else(|error| {
            tracing::error!(of.name, error, "the checks of a built-in type are invalid");
            Entry::default()
        })
    }))
}

pub(super) fn compile(of: &'static Type, source: &Value, is_update: bool) -> Result<Entry> {
    let mut paths = source.as_object().ok_or("expected a map of paths")?.clone();
    let opaque: Vec<String> =
        paths.iter().filter(|(_, check)| check["opaque"] == true).map(|(field, _)| field.clone()).collect();
    for field in &opaque {
        CheckedType::Object(of).step(field)?;
        paths.remove(field);
    }
    let mut environment = Environment::new().with("self", object_type(of)).with("object", RuleType::any());
    environment = environment.with("key", RuleType::string()).with("operation", RuleType::string());
    if is_update {
        environment = environment.with("oldSelf", object_type(of));
    }
    Ok(Entry { checks: Compiler { environment, is_update }.paths(CheckedType::Object(of), &paths)?, opaque })
}

struct Compiler {
    environment: Environment,
    is_update: bool,
}

impl Compiler {
    fn paths(&self, place: CheckedType, paths: &Map<String, Value>) -> Result<Vec<Check>> {
        let mut checks = Vec::new();
        for (path, source) in paths {
            let steps: Vec<&str> = path.split('.').filter(|step| *step != "$").collect();
            checks.extend(self.path(place, &steps, source).map_err(|error| format!("{path}: {error}"))?);
        }
        Ok(checks)
    }

    fn path(&self, place: CheckedType, steps: &[&str], source: &Value) -> Result<Vec<Check>> {
        let [step, rest @ ..] = steps else { return self.check(place, source) };
        let inner = self.path(place.step(step)?, rest, source)?;
        Ok(vec![if *step == "*" { Check::Each(inner) } else { Check::Field((*step).into(), inner) }])
    }

    fn check(&self, place: CheckedType, source: &Value) -> Result<Vec<Check>> {
        match source {
            Value::String(name) => self.check(place, table::named(name).ok_or_else(|| format!("no check {name}"))?),
            Value::Array(sources) => {
                let lists: Result<Vec<_>> = sources.iter().map(|source| self.check(place, source)).collect();
                Ok(lists?.into_iter().flatten().collect())
            }
            _ => self.keywords(place, &Keywords::deserialize(source).map_err(|error| error.to_string())?),
        }
    }

    fn keywords(&self, place: CheckedType, keywords: &Keywords) -> Result<Vec<Check>> {
        let cause = match keywords.reason.as_deref() {
            None => None,
            Some("Duplicate") => Some(Cause::Duplicate),
            Some("Forbidden") => Some(Cause::Forbidden),
            Some("Required") => Some(Cause::Required),
            Some(other) => return Err(format!("no reason {other}")),
        };
        let message = keywords.message.as_ref().or(keywords.forbidden.as_ref());
        let test = |condition| Check::Test(Test { condition, cause, message: message.cloned() });
        let mut checks: Vec<Check> = self.conditions(place, keywords)?.into_iter().map(test).collect();
        if let Some(source) = &keywords.is {
            checks.extend(self.check(place, source)?);
        }
        checks.extend(self.paths(place, &keywords.fields)?);
        if let Some(source) = &keywords.each {
            checks.extend(self.path(place, &["*"], source)?);
        }
        if let Some(source) = &keywords.keys {
            checks.push(Check::Keys(self.check(CheckedType::Scalar(ValueType::Text), source)?));
        }
        Ok(match &keywords.when {
            Some(text) => vec![Check::When(self.rule(place, text)?, checks)],
            None => checks,
        })
    }

    fn conditions(&self, place: CheckedType, keywords: &Keywords) -> Result<Vec<Condition>> {
        let mut conditions = Vec::new();
        conditions.extend(keywords.required.then_some(Condition::Required));
        conditions.extend(keywords.forbidden.as_ref().map(|_| Condition::Forbidden));
        conditions.extend(keywords.choices.clone().map(Condition::Enum));
        conditions.extend(keywords.max_size.map(Condition::MaxSize));
        let is_quantity = matches!(place, CheckedType::Scalar(ValueType::Quantity));
        let bounds = [
            (Relation::AtLeast, keywords.minimum),
            (Relation::Above, keywords.above),
            (Relation::AtMost, keywords.maximum),
        ];
        for (relation, limit) in bounds {
            conditions.extend(limit.map(|limit| Condition::Bound { relation, limit, is_quantity }));
        }
        if let Some(text) = &keywords.pattern {
            conditions.push(Condition::Pattern(text.parse().map_err(|error| format!("{error}"))?));
        }
        if let Some(name) = &keywords.format {
            conditions.push(Condition::Format(formats::by_name(name).ok_or_else(|| format!("no format {name}"))?));
        }
        if let Some(fields) = &keywords.unique {
            fields.iter().try_for_each(|field| place.step("*")?.step(field).map(drop))?;
            conditions.push(Condition::Unique(fields.clone()));
        }
        for (source, is_required) in [(&keywords.one_of, true), (&keywords.at_most_one, false)] {
            let fields = match (source, place) {
                (None, _) => continue,
                (Some(source), CheckedType::Object(of)) if source == "all" => {
                    of.fields.iter().map(|field| field.name.to_owned()).collect()
                }
                (Some(source), _) => place.paths(source)?.concat(),
            };
            conditions.push(Condition::Choice { fields, is_required });
        }
        match &keywords.immutable {
            None => {}
            Some(_) if !self.is_update => return Err("only update entries can have `immutable`".into()),
            Some(Value::Bool(true)) => conditions.push(Condition::Immutable(Vec::new())),
            Some(source) => conditions.push(Condition::Immutable(place.paths(source)?)),
        }
        if let Some(text) = &keywords.rule {
            conditions.push(Condition::Rule(self.rule(place, text)?));
        }
        Ok(conditions)
    }

    fn rule(&self, place: CheckedType, text: &str) -> Result<Rule> {
        let mut environment = self.environment.clone().with("value", place.rule_type());
        if self.is_update {
            environment = environment.with("oldValue", place.rule_type());
        }
        Rule::compile(text, &environment).map_err(|error| format!("{error}: {text}"))
    }
}

impl CheckedType {
    fn of_field(field: &'static Field) -> CheckedType {
        if matches!(field.shape, Shape::List | Shape::Map) {
            CheckedType::Collection(field)
        } else {
            CheckedType::of_item(field)
        }
    }

    fn of_item(field: &'static Field) -> CheckedType {
        field.object().map_or(CheckedType::Scalar(field.value), CheckedType::Object)
    }

    fn step(self, step: &str) -> Result<CheckedType> {
        let next = match self {
            CheckedType::Object(of) => of.field(step).map(CheckedType::of_field),
            CheckedType::Collection(field) if step == "*" || field.shape == Shape::Map => {
                Some(CheckedType::of_item(field))
            }
            _ => None,
        };
        next.ok_or_else(|| format!("no field {step}"))
    }

    /// Reads a list of paths below this place.
    fn paths(self, source: &Value) -> Result<Vec<Vec<String>>> {
        let paths = Vec::<String>::deserialize(source).map_err(|error| error.to_string())?;
        let split = |path: &String| {
            path.split('.').try_fold(self, CheckedType::step)?;
            Ok(path.split('.').map(String::from).collect())
        };
        paths.iter().map(split).collect()
    }

    fn rule_type(self) -> RuleType {
        match self {
            CheckedType::Object(of) => object_type(of),
            CheckedType::Collection(field) if field.shape == Shape::Map => {
                RuleType::map(CheckedType::of_item(field).rule_type())
            }
            CheckedType::Collection(field) => RuleType::list(CheckedType::of_item(field).rule_type()),
            CheckedType::Scalar(ValueType::Int32 | ValueType::Int64) => RuleType::int(),
            CheckedType::Scalar(ValueType::Flag) => RuleType::bool(),
            CheckedType::Scalar(ValueType::Text | ValueType::Quantity | ValueType::Time) => RuleType::string(),
            CheckedType::Scalar(_) => RuleType::any(),
        }
    }
}

/// CEL compares object types by identity, so each is built once.
fn object_type(of: &'static Type) -> RuleType {
    static BUILT: Mutex<BTreeMap<(&str, &str), RuleType>> = Mutex::new(BTreeMap::new());
    let key = (of.api_version, of.name);
    if let Some(built) = BUILT.lock().get(&key) {
        return built.clone();
    }
    let mut fields = Vec::new();
    add_fields(of, &mut fields);
    BUILT.lock().entry(key).or_insert_with(|| RuleType::object(fields)).clone()
}

fn add_fields(of: &'static Type, fields: &mut Vec<(&'static str, RuleType)>) {
    for field in &of.fields {
        match (field.shape, field.object()) {
            (Shape::Inline, Some(inner)) => add_fields(inner, fields),
            _ => fields.push((field.name, CheckedType::of_field(field).rule_type())),
        }
    }
}
