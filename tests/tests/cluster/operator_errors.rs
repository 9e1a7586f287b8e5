//! Operator mistakes that must do no harm: a replaced certificate, a wiped first member, a clone and a guessed command.

use std::fs;
use std::process::Command;

use cluster_tests::{Daemon, TestCluster, address_free, eventually, finished, microctl, microctl_command};
use http::Method;

async fn wait_logged(daemon: &Daemon, text: &str) {
    let logged = async || daemon.log().contains(text).then_some(()).ok_or("not yet");
    eventually(&format!("{} logs {text:?}", daemon.name()), logged).await;
}

#[tokio::test]
async fn a_replaced_certificate_stops_the_start_and_can_be_restored() {
    let (mut cluster, other) = tokio::join!(TestCluster::start(2), Daemon::start("c2"));
    let member = &mut cluster.members[1];
    member.stop().await;
    for file in ["server.crt", "server.key"] {
        fs::copy(other.dir().join(file), member.dir().join(file)).unwrap();
    }
    let said = member.fail_to_start().await;
    assert!(
        said.contains("server.crt cannot be used: it was replaced") && said.contains("server_trusted.crt"),
        "{said}"
    );
    for extension in ["crt", "key"] {
        let [kept, own] = ["server_trusted", "server"].map(|name| member.dir().join(name).with_extension(extension));
        fs::copy(kept, own).unwrap();
    }
    member.start_again().await;
    cluster.settled(&["c1", "c2"]).await;
}

#[tokio::test]
async fn a_wiped_first_member_does_not_serve_as_a_second_cluster() {
    let mut cluster = TestCluster::start(2).await;
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, format!("name: c1\naddress: {}\n", cluster.members[0].address())).unwrap();
    let [first, second] = &mut cluster.members[..] else { unreachable!() };
    first.arguments(["--bootstrap", file.path().to_str().unwrap()]);
    first.kill();
    first.wipe();
    first.spawn();
    wait_logged(first, "does not bootstrap another cluster").await;
    assert!(first.log().contains("microctl cluster remove c1 --force"), "{}", first.log());
    first.is_uninitialised().await.unwrap();

    // If the old cluster is down too, nothing keeps the member from bootstrapping, until that cluster is back.
    second.kill();
    first.kill();
    first.wipe();
    first.spawn();
    let wait_readyz = async |status: u16| {
        eventually(&format!("/readyz responds with {status}"), async || {
            let response = first.client().query_raw(Method::GET, "/readyz", "").await.map_err(|e| e.to_string())?;
            if response.status() == status { Ok(()) } else { Err(response.status().to_string()) }
        })
        .await;
    };
    wait_readyz(200).await;
    second.spawn();
    wait_readyz(503).await;
    let status = microctl(first, &["status", "--check"]).await;
    assert!(status.code == Some(1) && status.stdout.contains("bootstrapped a second cluster"), "{status:?}");
}

#[tokio::test]
async fn a_clone_of_a_running_member_exits() {
    let mut cluster = TestCluster::start(3).await;
    let original = &mut cluster.members[2];
    original.stop().await;
    let mut clone = Daemon::new("c3");
    assert!(Command::new("cp").arg("-a").arg(original.dir()).arg(clone.dir()).status().unwrap().success());
    original.start_again().await;
    microctl(&clone, &["cluster", "readdress", &address_free().to_string()]).await.done();
    let said = clone.fail_to_start().await;
    assert!(said.contains(&format!("c3 is already running at {}", original.address())), "{said}");

    // A copy that starts while the member is down is a move. Then the original is the duplicate, and only the other
    // members know it.
    original.stop().await;
    clone.start_again().await;
    original.spawn();
    assert_eq!(original.ended().await.code(), Some(1));
    assert!(original.log().contains("c3 is already running at"), "{}", original.log());
    clone.sql("CREATE TABLE t (a)").await;
}

#[tokio::test]
async fn a_guessed_subcommand_does_not_become_a_file_with_the_keys() {
    let (cluster, dir) = (TestCluster::start(1).await, tempfile::tempdir().unwrap());
    let run = async |line: &str| {
        let mut command = microctl_command();
        finished(command.current_dir(&dir).arg("--state-dir").arg(cluster.any().dir()).args(line.split(' '))).await
    };
    for (line, tip) in [
        ("backup status", "'status --details'"),
        ("backup status -f json", "'status --details'"),
        ("backup restore monday.tar.gz", "'restore FILE'"),
        ("backup verify", "'backup check FILE'"),
        ("backup LS", "'backup list'"),
        ("backup --yes take-over", "directly after 'backup'"),
        ("backup prune", "use ./prune"),
        ("debug on", "no subcommands"),
    ] {
        let rejected = run(line).await;
        assert!(rejected.code == Some(2) && rejected.stderr.contains(tip), "{line}: {rejected:?}");
    }
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 0);
    run("backup ./status").await.done();
    assert!(dir.path().join("status").is_file());
}
