//! The contract that every built-in module keeps.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use microcluster_client::InitConfig;
use parking_lot::Mutex;

use super::built_in;
use crate::api::RouteAccess;
use crate::application::Application;
use crate::config::Settings;
use crate::module::{Module, SystemTask};
use crate::state::Need;
use crate::testing::{address_free, eventually};
use crate::{App, Error, Handle, Hooks, Result, State, daemon};

/// What has happened to one task of a module.
struct Observed {
    name: &'static str,
    /// `None` for a task of the daemon.
    need: Option<Need>,
    starts: AtomicUsize,
    /// Each run holds a clone.
    runs: Arc<()>,
}

impl Observed {
    /// Makes the task panic at its first start, and keeps each later run alive until it is cancelled.
    fn of<C: Send + 'static>(task: &mut SystemTask<C>, need: Option<Need>) -> Arc<Observed> {
        let observed = Arc::new(Observed { name: task.name, need, starts: AtomicUsize::new(0), runs: Arc::new(()) });
        let (run, shared) = (task.run.clone(), observed.clone());
        task.run = Arc::new(move |context, task| {
            let (run, observed) = (run.clone(), shared.clone());
            Box::pin(async move {
                assert!(observed.starts.fetch_add(1, Ordering::SeqCst) > 0, "on purpose");
                let _running = observed.runs.clone();
                run(context, task).await;
                std::future::pending::<()>().await;
            })
        });
        observed
    }

    fn starts(&self) -> usize {
        self.starts.load(Ordering::SeqCst)
    }

    fn is_running(&self) -> bool {
        Arc::strong_count(&self.runs) > 1
    }
}

type ObservedTasks = Mutex<Vec<Arc<Observed>>>;

fn observed_modules(application: &mut Application) -> Result<Vec<Module>, String> {
    let mut modules = built_in(application)?;
    let tasks = application.root.values.find::<ObservedTasks>().unwrap();
    for Module { system, .. } in &mut modules {
        tasks.lock().extend(system.daemon_tasks.iter_mut().map(|task| Observed::of(task, None)));
        tasks.lock().extend(system.node_tasks.iter_mut().map(|(need, task)| Observed::of(task, Some(*need))));
    }
    Ok(modules)
}

async fn start_observed(dir: &Path, own: Module) -> (Handle, Vec<Arc<Observed>>) {
    let tasks = Arc::<ObservedTasks>::default();
    let mut application = Application::new(Settings::new(dir.to_owned()), observed_modules);
    application.modules.push(own.shared(tasks.clone()));
    let daemon = daemon::start(application).await.unwrap();
    (daemon, tasks.lock().clone())
}

fn empty_application() -> Application {
    Application::new(Settings::new("unused".into()), built_in)
}

async fn bootstraps(dir: &Path) -> bool {
    App::new(dir).bootstrap("c1".parse().unwrap(), address_free(), InitConfig::default()).await.is_ok()
}

fn names(tasks: &[Arc<Observed>], is_wanted: impl Fn(&Observed) -> bool) -> BTreeSet<&'static str> {
    tasks.iter().filter(|task| is_wanted(task)).map(|task| task.name).collect()
}

async fn wait_until_running(tasks: &[Arc<Observed>], expected: BTreeSet<&str>) {
    eventually("the expected tasks run", async || {
        let running = names(tasks, Observed::is_running);
        if running == expected { Ok(()) } else { Err(format!("{running:?} instead of {expected:?}")) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_task_starts_restarts_after_a_panic_and_stops() {
    let dir = tempfile::tempdir().unwrap();
    let (daemon, tasks) = start_observed(dir.path(), Module::new("empty")).await;
    assert_eq!(names(&tasks, |_| true).len(), tasks.len(), "the status reports tasks by their names");
    wait_until_running(&tasks, names(&tasks, |task| task.need.is_none())).await;
    assert!(bootstraps(dir.path()).await);
    wait_until_running(&tasks, names(&tasks, |_| true)).await;
    let report = daemon.state().supervisor().report();
    daemon.shutdown().await;
    daemon.wait().await.unwrap();
    for task in tasks {
        assert_eq!((task.starts(), report[task.name].restarts), (2, 1), "{}", task.name);
        assert!(!task.is_running(), "{} has outlived the daemon", task.name);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bootstrap_that_is_rolled_back_starts_no_task_of_a_member() {
    struct Rejecting;
    impl Hooks for Rejecting {
        async fn post_bootstrap(&self, _: &State, _: &InitConfig) -> Result<()> {
            Err(Error::internal("on purpose"))
        }
    }
    let dir = tempfile::tempdir().unwrap();
    let (daemon, tasks) = start_observed(dir.path(), Module::new("rejecting").hooks(Rejecting)).await;
    assert!(!bootstraps(dir.path()).await);
    wait_until_running(&tasks, names(&tasks, |task| task.need.is_none())).await;
    assert!(names(&tasks, |task| task.starts() > 0).contains("issuers"));
    let waiting = names(&tasks, |task| matches!(task.need, Some(Need::Member(_))) && task.starts() == 0);
    assert_eq!(waiting, ["backups", "declarations", "replaced tables"].into());
    daemon.shutdown().await;
    daemon.wait().await.unwrap();
}

/// `routes/tests.rs` has the exact rule of each route.
#[test]
fn each_route_is_below_core_and_needs_a_credential() {
    let mut open = BTreeSet::new();
    for Module { system, .. } in built_in(&mut empty_application()).unwrap() {
        assert!(!system.routes.is_empty());
        for route in system.routes.iter().flat_map(|routes| routes()) {
            assert!(route.is_core() && route.path.starts_with("/core/"), "{}", route.path);
            if !matches!(route.access, RouteAccess::Member | RouteAccess::Socket) {
                open.insert(route.path.into_owned());
            }
        }
    }
    assert_eq!(open, ["/core/1.0/issuers", "/core/internal/registrations"].map(String::from).into());
}

#[test]
fn a_built_in_module_reserves_no_name_and_records_no_version() {
    let modules = built_in(&mut empty_application()).unwrap();
    assert!(modules.iter().all(|module| module.name.is_empty() && module.schema.is_empty()));
    let mut application = empty_application();
    application.validate().unwrap();
    assert!(application.settings.modules.is_empty());
}
