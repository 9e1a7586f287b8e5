//! A panic in a background task ends in its restart or in an exit, and lasting errors reach the status.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cluster_tests::reserved_port;
use microcluster::changes::{Columns, History, Kept};
use microcluster::testing::{Cluster, address_free, eventually};
use microcluster::{App, BackupSchedule, Builder, Daemon, Handle, Issuers, State};
use microcluster_apiserver::{ApiServer, HostCluster};
use microcluster_db::internal::support::supervisor::{Attempt, FirstRun, Period, Periodic, Schedule, Supervisor, Task};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

use super::member_jobs::reports;

const NOTES: &str = "CREATE TABLE notes (number INTEGER PRIMARY KEY, at INTEGER, text TEXT)";
const INSERT: &str = "INSERT INTO notes (at, text) VALUES (unixepoch() * 1000, 'a')";
const DEADLINE: Duration = Duration::from_mins(1);
/// The tasks of a running member that cannot restart. All others must.
const CRITICAL: [&str; 14] = [
    "apply failure",
    "control connections",
    "elections",
    "emergency stop",
    "job runner",
    "lifecycle",
    "local writes",
    "Raft status",
    "read index",
    "read index batches",
    "replica check",
    "sequencer",
    "TLS connections",
    "transactions",
];

fn product(builder: Builder) -> Builder {
    builder
        .schema([NOTES])
        .feed("notes", ["notes"])
        .reconcile_hooks(true)
        .job("leader", DEADLINE, async |_| Ok(()))
        .member_job("member", ["notes"], DEADLINE, async |_| Ok(()))
}

fn supervisor(state: &State) -> Supervisor {
    state.task_supervisor()
}

async fn task(state: &State, name: &str) -> Arc<Task> {
    eventually(name, async || supervisor(state).tasks().into_iter().find(|task| task.name == name).ok_or("not running"))
        .await
}

/// Only a task that runs again can panic a second time.
async fn restarts_after_panic(state: &State, name: &str) {
    for restarts in [1, 2] {
        task(state, name).await.inject_panic();
        let status = || supervisor(state).report().remove(name);
        eventually(name, async || status().filter(|it| it.restarts == restarts).ok_or("no panic")).await;
    }
}

async fn exits_after_panic(daemon: Handle, name: &str) {
    task(daemon.state(), name).await.inject_panic();
    let fatal = timeout(DEADLINE, daemon.wait()).await.expect(name).expect_err(name).to_string();
    assert!(fatal.contains(&format!("the task {name:?} panicked: injected by a test")), "{fatal}");
}

async fn start(dir: &Path) -> Handle {
    eventually("the state directory is free", async || product(Daemon::builder(dir)).start().await).await
}

#[tokio::test(flavor = "multi_thread")]
async fn each_task_recovers_from_a_panic() {
    let mut cluster = Cluster::start(2, product).await;
    let state = cluster.member(cluster.leader().await).state().clone();
    state.feed("notes").await.unwrap();
    task(&state, "job leader").await;
    let mut tasks = Vec::new();
    for member in cluster.members() {
        let supervisor = supervisor(member.state());
        let restarting = supervisor.tasks().into_iter().filter(|task| !CRITICAL.contains(&&*task.name));
        // The start and the join may not have returned yet.
        let restarting = restarting.filter(|task| !["initialise", "on_start"].contains(&&*task.name));
        tasks.extend(restarting.map(|task| (supervisor.clone(), task.name.clone(), Arc::downgrade(&task))));
    }
    assert!(tasks.len() > 70, "{}", tasks.len());
    // Nested tasks first, because they would not survive their parents.
    for (supervisor, name, task) in tasks.iter().rev() {
        task.upgrade().inspect(|task| task.inject_panic());
        eventually(name, async || {
            let has_panicked = supervisor.report().get(name).is_some_and(|status| status.restarts == 1);
            (has_panicked || task.strong_count() == 0).then_some(()).ok_or("no panic")
        })
        .await;
    }
    cluster.add().await;
    let mut feed = eventually("the feeds have restarted", async || state.feed("notes").await).await;
    state.database().unwrap().execute(INSERT, ()).await.unwrap();
    timeout(DEADLINE, feed.next()).await.unwrap().unwrap();
    state.wait_for_job("member", DEADLINE).await.into_iter().for_each(|(_, result)| result.unwrap());
    for member in cluster.members().take(2) {
        eventually("all tasks have recovered", async || {
            let tasks = member.client().daemon_status().await.unwrap().tasks;
            assert!(tasks.values().filter(|task| task.restarts == 1).count() > 30, "{tasks:?}");
            tasks.values().all(|task| !task.is_failing).then_some(()).ok_or(format!("{tasks:?}"))
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_tasks_of_optional_features_restart_after_a_panic() {
    let dir = tempfile::tempdir().unwrap();
    let file = |name: &str, text: String| {
        std::fs::write(dir.path().join(name), text).unwrap();
        dir.path().join(name)
    };
    // Stands for the issuer and the host cluster, and never responds.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("https://{}", silent.local_addr().unwrap());
    let ca = file("ca.crt", rcgen::generate_simple_self_signed(["ca".to_owned()]).unwrap().cert.pem());
    let host = serde_json::json!({
        "current-context": "a",
        "contexts": [{"name": "a", "context": {"cluster": "a", "user": "a"}}],
        "clusters": [{"name": "a", "cluster": {"server": url, "certificate-authority": ca}}],
        "users": [{"name": "a", "user": {"token": "a"}}],
    });
    let api_server = ApiServer::new()
        .listen(address_free().to_string())
        .aggregated(HostCluster::kubeconfig(file("kubeconfig", host.to_string())).unwrap())
        .client_ca(ca)
        .post_start_hook("slow", |_| std::future::pending());
    let imported = dir.path().join("old.db");
    rusqlite::Connection::open(&imported).unwrap().execute_batch(NOTES).unwrap();
    let port = reserved_port();
    let builder = Daemon::builder(dir.path().join("state"))
        .schema([NOTES])
        .import(imported, 1)
        .bootstrap(file("bootstrap.yaml", format!("name: n1\naddress: localhost:{port}")))
        .backups(BackupSchedule::every(Duration::from_hours(1)))
        .issuers(
            Issuers::read(file("issuers.yaml", format!("- name: a\n  url: {url}\n  audience: a\n  require: {{}}")))
                .unwrap(),
        )
        .module(api_server);
    let daemon = timeout(DEADLINE, builder.start_ready()).await.unwrap().unwrap();
    let names = [
        "DNS name",
        "backups",
        "issuers",
        "imported file",
        "unattended join",
        "host cluster",
        "client CAs",
        "post-start hook slow",
    ];
    for name in names {
        restarts_after_panic(daemon.state(), name).await;
    }
    daemon.state().database().unwrap().execute(INSERT, ()).await.unwrap();
    daemon.shutdown().await;
    daemon.wait().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_hook_of_a_removed_member_is_still_due_after_a_panic() {
    struct Failing;
    impl microcluster::Hooks for Failing {
        async fn post_remove(&self, _: &State, _: bool) -> microcluster::Result<()> {
            Err(microcluster::Error::internal("on purpose"))
        }
    }
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("post_remove.pending"), "false").unwrap();
    let daemon = product(Daemon::builder(dir.path())).hooks(Failing).start().await.unwrap();
    restarts_after_panic(daemon.state(), "own post_remove").await;
    assert!(dir.path().join("post_remove.pending").exists());
    daemon.shutdown().await;
    daemon.wait().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_tasks_of_an_upgrade_restart_after_a_panic() {
    static IS_UPGRADED: AtomicBool = AtomicBool::new(false);
    let mut cluster = Cluster::start_each(2, |index, builder| {
        let added = (index == 0 && IS_UPGRADED.load(Ordering::SeqCst)).then_some("CREATE TABLE added (a)");
        builder
            .voters(1)
            .keep_vote(true)
            .module(microcluster::Module::new("m").credential_table("notes"))
            .schema([NOTES].into_iter().chain(added))
    })
    .await;
    cluster.member_mut(1).stop().await;
    cluster.member_mut(0).stop().await;
    IS_UPGRADED.store(true, Ordering::SeqCst);
    cluster.member_mut(0).start().await;
    restarts_after_panic(cluster.member(0).state(), "declarations").await;
    let (client, old) = (cluster.member(0).client(), [cluster.member(1).name().clone()]);
    eventually("the old member counts as down", async || client.upgrade_without(&old).await).await;
    eventually("the cluster is upgraded", async || cluster.member(0).state().database()).await;
    cluster.member_mut(1).start().await;
    restarts_after_panic(cluster.member(1).state(), "upgrade needed").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_panic_of_a_critical_task_stops_the_daemon_and_loses_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let mut daemon = start(dir.path()).await;
    App::new(dir.path()).bootstrap("n1".parse().unwrap(), address_free(), Default::default()).await.unwrap();
    for (earlier, name) in (0..).zip(CRITICAL) {
        daemon.state().lazy_database().wait().await.unwrap();
        let database = daemon.state().database().unwrap();
        assert_eq!(database.execute("UPDATE notes SET text = ?1", (name,)).await.unwrap(), earlier);
        database.execute(INSERT, ()).await.unwrap();
        drop(database);
        exits_after_panic(daemon, name).await;
        daemon = start(dir.path()).await;
    }
    daemon.shutdown().await;
    daemon.wait().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_panic_during_a_bootstrap_stops_the_daemon() {
    struct Slow;
    impl microcluster::Hooks for Slow {
        async fn pre_init(&self, state: &State, _: bool, _: &microcluster::InitConfig) -> microcluster::Result<()> {
            state.cancelled().await;
            Ok(())
        }
    }
    let dir = tempfile::tempdir().unwrap();
    let (daemon, app) = (Daemon::builder(dir.path()).hooks(Slow).start().await.unwrap(), App::new(dir.path()));
    let bootstrap = app.bootstrap("n1".parse().unwrap(), address_free(), Default::default());
    assert!(tokio::join!(bootstrap, exits_after_panic(daemon, "initialise")).0.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_panic_in_a_history_delays_only_its_own_subscribers() {
    static DECODER_WORKS: AtomicBool = AtomicBool::new(false);
    static TOPICS_WORK: AtomicBool = AtomicBool::new(false);
    let columns = Columns { table: "notes", number: "number", time: "at", carried: &["text"] };
    let history = History::new(columns, Kept::default(), |row| {
        assert!(DECODER_WORKS.load(Ordering::SeqCst), "bad row");
        row.get::<_, String>("text")
    });
    let history = history.with_topics(|text| {
        assert!(TOPICS_WORK.load(Ordering::SeqCst), "bad topic");
        vec![text.clone()]
    });
    let columns = Columns { table: "others", ..columns };
    let other = History::new(columns, Kept::default(), |row| row.get::<_, String>("text"));
    let both = (history.clone(), other.clone());
    let schema = [NOTES, "CREATE TABLE others (number INTEGER PRIMARY KEY, at INTEGER, text TEXT)"];
    let cluster = Cluster::start(1, move |builder| builder.schema(schema).history(&both.0).history(&both.1)).await;
    let database = cluster.member(0).state().database().unwrap();
    let mut notes = history.follow_topics(&database, None, ["a"]).await.unwrap();
    let mut others = other.follow(&database, None).await.unwrap();
    database.execute(INSERT, ()).await.unwrap();
    for (works, error) in [(&DECODER_WORKS, "the decoder panicked at change 1: bad row"), (&TOPICS_WORK, "bad topic")] {
        reports(cluster.member(0), "history notes", error).await;
        database.execute(&INSERT.replace("notes", "others"), ()).await.unwrap();
        timeout(DEADLINE, others.next()).await.unwrap().unwrap();
        works.store(true, Ordering::SeqCst);
    }
    assert_eq!(*timeout(DEADLINE, notes.next()).await.unwrap().unwrap(), "a");
}

#[tokio::test(start_paused = true)]
async fn only_a_lasting_error_is_a_problem() {
    let supervisor = Supervisor::default();
    let _running = supervisor.restarting("a", &(), |(), _| async {});
    let (task, is_failing) = (supervisor.tasks().remove(0), || supervisor.report()["a"].is_failing);
    for end in [&(|| supervisor.retry_all()) as &dyn Fn(), &|| task.succeeded()] {
        let (started_at, mut attempts) = (Instant::now(), 0);
        task.failed("no quorum");
        while !is_failing() && attempts < 40 {
            task.retry_due().await;
            task.failed("no quorum");
            attempts += 1;
        }
        assert!((30..=32).contains(&started_at.elapsed().as_secs()));
        end();
        assert!(!is_failing() && !task.is_backing_off());
    }
    assert_eq!(supervisor.report()["a"].last_error, "no quorum");
    assert!(timeout(DEADLINE, task.retry_due()).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_task_that_keeps_panicking_backs_off_and_stays_a_problem() {
    let supervisor = Supervisor::default();
    let mut running = supervisor.restarting("a", &(), |(), task| async move {
        task.succeeded();
        sleep(Duration::from_secs(10)).await;
        panic!("on purpose");
    });
    for second in 0..300 {
        timeout(Duration::from_secs(1), &mut running).await.unwrap_err();
        assert!(second < 21 || supervisor.report()["a"].is_failing);
    }
    assert!((10..20).contains(&supervisor.report()["a"].restarts));
}

/// Records the second in which each run starts. Its period is ten minutes, and it fails while `fails` is set.
struct Recorder<const IS_ESSENTIAL: bool> {
    started_at: Instant,
    runs: mpsc::UnboundedSender<u64>,
    triggers: mpsc::UnboundedReceiver<()>,
    fails: Arc<AtomicBool>,
}

impl<const IS_ESSENTIAL: bool> Periodic for Recorder<IS_ESSENTIAL> {
    const SCHEDULE: Schedule = if IS_ESSENTIAL {
        Schedule { pause: Duration::from_secs(5), delay: Duration::from_secs(20), ..Schedule::ESSENTIAL }
    } else {
        Schedule { first_run: FirstRun::WhenDue, ..Schedule::HOUSEKEEPING }
    };

    fn period(&self) -> Period {
        Period::After(Duration::from_mins(10))
    }

    async fn triggered(&mut self) -> bool {
        self.triggers.recv().await.is_some()
    }

    async fn run(&mut self) -> Attempt {
        self.runs.send(self.started_at.elapsed().as_secs()).unwrap();
        if self.fails.load(Ordering::SeqCst) { Attempt::Failed("busy".to_owned()) } else { Attempt::Succeeded }
    }
}

/// Starts a `Recorder` as the task `a`, and returns its runs and its trigger.
fn record<const IS_ESSENTIAL: bool>(
    supervisor: &Supervisor,
    fails: &Arc<AtomicBool>,
) -> (mpsc::UnboundedReceiver<u64>, mpsc::UnboundedSender<()>) {
    let _registered = supervisor.restarting("a", &(), |(), _| async {});
    let (task, (runs, recorded), (trigger, triggers)) =
        (supervisor.tasks().remove(0), mpsc::unbounded_channel(), mpsc::unbounded_channel());
    let recorder = Recorder::<IS_ESSENTIAL> { started_at: Instant::now(), runs, triggers, fails: fails.clone() };
    tokio::spawn(async move { task.repeat(recorder).await });
    (recorded, trigger)
}

#[tokio::test(start_paused = true)]
async fn a_periodic_task_runs_after_its_period_a_trigger_or_a_failure() {
    let (supervisor, fails) = (Supervisor::default(), Arc::default());
    let (mut runs, trigger) = record::<true>(&supervisor, &fails);
    assert_eq!(runs.recv().await, Some(0));
    assert_eq!(runs.recv().await, Some(625), "the pause, the period and the delay");
    fails.store(true, Ordering::SeqCst);
    trigger.send(()).unwrap();
    assert_eq!(runs.recv().await, Some(650), "a trigger skips the period");
    assert_eq!([runs.recv().await, runs.recv().await], [Some(675), Some(700)], "so does a failure");
    let status = &supervisor.report()["a"];
    assert!(status.is_failing && !status.has_warning);
    drop(trigger);
    assert_eq!(runs.recv().await, None, "a closed trigger stops the task");
}

#[tokio::test(start_paused = true)]
async fn housekeeping_warns_only_of_repeated_failures_without_an_outage_between_them() {
    let (supervisor, fails) = (Supervisor::default(), Arc::new(AtomicBool::new(true)));
    let (mut runs, _trigger) = record::<false>(&supervisor, &fails);
    let mut warns_after_run = async |second| {
        assert_eq!(runs.recv().await, Some(second), "no early retry");
        let status = &supervisor.report()["a"];
        assert!(!status.is_failing && status.last_error == "busy");
        status.has_warning
    };
    assert!(!warns_after_run(600).await);
    supervisor.retry_all();
    assert!(!warns_after_run(1200).await);
    assert!(warns_after_run(1800).await);
    fails.store(false, Ordering::SeqCst);
    assert!(!warns_after_run(2400).await);
}
