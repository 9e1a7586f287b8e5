//! The `fieldPath` of a rule: `.spec.hosts`, or `.labels['example.org/tier']`.

use crate::kind::schema::node::{Additional, Node};

/// The same path as errors print it, if the schema has the field.
pub(super) fn find(node: &Node, path: &str) -> Option<String> {
    let mut field = String::new();
    let mut node = node;
    let mut rest = path;
    while !rest.is_empty() {
        let (name, after) = segment(rest)?;
        if let Some(next) = node.properties.get(&name) {
            if !field.is_empty() {
                field.push('.');
            }
            field.push_str(&name);
            node = next;
        } else if let Some(Additional::Node(next)) = &node.additional {
            field.push_str(&format!("[{name}]"));
            node = next;
        } else {
            return None;
        }
        rest = after;
    }
    Some(field)
}

/// The first name of a path, and the rest.
fn segment(path: &str) -> Option<(String, &str)> {
    if let Some(rest) = path.strip_prefix('.') {
        let (name, rest) = rest.split_at(rest.find(['.', '[']).unwrap_or(rest.len()));
        return (!name.is_empty()).then(|| (name.into(), rest));
    }
    let quoted = path.strip_prefix("['")?;
    let mut name = String::new();
    let mut characters = quoted.char_indices();
    while let Some((offset, next)) = characters.next() {
        match next {
            '\\' => name.push(characters.next()?.1),
            '\'' => return quoted[offset..].strip_prefix("']").map(|rest| (name, rest)),
            next => name.push(next),
        }
    }
    None
}
