//! Runs every example in the help of `microctl` in a shell, as a narrow terminal shows it. Only its addresses, absolute
//! paths, times and placeholders are replaced.

use std::fs;

use cluster_tests::s3_server::S3Server;
use cluster_tests::{
    Daemon, TestCluster, address_free, eventually, finished, microctl_command, on_terminal, reserved_port, self_signed,
};
use microcluster_client::Timestamp;
use tempfile::TempDir;

use crate::cluster::oidc::server::IssuerServer;

/// The commands whose examples need a test of their own.
const SPECIAL: [&str; 3] = ["init", "remote add", "cluster upgrade"];

async fn examples(command: &str) -> Vec<String> {
    let help = finished(microctl_command().env("COLUMNS", "60").args(command.split(' ')).arg("--help")).await.done();
    let examples = help.lines().skip_while(|line| *line != "Examples:").skip(1);
    let examples: Vec<_> = examples.map(|line| line.trim().to_owned()).collect();
    assert!(!examples.is_empty(), "{help}");
    examples
}

/// An operator's working directory, with the files that the examples name, and a bucket.
struct Site {
    dir: TempDir,
    s3: S3Server,
}

impl Site {
    async fn new() -> Site {
        let (dir, owner) = (tempfile::tempdir().unwrap(), self_signed("owner"));
        for (name, text) in [
            ("people.csv", "name,age\nada,36\n"),
            ("backup.key", "2f6b1c0e9d8a47f3b5c4e1d0a9f8b7c6"),
            ("owner.pem", &owner.cert),
            ("owner.key", owner.key.expose()),
        ] {
            fs::write(dir.path().join(name), text).unwrap();
        }
        for name in ["app.db", "old.db"] {
            let database = rusqlite::Connection::open(dir.path().join(name)).unwrap();
            database.execute_batch("CREATE TABLE notes (text); INSERT INTO notes VALUES ('a')").unwrap();
        }
        fs::create_dir(dir.path().join("backup")).unwrap();
        Site { dir, s3: S3Server::start().await }
    }

    async fn run(&self, daemon: &Daemon, line: &str) {
        // The other machine of `ssh` is this directory.
        let line = format!("ssh() {{ sh -c \"$2\"; }}; {}", line.replace(" /backup/", " backup/"));
        let dir = self.dir.path().display();
        let bucket: String = self.s3.environment().map(|(name, value)| format!(" {name}='{value}'")).concat();
        let ran = on_terminal(daemon, &format!("cd '{dir}'; export XDG_CONFIG_HOME='{dir}'{bucket}; {line}")).await;
        assert_eq!(ran.code, Some(0), "{line}\n{}", ran.stdout);
    }

    /// Leaves `backup.tar.gz` and the bucket of a lost cluster. Returns a time that the bucket covers.
    async fn back_up(&self) -> String {
        let mut daemon = Daemon::new("c1");
        daemon.arguments(["--backup-to", "s3://backups/production", "--backup-log-every", "100ms"]);
        daemon.add_arguments(["--backup-key", "none"]);
        self.s3.environment().into_iter().for_each(|(name, value)| daemon.environment(name, value));
        daemon.start_again().await;
        daemon.bootstrap().await;
        self.run(&daemon, "microctl sql 'CREATE TABLE t (a)' && microctl backup backup.tar.gz").await;
        eventually("the bucket covers a past time", async || {
            let time = Timestamp::now().to_string();
            daemon.sql("INSERT INTO t VALUES (1)").await;
            daemon.client().flush_backups().await.map_err(|error| error.to_string())?;
            let check = ["restore", "--check", "s3://backups/production", "--at", &time];
            let checked = finished(microctl_command().envs(self.s3.environment()).args(check)).await;
            if checked.code == Some(0) { Ok(time) } else { Err(checked.stderr) }
        })
        .await
    }
}

#[tokio::test]
async fn the_examples_for_a_running_cluster_work() {
    let (mut site, cluster) = tokio::join!(Site::new(), TestCluster::start(3));
    // Another test keeps this page equal to the help.
    let sections = include_str!("../../../doc/command-line.md").split("## microctl ").skip(1);
    let commands =
        sections.filter(|section| section.contains("```console")).filter_map(|section| section.lines().next());
    let (mut count, mut time) = (0, String::new());
    for command in commands.filter(|command| !SPECIAL.contains(command)) {
        if command == "cluster leader" {
            // A busy machine can make c2 too slow to take over at the one attempt of the example.
            let (client, name) = (cluster.members[0].client(), cluster.members[1].name());
            eventually("c2 leads", async || client.transfer_leadership(name).await).await;
        }
        if command == "restore" {
            site.s3 = S3Server::start().await;
            time = site.back_up().await;
        }
        for example in examples(command).await {
            // The reference daemon has no migrations.
            let example = example.replace("5m ago", &time).replace("--schema-version 3", "--schema-version 0");
            site.run(&cluster.members[0], &example).await;
            count += 1;
        }
    }
    assert!(count >= 30, "only {count} examples were found");
}

#[tokio::test]
async fn the_examples_of_init_work() {
    let (site, cluster) = tokio::join!(Site::new(), TestCluster::start(1));
    let (time, mut daemons) = (site.back_up().await, Vec::new());
    site.run(cluster.any(), "microctl tokens add c3 > c3.token").await;
    for example in examples("init").await {
        let daemon = Daemon::start("new").await;
        let written = example.split(' ').nth(3).unwrap();
        let address = match written.starts_with("10.") {
            true => daemon.address().to_string(),
            false => format!("localhost:{}", reserved_port()),
        };
        let example = example.replace(written, &address).replace("5m ago", &time);
        site.run(&daemon, &example.replace("/var/lib/c1", cluster.any().dir().to_str().unwrap())).await;
        daemons.push(daemon);
    }
    assert_eq!(cluster.any().member_names().await.unwrap(), ["c1", "c2", "c3"]);
}

#[tokio::test]
async fn the_examples_of_remote_add_work() {
    let (site, server) = tokio::join!(Site::new(), IssuerServer::start());
    let (mut daemon, issuers) = (Daemon::new("c1"), site.dir.path().join("issuers.yaml"));
    fs::write(
        &issuers,
        format!(
            "- {{name: corp, url: '{}', audience: cluster, name-claim: email, require: {{}}}}",
            server.issuer().url
        ),
    )
    .unwrap();
    daemon.arguments(["--issuers", issuers.to_str().unwrap()]);
    daemon.start_again().await;
    let address = daemon.address().to_string();
    site.run(&daemon, &format!("microctl init c1 {address} --bootstrap --owner owner.pem")).await;
    for (index, example) in examples("remote add").await.iter().enumerate() {
        if example.contains("remote add") {
            site.run(&daemon, &format!("microctl remote remove prod; microctl users add user{index} > invitation.txt"))
                .await;
        }
        let words = example.split(' ').map(|word| if word.ends_with(":9000") { &address } else { word });
        site.run(&daemon, &words.collect::<Vec<_>>().join(" ").replace("INVITATION", "$(cat invitation.txt)")).await;
    }
}

#[tokio::test]
async fn the_examples_of_cluster_upgrade_work() {
    let (site, mut cluster) = tokio::join!(Site::new(), TestCluster::start(3));
    cluster.members[2].kill();
    // Enabling the Kubernetes API is an upgrade.
    for member in &mut cluster.members[..2] {
        member.kill();
        member.arguments(["--apiserver", &address_free().to_string()]);
        member.spawn();
    }
    eventually("the upgrade waits only for c3", async || {
        let report = cluster.members[0].client().upgrade_report().await.map_err(|error| error.to_string())?;
        let upgraded = report.members.iter().filter(|member| member.is_upgraded).count();
        (upgraded == 2 && report.blocked_by.len() == 1).then_some(()).ok_or(format!("{report:?}"))
    })
    .await;
    let (gates, others): (Vec<_>, Vec<_>) =
        examples("cluster upgrade").await.into_iter().partition(|example| example.contains("--require-quorum"));
    for example in others {
        site.run(&cluster.members[0], &example).await;
    }
    // A member may run without a module, so c3 is not left behind, and the gate waits for it.
    cluster.members[2].arguments(["--apiserver", &address_free().to_string()]);
    cluster.members[2].spawn();
    for example in gates {
        site.run(&cluster.members[0], &example).await;
    }
}
