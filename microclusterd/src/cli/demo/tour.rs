//! The demo's guided tour: runs commands and shows their output.

use std::fs;
use std::process::{Output, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use microcluster::axum::http::Method;
use microcluster_client::{Client, ServerTrust};

use super::cluster::{Cluster, free_addresses};
use crate::cli::terminal::output::print;

/// The timeout for an election or a member job, and the pause between two tries.
const STEP_TIMEOUT: Duration = Duration::from_mins(1);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Characters of a token that are shown.
const TOKEN_SHOWN: usize = 24;

/// Shows a cluster from its first member to the loss of its leader.
pub(super) async fn run(cluster: &mut Cluster) -> anyhow::Result<()> {
    let count = cluster.members.len();
    let dir = cluster.dir.display().to_string();
    print(&format!("Starting a local {count}-member cluster in {dir}.\n"))?;
    form(cluster).await?;
    core_api(cluster).await?;
    if count >= 2 {
        peers_and_hook(cluster).await?;
    }
    additional_servers(cluster).await?;
    write_and_read(cluster).await?;
    member_job(cluster).await?;
    retry(cluster).await?;
    if count >= 3 {
        lose_the_leader(cluster).await?;
    }
    Ok(())
}

/// Bootstrap and joins.
async fn form(cluster: &mut Cluster) -> anyhow::Result<()> {
    say("The first member bootstraps the cluster. Each other member joins with its own token.")?;
    for index in 0..cluster.members.len() {
        cluster.start(index).await?;
        let name = cluster.members[index].name.to_string();
        let address = cluster.members[index].address.to_string();
        if index == 0 {
            show(cluster, 0, &["init", &name, &address, "--bootstrap", "--cluster-name", "demo"]).await?;
            continue;
        }
        let add = ["tokens", "add", &name];
        print_command(cluster, 0, &add)?;
        let token = capture(cluster, 0, &add).await?;
        let token = token.trim();
        let shown = format!("{}…", token.chars().take(TOKEN_SHOWN).collect::<String>());
        print(&format!("{shown}\n"))?;
        print_command(cluster, index, &["init", &name, &address, "--token", &shown])?;
        capture(cluster, index, &["init", &name, &address, "--token", token]).await?;
    }
    show(cluster, 0, &["cluster", "list"]).await
}

async fn core_api(cluster: &Cluster) -> anyhow::Result<()> {
    say("Every member serves the Core API: /core/control on its Unix socket, /core/1.0 for clients,\n\
         # and /core/internal for its peers. The application adds its own resources, here below /1.0.")?;
    show(cluster, 0, &["query", "/core/1.0/daemon/config"]).await?;
    show(cluster, 0, &["query", "/1.0/hello"]).await
}

async fn peers_and_hook(cluster: &Cluster) -> anyhow::Result<()> {
    say("This resource calls /1.0/hello on all peers, over mTLS.")?;
    show(cluster, 0, &["query", "/1.0/peers"]).await?;
    say("During each join, the existing members ran the application's hook on_new_member, which wrote a row.")?;
    show(cluster, 0, &["sql", "SELECT * FROM welcome ORDER BY 1, 2"]).await
}

/// Opens both additional servers of the first member, and calls each with a client that accepts only its certificate.
async fn additional_servers(cluster: &Cluster) -> anyhow::Result<()> {
    say("Additional servers have their own addresses. One has a dedicated certificate,\n\
         # and the other falls back to the cluster certificate.")?;
    let addresses = free_addresses(2)?;
    let settings = [format!("dedicated={}", addresses[0]), format!("fallback={}", addresses[1])];
    show(cluster, 0, &["servers", "set", &settings[0], &settings[1]]).await?;
    show(cluster, 0, &["servers", "list"]).await?;
    for (address, file) in addresses.into_iter().zip(["certificates/dedicated.crt", "cluster.crt"]) {
        print(&format!("GET https://{address}/1.0/hello, trusting only {file}\n"))?;
        let path = cluster.members[0].dir.join(file);
        let certificate = fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
        let client = Client::tls(address, None, &ServerTrust::pinned_pem(&certificate)?)?;
        let greeting: String = client.query(Method::GET, "/1.0/hello", ()).await?;
        print(&format!("{greeting:?}\n"))?;
    }
    Ok(())
}

/// SQL on several members.
async fn write_and_read(cluster: &mut Cluster) -> anyhow::Result<()> {
    let last = cluster.members.len() - 1;
    let second = last.min(1);
    say("The SQLite database is replicated to every member, and each one accepts reads and writes.")?;
    let create = "CREATE TABLE note (id INTEGER PRIMARY KEY, author TEXT, text TEXT)";
    show(cluster, 0, &["sql", create]).await?;
    show(cluster, second, &["sql", &insert(cluster, second, "hello, cluster")]).await?;
    show(cluster, last, &["sql", "SELECT * FROM note"]).await
}

/// Writes a row on the first member, and shows the file that results on the last one.
async fn member_job(cluster: &Cluster) -> anyhow::Result<()> {
    say("A member job keeps each machine in step with the database. This one writes the table motd to a file.")?;
    show(cluster, 0, &["sql", "INSERT INTO motd VALUES ('Maintenance at noon')"]).await?;
    let member = &cluster.members[cluster.members.len() - 1];
    let (path, started) = (member.dir.join("motd"), Instant::now());
    loop {
        match fs::read_to_string(&path) {
            Ok(text) if !text.is_empty() => return print(&format!("{}$ cat motd\n{text}", member.name)),
            _ if started.elapsed() > STEP_TIMEOUT => bail!("the member job has not written {}", path.display()),
            _ => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}

/// Gives up on a tracked request, and repeats it through the last member.
async fn retry(cluster: &Cluster) -> anyhow::Result<()> {
    say("A retry is safe. This client gives up on a slow request, and repeats it with the same key.")?;
    let add = ["query", "-X", "POST", "-H", "Idempotency-Key: disk-1", "/1.0/disks"];
    let impatient = [&add[..], &["--timeout", "500ms"]].concat();
    print_command(cluster, 0, &impatient)?;
    let output = cluster.microctl(0, &impatient).output().await?;
    print(&format!("{}\n", String::from_utf8_lossy(&output.stderr).lines().last().unwrap_or_default()))?;
    let last = cluster.members.len() - 1;
    show(cluster, last, &add).await?;
    show(cluster, last, &["sql", "SELECT * FROM disk"]).await
}

/// Kills the leader, writes through another member, and starts the killed member again.
async fn lose_the_leader(cluster: &mut Cluster) -> anyhow::Result<()> {
    let lost = cluster.leader().await?;
    let leader = cluster.members[lost].name.clone();
    let other = if lost == 0 { 1 } else { 0 };
    say(&format!("Failover: the leader, {leader}, is killed. The others elect a new leader."))?;
    let started = Instant::now();
    let id = cluster.kill(lost).await?;
    print(&format!("$ kill -9 {id}\n"))?;
    let statement = insert(cluster, other, "still here");
    let write = ["sql", statement.as_str()];
    print_command(cluster, other, &write)?;
    let written = loop {
        match capture(cluster, other, &write).await {
            Ok(written) => break written,
            Err(error) if started.elapsed() > STEP_TIMEOUT => return Err(error),
            Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
        }
    };
    let gap = started.elapsed().as_secs_f32();
    print(&format!("{written}(committed {gap:.1} s after the kill)\n"))?;
    show(cluster, other, &["cluster", "list"]).await?;

    say(&format!("{leader} restarts and catches up on the writes that it missed."))?;
    cluster.start(lost).await?;
    show(cluster, lost, &["sql", "SELECT * FROM note"]).await
}

fn insert(cluster: &Cluster, index: usize, text: &str) -> String {
    let name = &cluster.members[index].name;
    format!("INSERT INTO note (author, text) VALUES ('{name}', '{text}')")
}

fn say(text: &str) -> anyhow::Result<()> {
    print(&format!("\n# {text}\n"))
}

/// Prints a command of `microctl` as a person would type it, after the name of its member.
fn print_command(cluster: &Cluster, index: usize, arguments: &[&str]) -> anyhow::Result<()> {
    let quoted = |argument: &&str| match argument.contains([' ', '*', '(']) {
        true => format!("\"{argument}\""),
        false => (*argument).to_owned(),
    };
    let arguments: Vec<_> = arguments.iter().map(quoted).collect();
    let name = &cluster.members[index].name;
    print(&format!("{name}$ microctl {}\n", arguments.join(" ")))
}

/// Runs a command and shows it with its output.
async fn show(cluster: &Cluster, index: usize, arguments: &[&str]) -> anyhow::Result<()> {
    print_command(cluster, index, arguments)?;
    let mut command = cluster.microctl(index, arguments);
    let output = command.stdout(Stdio::inherit()).stderr(Stdio::piped()).spawn()?;
    let output = output.wait_with_output().await?;
    check(arguments, &output)
}

/// Runs a command and returns its output.
async fn capture(cluster: &Cluster, index: usize, arguments: &[&str]) -> anyhow::Result<String> {
    let output = cluster.microctl(index, arguments).output().await?;
    check(arguments, &output)?;
    Ok(String::from_utf8(output.stdout)?)
}

fn check(arguments: &[&str], output: &Output) -> anyhow::Result<()> {
    if !output.status.success() {
        let said = String::from_utf8_lossy(&output.stderr);
        let said = said.trim().trim_start_matches("Error: ").to_owned();
        bail!("`microctl {}` failed: {said}", arguments[0]);
    }
    Ok(())
}
