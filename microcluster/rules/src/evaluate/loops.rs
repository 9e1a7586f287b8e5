//! Comprehension macros, which iterate over a list or map.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Evaluated, Machine};
use crate::EvaluationError;
use crate::checker::{Loop, LoopKind};
use crate::value::{Key, Map, Value, order};

/// What the rounds of a loop have found so far.
#[derive(Default)]
struct LoopResult<'a> {
    error: Option<EvaluationError>,
    matches: usize,
    list: Vec<Value<'a>>,
    /// What the elements of the list are sorted by.
    keys: Vec<Value<'a>>,
    map: BTreeMap<Key<'a>, Value<'a>>,
}

impl<'a> Machine<'a, '_> {
    #[inline(never)]
    pub(super) fn each(&mut self, each: &'a Loop) -> Evaluated<'a> {
        let range = self.evaluate(&each.range)?;
        let entries: Box<dyn Iterator<Item = (Value<'a>, Evaluated<'a>)> + '_> = match &range {
            Value::List(list) => Box::new((0..).map(Value::Int).zip(list.iter())),
            Value::Map(map) if each.two_variables => Box::new(map.iter().map(|(key, value)| (key.value(), value))),
            // With one variable, the loop goes through the keys.
            Value::Map(map) => Box::new(map.iter().map(|(key, _)| (key.value(), Ok(key.value())))),
            _ => return Err(EvaluationError::NoSuchOverload("a macro".into())),
        };
        let mut progress = LoopResult::default();
        for (key, value) in entries {
            if self.round(each, key, value?, &mut progress)? {
                return Ok(Value::Bool(each.kind == LoopKind::Exists));
            }
        }
        if each.kind == LoopKind::SortBy {
            return self.sorted(progress);
        }
        progress.result(each.kind)
    }

    fn sorted(&mut self, progress: LoopResult<'a>) -> Evaluated<'a> {
        let count = progress.keys.len();
        self.budget.spend(count as u64 * u64::from(count.max(1).ilog2()))?;
        if progress.keys.iter().any(|key| order(key, &progress.keys[0]).is_none()) {
            return Err(EvaluationError::NoSuchOverload("sortBy".into()));
        }
        let mut pairs: Vec<_> = progress.keys.into_iter().zip(progress.list).collect();
        pairs.sort_by(|(one, _), (other, _)| order(one, other).unwrap_or(Ordering::Equal));
        Ok(Value::list(pairs.into_iter().map(|(_, element)| element).collect()))
    }

    /// Runs the body for one element. Returns whether that decides the result.
    fn round(
        &mut self,
        each: &'a Loop,
        key: Value<'a>,
        value: Value<'a>,
        progress: &mut LoopResult<'a>,
    ) -> Result<bool, EvaluationError> {
        self.budget.spend(1)?;
        let before = self.locals.len();
        let entry = if each.kind == LoopKind::MapValues { Key::new(&key) } else { None };
        if each.two_variables {
            self.locals.push(key);
        }
        self.locals.push(value);
        let decided = self.body(each, entry, progress);
        self.locals.truncate(before);
        decided
    }

    fn body(
        &mut self,
        each: &'a Loop,
        entry: Option<Key<'a>>,
        progress: &mut LoopResult<'a>,
    ) -> Result<bool, EvaluationError> {
        if let Some(filter) = &each.filter
            && !self.condition(filter)?
        {
            return Ok(false);
        }
        match each.kind {
            LoopKind::All => return self.decides(&each.body, false, &mut progress.error),
            LoopKind::Exists => return self.decides(&each.body, true, &mut progress.error),
            LoopKind::ExistsOne => progress.matches += usize::from(self.condition(&each.body)?),
            LoopKind::Filter => {
                if self.condition(&each.body)? {
                    progress.list.extend(self.locals.last().cloned());
                }
            }
            LoopKind::Map => progress.list.push(self.evaluate(&each.body)?),
            LoopKind::MapValues => {
                let value = self.evaluate(&each.body)?;
                progress.map.extend(entry.map(|entry| (entry, value)));
            }
            LoopKind::MapEntries => {
                let Value::Map(entries) = self.evaluate(&each.body)? else {
                    return Err(EvaluationError::NoSuchOverload("transformMapEntry".into()));
                };
                for (key, value) in entries.iter() {
                    self.budget.spend(1)?;
                    if progress.map.contains_key(&key) {
                        return Err(EvaluationError::invalid(format!("two entries have the key '{key}'")));
                    }
                    progress.map.insert(key, value?);
                }
            }
            LoopKind::SortBy => {
                progress.keys.push(self.evaluate(&each.body)?);
                progress.list.extend(self.locals.last().cloned());
            }
        }
        Ok(false)
    }
}

impl<'a> LoopResult<'a> {
    /// The result if no round has decided it.
    fn result(self, kind: LoopKind) -> Evaluated<'a> {
        match kind {
            LoopKind::All | LoopKind::Exists => self.error.map_or(Ok(Value::Bool(kind == LoopKind::All)), Err),
            LoopKind::ExistsOne => Ok(Value::Bool(self.matches == 1)),
            LoopKind::Filter | LoopKind::Map | LoopKind::SortBy => Ok(Value::list(self.list)),
            LoopKind::MapValues | LoopKind::MapEntries => Ok(Value::Map(Map::Values(Arc::new(self.map)))),
        }
    }
}
