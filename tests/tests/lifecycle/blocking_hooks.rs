//! Hooks that block their thread, as `std::process::Command` does.

use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use cluster_tests::address_free;
use microcluster::testing::{Cluster, eventually};
use microcluster::{App, Daemon, Hooks, MemberLocal, Result, State};

use crate::lifecycle::journal::{EXTRA_RESPONSE_TIME, join, status_shows, token};

const TIMEOUT: Duration = Duration::from_secs(1);

/// Blocks in one hook until the sender is dropped. After `on_new_member`, it tries to write.
struct Blocker {
    hook: &'static str,
    released: Mutex<mpsc::Receiver<()>>,
    writes: Mutex<Vec<bool>>,
}

impl Blocker {
    fn of(hook: &'static str) -> (Arc<Blocker>, mpsc::Sender<()>) {
        let (release, released) = mpsc::channel();
        (Arc::new(Blocker { hook, released: Mutex::new(released), writes: Mutex::default() }), release)
    }

    fn block_in(&self, hook: &str) {
        if self.hook == hook {
            self.released.lock().unwrap().recv().ok();
        }
    }
}

impl Hooks for Blocker {
    async fn on_start(&self, _: &State) -> Result<()> {
        self.block_in("on_start");
        Ok(())
    }

    async fn on_new_member(&self, state: &State, _: &MemberLocal) -> Result<()> {
        self.block_in("on_new_member");
        let written = state.database()?.execute("CREATE TABLE late (a)", ()).await;
        self.writes.lock().unwrap().push(written.is_ok());
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_blocking_hook_times_out_while_its_member_serves() {
    let (blocker, release) = Blocker::of("on_new_member");
    let hooks = blocker.clone();
    let mut cluster = Cluster::start_each(1, move |index, builder| match index {
        // Otherwise the second join would succeed, and the hook would run later.
        0 => builder
            .hooks(hooks.clone())
            .reconcile_hooks(false)
            .hook_timeout(TIMEOUT)
            .extra_response_time(EXTRA_RESPONSE_TIME),
        _ => builder,
    })
    .await;
    cluster.add_uninitialised().await;
    let token = token(cluster.member(0), cluster.member(1)).await;
    for reason in ["timed out after 1s", "on_new_member was still running"] {
        let failed = join(cluster.member(1), &token).await.unwrap_err();
        assert!(failed.to_string().contains(reason), "{failed}");
    }
    cluster.member(0).app().sql("CREATE TABLE t (a)").await.unwrap();
    status_shows(cluster.member(0).dir(), "A hook is blocking on n1: on_new_member has exceeded its timeout").await;
    drop(release);
    assert!(!eventually("the hook returns", async || blocker.writes.lock().unwrap().pop().ok_or("not yet")).await);
}

#[test]
fn a_blocked_on_start_with_its_own_timeout_delays_no_exit() {
    let ((blocker, _release), dir) = (Blocker::of("on_start"), tempfile::tempdir().unwrap());
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let daemon = Daemon::builder(dir.path()).hooks(blocker).on_start_timeout(TIMEOUT);
    let fatal = runtime.block_on(async { daemon.start().await.unwrap().wait().await }).unwrap_err();
    assert!(fatal.to_string().contains("on_start failed"), "{fatal}");
    // This waits for the runtime's own threads, as the end of `#[tokio::main]` does.
    drop(runtime);
}

#[tokio::test]
async fn a_blocked_on_start_is_reported_and_succeeds_late() {
    let (mut threads, single) =
        (tokio::runtime::Builder::new_multi_thread(), tokio::runtime::Builder::new_current_thread());
    threads.worker_threads(1);
    for (mut runtime, report) in
        [(threads, "has exceeded its timeout"), (single, "has blocked the application's only thread")]
    {
        let ((blocker, release), dir) = (Blocker::of("on_start"), tempfile::tempdir().unwrap());
        let daemon = Daemon::builder(dir.path()).hooks(blocker).hook_timeout(TIMEOUT);
        let daemon = daemon.member_name("n1").auto_init(address_free().to_string());
        let run = async move { daemon.start().await.unwrap().wait().await.unwrap() };
        let daemon = std::thread::spawn(move || runtime.enable_all().build().unwrap().block_on(run));
        status_shows(dir.path(), &format!("on_start {report}")).await;
        // Beyond the half second that a cancelled hook gets.
        tokio::time::sleep(TIMEOUT).await;
        drop(release);
        let app = App::new(dir.path());
        app.ready(Duration::from_mins(1)).await.unwrap();
        app.local_client().shutdown().await.unwrap();
        daemon.join().unwrap();
    }
}
