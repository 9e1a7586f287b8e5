//! Repairs that need an operator: an address change, lost files, a reset and a full disk.

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use cluster_tests::{DEADLINE, Daemon, TestCluster, address_free, eventually, microctl, microctl_command};
use microcluster_client::Address;
use serde_json::json;

/// Takes the address of a daemon that does not run, as another program may.
fn occupy(daemon: &Daemon) -> TcpListener {
    TcpListener::bind(daemon.address().socket_addr()).unwrap()
}

/// Waits until every member lists this address and can write.
async fn wait_address(cluster: &TestCluster, index: usize, address: Address) {
    let name = cluster.members[index].name();
    for member in &cluster.members {
        eventually(&format!("{} has {name} at {address}", member.name()), async || {
            let members = member.members().await.map_err(|e| e.to_string())?;
            let found = members.iter().find(|member| member.name == *name).map(|member| member.address);
            (found == Some(address)).then_some(()).ok_or_else(|| format!("{found:?}"))
        })
        .await;
        eventually("the member writes", async || member.try_sql("INSERT INTO t VALUES (1)").await).await;
    }
}

#[tokio::test]
async fn a_member_can_move_to_another_address() {
    let mut cluster = TestCluster::start(3).await;
    let names = ["c1", "c2", "c3"];
    cluster.settled(&names).await;
    cluster.any().sql("CREATE TABLE t (a)").await;
    let moved = cluster.follower().await;
    cluster.members[moved].kill();
    let held = occupy(&cluster.members[moved]);
    let said = cluster.members[moved].fail_to_start().await;
    assert!(said.contains(&format!("cannot listen on {}", cluster.members[moved].address())), "{said}");
    let other = cluster.members[(moved + 1) % 3].address().to_string();
    let said = microctl(&cluster.members[moved], &["cluster", "readdress", &other]).await.failed();
    assert!(said.contains("cannot both have the address"), "{said}");

    let address = address_free();
    let said = microctl(&cluster.members[moved], &["cluster", "readdress", &address.to_string()]).await.done();
    assert!(said.contains("at its next start"), "{said}");
    cluster.members[moved].moved(address);
    cluster.members[moved].start_again().await;
    wait_address(&cluster, moved, address).await;
    drop(held);

    // The leader gets a new address while it runs. Meanwhile another member leads.
    let leader = cluster.leader().await;
    let (before, address) = (cluster.members[leader].address(), address_free());
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = taken.local_addr().unwrap().to_string();
    let _held = TcpListener::bind(&taken);
    let said = microctl(&cluster.members[leader], &["cluster", "readdress", &address.to_string()]).await.done();
    assert!(said.contains("the cluster knows the new address") && said.contains(&before.to_string()), "{said}");
    cluster.members[leader].moved(address);
    wait_address(&cluster, leader, address).await;
    cluster.settled(&names).await;

    // A restart keeps the new address, because it is in the log and on disk.
    cluster.members.iter_mut().for_each(Daemon::kill);
    cluster.start_all().await;
    wait_address(&cluster, leader, address).await;
    cluster.all_same(3).await;
}

/// The two members need each other for a quorum. Only the member that kept its address can lead,
/// because the other lacks an entry of its log.
#[tokio::test]
async fn a_cluster_of_two_works_again_after_one_has_moved() {
    let mut cluster = TestCluster::start(2).await;
    cluster.any().sql("CREATE TABLE t (a)").await;
    let (moved, stays) = (cluster.follower().await, cluster.leader().await);
    cluster.members[moved].kill();
    let waits =
        tokio::time::timeout(Duration::from_secs(1), cluster.members[stays].try_sql("INSERT INTO t VALUES (0)"));
    assert!(!matches!(waits.await, Ok(Ok(_))), "a write succeeded without a quorum");
    let _held = occupy(&cluster.members[moved]);
    let address = address_free();
    microctl(&cluster.members[moved], &["cluster", "readdress", &address.to_string()]).await.done();
    cluster.members[moved].moved(address);
    cluster.members[moved].start_again().await;
    wait_address(&cluster, moved, address).await;
    cluster.all_same(2).await;
}

#[tokio::test]
async fn a_single_member_can_move_to_another_address() {
    let mut cluster = TestCluster::start(1).await;
    cluster.any().sql("CREATE TABLE t (a)").await;
    for is_running in [true, false] {
        if !is_running {
            assert_eq!(cluster.members[0].stop().await.code(), Some(0));
        }
        let address = address_free();
        microctl(&cluster.members[0], &["cluster", "readdress", &address.to_string()]).await.done();
        cluster.members[0].moved(address);
        if !is_running {
            cluster.members[0].start_again().await;
        }
        wait_address(&cluster, 0, address).await;
    }
    cluster.add("c2").await;
    cluster.settled(&["c1", "c2"]).await;
}

/// The machine of a removed member has a new address, and the member joins again there, as the handbook says.
#[tokio::test]
async fn a_removed_member_can_retry_join_at_another_address() {
    let mut cluster = TestCluster::start(3).await;
    let gone = cluster.follower().await;
    let mut gone = cluster.members.remove(gone);
    gone.kill();
    cluster.any().client().remove_cluster_member(gone.name(), true).await.unwrap();
    let _held = occupy(&gone);
    gone.start_again().await;
    gone.is_uninitialised().await.unwrap();
    assert!(gone.dir().join("database.removed/log").is_dir(), "the data is deleted");
    gone.moved(address_free());
    gone.join(&cluster.any().token(gone.name()).await).await.unwrap();
    cluster.members.push(gone);
    cluster.settled(&["c1", "c2", "c3"]).await;
}

/// The address is one that the machine lacks. The daemon only tries to listen there and sends nothing.
#[tokio::test]
async fn a_daemon_without_its_address_names_the_commands_that_help() {
    let mut daemon = Daemon::start("c1").await;
    daemon.bootstrap().await;
    assert_eq!(daemon.stop().await.code(), Some(0));
    let config = daemon.read("daemon.yaml").replace(&daemon.address().to_string(), "192.0.2.1:9000");
    fs::write(daemon.dir().join("daemon.yaml"), &config).unwrap();
    let said = daemon.fail_to_start().await;
    for expected in
        ["no longer has the address 192.0.2.1", "cluster readdress", "reset`", daemon.dir().to_str().unwrap()]
    {
        assert!(said.contains(expected), "{said}");
    }
    microctl(&daemon, &["cluster", "readdress", &daemon.address().to_string()]).await.done();
    daemon.start_again().await;
    assert_eq!(daemon.member_names().await.unwrap(), ["c1"]);

    daemon.kill();
    fs::write(daemon.dir().join("daemon.yaml"), config).unwrap();
    microctl(&daemon, &["reset"]).await.done();
    daemon.start_again().await;
    daemon.is_uninitialised().await.unwrap();
}

#[tokio::test]
async fn a_lost_daemon_yaml_is_restored_from_the_database() {
    let mut cluster = TestCluster::start(2).await;
    cluster.any().sql("CREATE TABLE t (a)").await;
    let lost: [&[&str]; 3] = [
        &["daemon.yaml"],
        // Earlier versions had no copy in the database folder.
        &["daemon.yaml", "database/daemon.yaml"],
        &["daemon.yaml", "cluster.crt", "cluster.key"],
    ];
    for files in lost {
        assert_eq!(cluster.members[1].stop().await.code(), Some(0));
        let before = cluster.members[1].read("daemon.yaml");
        for file in files {
            fs::remove_file(cluster.members[1].dir().join(file)).unwrap();
        }
        cluster.members[1].start_again().await;
        assert_eq!(cluster.members[1].read("daemon.yaml"), before, "{files:?}");
        assert_eq!(cluster.members[1].read("cluster.crt"), cluster.members[0].read("cluster.crt"));
        assert!(cluster.members[1].log().contains("restored the missing daemon.yaml"));
        let address = cluster.members[1].address();
        wait_address(&cluster, 1, address).await;
    }
    cluster.all_same(2).await;
}

#[tokio::test]
async fn a_reset_keeps_the_data_and_can_be_undone() {
    let mut daemon = Daemon::start("c1").await;
    daemon.bootstrap().await;
    daemon.sql("CREATE TABLE t (a); INSERT INTO t VALUES (1)").await;
    let said = microctl(&daemon, &["reset"]).await.failed();
    assert!(said.contains("working") && said.contains("--force"), "{said}");
    let said = microctl(&daemon, &["reset", "--force"]).await.done();
    let kept = daemon.dir().join("database.removed");
    assert!(said.contains(kept.to_str().unwrap()), "{said}");
    daemon.is_uninitialised().await.unwrap();
    assert!(microctl(&daemon, &["reset"]).await.done().contains("is not in a cluster"), "a second reset fails");
    // The operator has reset the wrong member and restores its data.
    assert_eq!(daemon.stop().await.code(), Some(0));
    fs::rename(&kept, daemon.dir().join("database")).unwrap();
    daemon.start_again().await;
    assert_eq!(daemon.sql("SELECT a FROM t").await, [[json!(1)]]);

    // A reset also works while the daemon does not run, and can delete the data.
    assert_eq!(daemon.stop().await.code(), Some(0));
    let said = microctl(&daemon, &["reset"]).await.done();
    assert!(said.contains(kept.to_str().unwrap()) && said.contains("cluster remove c1"), "{said}");
    assert!(kept.join("log").is_dir());
    daemon.start_again().await;
    daemon.is_uninitialised().await.unwrap();
    daemon.bootstrap().await;
    assert_eq!(daemon.stop().await.code(), Some(0));
    let said = microctl(&daemon, &["reset", "--delete-data"]).await.done();
    assert!(!said.contains("is kept in") && said.contains(kept.to_str().unwrap()), "{said}");
    assert!(
        kept.is_dir() && !daemon.dir().join("database.removed.1").exists(),
        "the reset changed data that an earlier reset had kept"
    );
}

#[tokio::test]
async fn a_working_member_is_reset_only_with_force() {
    let mut cluster = TestCluster::start(3).await;
    let last = cluster.follower().await;
    let member = cluster.members.remove(last);
    let name = member.name().clone();
    let said = microctl(&member, &["reset"]).await.failed();
    assert!(said.contains(&format!("microctl cluster remove {name}")), "{said}");
    microctl(&member, &["reset", "--force"]).await.done();
    member.is_uninitialised().await.unwrap();
    // The reset did not ask the cluster, so the cluster still lists the member.
    cluster.any().client().remove_cluster_member(&name, true).await.unwrap();
    member.join(&cluster.any().token(&name).await).await.unwrap();
    cluster.members.push(member);
    cluster.settled(&["c1", "c2", "c3"]).await;
}

/// The daemon inherits a strict umask from its shell.
#[tokio::test]
async fn the_socket_group_has_access_under_a_strict_umask() {
    let mut daemon = Daemon::new("c1");
    let group = rustix::process::getegid().as_raw();
    daemon.arguments(["--socket-group", &group.to_string()]);
    let described = daemon.command();
    let mut command = tokio::process::Command::new("sh");
    command.args(["-c", "umask 077; exec \"$0\" \"$@\""]).arg(described.get_program()).args(described.get_args());
    let _process = command.stdin(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true).spawn().unwrap();
    eventually("the daemon starts", async || daemon.client().ready().await).await;
    let (folder, socket) =
        (fs::metadata(daemon.dir()).unwrap(), fs::metadata(daemon.dir().join("control.socket")).unwrap());
    assert_eq!(folder.permissions().mode() & 0o777, 0o711);
    assert_eq!((socket.permissions().mode() & 0o777, socket.gid()), (0o660, group));
}

/// Recoveries on disks with space for nothing, for the copy of the database, for the backup too, and
/// for everything. A failed recovery must leave no files that take space from the next one.
#[tokio::test]
async fn a_recovery_on_a_full_disk_leaves_no_files_behind() {
    let mut daemon = Daemon::start("c1").await;
    daemon.bootstrap().await;
    daemon.sql("CREATE TABLE t (a)").await;
    for _ in 0..4 {
        daemon.sql("INSERT INTO t SELECT randomblob(2000000)").await;
    }
    assert_eq!(daemon.stop().await.code(), Some(0));
    let members = microctl(&daemon, &["cluster", "list", "--local", "-f", "yaml"]).await.done();
    fs::write(daemon.dir().join("members.yaml"), members).unwrap();
    let Some(said) = on_small_disks(&daemon.dir(), &[1, 6, 11, 16, 21, 80]).await else {
        cluster_tests::report_skipped("no mount namespaces on this machine");
        return;
    };
    let tries: Vec<&str> = said.lines().collect();
    let is_done = |line: &&&str| line.contains("recovery_db.tar.gz");
    assert!(tries.len() == 6 && tries.last().is_some_and(|line| is_done(&line)), "{said}");
    let rejected: Vec<_> = tries.iter().filter(|line| !is_done(line)).collect();
    assert!(rejected.len() >= 3, "{said}");
    for line in rejected {
        assert!(line.contains("not enough disk space, and nothing was changed") && line.ends_with("left:"), "{line}");
    }
}

/// Runs `cluster edit` on copies of a state directory, on disks with this many megabytes free. Returns a line for each
/// disk with the output of the command and the files that it left. `None` where the machine does not allow mounts.
async fn on_small_disks(state: &Path, free: &[u32]) -> Option<String> {
    let script = r#"
        disk=$(mktemp -d) || exit 9
        for free in $FREE; do
            mount -t tmpfs -o size=$(($(du -sm "$STATE" | cut -f 1) + free))m tmpfs "$disk" || exit 9
            cp -a "$STATE/." "$disk" || exit 8
            said=$("$MICROCTL" --state-dir "$disk" cluster edit < "$STATE/members.yaml" 2>&1 | tail -n 1)
            echo "$said left:" $(ls -A "$disk" | grep -e db_backup -e recovering -e recovered -e recovery_db)
            umount "$disk" || exit 8
        done
        rmdir "$disk"
    "#;
    let free: Vec<String> = free.iter().map(ToString::to_string).collect();
    let mut command = tokio::process::Command::new("unshare");
    command.args(["--user", "--map-root-user", "--mount", "sh", "-c", script]).stdin(Stdio::null()).kill_on_drop(true);
    command.env("STATE", state).env("FREE", free.join(" ")).env("MICROCTL", microctl_command().as_std().get_program());
    let output = tokio::time::timeout(DEADLINE, command.output()).await.expect("the script ends").ok()?;
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    match output.status.code() {
        Some(0) => Some(said),
        Some(8) => panic!("{said}{}", String::from_utf8_lossy(&output.stderr)),
        _ => None,
    }
}
