//! Looks for one order of all transactions that explains every response.
//!
//! Transactions append to lists and read them. As no element is appended twice, what a transaction has read tells which
//! others came before and after it, and the lists at the end tell the order of the appends. Where these orders and the
//! order in time contradict each other, transactions form a cycle. Kingsbury and Alvaro describe this way in "Elle:
//! Inferring Isolation Anomalies from Experimental Observations" (2020).

use std::collections::{HashMap, HashSet};

use petgraph::Graph;
use petgraph::algo::kosaraju_scc;

use super::history::{Lists, Step, Transaction};
use crate::histories::clients::Outcome;

/// What no order explains. Numbers are positions in the history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Violation {
    /// The element was rejected, is there twice, or comes from nowhere.
    Strange { list: String, element: u64 },
    /// The transaction was acknowledged, and something of it is gone.
    Lost(usize),
    /// Only a part of the transaction is there.
    Half(usize),
    /// The transaction has read what is no beginning of the list.
    OtherOrder { transaction: usize, list: String },
    /// The transaction did not see what it had appended.
    Blind { transaction: usize, list: String },
    /// Each of these would have to come before the next, and the last one before the first.
    Cycle(Vec<usize>),
}

/// Checks a history. `last` has the lists after it.
pub fn violations(history: &[Transaction], last: &Lists) -> Vec<Violation> {
    let mut violations = Vec::new();
    let mut writers: HashMap<u64, usize> = HashMap::new();
    for (index, transaction) in history.iter().enumerate() {
        writers.extend(appended(transaction).map(|element| (element, index)));
    }
    let mut stored = HashSet::new();
    for (list, elements) in last {
        for element in elements {
            let is_allowed = writers.get(element).is_some_and(|writer| history[*writer].outcome.may_have_effect());
            if !is_allowed || !stored.insert(*element) {
                violations.push(Violation::Strange { list: list.clone(), element: *element });
            }
        }
    }
    let mut was_done = Vec::with_capacity(history.len());
    for (index, transaction) in history.iter().enumerate() {
        let (there, gone) = appended(transaction).partition::<Vec<_>, _>(|element| stored.contains(element));
        if !there.is_empty() && !gone.is_empty() {
            violations.push(Violation::Half(index));
        }
        if transaction.outcome == Outcome::Done && !gone.is_empty() {
            violations.push(Violation::Lost(index));
        }
        was_done.push(transaction.outcome == Outcome::Done || !there.is_empty());
    }

    let mut order: Graph<(), ()> = Graph::new();
    let nodes: Vec<_> = history.iter().map(|_| order.add_node(())).collect();
    let mut comes_before = |first: Option<&usize>, second: Option<&usize>| {
        if let (Some(&first), Some(&second)) = (first, second)
            && first != second
            && was_done[first]
            && was_done[second]
        {
            order.add_edge(nodes[first], nodes[second], ());
        }
    };
    for pair in last.values().flat_map(|elements| elements.windows(2)) {
        comes_before(writers.get(&pair[0]), writers.get(&pair[1]));
    }
    for (index, transaction) in history.iter().enumerate().filter(|(_, one)| one.outcome == Outcome::Done) {
        let mut own: HashMap<&str, u64> = HashMap::new();
        for step in &transaction.steps {
            let (list, found) = match step {
                Step::Append { list, element } => {
                    own.insert(list, *element);
                    continue;
                }
                Step::Read { list, found } => (list, found),
            };
            let elements = last.get(list).map_or(&[][..], Vec::as_slice);
            if !elements.starts_with(found) {
                violations.push(Violation::OtherOrder { transaction: index, list: list.clone() });
                continue;
            }
            if own.get(list.as_str()).is_some_and(|element| found.last() != Some(element)) {
                violations.push(Violation::Blind { transaction: index, list: list.clone() });
            }
            comes_before(found.last().and_then(|element| writers.get(element)), Some(&index));
            comes_before(Some(&index), elements.get(found.len()).and_then(|element| writers.get(element)));
        }
    }

    // The order in time, with a node for each response: one edge from each to the next, not one for each pair.
    let mut ended: Vec<_> = (0..history.len()).filter(|index| history[*index].outcome == Outcome::Done).collect();
    ended.sort_by_key(|index| history[*index].span.ended);
    let mut responses = Vec::with_capacity(ended.len());
    for index in &ended {
        let response = order.add_node(());
        order.add_edge(nodes[*index], response, ());
        if let Some(earlier) = responses.last() {
            order.add_edge(*earlier, response, ());
        }
        responses.push(response);
    }
    for (index, transaction) in history.iter().enumerate().filter(|(_, one)| !one.may_be_old) {
        let before = ended.partition_point(|other| history[*other].span.ended < transaction.span.begun);
        if was_done[index] && before > 0 {
            order.add_edge(responses[before - 1], nodes[index], ());
        }
    }
    for component in kosaraju_scc(&order) {
        let mut cycle: Vec<_> = component.iter().map(|node| node.index()).filter(|i| *i < history.len()).collect();
        cycle.sort_unstable();
        if cycle.len() > 1 {
            violations.push(Violation::Cycle(cycle));
        }
    }
    violations
}

fn appended(transaction: &Transaction) -> impl Iterator<Item = u64> {
    transaction.steps.iter().filter_map(|step| match step {
        Step::Append { element, .. } => Some(*element),
        Step::Read { .. } => None,
    })
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;
    use crate::histories::clients::Span;

    fn append(list: &str, element: u64) -> Step {
        Step::Append { list: list.into(), element }
    }

    fn read(list: &str, found: &[u64]) -> Step {
        Step::Read { list: list.into(), found: found.into() }
    }

    fn done(begun: u64, ended: u64, steps: impl Into<Vec<Step>>) -> Transaction {
        Transaction {
            client: 0,
            span: Span { begun, ended },
            outcome: Outcome::Done,
            may_be_old: false,
            steps: steps.into(),
        }
    }

    fn lists(all: &[(&str, &[u64])]) -> Lists {
        all.iter().map(|(list, elements)| ((*list).to_owned(), elements.to_vec())).collect()
    }

    #[test]
    fn each_kind_of_violation_is_found() {
        let other_outcome = |outcome, mut transaction: Transaction| {
            transaction.outcome = outcome;
            transaction
        };
        let of = |list: &str, element| Violation::Strange { list: list.into(), element };
        let cases: [(&str, Vec<Transaction>, Lists, Vec<Violation>); 10] = [
            ("from nowhere", vec![], lists(&[("a", &[1])]), vec![of("a", 1)]),
            ("twice", vec![done(0, 1, [append("a", 1)])], lists(&[("a", &[1, 1])]), vec![of("a", 1)]),
            (
                "refused, and there",
                vec![other_outcome(Outcome::Failed, done(0, 1, [append("a", 1)]))],
                lists(&[("a", &[1])]),
                vec![of("a", 1)],
            ),
            ("gone", vec![done(0, 1, [append("a", 1)])], lists(&[]), vec![Violation::Lost(0)]),
            (
                "half",
                vec![other_outcome(Outcome::Unknown, done(0, 1, [append("a", 1), append("b", 2)]))],
                lists(&[("b", &[2])]),
                vec![Violation::Half(0)],
            ),
            (
                "read in another order",
                vec![done(0, 9, [append("a", 1)]), done(0, 9, [append("a", 2)]), done(0, 9, [read("a", &[2])])],
                lists(&[("a", &[1, 2])]),
                vec![Violation::OtherOrder { transaction: 2, list: "a".into() }],
            ),
            (
                "blind for its own append",
                vec![done(0, 1, [append("a", 1), read("a", &[])])],
                lists(&[("a", &[1])]),
                vec![Violation::Blind { transaction: 0, list: "a".into() }],
            ),
            (
                "old",
                vec![done(0, 1, [append("a", 1)]), done(2, 3, [read("a", &[])])],
                lists(&[("a", &[1])]),
                vec![Violation::Cycle(vec![0, 1])],
            ),
            (
                "each before the other",
                vec![done(0, 9, [read("a", &[]), append("b", 1)]), done(0, 9, [read("b", &[]), append("a", 2)])],
                lists(&[("a", &[2]), ("b", &[1])]),
                vec![Violation::Cycle(vec![0, 1])],
            ),
            (
                "at the same time",
                vec![done(0, 9, [append("a", 1)]), done(2, 3, [read("a", &[])])],
                lists(&[("a", &[1])]),
                vec![],
            ),
        ];
        for (what, history, last, expected) in cases {
            assert_eq!(violations(&history, &last), expected, "{what}");
        }
    }

    /// Transactions that take effect one after the other, while their requests overlap.
    fn serial(random: &mut StdRng, count: u64) -> (Vec<Transaction>, Lists) {
        let mut last = Lists::new();
        let history = (1..=count).map(|moment| {
            let mut steps = Vec::new();
            for part in 0..random.random_range(1..4) {
                let list = ["a", "b", "c"][random.random_range(0..3)];
                let elements = last.entry(list.to_owned()).or_default();
                steps.push(match random.random_bool(0.5) {
                    true => {
                        elements.push(moment * 10 + part);
                        append(list, moment * 10 + part)
                    }
                    false => read(list, elements),
                });
            }
            let (before, after) = (random.random_range(1..80), random.random_range(1..80));
            done((moment * 10).saturating_sub(before), moment * 10 + after, steps)
        });
        (history.collect(), last)
    }

    #[test]
    fn a_serial_history_is_right_until_one_response_is_changed() {
        let mut random = StdRng::seed_from_u64(1);
        for _ in 0..50 {
            let (mut history, last) = serial(&mut random, 60);
            assert_eq!(violations(&history, &last), []);
            // A response from long ago.
            let late = done(10_000, 10_001, [read("a", &[])]);
            history.push(late);
            assert_eq!(violations(&history, &last).is_empty(), last.get("a").is_none_or(Vec::is_empty));
        }
    }
}
