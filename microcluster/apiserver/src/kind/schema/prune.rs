//! Prunes fields that the schema does not declare.

use serde_json::Value;

use super::node::{Additional, Node};
use crate::kind::metadata_validation::is_field;
use crate::wire::field_path::Path;

pub(super) fn prune(root: &Node, object: &mut Value) -> Vec<String> {
    let mut dropped = Vec::new();
    prune_value(Some(root), true, object, &Path::Root, &mut dropped);
    dropped.sort_unstable();
    dropped
}

/// The fields of a value within an object that its schema does not know.
pub(super) fn unknown_fields(node: &Node, value: &Value) -> Vec<String> {
    let mut dropped = Vec::new();
    prune_value(Some(node), false, &mut value.clone(), &Path::Root, &mut dropped);
    dropped
}

/// The most unknown fields that are named.
const NAMED_MAX: usize = 100;

fn note(path: &Path<'_>, dropped: &mut Vec<String>) {
    if dropped.len() < NAMED_MAX {
        dropped.push(path.shown());
    }
}

/// `node` is `None` for a value of unknown type: its fields are unknown too.
fn prune_value(node: Option<&Node>, is_root: bool, value: &mut Value, path: &Path<'_>, dropped: &mut Vec<String>) {
    let has_metadata = is_root || node.is_some_and(|node| node.embedded);
    match value {
        Value::Object(fields) => fields.retain(|name, value| {
            let path = Path::Field(path, name);
            if has_metadata && ["apiVersion", "kind", "metadata"].contains(&name.as_str()) {
                // That of the object itself has its own checks.
                if let (false, Value::Object(metadata)) = (is_root, value) {
                    let unknown = metadata.keys().filter(|name| !is_field(name));
                    unknown.for_each(|name| note(&Path::Field(&path, name), dropped));
                    metadata.retain(|name, _| is_field(name));
                }
                return true;
            }
            if let Some(node) = node.and_then(|node| node.field(name)) {
                prune_value(Some(node), false, value, &path, dropped);
                return true;
            }
            if node.is_some_and(|node| node.keeps_unknown) {
                return true;
            }
            if node.is_some_and(|node| matches!(node.additional, Some(Additional::Any))) {
                prune_value(None, false, value, &path, dropped);
                return true;
            }
            note(&path, dropped);
            false
        }),
        // A list that keeps unknown fields keeps those of its elements.
        Value::Array(_) if node.is_some_and(|node| node.keeps_unknown) => {}
        Value::Array(items) => {
            let node = node.and_then(|node| node.items.as_deref());
            for (index, item) in items.iter_mut().enumerate() {
                prune_value(node, false, item, &Path::Index(path, index), dropped);
            }
        }
        _ => {}
    }
}
