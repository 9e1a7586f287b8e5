//! Runs compiled checks over an object.

mod condition;

use std::collections::HashMap;

use microcluster_rules::{Budget, Rule};
use serde_json::Value;

use super::{Check, Condition, Test, compile};
use crate::FieldError;
use crate::wire::field_error::ERRORS_MAX;
use crate::wire::field_path::Path;
use crate::wire::object::items;
use crate::wire::types::{Shape, Type};

/// What the rules may cost for one object. The remaining rules then pass.
const BUDGET: u64 = 10_000_000;

/// How often each test fails for each value. Paths are left out because the items of a list can move.
pub(super) type Violations = HashMap<(*const Test, String), usize>;

pub(super) struct Run<'a> {
    object: &'a Value,
    operation: Value,
    budget: Budget,
    mode: Mode,
    mistakes: Violations,
    errors: Vec<FieldError>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    /// Reports the mistakes that are not in `mistakes`.
    Values,
    /// Only adds to `mistakes`.
    Count,
    /// Reports the forbidden changes.
    Changes,
}

/// The value that a check applies to. Missing values are `Null`.
#[derive(Clone, Copy)]
struct At<'a> {
    value: &'a Value,
    old: &'a Value,
    key: &'a Value,
    /// The object of the entry's type, and its old value.
    owner: (&'a Value, &'a Value),
    path: &'a Path<'a>,
}

impl<'a> Run<'a> {
    pub fn new(object: &'a Value, operation: &str) -> Self {
        let (budget, mistakes) = (Budget::new(BUDGET), Violations::new());
        Run { object, operation: operation.into(), budget, mode: Mode::Values, mistakes, errors: Vec::new() }
    }

    pub fn tolerating(self, mistakes: Violations) -> Self {
        Run { mistakes, ..self }
    }

    /// The errors in the parts of the object that differ from `other`.
    pub fn values(mut self, of: &'static Type, other: &Value) -> Vec<FieldError> {
        self.walk(of, self.object, other, &Path::Root);
        self.errors
    }

    /// The mistakes in the parts of the object that differ from `other`.
    pub fn mistakes(mut self, of: &'static Type, other: &Value) -> Violations {
        self.mode = Mode::Count;
        self.walk(of, self.object, other, &Path::Root);
        self.mistakes
    }

    /// The errors of the kind's update entry.
    pub fn changes(mut self, of: &'static Type, old: &Value) -> Vec<FieldError> {
        self.mode = Mode::Changes;
        let (value, checks) = (self.object, compile::entry(of, true).map_or(&[][..], |entry| &entry.checks));
        self.checks(checks, At { value, old, key: &Value::Null, owner: (value, old), path: &Path::Root });
        self.errors
    }

    /// Checks an object, and then the objects within it.
    fn walk(&mut self, of: &'static Type, value: &Value, other: &Value, path: &Path<'_>) {
        if !value.is_object() || value == other || self.errors.len() >= ERRORS_MAX {
            return;
        }
        let entry = compile::entry(of, false);
        if let Some(entry) = entry {
            let none = &Value::Null;
            self.checks(&entry.checks, At { value, old: none, key: none, owner: (value, none), path });
        }
        for field in of.fields.iter().filter(|field| field.name != "metadata") {
            let Some(inner) = field.object() else { continue };
            if field.shape == Shape::Inline {
                self.walk(inner, value, other, path);
                continue;
            }
            let Some(value) = value.get(field.name) else { continue };
            if entry.is_some_and(|entry| entry.opaque.iter().any(|name| name == field.name)) {
                continue;
            }
            let (other, path) = (&other[field.name], Path::Field(path, field.name));
            match field.shape {
                Shape::List => {
                    for (index, item) in items(value).iter().enumerate() {
                        self.walk(inner, item, &other[index], &Path::Index(&path, index));
                    }
                }
                Shape::Plain | Shape::Optional => self.walk(inner, value, other, &path),
                Shape::Map | Shape::Inline => {}
            }
        }
    }

    fn checks(&mut self, checks: &[Check], at: At<'_>) {
        let is_change = self.mode == Mode::Changes;
        if is_change && at.value == at.old {
            return;
        }
        let before = self.errors.len();
        for check in checks {
            // One error is enough for a single value.
            let has_error = self.errors.len() > before && !at.value.is_object() && !at.value.is_array();
            if has_error || self.errors.len() >= ERRORS_MAX {
                return;
            }
            if is_change || !at.value.is_null() || applies_to_missing(check) {
                self.check(check, at);
            }
        }
    }

    fn check(&mut self, check: &Check, at: At<'_>) {
        match check {
            Check::Field(name, checks) => {
                let (value, old) = (&at.value[name], &at.old[name]);
                self.checks(checks, At { value, old, path: &Path::Field(at.path, name), ..at });
            }
            Check::Each(checks) => {
                for (index, value) in items(at.value).iter().enumerate() {
                    self.checks(checks, At { value, old: &at.old[index], path: &Path::Index(at.path, index), ..at });
                }
                for (name, value) in at.value.as_object().into_iter().flatten() {
                    let (key, path) = (&Value::from(name.as_str()), &Path::Key(at.path, name));
                    self.checks(checks, At { value, old: &at.old[name], key, path, ..at });
                }
            }
            Check::Keys(checks) => {
                for name in at.value.as_object().into_iter().flat_map(|entries| entries.keys()) {
                    let key = &Value::from(name.as_str());
                    self.checks(checks, At { value: key, old: &Value::Null, key, ..at });
                }
            }
            Check::When(rule, checks) => {
                if self.evaluate(rule, at) == Some(true) {
                    self.checks(checks, at);
                }
            }
            Check::Test(test) => self.test(test, at),
        }
    }

    fn test(&mut self, test: &Test, at: At<'_>) {
        match &test.condition {
            Condition::Unique(fields) => {
                for (index, value) in condition::repeated(items(at.value), fields) {
                    let item = Path::Index(at.path, index);
                    let path = fields.first().map_or(item, |field| Path::Field(&item, field));
                    self.fail(test, value, &path);
                }
            }
            Condition::Rule(rule) => {
                if self.evaluate(rule, at) == Some(false) {
                    self.fail(test, at.value, at.path);
                }
            }
            other if condition::holds(other, at.value, at.old) => {}
            _ => self.fail(test, at.value, at.path),
        }
    }

    fn evaluate(&mut self, rule: &Rule, at: At<'_>) -> Option<bool> {
        let all = [
            ("value", at.value),
            ("self", at.owner.0),
            ("key", at.key),
            ("object", self.object),
            ("operation", &self.operation),
            ("oldValue", at.old),
            ("oldSelf", at.owner.1),
        ];
        let present: Vec<(&str, &Value)> = all.into_iter().filter(|(_, value)| !value.is_null()).collect();
        rule.evaluate(&present, &mut self.budget).ok()?.as_bool()
    }

    fn fail(&mut self, test: &Test, value: &Value, path: &Path<'_>) {
        let scalar = if value.is_object() || value.is_array() { String::new() } else { value.to_string() };
        let count = self.mistakes.entry((std::ptr::from_ref(test), scalar)).or_default();
        if self.mode == Mode::Count {
            *count += 1;
        } else if *count > 0 {
            *count -= 1;
        } else if self.errors.len() < ERRORS_MAX {
            self.errors.push(condition::error(test, value, path));
        }
    }
}

fn applies_to_missing(check: &Check) -> bool {
    match check {
        Check::Test(test) => matches!(test.condition, Condition::Required),
        Check::When(_, checks) => checks.iter().any(applies_to_missing),
        Check::Field(..) | Check::Each(_) | Check::Keys(_) => false,
    }
}
