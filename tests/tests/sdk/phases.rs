//! Each kind of background work does at each event what the table in `doc/hooks.md` says.

mod hooks;

use std::io::Cursor;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use microcluster::db::Consistency::{Linearizable, Local};
use microcluster::testing::{Cluster, address_free, eventually};
use microcluster::{Builder, Error, Hooks, InitConfig, Result, State};
use microcluster_db::internal::AsInternal;
use tokio::time::{sleep, timeout};

use super::member_jobs::NEVER;

const PAGE: &str = include_str!("../../../doc/hooks.md");
const WRITE: &str = "INSERT INTO items DEFAULT VALUES";
/// Long enough for a run that must not start.
const QUIET: Duration = Duration::from_millis(200);

struct Strict;
struct Stale;

/// What has happened on all members since the event began.
#[derive(Default)]
struct Journal {
    entries: Mutex<Vec<(usize, String)>>,
    rejects_removal: AtomicBool,
}

/// The journal as one member writes it.
#[derive(Clone)]
struct Writer(usize, Arc<Journal>);

impl Writer {
    fn of(state: &State) -> Arc<Writer> {
        state.shared().unwrap()
    }

    fn note(&self, entry: &str) {
        self.1.entries.lock().unwrap().push((self.0, entry.to_owned()));
    }
}

fn start(state: &State, kind: &str) {
    let sees_itself = state.trusted_members().iter().any(|member| Some(&member.name) == state.name().as_ref());
    Writer::of(state).note(&if sees_itself { format!("{kind} starts") } else { "a run lacks its member".to_owned() });
}

async fn run_until_cancelled(state: State, kind: &str) -> Result<()> {
    start(&state, kind);
    state.cancelled().await;
    // The daemon has to grant the grace period.
    sleep(Duration::from_millis(20)).await;
    Writer::of(&state).note(&format!("{kind} is cancelled"));
    // The absent name stays, so the next runner handles it again.
    Err(Error::unavailable("cancelled"))
}

async fn run_briefly<T>(state: State, kind: &str, value: T) -> Result<T> {
    start(&state, kind);
    Ok(value)
}

impl Hooks for Writer {
    async fn on_start(&self, state: &State) -> Result<()> {
        if state.name().is_some() {
            state.cached::<Strict>(Local).await?;
            state.cached::<Stale>(Local).await?;
            sleep(QUIET).await;
        }
        self.note("on_start");
        Ok(())
    }

    async fn post_join(&self, _: &State, _: &InitConfig) -> Result<()> {
        sleep(QUIET).await;
        self.note("post_join");
        Ok(())
    }

    async fn pre_remove(&self, state: &State, _: bool) -> Result<()> {
        self.note("pre_remove");
        state.database()?.execute(WRITE, ()).await?;
        state.cached::<Strict>(Linearizable).await?;
        state.cached::<Stale>(Linearizable).await?;
        sleep(QUIET).await;
        self.note("pre_remove returns");
        if self.1.rejects_removal.load(Ordering::SeqCst) { Err(Error::conflict("on purpose")) } else { Ok(()) }
    }

    async fn on_stop(&self, state: &State) -> Result<()> {
        self.note("on_stop");
        state.database()?.execute(WRITE, ()).await?;
        sleep(QUIET).await;
        state.cached::<Strict>(Local).await?;
        state.cached::<Stale>(Local).await?;
        self.note("on_stop returns");
        Ok(())
    }
}

fn product(writer: Writer, builder: Builder) -> Builder {
    builder
        .schema(["CREATE TABLE items (id INTEGER PRIMARY KEY)"])
        .shared(Arc::new(writer.clone()))
        .hooks(writer)
        .job("job", NEVER, |state| run_until_cancelled(state, "job"))
        .persistent_job("persistent_job", NEVER, |state| run_until_cancelled(state, "persistent_job"))
        .leader_task("leader_task", |state| run_until_cancelled(state, "leader_task"))
        .on_absent("agents", |state, _| run_until_cancelled(state, "on_absent"))
        .member_task("member_task", |state| run_until_cancelled(state, "member_task"))
        .member_job("member_job", ["items"], NEVER, |state| run_briefly(state, "member_job", ()))
        .cache("cache", ["items"], |state| run_briefly(state, "cache", Strict))
        .stale_cache("stale_cache", ["items"], |state| run_briefly(state, "stale_cache", Stale))
}

/// The rows of the handbook's table, each with its event and the cell of each kind.
fn table() -> Vec<(&'static str, Vec<(&'static str, &'static str)>)> {
    let lines = PAGE.lines().skip_while(|line| !line.starts_with("| event |")).take_while(|line| !line.is_empty());
    let rows: Vec<Vec<&str>> = lines.map(|line| line.trim_matches('|').split('|').map(str::trim).collect()).collect();
    let cells = |row: &[&'static str]| {
        let columns = rows[0].iter().zip(row).skip(1);
        columns.flat_map(|(kinds, cell)| kinds.split(", ").map(|kind| (kind.trim_matches('`'), *cell))).collect()
    };
    rows[2..].iter().map(|row| (row[0], cells(row))).collect()
}

/// Whether the journal shows what a cell says about the member `subject`.
fn holds(cell: &str, kind: &str, subject: usize, entries: &[(usize, String)]) -> bool {
    let positions = |text: &str| -> Vec<usize> {
        (0..entries.len()).filter(|at| entries[*at].0 == subject && entries[*at].1 == text).collect()
    };
    let start = format!("{kind} starts");
    let starts = positions(&start);
    let cancelled = positions(&format!("{kind} is cancelled")).first().copied();
    let (verb, hook) = cell.split_once(" `").map_or((cell, ""), |(verb, hook)| (verb, hook.trim_end_matches('`')));
    let hook_at = positions(hook).first().copied();
    let returned_at = positions(&format!("{hook} returns")).first().copied();
    let starts_after = |at: usize| starts.iter().any(|start| *start > at);
    let is_cancelled_anywhere = entries.iter().any(|(_, entry)| *entry == format!("{kind} is cancelled"));
    match verb {
        "starts after" | "loads after" => hook_at.is_some() && starts.first().copied() > hook_at,
        "loads before" => !starts.is_empty() && starts.first().copied() < hook_at,
        "runs again" | "reloads" => !starts.is_empty(),
        "runs again after" => returned_at.is_some_and(|returned| {
            starts_after(returned) && !starts.iter().any(|start| (hook_at.unwrap()..returned).contains(start))
        }),
        "reloads during" => returned_at.is_some() && hook_at.is_some_and(starts_after),
        "stops before" => returned_at.is_some() && !hook_at.is_some_and(starts_after),
        "keeps running" => starts.is_empty() && cancelled.is_none(),
        "stays on the runner" => starts.is_empty() && !is_cancelled_anywhere,
        "is cancelled" => cancelled.is_some_and(|at| !starts_after(at)),
        "is cancelled after" => returned_at.is_some() && cancelled > returned_at && starts.is_empty(),
        "restarts" => cancelled.is_some_and(starts_after),
        "fails over" => cancelled.is_some() && entries.iter().any(|(_, entry)| *entry == start),
        "waits to catch up" | "serves the last value" => !positions(&format!("{kind} {cell}")).is_empty(),
        unknown => panic!("the test does not know {unknown:?}"),
    }
}

/// Causes an event, and returns the member that it has happened to.
async fn cause(event: &str, cluster: &mut Cluster, journal: &Arc<Journal>) -> usize {
    let leader = cluster.leader().await;
    let other = (leader + 1) % cluster.members().count();
    let client = cluster.member(leader).client();
    match event {
        "start" => {
            cluster.member_mut(leader).kill();
            journal.entries.lock().unwrap().clear();
            cluster.member_mut(leader).start().await;
        }
        "join" => {
            cluster.add().await;
            cluster.add().await;
            return 2;
        }
        "restore" => {
            let mut chunks = client.backup(false).await.unwrap();
            let mut backup = Vec::new();
            while let Some(chunk) = chunks.next().await {
                backup.extend_from_slice(&chunk.unwrap());
            }
            client.restore(Cursor::new(backup), false).await.unwrap();
        }
        "pause" => {
            let database = cluster.member(other).state().database().unwrap();
            let state = cluster.member(leader).state().clone();
            cluster.member_mut(leader).pause();
            let write = eventually("the others accept a write", async || database.execute(WRITE, ()).await);
            tokio::join!(write, sleep(Duration::from_secs(2)));
            // Like a request that is served before the member has noticed anything.
            let strict = timeout(QUIET, state.cached::<Strict>(Local)).await.is_ok_and(|value| value.is_ok());
            let stale = timeout(QUIET, state.cached::<Stale>(Local)).await.is_ok_and(|value| value.is_ok());
            for (kind, is_served) in [("cache", strict), ("stale_cache", stale)] {
                let result = if is_served { "serves the last value" } else { "waits to catch up" };
                Writer::of(&state).note(&format!("{kind} {result}"));
            }
            cluster.member_mut(leader).resume();
            eventually("the cache is served again", async || state.cached::<Strict>(Local).await).await;
        }
        "move" => client.set_address(address_free()).await.unwrap(),
        "rebuild" => {
            let database = cluster.member(leader).state().database().unwrap();
            database.internal().mark_for_rebuild("on purpose".to_owned()).await;
        }
        "failed removal" | "removal" => {
            journal.rejects_removal.store(event != "removal", Ordering::SeqCst);
            let removed = cluster.member(other).app().remove_member(cluster.member(leader).name(), false).await;
            assert_eq!(removed.is_ok(), event == "removal", "{removed:?}");
        }
        "stop" => cluster.member_mut(leader).stop().await,
        unknown => panic!("the test cannot cause {unknown:?}"),
    }
    leader
}

/// Waits until all members vote and are idle, and the leader runs all jobs. Returns the term.
async fn settle(cluster: &Cluster, journal: &Journal) -> u64 {
    eventually("the cluster is idle", async || {
        let leader = cluster.leader().await;
        let state = cluster.member(leader).state();
        let status = state.database().map_err(|error| error.to_string())?.status();
        for job in ["member_job", "cache", "stale_cache"] {
            let results = state.wait_for_job(job, Duration::from_secs(5)).await;
            results.into_iter().try_for_each(|(_, result)| result).map_err(|error| error.to_string())?;
        }
        let before = journal.entries.lock().unwrap().len();
        sleep(QUIET).await;
        let entries = journal.entries.lock().unwrap();
        let last = entries.iter().rfind(|(member, entry)| *member == leader && entry.starts_with("on_absent"));
        let is_runner =
            last.map_or(!entries.iter().any(|it| it.1.starts_with("on_absent")), |it| it.1.ends_with("starts"));
        let is_idle = entries.len() == before && is_runner && status.voters.len() == cluster.members().count();
        is_idle.then_some(status.term).ok_or(format!("{status:?}: {entries:?}"))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn each_kind_of_work_follows_the_handbook_at_each_event() {
    let journal = Arc::new(Journal::default());
    let shared = journal.clone();
    let mut cluster =
        Cluster::start_each(1, move |index, builder| product(Writer(index, shared.clone()), builder)).await;
    cluster.member(0).state().presence("agents").beat("silent", Duration::from_secs(1)).await.unwrap();
    let table = table();
    assert_eq!((table.len(), table[0].1.len()), (9, 8));
    for (event, cells) in &table {
        let term = settle(&cluster, &journal).await;
        journal.entries.lock().unwrap().clear();
        let subject = cause(event, &mut cluster, &journal).await;
        let check = |(kind, cell): &(&str, &str)| {
            let entries = journal.entries.lock().unwrap();
            assert!(!entries.iter().any(|(_, entry)| entry == "a run lacks its member"), "{event}: {entries:?}");
            // On a busy machine, an election can move the jobs at any time.
            let has_other_term = || cluster.member(subject).state().database().is_ok_and(|it| it.status().term != term);
            let is_true = holds(cell, kind, subject, &entries) || *cell == "stays on the runner" && has_other_term();
            is_true.then_some(()).ok_or(format!("{kind} on member {subject} {cell}: {entries:?}"))
        };
        eventually(event, async || cells.iter().try_for_each(check)).await;
        sleep(QUIET).await;
        cells.iter().try_for_each(check).unwrap();
        if *event == "stop" {
            cluster.member_mut(subject).start().await;
        }
    }
}

/// The application above has hooks, which give the trust store time to follow the join.
#[tokio::test(flavor = "multi_thread")]
async fn the_first_run_of_a_joiner_without_hooks_sees_its_member() {
    let journal = Arc::new(Journal::default());
    let shared = journal.clone();
    let mut cluster = Cluster::start_each(1, move |index, builder| {
        let builder = builder.shared(Arc::new(Writer(index, shared.clone())));
        builder.member_job("member_job", [""; 0], NEVER, |state| run_briefly(state, "member_job", ()))
    })
    .await;
    for joiner in 1..5 {
        cluster.add().await;
        let first = eventually("the job runs", async || {
            journal.entries.lock().unwrap().iter().find(|entry| entry.0 == joiner).cloned().ok_or("no")
        });
        assert_eq!(first.await.1, "member_job starts");
    }
}

/// Unlike a stop, these events have no drain timeout to wait for.
#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_task_gets_its_grace_period_when_its_member_changes() {
    for event in ["move", "rebuild", "removal"] {
        let journal = Arc::new(Journal::default());
        let shared = journal.clone();
        let mut cluster = Cluster::start_each(3, move |index, builder| {
            builder.shared(Arc::new(Writer(index, shared.clone()))).member_task("task", async |state: State| {
                Writer::of(&state).note("starts");
                state.cancelled().await;
                // Longer than the member takes to close, and shorter than the grace period.
                sleep(Duration::from_millis(200)).await;
                Writer::of(&state).note("ends");
                Ok(())
            })
        })
        .await;
        let has = |entry: (usize, &str)| journal.entries.lock().unwrap().iter().any(|it| (it.0, &*it.1) == entry);
        eventually("the tasks run", async || (0..3).all(|index| has((index, "starts"))).then_some(()).ok_or("no"))
            .await;
        let subject = cause(event, &mut cluster, &journal).await;
        eventually(event, async || has((subject, "ends")).then_some(()).ok_or("the task was dropped")).await;
    }
}
