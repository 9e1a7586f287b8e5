//! Disaster recovery after permanent quorum loss: the cluster resumes from one member's disk, and the other members
//! import its recovery archive.

mod dead_ends;
mod side_effects;
mod two_clusters;
mod unfit_survivors;

use std::fs;
use std::path::Path;

use cluster_tests::{
    Daemon, Fixtures, TestCluster, Writers, address_free, eventually, microctl, microctl_command, microctl_with,
};
use microcluster::{App, LogPosition, RaftMember};
use microcluster_client::Role;
use serde_json::json;

const ARCHIVE: &str = "recovery_db.tar.gz";

/// The list of members on a daemon's disk with changes, in the format that `cluster edit` reads.
async fn edited(daemon: &Daemon, change: impl Fn(&mut RaftMember)) -> String {
    let mut members = App::new(daemon.dir()).local_members().await.unwrap().members;
    members.iter_mut().for_each(change);
    serde_json::to_string(&members).unwrap()
}

/// The list of members for `cluster edit` in which only these members vote, and all others are spares.
async fn voters(daemon: &Daemon, names: &[&str]) -> String {
    let role = |member: &RaftMember| if names.contains(&member.name.as_str()) { Role::Voter } else { Role::Spare };
    edited(daemon, |member| member.role = role(member)).await
}

/// The index of the daemon with the newest log on its disk.
async fn newest(daemons: &[Daemon]) -> usize {
    let mut best = (0, LogPosition::default());
    for (index, daemon) in daemons.iter().enumerate() {
        let log = App::new(daemon.dir()).local_members().await.unwrap().log;
        if log > best.1 {
            best = (index, log);
        }
    }
    best.0
}

/// The files in the state directory whose names have this prefix.
fn files(daemon: &Daemon, prefix: &str) -> Vec<String> {
    let names = fs::read_dir(daemon.dir()).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    names.filter(|name| name.starts_with(prefix)).collect()
}

fn bring_archive(from: &Daemon, to: &Daemon) {
    fs::copy(from.dir().join(ARCHIVE), to.dir().join(ARCHIVE)).unwrap();
}

/// Two of three members are lost permanently. The remaining one has every acknowledged write, accepts
/// new ones, and a new member can join.
#[tokio::test]
async fn the_last_of_three_members_continues_alone() {
    let mut cluster = TestCluster::start(3).await;
    let mut writers = Writers::start(&cluster, 3).await;
    writers.advance(30).await;
    let beside = microctl(&cluster.members[0], &["cluster", "edit"]).await.failed();
    assert!(beside.contains("is running; stop it first"), "{beside}");
    let listed = microctl(&cluster.members[0], &["cluster", "list", "--local", "-f", "csv"]).await;
    assert!(listed.stderr.contains("The last log entry on this disk is in term"), "{listed:?}");
    assert_eq!(listed.done().lines().count(), 3, "the members on disk");
    cluster.members.iter_mut().for_each(Daemon::kill);

    let index = newest(&cluster.members).await;
    let mut survivor = cluster.members.swap_remove(index);
    let name = survivor.name().to_string();
    let lost: Vec<String> = cluster.members.iter().map(|member| member.name().to_string()).collect();
    cluster.members.iter_mut().for_each(Daemon::wipe);
    for (input, hint) in [
        (String::new(), "the member list is empty"),
        ("[{]".to_owned(), "invalid member list"),
        (voters(&survivor, &[]).await, "there is no voter"),
        ("- {id: 1, name: c1, address: '127.0.0.1:1', role: leader}".to_owned(), "\"leader\" is not a role"),
        ("- {id: 9, name: c9, address: '127.0.0.1:1', role: voter}".to_owned(), "no member named c9"),
    ] {
        let said = microctl_with(&survivor, &["cluster", "edit"], &input).await.failed();
        assert!(said.contains(hint), "{said}");
        assert_eq!(
            files(&survivor, "recover").len() + files(&survivor, "db_backup").len(),
            0,
            "a refused edit has written files"
        );
    }
    let members = voters(&survivor, &[&name]).await;
    let edited = microctl_with(&survivor, &["cluster", "edit"], &members).await;
    assert!(edited.stderr.contains("a recovery revives the credentials"), "{edited:?}");
    let report = edited.done();
    for what in
        [&format!("Recovered the cluster on {name}"), "db_backup.", ARCHIVE, "spare, was voter", &lost[0], &lost[1]]
    {
        assert!(report.contains(what), "{what} is not in {report}");
    }
    survivor.start_again().await;
    writers.advance(10).await;
    let ledger = writers.stop().await;
    ledger.check(&survivor).await;
    cluster.members = vec![survivor];
    cluster_tests::status_says(cluster.any(), "never start it without the recovery archive").await;
    // The lost members get no vote, although the cluster wants three voters.
    let later = cluster.any().sql("SELECT count(*) FROM written").await;
    cluster.add("c4").await;
    for name in &lost {
        cluster.any().client().remove_cluster_member(&name.parse().unwrap(), true).await.unwrap();
    }
    cluster.settled(&[&name, "c4"]).await;
    assert_eq!(cluster.members[1].sql("SELECT count(*) FROM written").await, later);
    cluster.replicas_agree().await;
    cluster.all_same(2).await;
    assert_eq!(files(&cluster.members[0], ARCHIVE), [ARCHIVE], "the member that made the archive keeps it for others");
}

/// The leader records a lost member as absent, which must not look like a response after the recovery.
#[tokio::test]
async fn a_member_has_missed_the_recovery_until_it_responds() {
    let mut cluster = TestCluster::start(2).await;
    let rounds = "SELECT count(DISTINCT last_heartbeat) FROM core_cluster_members";
    let until_times = async |daemon: &Daemon, count: u64| {
        eventually("the leader records a round", async || match daemon.try_sql(rounds).await {
            Ok(rows) if rows == [[json!(count)]] => Ok(()),
            other => Err(format!("{other:?}")),
        })
        .await;
    };
    until_times(cluster.any(), 1).await;
    cluster.replicas_agree().await;
    cluster.members.iter_mut().for_each(Daemon::kill);
    let members = voters(&cluster.members[0], &["c1"]).await;
    microctl_with(&cluster.members[0], &["cluster", "edit"], &members).await.done();
    cluster.members[0].start_again().await;
    until_times(cluster.any(), 2).await;
    let missed = async |daemon: &Daemon| daemon.status().await.unwrap().missed_recovery.unwrap();
    assert_eq!(missed(cluster.any()).await, [cluster.members[1].name().clone()]);

    bring_archive(&cluster.members[0], &cluster.members[1]);
    cluster.members[1].start_again().await;
    eventually("c2 has the recovery", async || missed(cluster.any()).await.is_empty().then_some(()).ok_or("no")).await;
}

/// Two of three voters are lost. A stand-by takes the archive, and both remaining members vote.
/// Later a lost voter comes back with its old state.
#[tokio::test]
async fn another_member_continues_from_the_archive() {
    let mut cluster = TestCluster::start(4).await;
    cluster.members[0].sql("CREATE TABLE t (a); INSERT INTO t VALUES (1)").await;
    cluster.replicas_agree().await;
    cluster.members.iter_mut().for_each(Daemon::kill);
    let members = voters(&cluster.members[0], &["c1", "c4"]).await;
    let report = microctl_with(&cluster.members[0], &["cluster", "edit"], &members).await.done();
    assert!(report.contains("state directory of c4"), "{report}");
    let back = cluster.members.remove(1);
    let gone = cluster.members.remove(1);
    bring_archive(&cluster.members[0], &cluster.members[1]);
    // The two members have a quorum only together.
    cluster.start_all().await;
    cluster.any().sql("INSERT INTO t VALUES (2)").await;
    assert_eq!(cluster.members[1].sql("SELECT a FROM t ORDER BY a").await, [[json!(1)], [json!(2)]]);
    assert_eq!(files(&cluster.members[1], ARCHIVE), [""; 0], "the archive is still there");
    assert_eq!(files(&cluster.members[1], "db_backup.").len(), 1);
    assert!(cluster.members[1].log().contains("imported the recovered database"));

    // A second copy of the archive must not undo later writes.
    bring_archive(&cluster.members[0], &cluster.members[1]);
    cluster.members[1].kill();
    cluster.members[1].start_again().await;
    assert!(cluster.members[1].log().contains("this archive was already imported"));
    cluster.any().sql("INSERT INTO t VALUES (3)").await;
    cluster.all_same(2).await;

    // An old voter starts with its old state. The other members ignore it until it has the archive.
    cluster.members.push(back);
    cluster.members[2].spawn();
    let stale = &cluster.members[2];
    eventually("the log says what to do", async || {
        let is_logged = stale.log().contains("another member was recovered from quorum loss");
        is_logged.then_some(()).ok_or("no such line")
    })
    .await;
    assert_eq!(stale.sql_local("SELECT a FROM t").await.unwrap(), [[json!(1)]]);
    cluster.any().sql("INSERT INTO t VALUES (4)").await;
    cluster.members[2].kill();
    bring_archive(&cluster.members[0], &cluster.members[2]);
    cluster.members[2].start_again().await;
    cluster.any().client().remove_cluster_member(gone.name(), true).await.unwrap();
    cluster.settled(&["c1", "c2", "c4"]).await;
    cluster.replicas_agree().await;
    cluster.all_same(3).await;

    // This member has lost its database. From the archive it would get one that lacks its later
    // votes and acknowledged writes, so it must be rebuilt instead.
    cluster.members[1].kill();
    fs::remove_dir_all(cluster.members[1].dir().join("database")).unwrap();
    bring_archive(&cluster.members[0], &cluster.members[1]);
    cluster.members[1].start_again().await;
    eventually("the member is rebuilt without the archive", async || {
        let log = cluster.members[1].log();
        let is_logged =
            log.contains("the archive is set aside and not imported") && log.contains("this member was rebuilt");
        is_logged.then_some(()).ok_or(log)
    })
    .await;
    assert_eq!(files(&cluster.members[1], "reco"), ["recovery_db.refused.tar.gz"]);
    cluster.settled(&["c1", "c2", "c4"]).await;
    cluster.all_same(3).await;
}

/// Two members are suspended while the cluster is recovered without them, and resume afterwards without a restart.
#[tokio::test]
async fn old_members_and_the_recovered_cluster_ignore_each_other() {
    let mut cluster = TestCluster::start(3).await;
    cluster.members[0].sql("CREATE TABLE t (a); INSERT INTO t VALUES (1)").await;
    cluster.replicas_agree().await;
    for held in &cluster.members[1..] {
        held.suspend().await;
    }
    cluster.members[0].kill();
    let members = voters(&cluster.members[0], &["c1"]).await;
    microctl_with(&cluster.members[0], &["cluster", "edit"], &members).await.done();
    cluster.members[0].start_again().await;
    cluster.members[0].sql("INSERT INTO t VALUES (2)").await;
    for held in &cluster.members[1..] {
        held.resume();
    }
    for held in &cluster.members[1..] {
        eventually("the log says what to do", async || {
            let is_logged = held.log().contains("another member was recovered from quorum loss");
            is_logged.then_some(()).ok_or("no such line")
        })
        .await;
    }
    // The two old members are a majority of the old cluster and elect a leader. No write may pass
    // between the old and the recovered cluster.
    eventually("the old members have a leader", async || {
        cluster.members[1].try_sql("INSERT INTO t VALUES (9)").await.map(drop).map_err(|e| e.to_string())
    })
    .await;
    cluster.members[0].sql("INSERT INTO t VALUES (3)").await;
    let rows = [json!([[1], [2], [3]]), json!([[1], [9]])];
    assert_eq!(json!(cluster.members[0].sql("SELECT a FROM t ORDER BY a").await), rows[0]);
    assert_eq!(json!(cluster.members[2].sql("SELECT a FROM t ORDER BY a").await), rows[1]);

    // c2 cannot learn of its removal, but must not pass for a member.
    cluster.members[2].kill();
    let (recovered, removed) = (&cluster.members[0], &cluster.members[1]);
    recovered.client().remove_cluster_member(removed.name(), true).await.unwrap();
    let (address, token) = (removed.address().to_string(), recovered.token(removed.name()).await);
    eventually("init names the remedy", async || {
        let init = microctl(removed, &["init", "c2", &address, "--token", token.expose()]).await;
        (init.code == Some(1) && init.stderr.contains("microctl reset")).then_some(()).ok_or(init.stderr)
    })
    .await;
}

/// Recovery gives both members new addresses, and they find each other there.
#[tokio::test]
async fn a_recovery_can_change_addresses() {
    let mut cluster = TestCluster::start(3).await;
    cluster.members[0].sql("CREATE TABLE t (a); INSERT INTO t VALUES (1)").await;
    cluster.replicas_agree().await;
    cluster.members.iter_mut().for_each(Daemon::kill);
    drop(cluster.members.pop());
    let addresses = [address_free(), address_free()];
    let members = edited(&cluster.members[0], |member| {
        match member.name.as_str() {
            "c1" => member.address = addresses[0],
            "c2" => member.address = addresses[1],
            _ => member.role = Role::Spare,
        };
    })
    .await;
    microctl_with(&cluster.members[0], &["cluster", "edit"], &members).await.done();
    bring_archive(&cluster.members[0], &cluster.members[1]);
    for (member, address) in cluster.members.iter_mut().zip(addresses) {
        member.moved(address);
        member.spawn();
    }
    for member in &mut cluster.members {
        member.wait_ready().await;
    }
    cluster.any().sql("INSERT INTO t VALUES (2)").await;
    cluster.any().client().remove_cluster_member(&"c3".parse().unwrap(), true).await.unwrap();
    cluster.settled(&["c1", "c2"]).await;
    for (member, address) in cluster.members.iter().zip(addresses) {
        let listed = member.members().await.unwrap();
        assert!(listed.iter().any(|listed| listed.name == *member.name() && listed.address == address), "{listed:?}");
        assert!(
            member.tls_client(&member.trust()).status().await.is_ok(),
            "the daemon does not answer at its new address"
        );
    }
    cluster.all_same(2).await;
}

/// A daemon with a damaged or foreign archive rejects to start, names the reason, and changes nothing.
#[tokio::test]
async fn a_wrong_archive_is_rejected() {
    let mut cluster = TestCluster::start(2).await;
    cluster.members[0].sql("CREATE TABLE t (a); INSERT INTO t VALUES (1)").await;
    let mut other = TestCluster::of(vec![Daemon::new("c9"), Daemon::new("c2")]).await;
    let mut free = Daemon::start("c5").await;
    for daemon in cluster.members.iter_mut().chain(&mut other.members).chain([&mut free]) {
        assert_eq!(daemon.stop().await.code(), Some(0));
    }
    for (maker, name) in [(&cluster.members[0], "c1"), (&other.members[0], "c9")] {
        let members = voters(maker, &[name]).await;
        microctl_with(maker, &["cluster", "edit"], &members).await.done();
    }
    let archive = fs::read(cluster.members[0].dir().join(ARCHIVE)).unwrap();
    let foreign = fs::read(other.members[0].dir().join(ARCHIVE)).unwrap();
    let mut flipped = archive.clone();
    // In the checksum: elsewhere, some bits only choose another way to compress the same data.
    flipped[archive.len() - 8] ^= 0x40;
    let member = &mut cluster.members[1];
    let before = App::new(member.dir()).local_members().await.unwrap();
    for (content, hint) in [
        (&b"no archive"[..], "it is corrupt or incomplete"),
        (&[], "it is corrupt or incomplete"),
        (&archive[..archive.len() / 2], "it is corrupt or incomplete"),
        (&archive[..archive.len() - 3], "it is corrupt or incomplete"),
        (&flipped, "it is corrupt or incomplete"),
        (&foreign, "has a different certificate"),
    ] {
        fs::write(member.dir().join(ARCHIVE), content).unwrap();
        let log = member.fail_to_start().await;
        assert!(log.contains(ARCHIVE) && log.contains(hint), "{hint}: {log}");
        let now = App::new(member.dir()).local_members().await.unwrap();
        assert_eq!((now.log, now.members), (before.log, before.members.clone()));
        assert_eq!(files(member, "db_backup").len(), 0);
    }
    fs::write(free.dir().join(ARCHIVE), &archive).unwrap();
    assert!(free.fail_to_start().await.contains("this daemon is not a member"));
    // The archive of a cluster that has no member with this name.
    let untrusted = &mut other.members[0];
    fs::write(untrusted.dir().join(ARCHIVE), &archive).unwrap();
    assert!(untrusted.fail_to_start().await.contains("it has no member named c9"));

    fs::write(member.dir().join(ARCHIVE), &archive).unwrap();
    cluster.start_all().await;
    cluster.all_same(2).await;
}

/// After `kill -9` of `cluster edit` at any step, the command can run again, or the next start completes the recovery.
#[tokio::test]
async fn a_recovery_that_is_killed_at_any_step_can_be_completed() {
    let mut outcomes = Vec::new();
    for step in [
        "recovering",
        "recovering/database/state",
        "db_backup",
        "recovering/recovery_db.tar.gz",
        "recovered",
        "recovery_db.tar.gz",
    ] {
        let mut cluster = with_data().await;
        let members = voters(&cluster.members[0], &["c1"]).await;
        let dir = cluster.members[0].dir();
        let ended = until_step(&cluster.members[0], &members, &dir, step).await;
        // The recovery is decided once one of these files exists. Otherwise the command must run again.
        let decided = dir.join("recovered").exists() || dir.join(ARCHIVE).exists();
        assert!(decided || !ended, "{step}: the command succeeded without a result");
        if !decided {
            microctl_with(&cluster.members[0], &["cluster", "edit"], &members).await.done();
        }
        outcomes.push((step, decided));
        cluster.members[0].start_again().await;
        assert!(!dir.join("recovered").exists() && !dir.join("recovering").exists());
        cluster.members[0].sql("INSERT INTO t VALUES (-1)").await;
        // The other member is killed while it takes the archive.
        bring_archive(&cluster.members[0], &cluster.members[1]);
        let other = &mut cluster.members[1];
        let dir = other.dir();
        other.spawn();
        cluster_tests::until(std::future::pending::<()>(), async || {
            is_reached(&dir, step) || !dir.join(ARCHIVE).exists()
        })
        .await;
        other.kill();
        other.start_again().await;
        assert_eq!(files(other, "reco"), [""; 0], "{step}");
        cluster.settled(&["c1", "c2"]).await;
        cluster.all_same(2).await;
    }
    println!("{outcomes:?}");
    assert!(outcomes.iter().any(|(_, decided)| !decided), "no kill came before the decision");
}

/// Two killed members with a few megabytes of data.
async fn with_data() -> TestCluster {
    let mut cluster = TestCluster::start(2).await;
    let rows =
        "WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 60) SELECT randomblob(8000) FROM n";
    cluster.any().sql("CREATE TABLE t (a)").await;
    // A single write can exceed its time limit on a busy machine.
    for _ in 0..10 {
        cluster.any().sql(&format!("INSERT INTO t {rows}")).await;
    }
    cluster.members.iter_mut().for_each(Daemon::kill);
    cluster
}

/// Runs `cluster edit` and kills it as soon as the file of a step exists. Returns whether the
/// command had succeeded before.
async fn until_step(daemon: &Daemon, members: &str, dir: &Path, step: &str) -> bool {
    let input = dir.join("members");
    fs::write(&input, members).unwrap();
    let mut command = microctl_command();
    command.arg("--state-dir").arg(dir).args(["cluster", "edit"]).stdin(fs::File::open(input).unwrap());
    let mut process = command.stdout(std::process::Stdio::null()).spawn().unwrap();
    let ended = cluster_tests::until(process.wait(), async || is_reached(dir, step)).await;
    process.kill().await.ok();
    if let Some(status) = &ended {
        assert!(status.as_ref().is_ok_and(std::process::ExitStatus::success), "{}: {status:?}", daemon.name());
    }
    ended.is_some()
}

fn is_reached(dir: &Path, step: &str) -> bool {
    match step {
        "db_backup" => {
            fs::read_dir(dir).unwrap().any(|entry| entry.unwrap().file_name().to_str().unwrap().contains(step))
        }
        file => dir.join(file).exists(),
    }
}

/// The third member was cut off, and its operator recovers it alone, believing that the others are
/// lost. The others still run, and the recovered member removes them from its cluster.
#[tokio::test]
async fn running_members_ignore_a_member_that_was_recovered_by_mistake() {
    let mut cluster = TestCluster::start(3).await;
    cluster.members[0].sql("CREATE TABLE t (a)").await;
    cluster.replicas_agree().await;
    let mut apart = cluster.members.pop().unwrap();
    assert_eq!(apart.stop().await.code(), Some(0));
    cluster.members[0].sql("INSERT INTO t VALUES (1)").await;
    let members = voters(&apart, &["c3"]).await;
    microctl_with(&apart, &["cluster", "edit"], &members).await.done();
    apart.start_again().await;
    apart.sql("INSERT INTO t VALUES (9)").await;

    for (from, to) in [(&apart, "c1"), (&cluster.members[0], "c3")] {
        // On a busy machine, the handshake may time out first.
        let rejected = eventually(&format!("{to} rejects the request"), async || {
            let error = from.client().on_member(to.parse().unwrap()).daemon_status().await.unwrap_err();
            if error.to_string().contains("another recovery") { Ok(error) } else { Err(error.to_string()) }
        })
        .await;
        assert_eq!(rejected.code(), Some(503), "{to}: {rejected}");
    }
    for name in ["c1", "c2"] {
        microctl(&apart, &["cluster", "remove", name, "--force"]).await.done();
    }
    eventually("the log says why the others were not told", async || {
        // On a busy machine, the request that the other side rejects may time out.
        let (log, reasons) =
            (apart.log(), ["cannot tell a removed member to reset", "unresponsive and was not notified"]);
        let logged: usize = reasons.iter().map(|reason| log.matches(reason).count()).sum();
        (logged == 2).then_some(()).ok_or(log)
    })
    .await;
    // They must also ignore the recovered member when they restart and ask others whether they were removed.
    cluster.members.iter_mut().for_each(Daemon::kill);
    cluster.members[0].arguments(["--debug"]);
    cluster.members[0].spawn();
    eventually("the member has asked whether it was removed", async || {
        let asked = cluster.members[0].log().matches("no proof that this member was removed").count();
        (asked >= 2).then_some(()).ok_or_else(|| format!("{asked} times"))
    })
    .await;
    cluster.members[1].spawn();
    for member in &mut cluster.members {
        member.wait_ready().await;
        assert!(!member.dir().join("database.removed").exists());
        member.sql("INSERT INTO t VALUES (2)").await;
    }
    let rows = json!([[1], [2], [2]]);
    assert_eq!(json!(cluster.members[0].sql("SELECT a FROM t ORDER BY a").await), rows);

    // Both sides have a quorum, although one has removed the other.
    cluster_tests::status_finds(&cluster.members[0].client(), "two_clusters").await;
    cluster.members[0].client().remove_cluster_member(apart.name(), true).await.unwrap();
    apart.kill();
    apart.wipe();
    apart.start_again().await;
    apart.join(&cluster.members[0].token(apart.name()).await).await.unwrap();
    cluster.members.push(apart);
    cluster.settled(&["c1", "c2", "c3"]).await;
    assert_eq!(json!(cluster.members[2].sql("SELECT a FROM t ORDER BY a").await), rows);
}

/// The lost members may have given numbers that this one does not know.
#[tokio::test]
async fn no_number_is_given_twice() {
    let mut daemon = Daemon::new("c1");
    daemon.arguments(["--apiserver", &address_free().to_string()]);
    daemon.start_again().await;
    daemon.bootstrap().await;
    daemon
        .sql("CREATE TABLE orders (id INTEGER PRIMARY KEY AUTOINCREMENT, a); INSERT INTO orders (a) VALUES (1)")
        .await;
    let numbers = async |daemon: &Daemon| {
        let sql = "SELECT (SELECT max(version) FROM apiserver_changes), (SELECT max(number) FROM core_cluster_events)";
        let row = daemon.sql(sql).await.remove(0);
        [row[0].as_i64().unwrap_or_default(), row[1].as_i64().unwrap_or_default()]
    };
    eventually("the database knows the counters", async || {
        let count = daemon.sql("SELECT count(*) FROM core_cluster_counters").await[0][0].as_i64();
        if count > Some(1) && numbers(&daemon).await[0] > 0 { Ok(()) } else { Err(format!("{count:?}")) }
    })
    .await;
    let before = numbers(&daemon).await;
    daemon.kill();
    let members = voters(&daemon, &["c1"]).await;
    microctl_with(&daemon, &["cluster", "edit"], &members).await.done();
    daemon.start_again().await;
    let after = numbers(&daemon).await;
    assert!(after.iter().zip(before).all(|(after, before)| *after >= before + 1_000_000_000), "{before:?} {after:?}");
    let id = daemon.sql("INSERT INTO orders (a) VALUES (2) RETURNING id").await[0][0].as_i64();
    assert!(id > Some(1_000_000), "{id:?}");
}
