//! Declared SQL functions in a rolling upgrade from 0.1.16, which records no numbers of arguments.

use cluster_tests::evolving::{Function, Release};
use cluster_tests::{Daemon, TestCluster, binary, eventually, microctl};
use microcluster::diagnosis::{self, Problem, Survey};
use microcluster_client::Timestamp;

use crate::released::programs::released_program;

const VERSION_0_1_16: &str = "36f5300";

#[tokio::test]
#[ignore = "builds a released commit once, which takes minutes: run it by hand before a release"]
async fn an_upgrade_with_a_rollback_half_way_reports_no_difference_and_rejects_no_write() {
    let (old, new) = (released_program(VERSION_0_1_16, "cluster-tests", "evolving-daemon"), binary("evolving-daemon"));
    let functions = [("f".to_owned(), Function::default())].into();
    let release = Release { functions, ..Release::of(&["CREATE TABLE t (a); CREATE INDEX by_f ON t (f(a))"]) };
    let daemon = |name, program| {
        let mut daemon = Daemon::new(name);
        release.install(&mut daemon);
        daemon.run_program(program);
        daemon
    };
    let mut cluster = TestCluster::of(["c1", "c2", "c3"].map(|name| daemon(name, &old)).into()).await;
    for (program, order) in [(&new, &[0, 1][..]), (&old, &[1, 0][..]), (&new, &[2, 1, 3, 0, 4][..])] {
        for index in order.iter().copied() {
            let member = &mut cluster.members[index];
            assert!(member.stop().await.success());
            member.run_program(program);
            member.start_again().await;
            microctl(member, &["cluster", "upgrade", "--wait", "50s"]).await.done();
            if index == 2 {
                // Each version joins under a leader of the other.
                for (name, program, leader) in [("c4", &old, "c3"), ("c5", &new, "c1")] {
                    let lead = async || microctl(cluster.any(), &["cluster", "leader", leader]).await;
                    eventually("the leader changes", async || lead().await.code.filter(|it| *it == 0).ok_or("no"))
                        .await;
                    let mut joiner = daemon(name, program);
                    joiner.start_again().await;
                    joiner.join_retrying(&cluster.any().token(joiner.name()).await).await;
                    microctl(&joiner, &["cluster", "upgrade", "--wait", "50s"]).await.done();
                    cluster.members.push(joiner);
                }
            }
            for member in &cluster.members {
                member.sql("INSERT INTO t VALUES (f(1))").await;
                let survey = Survey::take(&member.client(), member.client().daemon_status().await.unwrap()).await;
                let problems = diagnosis::of(&survey, Timestamp::now());
                assert!(problems.iter().all(|problem| matches!(problem, Problem::Upgrade { .. })), "{problems:?}");
                assert_eq!(survey.report.declaration_differences, []);
            }
        }
    }
    microctl(cluster.any(), &["cluster", "upgrade", "--wait", "50s", "--check"]).await.done();
    eventually("all members record their numbers of arguments without a restart", async || {
        let rows = cluster.any().sql(r#"SELECT name FROM core_cluster_members WHERE arities IS NOT '{"f":[1]}'"#).await;
        if rows.is_empty() { Ok(()) } else { Err(format!("{rows:?}")) }
    })
    .await;
    cluster.all_same(5).await;
}
