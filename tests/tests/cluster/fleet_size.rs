//! Fleet benchmark: thirty machines register concurrently and join after one approval; then ten are killed and removed.
//!
//! Run it with `cargo test --workspace --test daemons -- --ignored --nocapture thirty_machines`. `MACHINES` sets the
//! number of machines, and `PROGRAM` selects another `microclusterd` binary, such as the one in `target/release`.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use cluster_tests::{Daemon, eventually, microctl, reserved_port};
use microcluster_client::{Client, Role, SqlRequest, TicketRequest};

/// The pause between two writes.
const WRITE_PAUSE: Duration = Duration::from_millis(20);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes minutes, and needs memory for thirty daemons"]
async fn thirty_machines_join_after_one_approval() {
    let machines: usize = std::env::var("MACHINES").map_or(30, |count| count.parse().expect("a number"));
    let program = std::env::var("PROGRAM").ok();
    let new = |name: &str| {
        let mut daemon = Daemon::new(name);
        program.iter().for_each(|program| daemon.run_program(program));
        daemon
    };
    let mut first = new("c1");
    first.start_again().await;
    first.bootstrap().await;
    first.sql("CREATE TABLE t (a)").await;
    let ticket = first.client().add_ticket(&TicketRequest::new("image".parse().unwrap())).await.unwrap();
    let files = tempfile::tempdir().unwrap();
    let path = files.path().join("ticket");
    fs::write(&path, ticket.expose()).unwrap();
    println!("write before: {}", writes(&first, tokio::time::sleep(Duration::from_secs(3))).await);

    let mut fleet: Vec<Daemon> = (0..machines).map(|_| new("machine")).collect();
    for machine in &mut fleet {
        let port = reserved_port().to_string();
        machine.moved(format!("127.0.0.1:{port}").parse().unwrap());
        machine.arguments(["--register", path.to_str().unwrap(), "--register-port", &port]);
    }
    let begun = Instant::now();
    fleet.iter_mut().for_each(Daemon::spawn);
    wait("all machines wait", async || Ok(first.client().registrations().await?.len() == machines)).await;
    println!("{machines} machines have started and registered after {:.1?}", begun.elapsed());

    let begun = Instant::now();
    microctl(&first, &["cluster", "approve", "--all"]).await.done();
    println!("approved after {:.1?}", begun.elapsed());
    let joining = wait("all machines are members", async || {
        let members = first.client().cluster_members().await?;
        let joined = members.iter().filter(|member| member.role != Role::Pending).count();
        println!("{:5.1} s: {joined} members", begun.elapsed().as_secs_f64());
        Ok(joined == machines + 1 && first.client().tokens().await?.is_empty())
    });
    println!("write meanwhile: {}", writes(&first, joining).await);
    println!("all {machines} machines are members after {:.1?}", begun.elapsed());
    println!("write after: {}", writes(&first, tokio::time::sleep(Duration::from_secs(3))).await);
    let listed = Instant::now();
    first.members().await.unwrap();
    println!("cluster list takes {:.1?}", listed.elapsed());
    let mut memory: Vec<u64> = fleet.iter().chain([&first]).map(|daemon| memory_mb(daemon.process_id())).collect();
    memory.sort_unstable();
    println!("memory of a member: {} to {} MB, median {}", memory[0], memory[machines], memory[machines / 2]);

    let dead: Vec<Daemon> = fleet.drain(..machines / 3).collect();
    let members = first.members().await.unwrap();
    let begun = Instant::now();
    let names: Vec<_> = dead
        .into_iter()
        .map(|mut daemon| {
            daemon.kill();
            members.iter().find(|member| member.address == daemon.address()).unwrap().name.clone()
        })
        .collect();
    for name in &names {
        let remove = async || first.client().remove_cluster_member(name, true).await;
        eventually(&format!("{name} is removed"), remove).await;
    }
    println!("{} dead members were removed after {:.1?}", names.len(), begun.elapsed());
    println!("write at the end: {}", writes(&first, tokio::time::sleep(Duration::from_secs(3))).await);
}

/// Writes one row after the other while something else happens, and returns the latencies.
async fn writes(first: &Daemon, meanwhile: impl Future<Output = ()>) -> String {
    let (client, ends) = (first.client(), Arc::new(AtomicBool::new(false)));
    let writing = tokio::spawn(write(client, ends.clone()));
    meanwhile.await;
    ends.store(true, Ordering::Relaxed);
    let mut taken = writing.await.unwrap();
    taken.sort_unstable();
    let at = |share: usize| taken[(taken.len() - 1) * share / 100];
    format!("median {:.1?}, 99 % {:.1?}, longest {:.1?} of {}", at(50), at(99), at(100), taken.len())
}

async fn write(client: Client, ends: Arc<AtomicBool>) -> Vec<Duration> {
    let (request, mut taken) = (SqlRequest::new("INSERT INTO t VALUES (1)"), Vec::new());
    while !ends.load(Ordering::Relaxed) || taken.is_empty() {
        let begun = Instant::now();
        client.sql(&request).await.unwrap();
        taken.push(begun.elapsed());
        tokio::time::sleep(WRITE_PAUSE).await;
    }
    taken
}

/// Waits for as long as a slow machine with thirty daemons needs.
async fn wait(what: &str, is_so: impl AsyncFn() -> Result<bool, microcluster_client::Error>) {
    let deadline = Instant::now() + Duration::from_mins(10);
    while !matches!(is_so().await, Ok(true)) {
        assert!(Instant::now() < deadline, "{what}: not within ten minutes");
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// The memory of a process, with its share of what it has in common with others.
fn memory_mb(process: u32) -> u64 {
    let text = fs::read_to_string(format!("/proc/{process}/smaps_rollup")).unwrap();
    let line = text.lines().find_map(|line| line.strip_prefix("Pss:")).unwrap();
    line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() / 1024
}
