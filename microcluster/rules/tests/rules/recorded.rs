//! Compares this crate with the recorded responses of the Kubernetes API server for 214 rules.

use microcluster_rules::{Budget, Environment, EvaluationError, Rule, Type};
use serde_json::{Value, json};

/// The largest request of Kubernetes, which bounds what a schema leaves open.
const REQUEST_MAX: u64 = 3 << 20;

/// The type of a value with this schema, and the smallest size of its JSON, as far as the recorded schemas go.
fn declared(schema: &Value) -> (Type, u64) {
    let size = |key: &str| schema[key].as_u64();
    let text = size("maxLength").map_or(REQUEST_MAX - 2, |length| length * 4);
    if schema["x-kubernetes-int-or-string"] == true {
        return (Type::any().at_most(text), 1);
    }
    match (schema["type"].as_str().unwrap(), schema["format"].as_str()) {
        ("integer", _) => (Type::int(), 1),
        ("number", _) => (Type::double(), 1),
        ("boolean", _) => (Type::bool(), 4),
        ("string", Some("date-time")) => (Type::timestamp(), 21),
        ("string", Some("duration")) => (Type::duration(), 3),
        ("string", Some("byte")) => (Type::bytes().at_most(size("maxLength").unwrap_or(REQUEST_MAX - 2)), 2),
        ("string", _) => {
            let choices =
                schema["enum"].as_array().and_then(|all| all.iter().map(|text| text.as_str().unwrap().len()).max());
            (Type::string().at_most(choices.map_or(text, |length| length as u64)), 2)
        }
        ("array", _) => {
            let (item, item_size) = declared(&schema["items"]);
            (Type::list(item).at_most(size("maxItems").unwrap_or((REQUEST_MAX - 2) / (item_size + 1))), 2)
        }
        ("object", _) if schema["additionalProperties"].is_object() => {
            let (value, value_size) = declared(&schema["additionalProperties"]);
            (Type::map(value).at_most(size("maxProperties").unwrap_or((REQUEST_MAX - 2) / (value_size + 6))), 2)
        }
        ("object", _) => {
            let required = |name: &String| {
                schema["required"].as_array().is_some_and(|names| names.iter().any(|required| required == name))
            };
            let fields = schema["properties"].as_object().unwrap();
            let sizes = fields
                .iter()
                .filter(|(name, _)| required(name))
                .map(|(name, field)| name.len() as u64 + declared(field).1 + 4);
            (
                Type::object(fields.iter().map(|(name, field)| (name.as_str(), declared(field).0))),
                2 + sizes.sum::<u64>(),
            )
        }
        (other, _) => panic!("{other}"),
    }
}

fn result(rule: &str, environment: &Environment, object: &Value) -> (Value, String) {
    let rule = match Rule::compile_as(rule, environment, &Type::bool()) {
        Ok(rule) => rule,
        Err(error) => return (json!("refused"), error.to_string()),
    };
    match rule.evaluate(&[("self", object)], &mut Budget::new(1_000_000)) {
        Ok(value) => (value, String::new()),
        Err(error) => {
            assert_ne!(error, EvaluationError::BudgetExceeded);
            (json!("error"), error.to_string())
        }
    }
}

#[test]
fn gives_the_recorded_results() {
    let mut lines = include_str!("../rules.jsonl").lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let head = lines.next().unwrap();
    let environment = Environment::new().with("self", declared(&head["schema"]).0);
    let mut count = 0;
    let mut wrong = Vec::new();
    for line in lines {
        let rule = line["rule"].as_str().unwrap();
        let (got, why) = result(rule, &environment, &head["self"]);
        count += 1;
        if got != line["result"] {
            wrong.push(format!("{rule}: {got} instead of {} {why}", line["result"]));
        }
    }
    assert!(wrong.is_empty(), "{} of {count} differ:\n{}", wrong.len(), wrong.join("\n"));
    assert_eq!(count, 214);
}

/// Kubernetes rejects a definition whose rules may cost too much, by its estimates in `costs.jsonl`. What it takes,
/// this crate has to take too.
#[test]
fn estimates_no_higher_costs_than_kubernetes() {
    let (mut count, mut wrong) = (0, Vec::new());
    for line in include_str!("../costs.jsonl").lines() {
        let line: Value = serde_json::from_str(line).unwrap();
        let (declared, _) = declared(&line["schema"]);
        let environment = Environment::new().with("self", declared.clone()).with("oldSelf", declared);
        for recorded in line["rules"].as_array().unwrap() {
            let (text, estimate) = (recorded[0].as_str().unwrap(), recorded[1].as_u64().unwrap());
            let rule = Rule::compile(text, &environment).unwrap_or_else(|error| panic!("{text}: {error}"));
            if rule.cost_estimate() > estimate {
                wrong.push(format!("{text}: {} instead of {estimate}", rule.cost_estimate()));
            }
            count += 1;
        }
    }
    assert!(wrong.is_empty(), "{} of {count} are higher:\n{}", wrong.len(), wrong.join("\n"));
    assert!(count > 1000);
}

#[test]
fn newer_functions_work() {
    let environment = Environment::new().with("self", Type::any());
    let value = json!({"l": [{"n": "b", "p": 2}, {"n": "a", "p": 1}], "deep": [1, [2, [3]]]});
    let evaluate = |rule: &str| {
        let rule = Rule::compile(rule, &environment).map_err(|error| error.to_string())?;
        rule.evaluate(&[("self", &value)], &mut Budget::new(10_000)).map_err(|error| error.to_string())
    };
    for (rule, expected) in [
        ("self.l.sortBy(x, x.n).map(x, x.p)", json!([1, 2])),
        ("['bb', 'a'].sortBy(x, x.size())", json!(["a", "bb"])),
        ("self.deep.flatten(1)", json!([1, 2, [3]])),
        ("[[1], [2, 3]].flatten()", json!([1, 2, 3])),
        ("self.l.transformMapEntry(i, x, {x.n: i})", json!({"a": 1, "b": 0})),
        ("{'a': 1, 'b': 2}.transformMapEntry(k, v, v > 1, {v: k})", json!({"2": "b"})),
        ("optional.unwrap([optional.of(1), optional.none()])", json!([1])),
        ("[optional.of('a')].unwrapOpt()", json!(["a"])),
    ] {
        assert_eq!(evaluate(rule), Ok(expected), "{rule}");
    }
    for wrong in ["[{}].sortBy(x, x)", "[1, 2].transformMapEntry(i, x, {'a': x})", "[1, 2].transformMapEntry(i, x, x)"]
    {
        assert!(evaluate(wrong).is_err(), "{wrong}");
    }
}

/// Each rule stands for one part of the estimate. The numbers are those of Kubernetes 1.34.
#[test]
fn estimates_the_costs_that_kubernetes_does() {
    let text = |length: u64| json!({"type": "string", "maxLength": length});
    let list = json!({"type": "array", "maxItems": 5, "items": text(21)});
    let fields = json!({"a": text(200), "b": text(63), "l": list, "n": {"type": "integer"}});
    let environment = Environment::new().with("self", declared(&json!({"type": "object", "properties": fields})).0);
    for (text, estimate) in [
        ("matches(self.a, '[0-9]+')", 3),
        ("self.a.matches('[0-9]+')", 164),
        ("format.dns1123Label().validate('').hasValue()", 2),
        ("format.dns1123Label().validate(self.b).hasValue()", 836),
        ("self.b.startsWith(self.a)", 84),
        ("self.a.contains(self.b)", 2084),
        ("self.l.isSorted()", 52),
        ("sets.contains(self.l, self.l)", 30),
        ("self.n == 1", 2),
        ("size(self.a) == 1", 4),
        ("self.n in [1, 2, 3]", 15),
        ("self.n in [self.n]", 15),
        ("self.b in {'a': 1}", 33),
        ("self.l.all(x, x == 'a')", 28),
        ("self.l.exists(x, x == 'a')", 33),
        ("self.l.exists_one(x, x == 'a')", 24),
        ("self.l.filter(x, x == 'a').size() > 0", 90),
        ("self.l.map(x, x).size() > 0", 80),
        ("self.l.map(x, x == 'a', x).size() > 0", 90),
        ("self.l.transformMap(i, x, x).size() > 0", 55),
        ("self.l.transformMapEntry(i, x, {x: i}).size() > 0", 205),
    ] {
        assert_eq!(Rule::compile(text, &environment).unwrap().cost_estimate(), estimate, "{text}");
    }
    // Kubernetes counts 4, with one unit for the conversion. Here the conversion runs when the rule is compiled.
    assert_eq!(Rule::compile("self.b < string(b'abc')", &environment).unwrap().cost_estimate(), 3);
}
