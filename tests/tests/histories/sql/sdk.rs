//! Read-modify-write transactions on lists, as closures and with `begin()`. Some pause or abort while they hold the
//! write lock.

use http::Method;
use rand::RngExt;
use rand::seq::IndexedRandom;
use serde_json::json;

use super::history::{Step, TABLES, Transaction, elements};
use super::workload::present_lists;
use crate::histories::clients::{Outcome, Session};

pub async fn transact(session: &mut Session) -> Transaction {
    let Session { random, run, .. } = session;
    let (keys, may_write) = (present_lists(run), random.random_bool(0.75));
    let (mut steps, mut requested) = (Vec::new(), Vec::new());
    for _ in 0..random.random_range(1..5) {
        let (table, key) = (TABLES.choose(random).unwrap(), keys.choose(random).unwrap());
        let (list, append) =
            (format!("{table} {key}"), (may_write && random.random_bool(0.5)).then(|| run.new_number()));
        requested.push(json!({"table": table, "key": key, "append": append}));
        steps.push(match append {
            Some(element) => Step::Append { list, element },
            None => Step::Read { list, found: Vec::new() },
        });
    }
    let form = *["deferred", "immediate", "begin", "begin", "begin"].choose(random).unwrap();
    let pause_ms = if random.random_bool(0.01) { random.random_range(1..60) } else { 0 };
    let aborts = random.random_bool(if form == "begin" { 0.15 } else { 0.03 });
    let request = json!({"form": form, "steps": requested, "pause_ms": pause_ms, "aborts": aborts});

    let member = session.member();
    let (span, outcome, lists) =
        session.observe(member.query::<Vec<Option<String>>>(Method::POST, "/1.0/lists", &request)).await;
    assert_ne!(outcome, Outcome::Denied, "a transaction failed from contention: {request}");
    if let Some(lists) = lists.as_ref().filter(|_| aborts) {
        return Transaction {
            client: session.number,
            span,
            outcome,
            may_be_old: false,
            steps: first_reads(steps, lists),
        };
    }
    for (step, list) in steps.iter_mut().zip(lists.into_iter().flatten()) {
        if let (Step::Read { found, .. }, Some(list)) = (step, list) {
            *found = elements(&list);
        }
    }
    Transaction { client: session.number, span, outcome, may_be_old: false, steps }
}

/// An aborted transaction counts as one that has only read: each list as it was before its own appends.
fn first_reads(steps: Vec<Step>, lists: &[Option<String>]) -> Vec<Step> {
    let mut seen = std::collections::BTreeSet::new();
    let reads =
        steps.into_iter().zip(lists).filter_map(|(Step::Append { list, .. } | Step::Read { list, .. }, text)| {
            seen.insert(list.clone())
                .then(|| Step::Read { list, found: text.as_deref().map(elements).unwrap_or_default() })
        });
    reads.collect()
}
