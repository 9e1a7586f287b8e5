//! Rewrites valid schemas that client generators reject or misread into equivalent ones.

use schemars::Schema;
use schemars::transform::{ReplaceBoolSchemas, Transform, transform_subschemas};
use serde_json::{Map, Value, json};

pub(super) fn make_portable(schema: &mut Schema) {
    let mut booleans = ReplaceBoolSchemas::default();
    booleans.skip_additional_properties = true;
    booleans.transform(schema);
    rewrite(schema);
}

fn rewrite(schema: &mut Schema) {
    transform_subschemas(&mut rewrite, schema);
    if let Some(keywords) = schema.as_object_mut() {
        enumerate_constants(keywords);
        replace_pattern_properties(keywords);
        // openapi-python-client omits a type if one of its unions has an object as the default.
        if keywords.get("default").is_some_and(Value::is_object) {
            keywords.remove("default");
        }
    }
}

/// openapi-python-client tries no further alternative after a `const` that does not match, but it does after an `enum`.
fn enumerate_constants(keywords: &mut Map<String, Value>) {
    for union in ["oneOf", "anyOf"] {
        let Some(Value::Array(alternatives)) = keywords.get_mut(union) else { continue };
        if alternatives.iter().all(|alternative| alternative["const"].is_string()) {
            let all = alternatives.iter().map(|alternative| alternative["const"].clone()).collect();
            keywords.insert("enum".into(), all);
        } else {
            for constant in alternatives.iter_mut().filter(|alternative| alternative["const"].is_string()) {
                constant["enum"] = json!([constant["const"]]);
            }
        }
    }
}

/// Generators ignore `patternProperties`, so their clients would drop all entries of such a map.
fn replace_pattern_properties(keywords: &mut Map<String, Value>) {
    if !keywords.contains_key("properties")
        && keywords.get("additionalProperties") == Some(&Value::Bool(false))
        && let Some(Value::Object(patterns)) = keywords.get("patternProperties").cloned()
        && let [(pattern, values)] = Vec::from_iter(&patterns)[..]
    {
        keywords.remove("patternProperties");
        keywords.insert("propertyNames".into(), json!({ "pattern": pattern }));
        keywords.insert("additionalProperties".into(), values.clone());
    }
}
