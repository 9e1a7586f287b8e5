//! CEL cost limits on CRDs. The expected results and factors come from Kubernetes 1.34.

use microcluster_apiserver::Schema;
use serde_json::{Value, json};

fn rejection(schema: &Value) -> String {
    Schema::parse(schema).err().map(|errors| errors[0].message.clone()).unwrap_or_default()
}

#[test]
fn rules_see_the_declared_length_of_a_name() {
    let (text, name) = (json!({"type": "string"}), json!({"type": "string", "maxLength": 63}));
    let object = |names: Value| {
        let list = json!({"type": "array", "maxItems": 5000, "items": {"type": "integer"}});
        let metadata = json!({"type": "object", "properties": names});
        json!({
            "type": "object", "properties": {"apiVersion": text, "kind": text, "metadata": metadata, "list": list},
            "x-kubernetes-validations": [{"rule": "self.list.all(x, self.metadata.name.matches('^[a-z]+$'))"}],
        })
    };
    let mut complete = object(json!({"name": name, "generateName": name}));
    assert_eq!(rejection(&complete), "");
    complete["x-kubernetes-embedded-resource"] = true.into();
    assert_eq!(rejection(&json!({"type": "object", "properties": {"template": complete}})), "");
    assert!(rejection(&object(json!({"name": name}))).contains("rule cost exceeds budget by factor of more than 100x"));
}

#[test]
fn a_rejection_names_the_factor() {
    let rejection = |rules: Value| {
        rejection(
            &json!({"type": "object", "properties": {"s": {"type": "string", "x-kubernetes-validations": rules}}}),
        )
    };
    let message = json!([{"rule": "true", "messageExpression": format!("self.find('{}')", "a".repeat(200))}]);
    assert!(rejection(message).contains("estimated messageExpression cost exceeds budget by factor of 1.6x"));
    let rules = (100..115).map(|length| json!({"rule": format!("self.matches('{}')", "a".repeat(length))}));
    assert!(rejection(rules.collect()).contains("entire OpenAPIv3 schema exceeds budget by factor of 1.280312x"));
}
