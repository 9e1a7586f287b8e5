//! Validates objects of built-in kinds against the tables in `validation/tables/`, after their defaults are set.
//!
//! A table has three sorts of top-level entries:
//!
//! ```yaml
//! port-number: {minimum: 1, maximum: 65535}   # a named check
//!
//! v1.ContainerPort:                           # the checks of a type, wherever it occurs, by field path
//!   hostPort: port-number
//!
//! apps/v1.Deployment update:                  # the checks of a kind that run for the fields that an update changes
//!   spec.selector: {immutable: true}
//! ```
//!
//! In a path, `*` stands for each item of a list or value of a map, and the path `$` for the object itself. A check is
//! the name of a check, a list of checks, or a map of keywords:
//!
//! | keyword | meaning |
//! |---|---|
//! | `required`, `forbidden: MESSAGE` | the value must be set and not empty, or must not be set |
//! | `enum`, `pattern`, `format` | as in a schema; the formats are in `validation/formats.rs` |
//! | `minimum`, `above`, `maximum` | bounds of an integer or a quantity |
//! | `maxSize` | the most bytes of a string, or items of a list |
//! | `unique: [FIELD, …]` | no two items that have the first field agree in all; `[]` compares whole items |
//! | `oneOf`, `atMostOne` | how many of these fields, or of `all`, may be set |
//! | `immutable` | `true`, or the paths below the value that may change |
//! | `rule` | a CEL condition |
//! | `message`, `reason` | replace the message and the cause of the errors of the keywords above |
//! | `is`, `fields`, `each`, `keys` | further checks of the value, its paths, its items and its map keys |
//! | `when` | a CEL condition for all other keywords of the map |
//! | `opaque: true` | alone on a field of a type: the checks of the field's own type do not apply |
//!
//! CEL sees `value`, its map `key`, the object of the entry's type as `self`, the whole `object`, and the `operation`:
//! `create`, `update`, or in an update entry the subresource. Update entries also see `oldValue` and `oldSelf`.
//!
//! Only `required` applies to a missing value, except in update entries. A `rule` that cannot be evaluated passes, and
//! such a `when` is false. Rules therefore need not guard against missing fields or against values of a wrong type,
//! which the schema reports. Fields that Kubernetes omits when they are zero or false are missing here too.
//!
//! Where feature gates relax a check of Kubernetes 1.34, the tables can be more lenient. A service's name may start
//! with a digit, any container may have a `restartPolicy`, the resources of a suspended job may change, and an
//! autoscaler with an object or external metric may scale to zero. Fields that 1.34 has switched off are stored
//! unchecked, except that a claim's `dataSourceRef` with a namespace is dropped. Writing a quantity in another unit
//! does not count as a change. The only warnings about valid values are those for repeated variables, ports and image
//! pull secrets.

mod compile;
mod formats;
mod run;
mod table;
#[cfg(test)]
mod tests;

use microcluster_rules::{Pattern, Rule};
use serde_json::Value;

use crate::wire::types::Type;
use crate::{Cause, FieldError};
use run::Run;

/// Checks the values of an object. An update may keep the mistakes of `old`, which an earlier release has accepted.
pub(crate) fn check_values(of: &'static Type, new: &Value, old: Option<&Value>) -> Vec<FieldError> {
    let Some(old) = old else { return Run::new(new, "create").values(of, &Value::Null) };
    let errors = Run::new(new, "update").values(of, old);
    if errors.is_empty() {
        return errors;
    }
    let stored = Run::new(old, "update").mistakes(of, new);
    Run::new(new, "update").tolerating(stored).values(of, old)
}

/// Checks the changes of an update through a subresource, which is empty for the object itself.
pub(crate) fn check_update(of: &'static Type, subresource: &str, new: &Value, old: &Value) -> Vec<FieldError> {
    Run::new(new, if subresource.is_empty() { "update" } else { subresource }).changes(of, old)
}

/// A compiled entry of a table.
#[derive(Debug, Default)]
struct Entry {
    checks: Vec<Check>,
    /// The fields whose types are not checked.
    opaque: Vec<String>,
}

#[derive(Debug)]
enum Check {
    Field(String, Vec<Check>),
    Each(Vec<Check>),
    Keys(Vec<Check>),
    When(Rule, Vec<Check>),
    Test(Test),
}

#[derive(Debug)]
struct Test {
    condition: Condition,
    cause: Option<Cause>,
    message: Option<String>,
}

/// What a value must be.
#[derive(Debug)]
enum Condition {
    Required,
    Forbidden,
    Enum(Vec<Value>),
    Pattern(Pattern),
    Format(fn(&str) -> bool),
    Bound {
        relation: Relation,
        limit: i64,
        is_quantity: bool,
    },
    MaxSize(usize),
    Unique(Vec<String>),
    Choice {
        fields: Vec<String>,
        is_required: bool,
    },
    /// Unchanged, except at these paths.
    Immutable(Vec<Vec<String>>),
    Rule(Rule),
}

#[derive(Clone, Copy, Debug)]
enum Relation {
    AtLeast,
    Above,
    AtMost,
}
