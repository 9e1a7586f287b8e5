//! Label and field selectors.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::Value;

use crate::wire::api_error::{ApiError, Result};
use crate::wire::name_syntax::{is_label_value, is_qualified_name};

const NAME: &str = "/metadata/name";
const NAMESPACE: &str = "/metadata/namespace";

/// The conditions of one request on the objects of a kind. An object has to meet all of them.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Selector {
    labels: Vec<Requirement>,
    fields: Vec<FieldRequirement>,
    /// The only name that the fields allow.
    pub name: Option<String>,
}

#[derive(Clone, Debug, PartialEq)]
struct Requirement {
    key: String,
    test: Test,
}

#[derive(Clone, Debug, PartialEq)]
enum Test {
    Exists,
    Missing,
    In(BTreeSet<String>),
    NotIn(BTreeSet<String>),
    More(i64),
    Less(i64),
}

#[derive(Clone, Debug, PartialEq)]
struct FieldRequirement {
    /// A JSON pointer.
    pointer: String,
    /// The value of an object without the field.
    missing: String,
    value: String,
    is_equal: bool,
}

/// A field that clients can select by.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Selectable {
    pub name: String,
    /// Where stored objects have it.
    pub pointer: String,
    /// The value of an object without the field.
    pub missing: String,
}

impl Selectable {
    /// `metadata.name`, or another path of names.
    pub fn new(name: impl Into<String>) -> Selectable {
        let name = name.into();
        Selectable { pointer: format!("/{}", name.replace('.', "/")), name, missing: String::new() }
    }
}

/// The labels and the selectable fields of an object, so that many selectors can test it without parsing it.
#[derive(Clone, Debug)]
pub(crate) struct Attributes {
    labels: Value,
    /// The JSON pointer and the value of each field that the object has.
    fields: Vec<(String, String)>,
}

impl Selector {
    /// Reads both selectors. `selectable` are the declared fields of the kind.
    pub fn parse(labels: &str, fields: &str, selectable: &[Selectable]) -> Result<Selector> {
        let fields = parse_fields(fields, selectable)?;
        let name = fields.iter().find(|field| field.is_equal && field.pointer == NAME);
        let labels = split(labels).map(parse_label).collect::<Result<_>>()?;
        Ok(Selector { labels, name: name.map(|field| field.value.clone()), fields })
    }

    pub fn is_empty(&self) -> bool {
        self.labels.is_empty() && self.fields.is_empty()
    }

    pub fn has_labels(&self) -> bool {
        !self.labels.is_empty()
    }

    /// Whether it tests a field other than the name and the namespace.
    pub fn has_declared_fields(&self) -> bool {
        !self.fields.iter().all(FieldRequirement::is_on_key)
    }

    /// Only the conditions on the name and the namespace, which are the same in every version of a kind.
    pub fn on_key(&self) -> Selector {
        let fields = self.fields.iter().filter(|field| field.is_on_key()).cloned().collect();
        Selector { labels: Vec::new(), fields, name: self.name.clone() }
    }

    /// Whether an object meets the conditions on its name and namespace.
    pub fn accepts_key(&self, namespace: &str, name: &str) -> bool {
        self.fields.iter().all(|field| match field.pointer.as_str() {
            NAME => field.accepts(Some(name)),
            NAMESPACE => field.accepts(Some(namespace)),
            _ => true,
        })
    }

    /// Whether an object meets all other conditions.
    pub fn accepts_attributes(&self, attributes: &Attributes) -> bool {
        let mut declared = self.fields.iter().filter(|field| !field.is_on_key());
        self.accepts_labels(&attributes.labels) && declared.all(|field| field.accepts(attributes.field(&field.pointer)))
    }

    /// Whether the object in JSON meets all conditions.
    pub fn accepts(&self, body: &str) -> bool {
        if self.is_empty() {
            return true;
        }
        if self.fields.is_empty() {
            // Reads the labels alone, which is quicker than the whole object.
            let labelled: Labelled = serde_json::from_str(body).unwrap_or_default();
            return self.accepts_labels(&labelled.metadata.labels);
        }
        let Ok(object) = serde_json::from_str::<Value>(body) else { return false };
        let accepts = |field: &FieldRequirement| field.accepts(field_text(&object, &field.pointer).as_deref());
        self.accepts_labels(&object["metadata"]["labels"]) && self.fields.iter().all(accepts)
    }

    pub fn accepts_labels(&self, labels: &Value) -> bool {
        self.labels.iter().all(|requirement| requirement.accepts(labels.get(&requirement.key).and_then(Value::as_str)))
    }
}

impl Attributes {
    pub fn of(object: &Value, selectable: &[Selectable]) -> Attributes {
        let read = |field: &Selectable| Some((field.pointer.clone(), field_text(object, &field.pointer)?));
        let fields = selectable.iter().filter_map(read).collect();
        Attributes { labels: object["metadata"]["labels"].clone(), fields }
    }

    /// An estimate of the memory that they use.
    pub fn bytes(&self) -> usize {
        let labels = self.labels.as_object().into_iter().flatten();
        let labels = labels.map(|(key, value)| (key.as_str(), value.as_str().unwrap_or_default()));
        let fields = self.fields.iter().map(|(pointer, value)| (pointer.as_str(), value.as_str()));
        labels.chain(fields).map(|(key, value)| 128 + key.len() + value.len()).sum::<usize>() + 512
    }

    fn field(&self, pointer: &str) -> Option<&str> {
        self.fields.iter().find(|(known, _)| known == pointer).map(|(_, value)| value.as_str())
    }
}

/// A Kubernetes label selector, such as `tier=gold,!old`.
#[derive(Clone, Debug, Default)]
pub struct LabelSelector(Selector);

impl LabelSelector {
    /// Parses a selector. An empty selector matches everything.
    ///
    /// # Errors
    /// Returns a 400 error if `text` is not a valid selector.
    pub fn parse(text: &str) -> microcluster::Result<LabelSelector> {
        let selector = Selector::parse(text, "", &[]);
        selector.map(LabelSelector).map_err(|failure| microcluster::Error::bad_request(failure.to_string()))
    }

    /// Returns whether the selector matches `labels`, a JSON object of strings.
    #[doc(alias = "matches")]
    #[must_use]
    pub fn accepts(&self, labels: &Value) -> bool {
        self.0.accepts_labels(labels)
    }
}

#[derive(Default, Deserialize)]
struct Labelled {
    #[serde(default)]
    metadata: Labels,
}

#[derive(Default, Deserialize)]
struct Labels {
    #[serde(default)]
    labels: Value,
}

impl Requirement {
    fn accepts(&self, label: Option<&str>) -> bool {
        let number = || label.and_then(|label| label.parse::<i64>().ok());
        match &self.test {
            Test::Exists => label.is_some(),
            Test::Missing => label.is_none(),
            Test::In(values) => label.is_some_and(|label| values.contains(label)),
            Test::NotIn(values) => label.is_none_or(|label| !values.contains(label)),
            Test::More(than) => number().is_some_and(|number| number > *than),
            Test::Less(than) => number().is_some_and(|number| number < *than),
        }
    }
}

impl FieldRequirement {
    fn accepts(&self, actual: Option<&str>) -> bool {
        (actual.unwrap_or(&self.missing) == self.value) == self.is_equal
    }

    fn is_on_key(&self) -> bool {
        [NAME, NAMESPACE].contains(&self.pointer.as_str())
    }
}

fn field_text(object: &Value, pointer: &str) -> Option<String> {
    match object.pointer(pointer)? {
        Value::Null => None,
        Value::String(text) => Some(text.clone()),
        other => Some(other.to_string()),
    }
}

fn parse_fields(text: &str, selectable: &[Selectable]) -> Result<Vec<FieldRequirement>> {
    // A backslash takes a comma for a part of the value.
    let mut is_escaped = false;
    let parts = text.split(move |character| {
        let ends = character == ',' && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
        ends
    });
    parts.map(str::trim).filter(|part| !part.is_empty()).map(|part| parse_field(part, selectable)).collect()
}

/// The value that a selector writes with `\\`, `\,` and `\=`.
fn unescape(value: &str) -> Option<String> {
    let (mut text, mut characters) = (String::new(), value.chars());
    while let Some(character) = characters.next() {
        text.push(match character {
            '\\' => characters.next().filter(|escaped| ['\\', ',', '='].contains(escaped))?,
            '=' => return None,
            other => other,
        });
    }
    Some(text)
}

fn parse_field(part: &str, selectable: &[Selectable]) -> Result<FieldRequirement> {
    let wrong = || ApiError::bad_request(format!("the field selector {part:?} is not FIELD=VALUE or FIELD!=VALUE"));
    let (field, value) = part.split_once('=').ok_or_else(wrong)?;
    let (field, is_equal) = field.strip_suffix('!').map_or((field, true), |field| (field, false));
    let value = value.strip_prefix('=').unwrap_or(value);
    let common = ["metadata.name", "metadata.namespace"].into_iter().find(|name| *name == field).map(Selectable::new);
    let Some(known) = common.or_else(|| selectable.iter().find(|known| known.name == field).cloned()) else {
        let message = format!("objects cannot be selected by the field {field:?}; the CRD must declare it");
        return Err(ApiError::bad_request(message));
    };
    let value = unescape(value).ok_or_else(wrong)?;
    Ok(FieldRequirement { pointer: known.pointer, missing: known.missing, value, is_equal })
}

fn parse_label(part: &str) -> Result<Requirement> {
    let wrong = || ApiError::bad_request(format!("cannot parse the label selector {part:?}"));
    let (key, test) = if let Some(key) = part.strip_prefix('!') {
        (key, Test::Missing)
    } else if let Some((key, value)) = part.split_once("!=") {
        (key, Test::NotIn([value.trim().into()].into()))
    } else if let Some((key, value)) = part.split_once('=') {
        (key, Test::In([value.strip_prefix('=').unwrap_or(value).trim().into()].into()))
    } else if let Some((key, value)) = part.split_once('>') {
        (key, Test::More(value.trim().parse().map_err(|_| wrong())?))
    } else if let Some((key, value)) = part.split_once('<') {
        (key, Test::Less(value.trim().parse().map_err(|_| wrong())?))
    } else if let Some(list) = part.strip_suffix(')') {
        let (head, list) = list.split_once('(').ok_or_else(wrong)?;
        let values = list.split(',').map(|value| value.trim().to_owned()).collect();
        match head.trim().rsplit_once(char::is_whitespace) {
            Some((key, "in")) => (key, Test::In(values)),
            Some((key, "notin")) => (key, Test::NotIn(values)),
            _ => return Err(wrong()),
        }
    } else {
        (part, Test::Exists)
    };
    let has_values = match &test {
        Test::In(values) | Test::NotIn(values) => values.iter().all(|value| is_label_value(value)),
        _ => true,
    };
    if !is_qualified_name(key.trim()) || !has_values {
        return Err(wrong());
    }
    Ok(Requirement { key: key.trim().into(), test })
}

/// The parts between commas. Commas in parentheses do not count.
fn split(text: &str) -> impl Iterator<Item = &str> {
    let mut depth = 0;
    let parts = text.split(move |character| {
        match character {
            '(' => depth += 1,
            ')' => depth -= 1,
            _ => {}
        }
        character == ',' && depth == 0
    });
    parts.map(str::trim).filter(|part| !part.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    const OBJECT: &str = r#"{"metadata": {"name": "h1", "labels": {"tier": "gold", "n": "5"}}, "spec": {"size": 3}}"#;

    fn selects(labels: &str, fields: &str) -> Option<bool> {
        let selectable = [Selectable::new("spec.size")];
        let selector = Selector::parse(labels, fields, &selectable).ok()?;
        let attributes = Attributes::of(&serde_json::from_str(OBJECT).unwrap(), &selectable);
        let in_parts = selector.accepts_key("", "h1") && selector.accepts_attributes(&attributes);
        assert_eq!(in_parts, selector.accepts(OBJECT), "{labels} {fields}");
        Some(in_parts)
    }

    #[test]
    fn labels_are_compared() {
        for accepted in
            ["", "tier", "!none", "tier=gold", "tier==gold", "tier!=tin", "none!=x", "tier in (tin, gold),n"]
        {
            assert_eq!(selects(accepted, ""), Some(true), "{accepted}");
        }
        for rejected in ["!tier", "tier=tin", "tier notin (gold)", "n>5", "n<5", "tier>3"] {
            assert_eq!(selects(rejected, ""), Some(false), "{rejected}");
        }
        for unreadable in ["tier in gold", "tier=a b", "-a", "n>x", "(a)", "a in (b"] {
            assert_eq!(selects(unreadable, ""), None, "{unreadable}");
        }
    }

    #[test]
    fn fields_are_compared() {
        assert_eq!(selects("", "metadata.name=h1,spec.size==3"), Some(true));
        assert_eq!(selects("tier", "spec.size!=3"), Some(false));
        assert_eq!(selects("", "metadata.name!=h1"), Some(false));
        assert_eq!(selects("", "spec.other=3"), None);
        assert_eq!(selects("", "spec.size"), None);
    }

    #[test]
    fn fields_can_have_any_value() {
        let value = |text: &str| Some(Selector::parse("", text, &[]).ok()?.name.unwrap_or_default());
        assert_eq!(value(r"metadata.name=a\,b\=c\\,metadata.namespace=d"), Some(r"a,b=c\".to_owned()));
        for wrong in ["metadata.name=a=b", r"metadata.name=a\b", r"metadata.name=a\"] {
            assert_eq!(value(wrong), None, "{wrong}");
        }
    }
}
