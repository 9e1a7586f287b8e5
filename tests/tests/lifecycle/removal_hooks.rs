//! Removals that run `pre_remove` take turns, and say what they override.

use microcluster::testing::Cluster;
use microcluster::{Error, Hooks, Result, State};

use super::journal::{Journal, remove, status_shows};

#[tokio::test(flavor = "multi_thread")]
async fn a_hook_sees_the_removal_before_it_and_a_dead_member_needs_no_turn() {
    let (mut cluster, journal) = Journal::cluster_with_fixed_leader(4).await;
    cluster.member_mut(3).kill();
    let leader = cluster.member(0);
    journal.hold("n2 pre_remove");
    let second = async {
        journal.wait_for("n2 pre_remove").await;
        remove(leader, cluster.member(2), false).await;
    };
    let dead = async {
        status_shows(leader.dir(), "n3 is being removed").await;
        remove(leader, cluster.member(3), true).await;
    };
    let meanwhile = async {
        journal.wait_for("n1 post_remove n4").await;
        assert_eq!(journal.lines("n3 pre_remove"), [""; 0]);
        journal.heal();
    };
    tokio::join!(remove(leader, cluster.member(1), false), second, dead, meanwhile);
    let mut lines = journal.lines("");
    lines.retain(|line| line.contains("pre_remove") || line.starts_with("n3 post_remove n2"));
    // The first call has still counted on n4.
    let repeated = "n2 pre_remove force=false";
    assert_eq!(lines, [repeated, repeated, "n3 post_remove n2 in_use=false force=false", "n3 pre_remove force=false"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forced_removal_warns_of_a_failed_or_skipped_hook() {
    let (mut cluster, journal) = Journal::cluster_with_fixed_leader(4).await;
    journal.fail("n3 pre_remove");
    cluster.member_mut(3).kill();
    for (index, expected) in [
        (1, None),
        (2, Some("n3 was removed by force: on n3: the hook pre_remove failed: on purpose")),
        (3, Some("n4 was removed by force: the hook pre_remove was skipped, because the member does not respond")),
    ] {
        let (client, name) = (cluster.member(0).client(), cluster.member(index).name());
        let warnings = client.remove_cluster_member_with_warnings(name, true, false).await.unwrap();
        assert_eq!(warnings, Vec::from_iter(expected));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pre_remove_gets_its_own_member_as_the_departure() {
    struct Objection;

    impl Hooks for Objection {
        async fn pre_remove(&self, state: &State, _: bool) -> Result<()> {
            let Some(departure) = state.departure() else { return Ok(()) };
            Err(Error::conflict(format!("{} stays at {}", departure.member.name, departure.member.address)))
        }
    }

    let cluster = Cluster::start(2, |builder| builder.hooks(Objection).reconcile_hooks(false)).await;
    let second = cluster.member(1);
    let rejected = cluster.member(0).client().remove_cluster_member(second.name(), false).await.unwrap_err();
    assert!(rejected.to_string().contains(&format!("n2 stays at {}", second.address())), "{rejected}");
}
