//! Estimates the worst-case cost of a checked rule, in Kubernetes cost units.

use super::{Call, Loop, LoopKind, Node, NodeKind};
use crate::cost::{Cost, Size};
use crate::functions::Function;
use crate::types::TypeKind;

/// What it costs to make a list, without its elements.
const LIST: u64 = 10;
/// What it costs to make a map, without its entries.
const MAP: u64 = 30;

impl Node {
    /// The cost of a run with the largest values that the types allow.
    pub(crate) fn cost_estimate(&self) -> u64 {
        let node_cost = match &self.kind {
            NodeKind::Constant(_) | NodeKind::List(_) if matches!(self.result.kind, TypeKind::List(_)) => LIST,
            NodeKind::Map(_) => MAP,
            NodeKind::Constant(_) | NodeKind::Has { .. } | NodeKind::And(_) | NodeKind::Or(_) => 0,
            NodeKind::Field { operand, optional: false, .. }
                if matches!(operand.result.kind, TypeKind::Dyn | TypeKind::Optional(_)) =>
            {
                0
            }
            NodeKind::Call(call) => call.functions.iter().map(|function| call.cost_as(function)).max().unwrap_or(0),
            NodeKind::Conditional(parts) => {
                let [condition, then, otherwise] = &**parts;
                return condition.cost_estimate().saturating_add(then.cost_estimate().max(otherwise.cost_estimate()));
            }
            NodeKind::Loop(each) => return each.cost_estimate(),
            _ => 1,
        };
        self.children().into_iter().map(Node::cost_estimate).fold(node_cost, u64::saturating_add)
    }

    /// The size of an argument. Kubernetes counts 1 for a number that the rule writes or computes, and 0 for a field.
    fn size(&self) -> Size {
        let is_scalar = matches!(self.result.kind, TypeKind::Bool | TypeKind::Int | TypeKind::Uint | TypeKind::Double);
        match self.kind {
            NodeKind::Constant(_) | NodeKind::Call(_) if is_scalar => Size { whole: 1, element: 0 },
            _ => Size::declared(&self.result),
        }
    }
}

impl Call {
    /// The cost of the call without that of its arguments.
    fn cost_as(&self, function: &Function) -> u64 {
        // Kubernetes 1.34 counts the search of `text.matches(pattern)`, and not that of `matches(text, pattern)`.
        if function.cost == Cost::Search && !function.signature.method {
            return 1;
        }
        let size = |index: usize| self.arguments.get(index).map_or(Size::default(), Node::size);
        function.cost.estimate(size(0), size(1))
    }
}

impl Loop {
    fn cost_estimate(&self) -> u64 {
        // What Kubernetes counts for keeping the result: once, and for each element.
        let (once, each) = match self.kind {
            LoopKind::All => (1, 3),
            LoopKind::Exists => (1, 4),
            LoopKind::ExistsOne => (2, 2),
            LoopKind::Filter => (LIST + 1, LIST + 3),
            LoopKind::Map | LoopKind::SortBy => (LIST + 1, LIST + 2),
            LoopKind::MapValues => (MAP + 1, 3),
            LoopKind::MapEntries => (MAP + 1, 2),
        };
        let round = self.filter.iter().chain([&self.body]).map(Node::cost_estimate).fold(each, u64::saturating_add);
        let rounds = self.range.result.size_max.saturating_mul(round);
        self.range.cost_estimate().saturating_add(rounds).saturating_add(once)
    }
}
