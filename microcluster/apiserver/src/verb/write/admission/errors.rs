//! Collects the errors of a webhook configuration, a policy or a binding, with their field paths.

use serde_json::Value;

use crate::wire::object::items;
use crate::{Cause, FieldError};

/// Collects what is wrong with an object while it is read.
#[derive(Default)]
pub(super) struct Errors(pub Vec<FieldError>);

impl Errors {
    pub fn add(&mut self, field: impl Into<String>, cause: Cause, message: impl Into<String>) {
        self.0.push(FieldError::new(field, cause, message));
    }

    /// Reads a part of an object. `field` is the path of that part.
    pub fn within<T>(&mut self, field: &str, read: impl FnOnce(&mut Errors) -> T) -> T {
        let mut inner = Errors::default();
        let part = read(&mut inner);
        self.0.extend(inner.0.into_iter().map(|error| error.within(field)));
        part
    }

    /// Reads each element of the list in a field.
    pub fn each<T>(&mut self, parent: &Value, field: &str, mut read: impl FnMut(&Value, &mut Errors) -> T) -> Vec<T> {
        let elements = items(&parent[field]).iter().enumerate();
        elements
            .map(|(index, element)| self.within(&format!("{field}[{index}]"), |errors| read(element, errors)))
            .collect()
    }

    /// Rejects the list in a field if it is empty, or has other texts than the known ones.
    pub fn require_some_of(&mut self, parent: &Value, field: &str, known: &[&str]) {
        let given = items(&parent[field]);
        if given.is_empty() || !given.iter().all(|value| known.iter().any(|known| value == known)) {
            self.add(field, Cause::NotSupported, format!("must contain values from {}", known.join(", ")));
        }
    }
}
