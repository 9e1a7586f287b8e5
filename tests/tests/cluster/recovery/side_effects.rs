//! A recovery keeps or reports what the operator has not edited: addresses, settings and files.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use cluster_tests::{
    Daemon, TestCluster, address_free, binary, eventually, finished, microctl, microctl_command, microctl_with,
    on_terminal, on_terminal_answering,
};

use super::{bring_archive, files, voters};

#[tokio::test]
async fn pending_moves_outlast_a_recovery() {
    let mut cluster = TestCluster::start(3).await;
    cluster.replicas_agree().await;
    cluster.members.iter_mut().for_each(Daemon::kill);
    cluster.members.pop();
    for member in &mut cluster.members {
        member.moved(address_free());
        microctl(member, &["cluster", "readdress", &member.address().to_string()]).await.done();
    }
    let [first, second] = &cluster.members[..] else { panic!("two members") };
    let edited = microctl_with(first, &["cluster", "edit"], &voters(first, &["c1", "c2"]).await).await;
    assert!(edited.stderr.contains(&format!("to {}, so the list has its new address", first.address())), "{edited:?}");
    edited.done();
    bring_archive(first, second);
    cluster.start_all().await;
    let expected: Vec<_> = cluster.members.iter().map(Daemon::address).collect();
    eventually("the cluster has both new addresses", async || {
        let members = cluster.any().members().await.map_err(|error| error.to_string())?;
        let addresses: Vec<_> = members.iter().map(|member| member.address).collect();
        if addresses.starts_with(&expected) { Ok(()) } else { Err(format!("{addresses:?}")) }
    })
    .await;
    cluster.members[1].sql("CREATE TABLE t (a)").await;
}

#[tokio::test]
async fn a_never_vote_member_that_is_made_a_voter_removes_the_lost_one() {
    let mut cluster = TestCluster::start(1).await;
    let mut survivor = Daemon::start("c2").await;
    let (token, address) = (cluster.any().token(survivor.name()).await, survivor.address().to_string());
    microctl(&survivor, &["init", "c2", &address, "--token", token.expose(), "--never-vote"]).await.done();
    survivor.sql("CREATE TABLE t (a)").await;
    cluster.members[0].kill();
    survivor.stop().await;
    let edited = microctl_with(&survivor, &["cluster", "edit"], &voters(&survivor, &["c2"]).await).await;
    assert!(edited.stderr.contains("c2 was set never to vote, and may vote from now on"), "{edited:?}");
    survivor.start_again().await;
    microctl(&survivor, &["cluster", "remove", "c1", "--force"]).await.done();
    assert!(!survivor.members().await.unwrap()[0].never_votes);
}

#[tokio::test]
async fn a_removal_asks_before_its_recovery_and_names_the_archive() {
    let mut cluster = TestCluster::start(2).await;
    let remove = "microctl cluster remove c2 --force";
    // A member that responds needs no recovery, and so no question.
    on_terminal_answering(&cluster.members[0], remove, "n").await.done();
    cluster.members.pop().unwrap().wait_uninitialised().await;
    cluster.add("c2").await;
    cluster.settled(&["c1", "c2"]).await;
    cluster.members[1].kill();
    let survivor = &cluster.members[0];
    let declined = on_terminal_answering(survivor, remove, "n").await;
    assert!(declined.code == Some(1) && declined.stdout.contains("split brain. Continue?"), "{declined:?}");
    assert_eq!(files(survivor, "db_backup"), [""; 0]);
    let shown = on_terminal(survivor, remove).await.done();
    assert!(shown.contains(&files(survivor, "db_backup")[0]) && shown.contains("Never remove c1 on c2"), "{shown}");
    survivor.sql("CREATE TABLE t (a)").await;
}

#[tokio::test]
async fn missing_permissions_do_not_sound_like_corruption() {
    let mut daemon = Daemon::start("c1").await;
    daemon.bootstrap().await;
    daemon.stop().await;
    let dir = daemon.dir();
    let set_mode = |mode| fs::set_permissions(dir.join("database"), Permissions::from_mode(mode)).unwrap();
    let mut command = microctl_command();
    if rustix::process::geteuid().is_root() {
        // Without its capabilities, root obeys permissions too.
        command = tokio::process::Command::new("setpriv");
        command.args(["--bounding-set=-all", "--inh-caps=-all"]).arg(binary("microctl"));
    }
    set_mode(0);
    let listed = finished(command.arg("--state-dir").arg(&dir).args(["cluster", "list", "--local"])).await;
    set_mode(0o700);
    let said = listed.failed();
    assert!(said.starts_with(&format!("permission denied for {}/database; run this as", dir.display())), "{said}");
}
