//! SQL under faults: transactions on lists, a bank, a counter, unique names, and backups.

mod backups;
mod history;
mod observations;
mod sdk;
mod serializability;
mod workload;

use std::assert_matches;

use cluster_tests::{Network, TestCluster, binary, eventually};

use self::history::{Step, Transaction};
pub use self::observations::{Notes, Tables, Violation};
pub use self::workload::{Forms, Workload};
use crate::histories::clients::{Outcome, Span};
use crate::histories::test_bed::{Bed, Load, assert_whole};
use crate::histories::{assert_none, porcupine};

#[tokio::test]
async fn transactions_have_one_order() {
    let mut bed = Bed::start(|daemon, _| daemon.run_program(binary("transaction-daemon"))).await;
    let workload = Workload::start(&bed.cluster, &bed.run, Load::chosen(), Forms::All, &mut bed.random).await;
    bed.disturb().await;
    let notes = workload.notes().await;
    println!("SQL: {notes}");
    let tables = Tables::read(bed.cluster.any()).await;
    assert_none(&notes.violations(&tables));
    assert_whole(&bed.cluster).await;
    porcupine::agrees("lists", &notes.history, true);
    finds_what_is_planted(notes, &tables);
}

fn finds_what_is_planted(mut notes: Notes, tables: &Tables) {
    let is_done = |transaction: &&Transaction| transaction.outcome == Outcome::Done;
    let appends = notes.history.iter().filter(is_done).flat_map(|transaction| {
        transaction.steps.iter().filter_map(|step| match step {
            Step::Append { list, element } => Some((list.clone(), *element, transaction.span.ended)),
            Step::Read { .. } => None,
        })
    });
    let (list, element, acknowledged_at) = appends.min_by_key(|(.., ended)| *ended).expect("an append");

    let mut without_write = tables.clone();
    without_write.lists.get_mut(&list).unwrap().retain(|kept| *kept != element);
    let violations = serializability::violations(&notes.history, &without_write.lists);
    assert!(
        violations.iter().any(|violation| matches!(violation, serializability::Violation::Lost(_))),
        "a lost write"
    );

    let earlier = tables.lists[&list].iter().copied().take_while(|earlier| *earlier != element).collect();
    notes.history.push(done(acknowledged_at + 1, Step::Read { list, found: earlier }));
    let violations = serializability::violations(&notes.history, &tables.lists);
    assert_matches!(violations[..], [serializability::Violation::Cycle(_)], "a stale read: {violations:?}");
    porcupine::agrees("lists", &notes.history, false);

    let name = notes.claims.iter().find(|(.., outcome)| outcome.is_certain()).expect("a name").0;
    let mut tables = tables.clone();
    tables.owners.remove(&name);
    tables.count = 0;
    notes.history.clear();
    notes.sums.push(1);
    let violations = notes.violations(&tables);
    for planted in [Violation::Name(name), Violation::Counter, Violation::Money(1)] {
        assert!(violations.contains(&planted), "{planted:?}");
    }
}

/// The same with the response of a real member that is behind.
#[tokio::test]
async fn an_old_response_that_is_taken_for_a_new_one_is_found() {
    let Some(network) = Network::new(3).await else { return };
    let cluster = TestCluster::on(&network).await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    let (leader, behind) = (&cluster.members[leader], &cluster.members[follower]);
    leader.sql("CREATE TABLE list (element INTEGER PRIMARY KEY)").await;
    eventually("the follower has the table", async || behind.sql_local("SELECT element FROM list").await).await;
    network.cut_off(follower);
    leader.sql("INSERT INTO list VALUES (1)").await;
    let rows = behind.sql_local("SELECT element FROM list").await.unwrap();
    let found = rows.iter().map(|row| row[0].as_u64().unwrap()).collect();
    let mut history =
        [done(0, Step::Append { list: "list".into(), element: 1 }), done(2, Step::Read { list: "list".into(), found })];
    let last = [("list".to_owned(), vec![1])].into();
    assert_eq!(serializability::violations(&history, &last), [serializability::Violation::Cycle(vec![0, 1])]);
    history[1].may_be_old = true;
    assert_eq!(serializability::violations(&history, &last), []);
}

fn done(begun: u64, step: Step) -> Transaction {
    let span = Span { begun, ended: begun + 1 };
    Transaction { client: 0, span, outcome: Outcome::Done, may_be_old: false, steps: vec![step] }
}
