//! Compares schema handling with the responses of the Kubernetes API server.

use serde_json::{Value, json};

use super::{Nulls, Schema};
use crate::{Cause, FieldError};

fn parse(spec: Value) -> Result<Schema, Vec<FieldError>> {
    Schema::parse(&json!({"type": "object", "properties": {"spec": spec}}))
}

fn places(errors: &[FieldError]) -> Vec<(Cause, &str)> {
    errors.iter().map(|error| (error.cause, error.field.as_str())).collect()
}

/// Prepares an object as a server does. Returns the object, the fields that it lost, and its errors.
fn submit(schema: &Schema, spec: Value) -> (Value, Vec<String>, Vec<FieldError>) {
    let mut object =
        json!({"apiVersion": "shop.example/v1", "kind": "Gadget", "metadata": {"name": "g"}, "spec": spec});
    schema.apply_defaults(&mut object);
    let dropped = schema.prune(&mut object);
    let errors = schema.validate(&object, None);
    (object["spec"].take(), dropped, errors)
}

#[test]
fn rejects_schemas_that_are_not_structural() {
    let text = json!({"type": "string"});
    let list = |keywords: Value| {
        let mut list = json!({"type": "array", "items": {"type": "object", "properties": {"k": text}}});
        list.as_object_mut().unwrap().extend(keywords.as_object().unwrap().clone());
        json!({"type": "object", "properties": {"l": list}})
    };
    let field = |field: Value| json!({"type": "object", "properties": {"a": field}});
    let cases = [
        (json!({"properties": {}}), Cause::Required, "properties[spec].type"),
        (json!({"type": "thing"}), Cause::NotSupported, "properties[spec].type"),
        (json!({"type": "object", "$ref": "#/x"}), Cause::Forbidden, "properties[spec].$ref"),
        (field(json!({"description": "x"})), Cause::Required, "properties[spec].properties[a].type"),
        (field(json!({"type": "array"})), Cause::Required, "properties[spec].properties[a].items"),
        (
            field(json!({"type": "integer", "default": "x"})),
            Cause::TypeInvalid,
            "properties[spec].properties[a].default",
        ),
        (
            field(json!({"type": "integer", "default": 7, "not": {"minimum": 1}})),
            Cause::Invalid,
            "properties[spec].properties[a].default",
        ),
        (field(json!({"type": "string", "pattern": "("})), Cause::Invalid, "properties[spec].properties[a].pattern"),
        (
            field(json!({"type": "string", "maxLength": "5"})),
            Cause::TypeInvalid,
            "properties[spec].properties[a].maxLength",
        ),
        (
            field(json!({"type": "object", "properties": {}, "default": {"x": 1}})),
            Cause::Invalid,
            "properties[spec].properties[a].default.x",
        ),
        (
            field(json!({"type": "integer", "anyOf": [{"type": "integer"}]})),
            Cause::Forbidden,
            "properties[spec].properties[a].anyOf[0].type",
        ),
        (
            json!({"type": "object", "properties": {"a": text}, "additionalProperties": text}),
            Cause::Forbidden,
            "properties[spec].additionalProperties",
        ),
        (list(json!({"uniqueItems": true})), Cause::Forbidden, "properties[spec].properties[l].uniqueItems"),
        (
            list(json!({"x-kubernetes-list-type": "map"})),
            Cause::Required,
            "properties[spec].properties[l].x-kubernetes-list-map-keys",
        ),
        (
            list(json!({"x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["k"]})),
            Cause::Required,
            "properties[spec].properties[l].items.properties[k].default",
        ),
        (
            list(json!({"x-kubernetes-list-type": "set"})),
            Cause::Invalid,
            "properties[spec].properties[l].items.x-kubernetes-map-type",
        ),
    ];
    for (schema, cause, field) in cases {
        assert_eq!(places(&parse(schema.clone()).unwrap_err()), [(cause, field)], "{schema}");
    }
    let metadata =
        json!({"type": "object", "properties": {"metadata": {"type": "object", "properties": {"labels": text}}}});
    assert!(Schema::parse(&metadata).is_err());
}

#[test]
fn rejects_rules_that_cannot_be_right() {
    let nested = json!({"type": "array", "items": {"type": "array", "items": {"type": "string"}}});
    let cases = [
        (json!({"rule": "self.a <"}), Cause::Invalid, "rule"),
        (json!({"rule": "self.a + 1"}), Cause::Invalid, "rule"),
        (json!({"rule": "self.b > 1"}), Cause::Invalid, "rule"),
        (json!({"rule": "self.l.all(x, self.l.all(y, x.all(z, z in y)))"}), Cause::Forbidden, "rule"),
        (json!({"rule": "true", "messageExpression": "5"}), Cause::Invalid, "messageExpression"),
        (json!({"rule": "true", "fieldPath": ".b"}), Cause::Invalid, "fieldPath"),
        (json!({"rule": "true", "reason": "Other"}), Cause::NotSupported, "reason"),
        (json!({"rule": "true", "optionalOldSelf": true}), Cause::Invalid, "optionalOldSelf"),
        (json!({"rule": ""}), Cause::Required, "rule"),
    ];
    for (rule, cause, keyword) in cases {
        let properties = json!({"a": {"type": "integer"}, "l": nested});
        let schema = json!({"type": "object", "properties": properties, "x-kubernetes-validations": [rule]});
        let errors = parse(schema).unwrap_err();
        let field = format!("properties[spec].x-kubernetes-validations[0].{keyword}");
        assert_eq!((errors[0].cause, &errors[0].field), (cause, &field), "{rule}: {errors:?}");
    }
}

#[test]
fn checks_values() {
    let schema = parse(json!({"type": "object", "properties": {
        "port": {"x-kubernetes-int-or-string": true, "anyOf": [{"type": "integer"}, {"type": "string"}]},
        "colour": {"type": "string", "enum": ["red", "blue"]},
        "note": {"type": "string", "maxLength": 4, "pattern": "^\\w*$"},
        "when": {"type": "string", "format": "date-time"},
        "real": {"type": "number", "minimum": 0, "exclusiveMinimum": true, "multipleOf": 0.5},
        "few": {"type": "array", "minItems": 1, "maxItems": 2, "items": {"type": "integer"}},
        "tags": {"type": "array", "x-kubernetes-list-type": "set", "items": {"type": "string"}},
        "map": {"type": "object", "additionalProperties": {"type": "integer"}},
        "either": {
            "type": "object",
            "properties": {"a": {"type": "string"}, "b": {"type": "string"}},
            "oneOf": [{"required": ["a"]}, {"required": ["b"]}],
        },
        "any": {"type": "integer", "anyOf": [{"maximum": 5}, {"minimum": 10}]},
        "not": {"type": "string", "not": {"enum": ["bad"]}},
        "inner": {
            "type": "object", "x-kubernetes-embedded-resource": true, "x-kubernetes-preserve-unknown-fields": true,
        },
    }}))
    .unwrap();
    let good = json!({
        "port": "http", "colour": "red", "note": "abcd", "when": "2024-02-29T12:00:00Z", "real": 1.5, "few": [1, 2],
        "tags": ["a", "b"], "map": {"a": 1}, "either": {"a": "x"}, "any": 12, "not": "good",
        "inner": {"apiVersion": "v1", "kind": "Pod", "spec": {"x": 1}},
    });
    assert_eq!(submit(&schema, good.clone()), (good, Vec::new(), Vec::new()));

    let cases = [
        (json!({"port": []}), vec![(Cause::TypeInvalid, "spec.port")]),
        (json!({"colour": "pink"}), vec![(Cause::NotSupported, "spec.colour")]),
        (json!({"note": "abcde"}), vec![(Cause::TooLong, "spec.note")]),
        (json!({"note": "größ"}), vec![(Cause::Invalid, "spec.note")]),
        (json!({"when": "29.02.2024"}), vec![(Cause::TypeInvalid, "spec.when")]),
        (json!({"real": 0}), vec![(Cause::Invalid, "spec.real")]),
        (json!({"real": 0.7}), vec![(Cause::Invalid, "spec.real")]),
        (json!({"few": []}), vec![(Cause::Invalid, "spec.few")]),
        (json!({"few": [1, 2, 3]}), vec![(Cause::TooMany, "spec.few")]),
        (json!({"few": [1, null]}), vec![(Cause::TypeInvalid, "spec.few[1]")]),
        (json!({"tags": ["a", "b", "a", "a"]}), vec![(Cause::Duplicate, "spec.tags[2]")]),
        (json!({"map": {"a": "x"}}), vec![(Cause::TypeInvalid, "spec.map.a")]),
        (json!({"either": {}}), vec![(Cause::Invalid, "<nil>"), (Cause::Required, "spec.either.a")]),
        (json!({"either": {"a": "x", "b": "y"}}), vec![(Cause::Invalid, "<nil>")]),
        (json!({"any": 7}), vec![(Cause::Invalid, "<nil>"), (Cause::Invalid, "spec.any")]),
        (json!({"not": "bad"}), vec![(Cause::Invalid, "<nil>")]),
        (
            json!({"inner": {"metadata": {}}}),
            vec![(Cause::Required, "spec.inner.apiVersion"), (Cause::Required, "spec.inner.kind")],
        ),
    ];
    for (spec, expected) in cases {
        let (_, _, errors) = submit(&schema, spec.clone());
        assert_eq!(places(&errors), expected, "{spec}");
    }
}

#[test]
fn sets_defaults_and_drops_unknown_fields() {
    let schema = parse(json!({"type": "object", "properties": {
        "yes": {"type": "boolean", "default": true},
        "maybe": {"type": "string", "nullable": true, "default": "d"},
        "note": {"type": "string"},
        "deep": {"type": "object", "properties": {
            "b": {"type": "object", "default": {}, "properties": {"c": {"type": "string", "default": "x"}}},
        }},
        "parts": {"type": "array", "items": {
            "type": "object", "properties": {"size": {"type": "integer", "default": 3}},
        }},
        "free": {"type": "object", "x-kubernetes-preserve-unknown-fields": true},
    }}))
    .unwrap();
    let (spec, dropped, errors) = submit(&schema, json!({}));
    assert_eq!((spec, dropped, errors), (json!({"yes": true, "maybe": "d"}), vec![], vec![]));

    let spec = json!({
        "yes": null, "maybe": null, "note": null, "deep": {}, "parts": [{}, {"size": 9, "hue": 1}],
        "free": {"x": [null]}, "z": {"y": 1},
    });
    let (spec, dropped, _) = submit(&schema, spec);
    let expected = json!({
        "yes": true, "maybe": null, "deep": {"b": {"c": "x"}}, "parts": [{"size": 3}, {"size": 9}],
        "free": {"x": [null]},
    });
    assert_eq!((spec, dropped), (expected, vec!["spec.parts[1].hue".into(), "spec.z".into()]));
}

#[test]
fn defaults_and_errors_have_a_limit() {
    let item = json!({"type": "object", "properties": {"note": {"type": "string", "default": "x".repeat(10_000)}}});
    let choices: Vec<String> = (0..5_000).map(|number| format!("e{number}")).collect();
    let schema = parse(json!({"type": "object", "properties": {
        "notes": {"type": "array", "items": item},
        "choices": {"type": "array", "items": {"type": "string", "enum": choices}},
    }}))
    .unwrap();
    let with = |count: usize| json!({"spec": {"notes": vec![json!({}); count]}});
    assert!(schema.complete(&mut with(100), Nulls::Drop) && !schema.complete(&mut with(1_000_000), Nulls::Drop));
    // Comparing each of these items with each of the choices would take 500 million steps.
    assert_eq!(schema.validate(&json!({"spec": {"choices": vec!["e4999"; 100_000]}}), None), []);
    let errors = schema.validate(&json!({"spec": {"choices": vec!["other"; 100_000]}}), None);
    assert!(errors.len() == 100 && errors[0].message.ends_with("and 4980 more"), "{}", errors[0].message);
}

#[test]
fn runs_rules_with_the_former_values() {
    let fixed = json!([{"rule": "self == oldSelf", "reason": "FieldValueForbidden"}]);
    let grows = json!([{"rule": "!oldSelf.hasValue() || self >= oldSelf.value()", "optionalOldSelf": true}]);
    let message = "'low is ' + string(self.low)";
    let order = json!([{"rule": "self.low <= self.high", "messageExpression": message, "fieldPath": ".low"}]);
    let schema = parse(json!({"type": "object", "x-kubernetes-validations": order, "properties": {
        "low": {"type": "integer", "default": 0},
        "high": {"type": "integer", "default": 9, "x-kubernetes-validations": grows},
        "hosts": {
            "type": "array", "maxItems": 9, "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"],
            "items": {"type": "object", "required": ["name"], "properties": {
                "name": {"type": "string"},
                "zone": {"type": "string", "maxLength": 9, "x-kubernetes-validations": fixed},
            }},
        },
    }}))
    .unwrap();
    let object = |low: Value, high: u32, hosts: Value| json!({"spec": {"low": low, "high": high, "hosts": hosts}});
    let old = object(json!(1), 5, json!([{"name": "a", "zone": "x"}, {"name": "b", "zone": "y"}]));
    assert_eq!(schema.validate(&old, None), []);

    let moved = object(
        json!(1),
        5,
        json!([{"name": "b", "zone": "y"}, {"name": "c", "zone": "z"}, {"name": "a", "zone": "q"}]),
    );
    assert_eq!(places(&schema.validate(&moved, Some(&old))), [(Cause::Forbidden, "spec.hosts[2].zone")]);

    let errors = schema.validate(&object(json!(8), 4, json!([])), Some(&old));
    assert_eq!(places(&errors), [(Cause::Invalid, "spec.low"), (Cause::Invalid, "spec.high")]);
    assert_eq!(errors[0].message, "Invalid value: low is 8");

    // A whole number that is written as a fraction has the right type, but rules cannot use it.
    assert_eq!(places(&schema.validate(&object(json!(2.0), 5, json!([])), None)), [(Cause::Invalid, "spec")]);
    // Rules do not run over values of the wrong type.
    assert_eq!(places(&schema.validate(&object(json!("x"), 5, json!([])), None)), [(Cause::TypeInvalid, "spec.low")]);
}

/// Replaces each value within a schema by wrong ones, one at a time.
#[test]
fn takes_any_value_for_a_keyword() {
    let schema = json!({"type": "object", "required": ["a"], "properties": {"a": {
        "type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["k"],
        "maxItems": 3, "default": [],
        "items": {"type": "object", "required": ["k"], "nullable": false, "properties": {
            "k": {"type": "string", "format": "uuid", "enum": ["x"], "pattern": "x", "maxLength": 4, "minLength": 1},
            "m": {"type": "object", "additionalProperties": {"type": "number", "minimum": 1, "exclusiveMinimum": true}},
        }},
        "anyOf": [{"items": {"required": ["m"]}}],
        "x-kubernetes-validations": [
            {"rule": "self.size() > 0", "message": "m", "reason": "FieldValueInvalid", "fieldPath": ""},
        ],
    }}});
    let mut places = Vec::new();
    collect(&schema, String::new(), &mut places);
    assert!(places.len() > 40);
    for place in places {
        for wrong in [json!(null), json!(true), json!(-1), json!(1e300), json!("("), json!([[]]), json!({"x": {}})] {
            let mut schema = schema.clone();
            *schema.pointer_mut(&place).unwrap() = wrong.clone();
            if let Ok(schema) = Schema::parse(&schema) {
                let mut object = json!({"a": [{"k": "x", "m": {"y": 1}}, 5, null]});
                schema.apply_defaults(&mut object);
                schema.prune(&mut object);
                schema.validate(&object, Some(&json!({"a": 1})));
                schema.validate(&wrong, None);
            }
        }
    }
}

fn collect(value: &Value, place: String, places: &mut Vec<String>) {
    match value {
        Value::Object(fields) => {
            fields.iter().for_each(|(name, value)| collect(value, format!("{place}/{name}"), places))
        }
        Value::Array(items) => {
            items.iter().enumerate().for_each(|(index, value)| collect(value, format!("{place}/{index}"), places));
        }
        _ => {}
    }
    places.push(place);
}

#[test]
fn takes_schemas_as_deep_as_json_text_may_be() {
    let mut schema = json!({"type": "integer"});
    let mut value = json!("x");
    for _ in 0..60 {
        schema = json!({"type": "object", "properties": {"a": schema}});
        value = json!({"a": value});
    }
    assert_eq!(Schema::parse(&schema).unwrap().validate(&value, None).len(), 1);
}
