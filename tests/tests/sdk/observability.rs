//! Metrics and health checks of an application and its modules, alongside the daemon's own.

mod scrapes;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use microcluster::axum::http::Method;
use microcluster::db::Consistency;
use microcluster::db::rusqlite::Row;
use microcluster::testing::{Cluster, address_free, eventually};
use microcluster::{BackupSchedule, Daemon, Endpoint, Error, Json, Metrics, Module, Resources, Result, Server, State};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

async fn measure(state: State, metrics: Metrics) -> Result<()> {
    let sql = "SELECT status, count(*) FROM hosts GROUP BY status";
    let row = |row: &Row<'_>| Ok((row.get(0)?, row.get(1)?));
    for (status, count) in state.database()?.query::<(String, f64), _>(Consistency::Local, sql, (), row).await? {
        metrics.gauge("rack_hosts", "Hosts by their status").with("status", status).set(count);
    }
    Ok(())
}

async fn host_count(state: State) -> Json<u8> {
    state.metrics().counter("rack_asked_total", "Questions").inc();
    Json(0)
}

/// The values of a text in the format of Prometheus, by name and labels.
fn values(text: &str) -> BTreeMap<&str, f64> {
    let samples = text.lines().filter(|line| !line.starts_with('#'));
    samples.map(|line| line.rsplit_once(' ').unwrap()).map(|(name, value)| (name, value.parse().unwrap())).collect()
}

#[tokio::test]
async fn metrics_are_those_of_the_daemon_and_of_its_product() {
    let cluster = Cluster::start(2, |builder| {
        let asked = Resources::at("rack").endpoint(Endpoint::new("count/{kind}").get(host_count));
        let broken = Module::new("broken").measure(async |_, _| -> Result<()> { panic!("on purpose") });
        builder
            .schema(["CREATE TABLE hosts (name TEXT PRIMARY KEY, status TEXT)"])
            .server("rack", Server::core_api().serve_unix().resources(asked))
            .backups(BackupSchedule::every(Duration::from_hours(1)))
            .measure(measure)
            .module(broken)
            .module(Module::new("more").measure(async |_, metrics| {
                metrics.gauge("more_things", "Things").set(7.0);
                Ok(())
            }))
    })
    .await;
    let leader = cluster.member(cluster.leader().await);
    let database = leader.state().database().unwrap();
    database.execute("INSERT INTO hosts VALUES ('h1', 'up'), ('h2', 'up'), ('h3', 'down')", ()).await.unwrap();
    let abandoned = database.try_transaction(|transaction| -> Result<()> {
        transaction.execute("DELETE FROM hosts", ())?;
        Err(Error::unavailable("on purpose"))
    });
    abandoned.await.unwrap_err();
    for kind in ["a", "b"] {
        let _: u8 = leader.client().query(Method::GET, &format!("/rack/count/{kind}"), ()).await.unwrap();
    }
    let text = leader.client().metrics().await.unwrap();
    let found = values(&text);
    let value = |name: &str| *found.get(name).unwrap_or_else(|| panic!("{name} is missing in {text}"));
    assert_eq!((value("rack_hosts{status=\"up\"}"), value("rack_hosts{status=\"down\"}")), (2.0, 1.0));
    assert_eq!((value("rack_asked_total"), value("more_things")), (2.0, 7.0));
    assert_eq!(
        value("microcluster_http_requests_total{code=\"200\",method=\"GET\",route=\"/rack/count/{kind}\"}"),
        2.0
    );
    assert_eq!(value("microcluster_raft_is_leader") + value("microcluster_raft_has_quorum"), 2.0);
    assert!(value("microcluster_raft_commit_index") >= value("microcluster_raft_term"));
    assert!(value("microcluster_log_sync_seconds_count") > 0.0);
    for name in ["write_lock_wait_seconds", "write_lock_hold_seconds", "transactions_per_commit"] {
        assert!(value(&format!("microcluster_{name}_count")) > 0.0, "{name}");
    }
    assert!(value("microcluster_transaction_rollbacks_total{cause=\"application\"}") >= 1.0);
    assert_eq!(value("microcluster_transaction_rollbacks_total{cause=\"idle\"}"), 0.0);
    assert_eq!(value("microcluster_transaction_flushes_total{cause=\"dependency\"}"), 0.0);
    for name in ["log", "state", "disk_free", "disk_size"] {
        assert!(value(&format!("microcluster_{name}_bytes")) > 0.0, "{name}");
    }
    let other = cluster.members().find(|member| member.name() != leader.name()).unwrap();
    let lag = format!("microcluster_raft_follower_lag_entries{{member=\"{}\"}}", other.name());
    assert!(value(&lag) >= 0.0);
    assert!(value("microcluster_certificate_expiry_timestamp_seconds{certificate=\"cluster\"}") > 1e9);
    assert_eq!(value("microcluster_connections{listener=\"control_socket\"}").signum(), 1.0);

    let listed = include_str!("../../../doc/metrics.md");
    for name in text.lines().filter_map(|line| line.strip_prefix("# TYPE microcluster_")?.split(' ').next()) {
        assert!(listed.contains(&format!("`microcluster_{name}`")), "the handbook lacks microcluster_{name}");
    }
    for page in ["alerts.yml", "alerts-test.yml", "dashboard.json"] {
        let page = std::fs::read_to_string(format!("{}/../doc/{page}", env!("CARGO_MANIFEST_DIR"))).unwrap();
        let words = page.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        for name in words.filter(|word| word.starts_with("microcluster_") || word.starts_with("process_")) {
            assert!(text.contains(name) || listed.contains(name), "{name} is no metric");
        }
    }

    let asked = other.client().on_member(leader.name().clone()).metrics().await.unwrap();
    assert_eq!(values(&asked).get("microcluster_raft_is_leader"), Some(&1.0), "the target answers");
    let follower = other.client().metrics().await.unwrap();
    assert!(!follower.contains("follower_lag"), "{follower}");
}

/// The response to a GET over plain HTTP.
async fn get(address: &str, path: &str) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut reply = String::new();
    stream.read_to_string(&mut reply).await.unwrap();
    reply
}

#[tokio::test]
async fn a_health_check_that_closes_its_sending_side_gets_a_response() {
    let address = address_free();
    let _cluster = Cluster::start(1, move |builder| builder.health_listen(address.to_string())).await;
    for _ in 0..20 {
        let mut stream = TcpStream::connect(address.socket_addr()).await.unwrap();
        stream.write_all(b"GET /readyz HTTP/1.0\r\n\r\n").await.unwrap();
        stream.shutdown().await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        assert!(response.starts_with("HTTP/1.0 "), "{response:?}");
    }
}

#[tokio::test]
async fn a_load_balancer_learns_whether_a_daemon_can_take_requests() {
    let address = address_free().to_string();
    let (is_full, own) = (Arc::new(AtomicBool::new(true)), address.clone());
    let disk = is_full.clone();
    let mut cluster = Cluster::start(1, move |builder| {
        let disk = disk.clone();
        let check = move |_| {
            let is_full = disk.load(Ordering::Relaxed);
            async move { if is_full { Err(Error::unavailable("/data is full")) } else { Ok(()) } }
        };
        builder.health_listen(&own).module(Module::new("files").check("disk", check))
    })
    .await;
    let reply = get(&address, "/readyz").await;
    assert!(reply.starts_with("HTTP/1.1 503") && reply.ends_with("failed    disk\nnot ready\n"), "{reply}");
    assert!(get(&address, "/readyz?exclude=disk").await.ends_with("\r\nok\n"));
    assert!(get(&address, "/livez").await.starts_with("HTTP/1.1 200"));
    assert!(get(&address, "/core/1.0").await.starts_with("HTTP/1.1 404"), "nothing else is served there");
    let socket = cluster.member(0).client().query_raw(Method::GET, "/readyz", "").await.unwrap();
    assert_eq!(socket.status(), 503);
    is_full.store(false, Ordering::Relaxed);
    eventually("the daemon is ready", async || {
        let reply = get(&address, "/readyz?verbose").await;
        if reply.starts_with("HTTP/1.1 200") && reply.contains("ok        quorum") { Ok(()) } else { Err(reply) }
    })
    .await;
    cluster.member_mut(0).stop().await;
    assert!(TcpStream::connect(&address).await.is_err(), "the address is closed at the end");
}

#[tokio::test]
async fn a_stopping_daemon_first_says_that_it_is_not_ready() {
    struct Slow(Arc<AtomicBool>);
    impl microcluster::Hooks for Slow {
        async fn on_stop(&self, _: &State) -> Result<()> {
            while !self.0.load(Ordering::Relaxed) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            Ok(())
        }
    }
    let (dir, address, may_end) = (tempfile::tempdir().unwrap(), address_free().to_string(), Arc::default());
    let daemon = Daemon::builder(dir.path()).health_listen(&address).hooks(Slow(Arc::clone(&may_end)));
    let handle = daemon.drain_timeout(Duration::from_secs(30)).start().await.unwrap();
    let without_member = "/readyz?verbose&exclude=member,quorum";
    eventually("the daemon has started", async || {
        let reply = get(&address, without_member).await;
        if reply.starts_with("HTTP/1.1 200") { Ok(()) } else { Err(reply) }
    })
    .await;
    handle.shutdown().await;
    eventually("the daemon is not ready any more", async || {
        let reply = get(&address, without_member).await;
        if reply.contains("failed    running\n") { Ok(()) } else { Err(reply) }
    })
    .await;
    assert!(get(&address, "/livez").await.starts_with("HTTP/1.1 200"), "it runs until it has stopped");
    may_end.store(true, Ordering::Relaxed);
    handle.wait().await.unwrap();
}

#[tokio::test]
async fn a_busy_daemon_rejects_more_requests_and_stays_controllable() {
    async fn wait(state: State) -> Result<Json<u8>> {
        state.cancelled().await;
        Ok(Json(0))
    }
    let mut cluster = Cluster::start(1, |builder| {
        let wait = Resources::at("1.0").endpoint(Endpoint::new("wait").get(wait));
        let server = Server::core_api().serve_unix().resources(wait);
        builder.server("slow", server).requests_max(1).request_timeout(Duration::from_secs(1))
    })
    .await;
    let client = cluster.member(0).client();
    let ask = || async { client.query::<u8>(Method::GET, "/1.0/wait", ()).await.unwrap_err().code() };
    // Any of the two has the only place.
    let (one, other, members) = tokio::join!(ask(), ask(), client.cluster_members());
    let codes = std::collections::BTreeSet::from([one, other]);
    assert_eq!(codes, [Some(429), Some(504)].into(), "one is refused, the other takes too long");
    assert_eq!(members.unwrap().len(), 1);
    cluster.member_mut(0).stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_profiler_of_the_application_gets_the_requested_time() {
    let profiler = |time: Duration| Ok(format!("main;work {}\n", time.as_secs()));
    let cluster = Cluster::start(1, move |builder| builder.cpu_profiler(profiler)).await;
    let client = cluster.member(0).client();
    let profile = async |seconds| client.cpu_profile(Duration::from_secs(seconds)).await;
    assert_eq!(profile(7).await.unwrap(), "main;work 7\n");
    assert_eq!(profile(61).await.unwrap_err().code(), Some(400));
}
