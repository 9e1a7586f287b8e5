//! The values that an application shares with its handlers, keyed by type, and the parts that modules contribute to
//! each other.

use std::any::{Any, TypeId, type_name};
use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

type Value = Arc<dyn Any + Send + Sync>;

/// One value of each type, with the name of the type, and any number of parts.
#[derive(Clone, Default)]
pub(crate) struct SharedValues {
    values: HashMap<TypeId, (&'static str, Value)>,
    parts: Vec<Part>,
    taken: Vec<Taken>,
}

/// What one module gives to another.
#[derive(Clone)]
struct Part {
    module: Arc<str>,
    type_name: &'static str,
    value: Value,
}

type PartsCheck = dyn Fn(&SharedValues) -> Result<(), String> + Send + Sync;

/// The type of the parts that a module takes.
#[derive(Clone)]
struct Taken {
    part: TypeId,
    check: Arc<PartsCheck>,
}

/// Why the parts of the modules do not fit together.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PartError {
    #[error("the module {module} has a part for another module ({part}), which the daemon lacks; add that module")]
    Unused { module: Arc<str>, part: &'static str },
    #[error("{reason}")]
    Rejected { reason: String },
}

impl SharedValues {
    /// Adds a value, or replaces the one of the same type.
    pub fn insert<T: Send + Sync + 'static>(&mut self, value: Arc<T>) {
        self.values.insert(TypeId::of::<T>(), (type_name::<T>(), value));
    }

    /// Adds a part of a module.
    pub fn insert_part<T: Send + Sync + 'static>(&mut self, module: &str, value: Arc<T>) {
        self.parts.push(Part { module: module.into(), type_name: type_name::<T>(), value });
    }

    /// Adds the values and parts of a module. The error is the name of a type of which both have a value.
    pub fn append(&mut self, values: SharedValues) -> Result<(), &'static str> {
        self.parts.extend(values.parts);
        self.taken.extend(values.taken);
        for (id, (name, value)) in values.values {
            if self.values.insert(id, (name, value)).is_some() {
                return Err(name);
            }
        }
        Ok(())
    }

    /// The value of a type.
    pub fn find<T: Send + Sync + 'static>(&self) -> Option<Arc<T>> {
        self.values.get(&TypeId::of::<T>())?.1.clone().downcast().ok()
    }

    /// The parts of a type, each with the name of its module.
    pub fn parts<T: Send + Sync + 'static>(&self) -> Vec<(Arc<str>, Arc<T>)> {
        let typed = |part: &Part| Some((part.module.clone(), part.value.clone().downcast().ok()?));
        self.parts.iter().filter_map(typed).collect()
    }

    /// Takes the parts of a type. The check gets all of them before the daemon starts.
    pub fn take_parts<T: Send + Sync + 'static>(
        &mut self,
        check: impl Fn(&[(Arc<str>, Arc<T>)]) -> Result<(), String> + Send + Sync + 'static,
    ) {
        self.taken.push(Taken { part: TypeId::of::<T>(), check: Arc::new(move |values| check(&values.parts())) });
    }

    /// Checks that each part is taken, and that the modules which take them can use them.
    pub fn check_parts(&self) -> Result<(), PartError> {
        let is_taken = |part: &&Part| self.taken.iter().any(|taken| taken.part == (*part.value).type_id());
        if let Some(unused) = self.parts.iter().find(|part| !is_taken(part)) {
            return Err(PartError::Unused { module: unused.module.clone(), part: unused.type_name });
        }
        self.taken.iter().try_for_each(|taken| (taken.check)(self).map_err(|reason| PartError::Rejected { reason }))
    }
}

impl fmt::Debug for SharedValues {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (values, parts) = (self.values.len(), self.parts.len());
        f.debug_struct("SharedValues").field("values", &values).field("parts", &parts).finish_non_exhaustive()
    }
}
