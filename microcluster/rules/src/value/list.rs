//! Lists, backed by JSON or by computed values.

use std::sync::Arc;

use serde_json::Value as Json;

use super::Value;
use crate::EvaluationError;
use crate::types::{ListType, Order};

#[derive(Clone, Debug)]
pub(crate) enum List<'a> {
    Json { items: &'a [Json], list: &'a ListType },
    Values { values: Arc<[Value<'a>]>, order: &'a Order },
}

impl<'a> List<'a> {
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Json { items, .. } => items.len(),
            Self::Values { values, .. } => values.len(),
        }
    }

    pub(crate) fn get(&self, index: usize) -> Option<Result<Value<'a>, EvaluationError>> {
        match self {
            Self::Json { items, list } => items.get(index).map(|item| Value::from_json(item, &list.element)),
            Self::Values { values, .. } => values.get(index).cloned().map(Ok),
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Result<Value<'a>, EvaluationError>> {
        (0..self.len()).filter_map(|index| self.get(index))
    }

    pub(crate) fn order(&self) -> &'a Order {
        match self {
            Self::Json { list, .. } => &list.order,
            Self::Values { order, .. } => order,
        }
    }
}
