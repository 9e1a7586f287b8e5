//! `kill -9` of each participant at each step of a removal, for each kind of removed member and each member that can
//! receive the request. Afterwards, the member is either removed, or still a member that can be removed again. A
//! removed member can rejoin.

use std::path::Path;

use cluster_tests::{Daemon, TestCluster, eventually, until_held};
use serde_json::json;

use crate::cluster::step_crash::{agreed_membership, steppable_cluster};

/// A participant of a removal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Participant {
    Removed,
    /// The leader at this step. It differs from the removed member, because a leader hands over before its removal.
    Leader,
    /// The member that gets the request, if it is neither of the others.
    Forwarder,
}

/// Which member is removed, and which one gets the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Case {
    /// Removes a follower through another follower.
    Follower,
    /// Removes the leader through a follower.
    Leader,
    /// Removes a follower through itself.
    FollowerItself,
    /// Removes the leader through itself.
    LeaderItself,
}

impl Case {
    fn removes_the_leader(self) -> bool {
        matches!(self, Case::Leader | Case::LeaderItself)
    }

    fn is_self_removal(self) -> bool {
        matches!(self, Case::FollowerItself | Case::LeaderItself)
    }
}

/// A step of a removal.
#[derive(Clone, Copy, Debug)]
struct Step {
    name: &'static str,
    /// The participant that does the step.
    by: Participant,
    /// Whether the removed member has its reset marker, its configuration and its database at this
    /// step; `None` where that varies.
    on_disk: Option<[bool; 3]>,
}

/// The first steps when the leader is removed.
const HANDING_OVER: [Step; 2] = [
    Step { name: "handing over", by: Participant::Removed, on_disk: MEMBER },
    Step { name: "handed over", by: Participant::Removed, on_disk: MEMBER },
];
/// The later steps. From the first one on the removal is decided.
const DECIDED: [Step; 7] = [
    Step { name: "marked", by: Participant::Leader, on_disk: MEMBER },
    Step { name: "out of Raft", by: Participant::Leader, on_disk: MEMBER },
    Step { name: "reset decided", by: Participant::Removed, on_disk: Some([true, true, true]) },
    // The database has been moved to `database.removed`.
    Step { name: "configuration removed", by: Participant::Removed, on_disk: Some([true, false, false]) },
    Step { name: "database removed", by: Participant::Removed, on_disk: Some([true, false, false]) },
    // The state on disk varies, because the removed member continues meanwhile.
    Step { name: "told", by: Participant::Leader, on_disk: None },
    Step { name: "row deleted", by: Participant::Leader, on_disk: None },
];
const MEMBER: Option<[bool; 3]> = Some([false, true, true]);

fn on_disk(dir: &Path) -> [bool; 3] {
    ["resetting", "daemon.yaml", "database"].map(|file| dir.join(file).exists())
}

/// The steps of a case, each with whether the removal is decided at that step.
fn steps(case: Case) -> Vec<(Step, bool)> {
    let asked = if case.is_self_removal() { Participant::Removed } else { Participant::Forwarder };
    let passing_on = (Step { name: "passing on", by: asked, on_disk: MEMBER }, false);
    // A leader that is to be removed tells the follower that it should ask the next leader. That
    // response decides nothing.
    let passed_on = (Step { name: "passed on", by: asked, on_disk: None }, case != Case::Leader);
    let handing_over = HANDING_OVER.map(|step| (step, false));
    let mut steps = match case {
        Case::Follower | Case::FollowerItself => vec![passing_on],
        Case::Leader => [&[passing_on], &handing_over[..]].concat(),
        Case::LeaderItself => [&handing_over[..], &[passing_on]].concat(),
    };
    steps.extend(DECIDED.map(|step| (step, true)));
    // A member that removes itself resets while the leader finishes, so it may never get the leader's response.
    if !case.is_self_removal() {
        steps.push(passed_on);
    }
    steps
}

/// The leader gets the request itself, because another member would send it to the next leader.
#[tokio::test]
async fn a_leader_that_dies_leaves_the_deletion_of_the_data_to_the_next_one() {
    let mut cluster = steppable_cluster(4).await;
    let index = cluster.leader().await;
    let (leader, gone) = (&cluster.members[index], (index + 1) % 4);
    let client = leader.client();
    let removal = client.remove_cluster_member_with_warnings(cluster.members[gone].name(), false, true);
    until_held(&[leader], "marked", removal).await.expect("the leader has marked the row");
    cluster.members[index].kill();
    let (gone, other) = (&cluster.members[gone], &cluster.members[(index + 2) % 4]);
    gone.wait_uninitialised().await;
    assert!(["database", "database.removed"].iter().all(|folder| !gone.dir().join(folder).exists()));
    eventually("the cluster has forgotten the removal", async || {
        let left = other.sql("SELECT name FROM core_cluster_settings WHERE name LIKE 'delete_data%'").await;
        if left.is_empty() { Ok(()) } else { Err(format!("{left:?}")) }
    })
    .await;
}

/// Both tests run two clusters at a time, because most of their time is waiting for elections and restarts.
#[tokio::test]
async fn a_removal_of_a_follower_survives_a_kill_at_each_step() {
    tokio::join!(remove_and_kill_all(Case::Follower), remove_and_kill_all(Case::FollowerItself));
}

#[tokio::test]
async fn a_removal_of_the_leader_survives_a_kill_at_each_step() {
    tokio::join!(remove_and_kill_all(Case::Leader), remove_and_kill_all(Case::LeaderItself));
}

async fn remove_and_kill_all(case: Case) {
    use Participant::{Forwarder, Leader, Removed};
    let mut cluster = steppable_cluster(4).await;
    cluster.members[0].sql("CREATE TABLE t (a)").await;
    let mut rounds = 0;
    for (step, is_decided) in steps(case) {
        let others_lead = !case.removes_the_leader() || step.by == Leader || is_decided || step.name == "handed over";
        let mut all: Vec<&[Participant]> = vec![&[Removed]];
        // After its decision the removed member finishes alone. A follower that removes itself forwards
        // the request to the leader like any other member, so those steps are covered by `Case::Follower`.
        let is_alone =
            matches!(step.name, "configuration removed" | "database removed") || case == Case::FollowerItself;
        if others_lead && !is_alone {
            all.push(&[Leader]);
        }
        if !case.is_self_removal() && !is_alone {
            all.push(&[Forwarder]);
        }
        if matches!(step.name, "marked" | "reset decided") && !is_alone {
            all.push(&[Removed, Leader]);
        }
        for victims in all {
            let is_reached = remove_and_kill(&mut cluster, case, step, is_decided, victims).await
                || remove_and_kill(&mut cluster, case, step, is_decided, victims).await
                || remove_and_kill(&mut cluster, case, step, is_decided, victims).await;
            assert!(is_reached, "{case:?}, {:?}: the leader changed in each try", step.name);
            rounds += 1;
        }
    }
    let rows = cluster.any().sql("SELECT count(*) FROM t").await;
    assert_eq!(rows, [[json!(rounds)]]);
    cluster.replicas_agree().await;
}

/// Kills participants at a step of a removal and checks the result. Returns false when the leader
/// changed before the step, so that the caller can try again.
async fn remove_and_kill(
    cluster: &mut TestCluster,
    case: Case,
    step: Step,
    is_marked: bool,
    victims: &[Participant],
) -> bool {
    cluster.settled(&["c1", "c2", "c3", "c4"]).await;
    let what = format!("{case:?}, {victims:?} killed at {:?}", step.name);
    let leads = cluster.leader().await;
    let removed = if case.removes_the_leader() { leads } else { (leads + 1) % 4 };
    let forwarder = if case.is_self_removal() { removed } else { (leads + 2) % 4 };
    let name = cluster.members[removed].name().clone();

    // If the leader is removed, any other member may lead at this step.
    let actors: Vec<usize> = match step.by {
        Participant::Removed => vec![removed],
        Participant::Forwarder => vec![forwarder],
        Participant::Leader => (0..4).filter(|index| *index != removed).collect(),
    };
    let candidates: Vec<&Daemon> = actors.iter().map(|index| &cluster.members[*index]).collect();
    let client = cluster.members[forwarder].client();
    let held = match until_held(&candidates, step.name, client.remove_cluster_member(&name, false)).await {
        Some((held, None)) => actors[held],
        Some((held, Some(Ok(())))) => {
            // After this step the removed member continues without the caller.
            assert!(is_marked && step.by == Participant::Removed, "{what}: the request was answered before the step");
            actors[held]
        }
        other => {
            candidates.iter().for_each(|daemon| daemon.release());
            assert_ne!(cluster.leader().await, leads, "{what}: {other:?}");
            let (subject, watcher) = (&cluster.members[removed], &cluster.members[(removed + 1) % 4]);
            watcher.remove(&name).await;
            subject.wait_uninitialised().await;
            subject.join(&watcher.token(&name).await).await.unwrap();
            return false;
        }
    };
    if let Some(expected) = step.on_disk {
        assert_eq!(on_disk(&cluster.members[removed].dir()), expected, "{what}");
    }
    let index = match victims {
        [Participant::Removed] | [Participant::Forwarder] => leads,
        _ if step.by == Participant::Leader => held,
        _ => leader_among(cluster, &[held, removed]).await,
    };
    let mut killed: Vec<usize> = victims
        .iter()
        .map(|victim| match victim {
            Participant::Removed => removed,
            Participant::Leader => index,
            Participant::Forwarder => forwarder,
        })
        .collect();
    killed.dedup();
    killed.iter().for_each(|index| cluster.members[*index].kill());
    actors.iter().for_each(|index| cluster.members[*index].release());
    let watcher = (0..4).find(|index| *index != removed && !killed.contains(index)).unwrap();
    killed.iter().for_each(|index| cluster.members[*index].spawn());

    let (subject, watcher) = (&cluster.members[removed], &cluster.members[watcher]);
    if is_marked {
        // The removal must finish without another request.
        eventually("the removal is finished", async || {
            subject.is_uninitialised().await.map_err(|reason| format!("{what}: {reason}"))?;
            let names = watcher.member_names().await.map_err(|e| e.to_string())?;
            if names.contains(&name.to_string()) { Err(format!("{what}: {names:?}")) } else { Ok(()) }
        })
        .await;
    } else {
        let is_member = agreed_membership(watcher, subject).await;
        println!("{what}: member: {is_member}");
        // Where only the killed member knew of the removal, the removal must be forgotten.
        let by_itself = case == Case::LeaderItself && killed.contains(&removed);
        let is_forgotten = by_itself || step.name == "passing on" && killed.contains(&held);
        assert!(is_member || !is_forgotten, "{what}: the member was removed");
        watcher.remove(&name).await;
        subject.wait_uninitialised().await;
    }
    watcher.sql("INSERT INTO t VALUES (1)").await;
    let token = watcher.token(&name).await;
    subject.join(&token).await.unwrap_or_else(|e| panic!("{what}: the member cannot join again: {e}"));
    true
}

/// The index of the leader according to the first member that is not in `left_out`, which lists the removed and
/// suspended members.
async fn leader_among(cluster: &TestCluster, left_out: &[usize]) -> usize {
    eventually("a leader", async || {
        let mut others = cluster.members.iter().enumerate().filter(|(index, _)| !left_out.contains(index));
        let (_, any) = others.next().ok_or("no other member")?;
        let leader = any.status().await.map_err(|_| "no answer")?.leader.ok_or("no leader")?;
        cluster
            .members
            .iter()
            .position(|member| *member.name() == leader.name)
            .ok_or("the leader is not in this cluster")
    })
    .await
}
