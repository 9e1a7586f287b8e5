//! Members that never vote or lead: how they get that role, what they do with it, and what a backup keeps of it.

use std::sync::{Arc, Mutex};

use microcluster::testing::{Cluster, Member, eventually};
use microcluster::{Builder, State};
use microcluster_client::{RestoreOptions, RoleWish, Ticket};
use serde_json::{Value, json};

use crate::lifecycle::journal::microctl_at;
use crate::lifecycle::stops::voters;

/// Runs `microctl` with the words of `line`.
async fn run(member: &Member, line: &str) -> String {
    microctl_at(member.dir(), &line.split_whitespace().collect::<Vec<_>>()).await.done()
}

async fn init(member: &Member, flags: &str) -> String {
    run(member, &format!("init {} {} {flags}", member.name(), member.address())).await
}

/// Adds a member with these flags of `tokens add` and of `init`.
async fn join(cluster: &mut Cluster, token_flags: &str, init_flags: &str) {
    let name = cluster.add_uninitialised().await.name().clone();
    let token = run(cluster.member(0), &format!("tokens add {name} {token_flags}")).await;
    init(cluster.members().last().unwrap(), &format!("--token {token} {init_flags}")).await;
}

/// For each member: whether it never votes, whether it never leads, its labels and its failure domain.
async fn has_topology(member: &Member, expected: Value) {
    eventually("the members have their settings", async || {
        let members: Vec<Value> = serde_json::from_str(&run(member, "cluster list -f json").await).unwrap();
        let fields = |it: &Value| json!([it["never_votes"], it["never_leads"], it["labels"], it["failure_domain"]]);
        let found: Value = members.iter().map(fields).collect();
        if found == expected { Ok(()) } else { Err(found) }
    })
    .await;
}

async fn leads(cluster: &Cluster, index: usize) {
    let is_leader = async || if cluster.leader().await == index { Ok(()) } else { Err("another member leads") };
    eventually(&format!("n{} leads", index + 1), is_leader).await;
}

/// The indices of the members that have started a task, in order.
#[derive(Clone, Default)]
struct Starts(Arc<Mutex<Vec<usize>>>);

impl Starts {
    fn task(&self, builder: Builder, name: &'static str, index: usize) -> Builder {
        let starts = self.clone();
        builder.leader_task(name, move |state: State| {
            starts.0.lock().unwrap().push(index);
            async move {
                state.cancelled().await;
                Ok(())
            }
        })
    }

    /// Waits until the latest start is that of this member, and returns all.
    async fn end_with(&self, index: usize) -> Vec<usize> {
        eventually(&format!("n{} runs the task", index + 1), async || {
            let starts = self.0.lock().unwrap().clone();
            if starts.last() == Some(&index) { Ok(starts) } else { Err(format!("{starts:?}")) }
        })
        .await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn init_tokens_and_tickets_set_the_role_from_the_start() {
    let mut cluster = Cluster::start(0, |builder| builder).await;
    init(cluster.add_uninitialised().await, "--bootstrap --never-lead").await;
    let term = cluster.member(0).state().database().unwrap().status().term;
    join(&mut cluster, "--never-vote", "").await;
    join(&mut cluster, "--never-lead", "--never-vote").await;
    assert_eq!(voters(cluster.member(0)).await, [1].into());
    join(&mut cluster, "--never-lead", "").await;
    assert_eq!(voters(cluster.member(0)).await, [1, 4].into());
    let (never_votes, never_leads) = (json!([true, null, null, null]), json!([null, true, null, null]));
    has_topology(cluster.member(0), json!([never_leads, never_votes, never_votes, never_leads])).await;
    assert_eq!(cluster.member(0).state().database().unwrap().status().term, term, "no other member may lead");

    let first = cluster.member(0);
    let rejected = microctl_at(first.dir(), &["cluster", "leader", "n4"]).await.failed();
    assert!(rejected.contains("cluster role n4 --may-vote"), "{rejected}");
    run(first, "cluster role n4 --may-vote").await;
    leads(&cluster, 3).await;

    let ticket: Ticket = run(first, "tickets add small --never-lead").await.trim().parse().unwrap();
    assert_eq!(ticket.role, Some(RoleWish::NEVER_LEAD));
    assert!(run(first, "tickets show small -f csv").await.contains("leads,never"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_small_machine_that_wins_an_election_runs_no_job() {
    let starts = Starts::default();
    let noted = starts.clone();
    let mut cluster = Cluster::start_each(2, move |index, builder| noted.task(builder, "task", index)).await;
    join(&mut cluster, "", "--never-lead").await;
    let leader = cluster.leader().await;
    let other = 1 - leader;
    starts.end_with(leader).await;
    // Only the small machine has this entry, so the other server cannot win.
    cluster.member_mut(other).kill();
    cluster.member(leader).app().sql("CREATE TABLE t (a)").await.unwrap();
    cluster.member_mut(leader).kill();
    cluster.member_mut(other).start().await;
    leads(&cluster, other).await;
    assert!(!starts.end_with(other).await.contains(&2));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_never_leads_runs_only_the_jobs_that_no_other_can() {
    let (common, own) = (Starts::default(), Starts::default());
    let (noted_common, noted_own) = (common.clone(), own.clone());
    let mut cluster = Cluster::start_each(0, move |index, builder| {
        let builder = noted_common.task(builder, "common", index);
        if index == 0 { noted_own.task(builder, "own", index) } else { builder }
    })
    .await;
    init(cluster.add_uninitialised().await, "--bootstrap --never-lead").await;
    common.end_with(0).await;
    own.end_with(0).await;
    own.0.lock().unwrap().clear();
    join(&mut cluster, "--never-vote", "").await;
    assert_eq!(common.end_with(1).await, [0, 1]);
    own.end_with(0).await;
    assert_eq!(cluster.leader().await, 0);
    cluster.member_mut(1).kill();
    assert_eq!(common.end_with(0).await, [0, 1, 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_keeps_the_topology_of_its_backup() {
    let mut old = Cluster::start(0, |builder| builder).await;
    init(old.add_uninitialised().await, "--bootstrap --failure-domain 1").await;
    join(&mut old, "--never-vote", "--failure-domain 2").await;
    join(&mut old, "--never-lead", "--failure-domain 3").await;
    let backup = old.member(0).dir().join("backup.tar.gz").display().to_string();
    run(old.member(0), "cluster label n1 kind=server").await;
    run(old.member(0), "cluster label n2 kind=small").await;
    let settings = run(old.member(0), "cluster settings --voters 5 --stand-bys 1 --leader-domain 1").await;
    let topology =
        json!([[null, null, {"kind": "server"}, 1], [true, null, {"kind": "small"}, 2], [null, true, null, 3]]);
    has_topology(old.member(0), topology.clone()).await;
    run(old.member(0), &format!("backup {backup}")).await;
    let mut options = RestoreOptions::default();
    options.with_members = true;
    let in_place = old.member(0).client().restore_with(tokio::io::empty(), &options).await.unwrap_err();
    assert!(in_place.to_string().contains("only a bootstrap"), "{in_place}");
    let restore = format!("--bootstrap --restore {backup} --keep members --beside");

    let mut new = Cluster::start(0, |builder| builder).await;
    let commands = init(new.add_uninitialised().await, &restore).await;
    let flags: Vec<&str> = commands.lines().map(|line| &line[line.find("--token").unwrap()..]).collect();
    init(new.add_uninitialised().await, flags[0]).await;
    assert_eq!(voters(new.member(0)).await, [1].into());
    // As after the expiry of the printed token.
    run(new.member(0), "tokens revoke n3").await;
    join(&mut new, "", "--failure-domain 3").await;
    has_topology(new.member(0), topology).await;
    assert_eq!(run(new.member(0), "cluster settings").await, settings);
    let kept = new.member(0).app().sql("SELECT count(*) FROM core_cluster_kept_marks").await.unwrap();
    assert_eq!(
        kept.into_iter().find_map(|it| it.rows),
        Some(vec![vec![json!(0)]]),
        "a later member of the same name inherits nothing"
    );

    let mut drill = Cluster::start(0, |builder| builder).await;
    let small = drill.add_uninitialised().await;
    let line = format!("init n2 {} {restore} --failure-domain 9", small.address());
    let output = microctl_at(small.dir(), &line.split(' ').collect::<Vec<_>>()).await;
    assert!(output.stderr.contains("cluster role n2 --never-vote"), "{output:?}");
    has_topology(small, json!([[null, null, {"kind": "small"}, 9]])).await;
}
