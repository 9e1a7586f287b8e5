//! Keys with versions under faults: reads, lists, compare-and-set, and followers of the changes.

mod history;
mod kv;
mod linearizability;
mod objects;
mod store;
mod workload;

use cluster_tests::binary;

use self::history::{Action, Call, History};
use self::linearizability::{Violation, violations};
use crate::histories::clients::{Outcome, Span};
use crate::histories::test_bed::{Bed, assert_whole};
use crate::histories::{assert_none, kubernetes, porcupine};

#[tokio::test]
async fn interactive_transactions_and_feeds_have_one_order() {
    let mut bed = Bed::start(|daemon, _| daemon.run_program(binary("kvd"))).await;
    let members = bed.members();
    check("kvd", workload::record::<kv::Kv>(&mut bed, &members).await);
    assert_whole(&bed.cluster).await;
}

#[tokio::test]
async fn objects_and_watches_have_one_order() {
    let (mut bed, members) = kubernetes::start().await;
    check("API server", workload::record::<objects::Objects>(&mut bed, &members).await);
    assert_whole(&bed.cluster).await;
}

fn check(product: &str, history: History) {
    let count = |outcome| history.calls.iter().filter(|call| call.outcome == outcome).count();
    let (denied, unknown) = (count(Outcome::Denied), count(Outcome::Unknown));
    let (responses, events) = (count(Outcome::Done) + denied, history.followers.iter().map(Vec::len).sum::<usize>());
    println!("{product}: {responses} checked answers, {denied} of them 404 or 409; {events} events; {unknown} unknown");
    assert_none(&violations(&history));
    porcupine::agrees("keys", &history.calls, true);
    finds_what_is_planted(history);
}

fn finds_what_is_planted(history: History) {
    // The first acknowledged write that has replaced a value.
    let (index, ended, key, expected, version) = (history.calls.iter().enumerate())
        .find_map(|(index, call)| match &call.action {
            Action::Put { key, expected: expected @ 1.., version: Some(version), .. } => {
                Some((index, call.span.ended, key.clone(), *expected, *version))
            }
            _ => None,
        })
        .expect("a write");

    let mut planted = history.clone();
    planted.followers[0].retain(|change| change.version != version);
    assert_eq!(violations(&planted), [Violation::Follower { follower: 0, version }], "a follower skips a change");
    planted.followers.iter_mut().for_each(|changes| changes.retain(|change| change.version != version));
    assert!(violations(&planted).contains(&Violation::Lost(index)), "a lost write");

    let mut planted = history;
    let replaced = planted.followers[0].iter().find(|change| change.version == expected).unwrap();
    let item = replaced.value.map(|value| history::Item { version: expected, value });
    let span = Span { begun: ended + 1, ended: ended + 2 };
    planted.calls.push(Call { span, outcome: Outcome::Done, action: Action::Get { key, item } });
    assert_eq!(violations(&planted), [Violation::Stale(planted.calls.len() - 1)], "a stale read");
    porcupine::agrees("keys", &planted.calls, false);
}
