//! `kill -9` of each participant at each step of a bootstrap and of a join. Afterwards, the daemon is either a member
//! or able to retry. The participant that completed the step stays suspended until the kill, so that no participant
//! advances further.

use std::path::Path;

use cluster_tests::{Daemon, TestCluster, eventually, until_held};
use microcluster_client::{Member, Role, Secret};

/// Waits until `member` and `subject` agree whether `subject` is a member, and returns that.
pub(crate) async fn agreed_membership(member: &Daemon, subject: &Daemon) -> bool {
    eventually("the daemon is a member, or not", async || {
        let members = member.members().await.map_err(|e| e.to_string())?;
        let is_listed = |list: &[Member], role: fn(Role) -> bool| {
            list.iter().any(|listed| listed.name == *subject.name() && role(listed.role))
        };
        match subject.is_uninitialised().await {
            Ok(()) if !is_listed(&members, |_| true) => Ok(false),
            // The leader drops a pending row later, and another join replaces it immediately.
            Ok(()) if !is_listed(&members, |role| role != Role::Pending) => Ok(false),
            Ok(()) => Err(format!("the daemon is uninitialised, but a member for {}: {members:?}", member.name())),
            Err(reason) => {
                let own = subject.members().await.map_err(|e| format!("{reason}; {e}"))?;
                let both =
                    is_listed(&own, |role| role != Role::Pending) && is_listed(&members, |role| role != Role::Pending);
                both.then_some(true).ok_or_else(|| format!("{reason}; {members:?}"))
            }
        }
    })
    .await
}

/// A cluster of daemons from [`Daemon::steppable`].
pub(crate) async fn steppable_cluster(size: usize) -> TestCluster {
    TestCluster::of((1..=size).map(|number| Daemon::steppable(&format!("c{number}"))).collect()).await
}

#[tokio::test]
async fn a_bootstrap_killed_at_any_step_can_be_repeated() {
    for step in ["certificate made", "database opened", "Raft begun", "first entries", "stored"] {
        let mut daemon = Daemon::steppable("c1");
        daemon.start_again().await;
        assert_eq!(until_held(&[&daemon], step, daemon.bootstrap()).await, Some((0, None)), "{step}");
        daemon.kill();
        daemon.release();
        daemon.start_again().await;
        let is_member =
            eventually("the daemon is a member or uninitialised", async || match daemon.is_uninitialised().await {
                Ok(()) => Ok(false),
                Err(reason) => daemon.members().await.map(|_| true).map_err(|e| format!("{reason}; {e}")),
            })
            .await;
        assert_eq!(is_member, step == "stored", "{step}");
        if !is_member {
            daemon.bootstrap().await;
        }
        daemon.sql("CREATE TABLE t (a)").await;
        daemon.kill();
        daemon.start_again().await;
        assert_eq!(daemon.member_names().await.unwrap(), ["c1"]);
    }
}

/// A participant of a join.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Participant {
    Joiner,
    Leader,
    /// The follower that issued the token. The joiner asks it first, and it forwards the requests.
    Forwarder,
}

/// A step of a join.
#[derive(Clone, Copy, Debug)]
struct Step {
    name: &'static str,
    /// The participant that does the step.
    by: Participant,
    /// Whether the joiner has its join record, its database and its configuration at this step.
    on_disk: [bool; 3],
}

/// The steps in their order.
const STEPS: [Step; 14] = {
    use Participant::{Forwarder, Joiner, Leader};
    const fn step(name: &'static str, by: Participant, on_disk: [bool; 3]) -> Step {
        Step { name, by, on_disk }
    }
    [
        step("passing on", Forwarder, [false, false, false]),
        step("way back tried", Leader, [false, false, false]),
        step("admitted", Leader, [false, false, false]),
        step("passed on", Forwarder, [false, false, false]),
        step("presented", Joiner, [false, false, false]),
        step("recorded", Joiner, [true, false, false]),
        step("opened", Joiner, [true, true, false]),
        step("learner", Leader, [true, true, false]),
        step("voter", Leader, [true, true, false]),
        step("taken in", Leader, [true, true, false]),
        step("confirmed", Joiner, [true, true, false]),
        step("awaited", Joiner, [true, true, false]),
        step("token spent", Joiner, [true, true, false]),
        step("stored", Joiner, [true, true, true]),
    ]
};

impl Step {
    /// Whether the joiner ends as a member; `None` if both is possible. A recorded join continues even after a restart.
    /// A join that is not recorded ends when the joiner is killed; otherwise it may complete before its timeout.
    fn outcome(&self, victims: &[Participant]) -> Option<bool> {
        let [is_recorded, ..] = self.on_disk;
        (is_recorded || victims.contains(&Participant::Joiner)).then_some(is_recorded)
    }
}

fn on_disk(dir: &Path) -> [bool; 3] {
    ["joining.json", "database/log", "daemon.yaml"].map(|file| dir.join(file).exists())
}

/// The joiner becomes the third voter. Until then each commit needs both other members.
#[tokio::test]
async fn a_join_of_a_voter_survives_a_kill_at_each_step() {
    use Participant::{Forwarder, Joiner, Leader};
    let all = STEPS.map(|step| step.name);
    // The forwarder takes part only in these steps. Later steps only need its vote.
    let forwarded = ["passing on", "admitted", "passed on", "presented", "learner", "voter"];
    let with_both = ["admitted", "recorded", "learner", "voter", "token spent"];
    tokio::join!(kill_at_each_step(2, &all, &[Joiner]), kill_at_each_step(2, &all, &[Leader]), async {
        kill_at_each_step(2, &forwarded, &[Forwarder]).await;
        kill_at_each_step(2, &with_both, &[Joiner, Leader]).await;
    });
}

/// The fourth member gets no vote. The steps left out here are the same as for a voter.
#[tokio::test]
async fn a_join_of_a_stand_by_survives_a_kill_at_each_step() {
    let steps = ["admitted", "learner", "taken in"];
    tokio::join!(
        kill_at_each_step(3, &steps, &[Participant::Joiner]),
        kill_at_each_step(3, &steps, &[Participant::Leader])
    );
}

/// Runs a join for each step, one after the other, in a cluster of this size.
async fn kill_at_each_step(size: usize, steps: &[&str], victims: &[Participant]) {
    let mut cluster = steppable_cluster(size).await;
    for name in steps {
        let step = step(name);
        let is_reached = join_and_kill(&mut cluster, step, victims).await
            || join_and_kill(&mut cluster, step, victims).await
            || join_and_kill(&mut cluster, step, victims).await;
        assert!(is_reached, "{name}: the leader changed in each try");
    }
    cluster.replicas_agree().await;
}

fn step(name: &str) -> Step {
    STEPS.into_iter().find(|step| step.name == name).unwrap()
}

/// Kills participants at a step of a join and checks that the join completes, or can be repeated with the
/// same token. Returns false when the leader changed before the step, so that the caller can try again.
async fn join_and_kill(cluster: &mut TestCluster, mut step: Step, victims: &[Participant]) -> bool {
    let names: Vec<String> = cluster.members.iter().map(|member| member.name().to_string()).collect();
    let mut names: Vec<&str> = names.iter().map(String::as_str).collect();
    cluster.settled(&names).await;
    let (leader, joiner) = (cluster.leader().await, cluster.members.len());
    let forwarder = (leader + 1) % joiner;
    let name = format!("c{}", joiner + 1);
    let mut daemon = Daemon::steppable(&name);
    daemon.start_again().await;
    let token = cluster.members[forwarder].token(daemon.name()).await;
    cluster.members.push(daemon);
    let what = format!("{victims:?} killed at {:?}", step.name);

    let actors: Vec<usize> = match step.by {
        Participant::Joiner => vec![joiner],
        // Any member may lead at this step.
        Participant::Leader => (0..joiner).collect(),
        Participant::Forwarder => vec![forwarder],
    };
    let candidates: Vec<&Daemon> = actors.iter().map(|index| &cluster.members[*index]).collect();
    let held = match until_held(&candidates, step.name, cluster.members[joiner].join(&token)).await {
        Some((held, None)) => Some(actors[held]),
        other => {
            candidates.iter().for_each(|daemon| daemon.release());
            assert_ne!(cluster.leader().await, leader, "{what}: {other:?}");
            None
        }
    };
    if let Some(held) = held {
        let index = |party: &Participant| match party {
            Participant::Joiner => joiner,
            Participant::Leader if step.by == Participant::Leader => held,
            Participant::Leader => leader,
            Participant::Forwarder => forwarder,
        };
        victims.iter().for_each(|victim| cluster.members[index(victim)].kill());
        let found = on_disk(&cluster.members[joiner].dir());
        if step.by == Participant::Forwarder {
            // If the forwarder does not respond for a while, the joiner asks another member and continues.
            step.on_disk = found;
        }
        assert_eq!(found, step.on_disk, "{what}");
        actors.iter().for_each(|index| cluster.members[*index].release());
        for victim in victims {
            cluster.members[index(victim)].spawn();
        }
    }

    let daemon = &cluster.members[joiner];
    let is_member = agreed_membership(&cluster.members[forwarder], daemon).await;
    println!("{what}: reached: {}, member: {is_member}", held.is_some());
    let expected = held.and_then(|_| step.outcome(victims));
    assert!(expected.is_none_or(|expected| expected == is_member), "{what}: member: {is_member}");
    if !is_member {
        retry_join(daemon, &token, &what).await;
    }
    names.push(&name);
    cluster.settled(&names).await;
    assert_eq!(cluster.any().client().tokens().await.unwrap(), [], "{what}: a token remains");
    let daemon = cluster.members.pop().unwrap();
    cluster.any().remove(daemon.name()).await;
    held.is_some()
}

/// Joins with the same token, and retries after server errors.
pub(crate) async fn retry_join(daemon: &Daemon, token: &Secret, what: &str) {
    eventually("the token works again", async || match daemon.join(token).await {
        Err(e) if e.code().is_some_and(|code| code >= 500) => Err(e.to_string()),
        joined => {
            joined.unwrap_or_else(|e| panic!("{what}: {e}"));
            Ok(())
        }
    })
    .await;
}

/// The joiner asks the member that admitted it for the confirmation. That member no longer leads.
/// It is killed while it forwards the request, or when it has the leader's response.
#[tokio::test]
async fn a_join_survives_the_death_of_the_member_that_forwards_its_confirmation() {
    let mut cluster = steppable_cluster(3).await;
    for step in ["passing on", "passed on"] {
        let is_reached = confirm_and_kill(&mut cluster, step).await
            || confirm_and_kill(&mut cluster, step).await
            || confirm_and_kill(&mut cluster, step).await;
        assert!(is_reached, "{step}: the leader changed in each try");
    }
    cluster.replicas_agree().await;
}

/// Returns false when the wrong member led, so that the caller can try again.
async fn confirm_and_kill(cluster: &mut TestCluster, step: &str) -> bool {
    cluster.settled(&["c1", "c2", "c3"]).await;
    let before = cluster.leader().await;
    let mut joiner = Daemon::steppable("c4");
    joiner.start_again().await;
    let token = cluster.members[before].token(joiner.name()).await;
    let opened = until_held(&[&joiner], "opened", joiner.join(&token)).await;
    let is_opened = matches!(opened, Some((_, None)));
    let still_leads = cluster.leader().await == before;
    assert!(is_opened || !still_leads, "{step}: {opened:?}");
    let is_reached = is_opened && still_leads && kill_forwarder(cluster, before, step, &joiner).await;
    joiner.release();
    if !agreed_membership(cluster.any(), &joiner).await {
        retry_join(&joiner, &token, step).await;
    }
    cluster.members.push(joiner);
    cluster.settled(&["c1", "c2", "c3", "c4"]).await;
    let joiner = cluster.members.pop().unwrap();
    cluster.any().remove(joiner.name()).await;
    is_reached
}

/// Makes another member lead, and kills the old leader at this step. Returns whether the step was reached.
async fn kill_forwarder(cluster: &mut TestCluster, before: usize, step: &str, joiner: &Daemon) -> bool {
    cluster.members[before].kill();
    let leader = cluster.leader().await;
    assert_ne!(leader, before);
    cluster.members[before].start_again().await;

    let confirmation = async {
        joiner.release();
        agreed_membership(&cluster.members[leader], joiner).await
    };
    let held = until_held(&[&cluster.members[before]], step, confirmation).await;
    if held.is_none() {
        cluster.members[before].release();
        assert_eq!(cluster.leader().await, before, "{step}: no member forwards the request");
        return false;
    }
    cluster.members[before].kill();
    cluster.members[before].release();
    let is_member = agreed_membership(&cluster.members[leader], joiner).await;
    assert!(is_member, "{step}: the join did not complete");
    cluster.members[before].spawn();
    true
}

#[tokio::test]
async fn a_cluster_killed_at_any_step_of_a_vote_transfer_starts_again() {
    let mut daemons = ["c1", "c2", "c3", "c4"].map(Daemon::steppable);
    for daemon in &mut daemons {
        // Otherwise a voter keeps its vote if the machine is busy.
        daemon.arguments(["--extra-response-time-ms", "10000"]);
    }
    let mut cluster = TestCluster::of(daemons.into()).await;
    for step in ["successor chosen", "vote transferred"] {
        let leader = cluster.leader().await;
        let others: Vec<&Daemon> = (1..4).map(|offset| &cluster.members[(leader + offset) % 4]).collect();
        let stop = async {
            cluster.members[leader].client().shutdown().await.unwrap();
            // The transfer follows the response.
            std::future::pending::<()>().await;
        };
        until_held(&others, step, stop).await.expect(step);
        cluster.members.iter_mut().for_each(Daemon::kill);
        cluster.members.iter().for_each(Daemon::release);
        cluster.start_all().await;
        cluster.settled(&["c1", "c2", "c3", "c4"]).await;
    }
}
