//! The subset of JSONPath that CRDs use: fields, indexes such as `[0]`, `[-1:]` and `[*]`, filters such as
//! `[?(@.type=="Ready")]`, and recursive descent (`..`).

use std::cmp::Ordering;

use serde_json::Value;

use crate::wire::nesting_limit::DEPTH_MAX;

/// The steps from an object to some of its values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct JsonPath(Vec<PathStep>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum PathStep {
    Field(String),
    /// Counted from the end, if it is negative.
    Item(i64),
    /// The items from one place up to another one, with steps of a size.
    Slice {
        from: Option<i64>,
        to: Option<i64>,
        step: usize,
    },
    All,
    /// The value itself, and all values within it.
    Below,
    /// What one of several steps finds, one after the other.
    Several(Vec<PathStep>),
    /// The items that have a value at the path, and if there is a test, one that passes it.
    Filter {
        path: JsonPath,
        test: Option<(&'static str, Value)>,
    },
}

/// The longer ones come first.
const COMPARISONS: [&str; 6] = ["==", "!=", "<=", ">=", "<", ">"];

impl JsonPath {
    /// Reads a path that begins with a dot: `.spec.hosts[0].name`. `None` if it is invalid or unsupported.
    pub fn parse(text: &str) -> Option<JsonPath> {
        if !text.starts_with(['.', '[']) {
            return None;
        }
        let (mut steps, mut rest) = (Vec::new(), text);
        while !rest.is_empty() {
            if let Some(after) = rest.strip_prefix("..") {
                if steps.contains(&PathStep::Below) {
                    return None;
                }
                steps.push(PathStep::Below);
                rest = if after.starts_with('[') { after } else { &rest[1..] };
            }
            let (step, after) = match rest.strip_prefix('[') {
                Some(inside) => {
                    let end = closing(inside)?;
                    (bracket(inside[..end].trim())?, &inside[end + 1..])
                }
                None => field(rest.strip_prefix('.').unwrap_or(rest))?,
            };
            steps.push(step);
            rest = after;
            if steps.len() > DEPTH_MAX {
                return None;
            }
        }
        Some(JsonPath(steps))
    }

    /// All values at the path.
    pub fn find<'a>(&self, object: &'a Value) -> Vec<&'a Value> {
        self.0.iter().fold(vec![object], |values, step| values.into_iter().flat_map(|value| step.take(value)).collect())
    }

    /// The first value at the path.
    pub fn first<'a>(&self, object: &'a Value) -> Option<&'a Value> {
        self.find(object).into_iter().next()
    }

    /// The names of the fields, if the path has only fields.
    pub fn fields(&self) -> Option<Vec<&str>> {
        let names = self.0.iter().map(|step| match step {
            PathStep::Field(name) => Some(name.as_str()),
            _ => None,
        });
        names.collect()
    }
}

impl PathStep {
    fn take<'a>(&self, value: &'a Value) -> Vec<&'a Value> {
        match (self, value) {
            (PathStep::Field(name), _) => value.get(name).into_iter().collect(),
            (PathStep::Item(index), Value::Array(list)) => {
                let index = if *index < 0 { list.len() as i64 + index } else { *index };
                usize::try_from(index).ok().and_then(|index| list.get(index)).into_iter().collect()
            }
            (PathStep::Slice { from, to, step }, Value::Array(list)) => {
                let place = |index: i64| {
                    let index = if index < 0 { list.len() as i64 + index } else { index };
                    usize::try_from(index).unwrap_or_default().min(list.len())
                };
                let (from, to) = (place(from.unwrap_or_default()), to.map_or(list.len(), place));
                list.get(from..to).unwrap_or_default().iter().step_by(*step).collect()
            }
            (PathStep::Below, value) => {
                let mut matches = Vec::new();
                add_all(value, &mut matches);
                matches
            }
            (PathStep::Several(steps), value) => steps.iter().flat_map(|step| step.take(value)).collect(),
            (PathStep::All, Value::Array(list)) => list.iter().collect(),
            (PathStep::All, Value::Object(map)) => map.values().collect(),
            (PathStep::Filter { path, test }, Value::Array(list)) => {
                let passes =
                    |candidate: &Value| test.as_ref().is_none_or(|(name, value)| compare(candidate, name, value));
                list.iter().filter(|item| path.first(item).is_some_and(passes)).collect()
            }
            _ => Vec::new(),
        }
    }
}

fn add_all<'a>(value: &'a Value, matches: &mut Vec<&'a Value>) {
    matches.push(value);
    match value {
        Value::Array(list) => list.iter().for_each(|item| add_all(item, matches)),
        Value::Object(map) => map.values().for_each(|field| add_all(field, matches)),
        _ => {}
    }
}

fn compare(candidate: &Value, name: &str, value: &Value) -> bool {
    let order = match (candidate, value) {
        (Value::Number(one), Value::Number(other)) => {
            one.as_f64().zip(other.as_f64()).and_then(|(one, other)| one.partial_cmp(&other))
        }
        (Value::String(one), Value::String(other)) => Some(one.cmp(other)),
        (one, other) => (one == other).then_some(Ordering::Equal),
    };
    match name {
        "==" => order == Some(Ordering::Equal),
        "!=" => order != Some(Ordering::Equal),
        "<=" => order.is_some_and(Ordering::is_le),
        ">=" => order.is_some_and(Ordering::is_ge),
        "<" => order.is_some_and(Ordering::is_lt),
        _ => order.is_some_and(Ordering::is_gt),
    }
}

/// A field after its dot. A backslash takes the next character as it is.
fn field(text: &str) -> Option<(PathStep, &str)> {
    let (mut name, mut characters) = (String::new(), text.char_indices());
    let mut end = text.len();
    while let Some((index, character)) = characters.next() {
        match character {
            '\\' => name.extend(characters.next().map(|(_, escaped)| escaped)),
            '.' | '[' => {
                end = index;
                break;
            }
            other => name.push(other),
        }
    }
    match name.as_str() {
        "" => None,
        "*" => Some((PathStep::All, &text[end..])),
        _ => Some((PathStep::Field(name), &text[end..])),
    }
}

/// What is between two brackets. Nothing stands for the first item.
fn bracket(text: &str) -> Option<PathStep> {
    if text == "*" {
        return Some(PathStep::All);
    }
    if let Ok(index) = if text.is_empty() { Ok(0) } else { text.parse() } {
        return Some(PathStep::Item(index));
    }
    if let Some(inside) = text.strip_prefix("?(").and_then(|text| text.strip_suffix(')')) {
        return filter(inside);
    }
    let parts: Vec<&str> = outside_quotes(text, ',');
    if parts.len() > 1 {
        return parts.into_iter().map(|part| bracket(part.trim())).collect::<Option<_>>().map(PathStep::Several);
    }
    quoted(text).map(|name| PathStep::Field(name.into())).or_else(|| slice(text))
}

/// `FROM:TO:STEP`, of which each can be missing.
fn slice(text: &str) -> Option<PathStep> {
    let number = |part: &str| if part.is_empty() { Some(None) } else { part.parse().ok().map(Some) };
    let numbers: Option<Vec<Option<i64>>> = text.split(':').map(str::trim).map(number).collect();
    match numbers?.as_slice() {
        [from, to] => Some(PathStep::Slice { from: *from, to: *to, step: 1 }),
        [from, to, step] => {
            let step = usize::try_from(step.unwrap_or(1)).ok().filter(|step| *step > 0)?;
            Some(PathStep::Slice { from: *from, to: *to, step })
        }
        _ => None,
    }
}

fn filter(text: &str) -> Option<PathStep> {
    let comparison = COMPARISONS.into_iter().filter_map(|name| Some((text.find(name)?, name)));
    // Of two at the same place, the longer one.
    let first = comparison.min_by_key(|(place, name)| (*place, usize::MAX - name.len()));
    let (path, test) = match first {
        None => (text, None),
        Some((place, name)) => {
            let value = text[place + name.len()..].trim();
            let value = quoted(value).map(Value::from).or_else(|| serde_json::from_str(value).ok())?;
            (&text[..place], Some((name, value)))
        }
    };
    let path = path.trim().strip_prefix('@')?;
    if path.contains("?(") {
        // Filters cannot be nested.
        return None;
    }
    let path = if path.is_empty() { JsonPath(Vec::new()) } else { JsonPath::parse(path)? };
    Some(PathStep::Filter { path, test })
}

/// The parts of a text between separators that are not in quotes.
fn outside_quotes(text: &str, separator: char) -> Vec<&str> {
    let mut quote = None;
    let parts = text.split(|character| {
        match quote {
            Some(open) if open == character => quote = None,
            None if character == '"' || character == '\'' => quote = Some(character),
            _ => {}
        }
        quote.is_none() && character == separator
    });
    parts.collect()
}

fn quoted(text: &str) -> Option<&str> {
    let inside = |quote| text.strip_prefix(quote)?.strip_suffix(quote);
    inside('"').or_else(|| inside('\''))
}

/// The place of the bracket that closes an open one. Those in quotes do not count.
fn closing(text: &str) -> Option<usize> {
    let (mut quote, mut depth) = (None, 0);
    for (index, character) in text.char_indices() {
        match (quote, character) {
            (Some(open), _) if open == character => quote = None,
            (Some(_), _) => {}
            (None, '"' | '\'') => quote = Some(character),
            (None, '[') => depth += 1,
            (None, ']') if depth == 0 => return Some(index),
            (None, ']') => depth -= 1,
            _ => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn paths_find_values() {
        let object = json!({
            "spec": {"a.b": 1, "tags": ["a", "b"], "list": [{"n": "x"}, {"n": "y"}]},
            "conditions": [{"type": "Ready", "status": "True"}, {"type": "Old", "status": "False"}],
        });
        for (path, expected) in [
            (".spec.a\\.b", json!([1])),
            (".spec['a.b']", json!([1])),
            (".spec.list[*].n", json!(["x", "y"])),
            (".spec.list[].n", json!(["x"])),
            (".spec.tags[?(@ == \"b\")]", json!(["b"])),
            (".spec.list[1].n", json!(["y"])),
            (".spec.list[-2].n", json!(["x"])),
            (".conditions[?(@.type==\"Ready\")].status", json!(["True"])),
            (".conditions[?(@.type != 'Ready')].status", json!(["False"])),
            (".spec.none.more", json!([])),
            (".spec.list[-1:].n", json!(["y"])),
            (".spec.list[:1].n", json!(["x"])),
            (".spec.list[0:2:2].n", json!(["x"])),
            (".spec.list[5:].n", json!([])),
            (".spec.list[1,0].n", json!(["y", "x"])),
            (".spec['a.b','none']", json!([1])),
            ("..n", json!(["x", "y"])),
            (".conditions[?(@.status)].type", json!(["Ready", "Old"])),
            (".conditions[?(@.type >= 'P')].type", json!(["Ready"])),
        ] {
            assert_eq!(json!(JsonPath::parse(path).unwrap().find(&object)), expected, "{path}");
        }
    }

    #[test]
    fn other_texts_are_rejected() {
        for path in ["", "spec.a", ".", ".a..b..c", ".a[", ".a[x]", ".a[1:2:0]", ".a[?(b==1)]", ".a[?(@.b==x)]"] {
            assert!(JsonPath::parse(path).is_none(), "{path}");
        }
        for long in [".a", "[?(@", "[", "[0,"] {
            assert!(JsonPath::parse(&long.repeat(1_000_000)).is_none(), "{long}");
        }
    }
}
