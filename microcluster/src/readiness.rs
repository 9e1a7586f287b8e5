//! Named readiness checks, which determine whether this daemon can accept requests.

mod client_release;

use std::collections::BTreeMap;
use std::fmt;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::sync::Mutex;

use crate::db::Duty;
use crate::error::{Error, Result};
use crate::membership::upgrade::Replica;
use crate::modules::jobs::Jobs;
use crate::state::{LifecycleError, Need, State};
use crate::support::runtimes::run_on;
use crate::tasks::{join_all, panic_message};

use client_release::ClientRelease;
pub(crate) use client_release::{ClientHandle, release_clients_while_unready};

/// How long a check may take.
const TIMEOUT: Duration = Duration::from_secs(2);
/// How long a status waits for the application.
pub(crate) const REPORT_TIMEOUT: Duration = TIMEOUT.saturating_add(Duration::from_secs(1));
/// How long outcomes are used again, so that frequent questions cost nothing.
const AGE_MAX: Duration = Duration::from_secs(1);
/// The checks of the daemon itself.
const OWN: [&str; 4] = ["running", "started", "member", "quorum"];

/// A check of the application.
#[derive(Clone)]
pub(crate) struct Check {
    name: String,
    run: Arc<dyn Fn(State) -> BoxFuture<'static, Result<()>> + Send + Sync>,
}

/// The outcome of a check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CheckOutcome {
    pub name: String,
    /// Why the check failed.
    pub failure: Option<String>,
}

/// All checks of a daemon, with their last outcomes.
#[derive(Debug, Default)]
pub(crate) struct Health {
    checks: Vec<Check>,
    last: Mutex<Option<(Instant, Vec<CheckOutcome>)>>,
    pub release: ClientRelease,
    /// Set during the shutdown delay.
    pub is_draining: AtomicBool,
}

impl Check {
    pub fn new<F, R>(name: &str, check: F) -> Check
    where
        F: Fn(State) -> R + Send + Sync + 'static,
        R: Future<Output = Result<()>> + Send + 'static,
    {
        Check { name: name.to_owned(), run: Arc::new(move |state| Box::pin(check(state))) }
    }

    async fn outcome(&self, state: &State) -> CheckOutcome {
        let (run, app, state) = (Arc::clone(&self.run), state.runtimes().app, state.clone());
        // The caller may be on the control runtime, which a check must not block.
        let checked = AssertUnwindSafe(run_on(&app, async move { run(state).await })).catch_unwind();
        let failure = match tokio::time::timeout(TIMEOUT, checked).await {
            Ok(Ok(Some(Ok(())))) => None,
            // Otherwise a rolling update that waits for `/readyz` would never complete the upgrade.
            Ok(Ok(Some(Err(error)))) if error.awaits_upgrade => None,
            Ok(Ok(None)) => Some(LifecycleError::ShuttingDown.to_string()),
            Ok(Ok(Some(Err(error)))) => Some(error.message().to_owned()),
            Ok(Err(panic)) => Some(format!("the check panicked: {}", panic_message(&*panic))),
            Err(_) => Some(format!("the check took more than {TIMEOUT:?}")),
        };
        CheckOutcome { name: self.name.clone(), failure }
    }
}

impl Health {
    /// Rejects checks that could not be distinguished.
    pub fn new(checks: Vec<Check>) -> Result<Health, String> {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
        for (place, Check { name, .. }) in checks.iter().enumerate() {
            if name.is_empty() || !name.chars().all(is_allowed) {
                return Err(format!("{name:?} is not a valid check name: use letters, digits, '-', '_' and '.'"));
            }
            if OWN.contains(&name.as_str()) || checks[..place].iter().any(|other| other.name == *name) {
                return Err(format!("there are two checks named {name:?}; rename one of them"));
            }
        }
        Ok(Health { checks, ..Health::default() })
    }

    /// The checks of the application and its modules that fail, with their reasons.
    pub async fn failed_checks(&self, state: &State) -> BTreeMap<String, String> {
        if self.checks.is_empty() {
            return BTreeMap::new();
        }
        // Another caller may be running the checks on the application's runtime, whose timers stop while it is blocked.
        let Ok(outcomes) = tokio::time::timeout(REPORT_TIMEOUT, self.outcomes(state)).await else {
            let reason = format!("the checks took more than {REPORT_TIMEOUT:?}");
            return self.checks.iter().map(|check| (check.name.clone(), reason.clone())).collect();
        };
        let outcomes = outcomes.into_iter().filter(|outcome| self.checks.iter().any(|it| it.name == outcome.name));
        outcomes.filter_map(|outcome| Some((outcome.name, outcome.failure?))).collect()
    }

    /// Whether this daemon can take requests: the outcomes of all checks, up to a second old. A stop counts
    /// immediately.
    pub async fn outcomes(&self, state: &State) -> Vec<CheckOutcome> {
        let mut last = self.last.lock().await;
        let mut outcomes = match &*last {
            Some((at, outcomes)) if at.elapsed() < AGE_MAX => outcomes.clone(),
            _ => {
                let checks = join_all(self.checks.iter().map(|check| check.outcome(state)));
                let (built_in, checks) = tokio::join!(own(state), checks);
                let outcomes: Vec<CheckOutcome> = built_in.into_iter().chain(checks).collect();
                *last = Some((Instant::now(), outcomes.clone()));
                outcomes
            }
        };
        let is_stopping = state.stopping().is_cancelled() || self.is_draining.load(Ordering::Relaxed);
        let stops = is_stopping.then(|| LifecycleError::ShuttingDown.to_string());
        outcomes.insert(0, CheckOutcome { name: OWN[0].to_owned(), failure: stops });
        outcomes
    }
}

/// # Health checks
impl State {
    /// Returns the name of each `/readyz` check, with the reason if it fails. Use this to respond to load balancers in
    /// a custom format. The results are cached for up to a second.
    pub async fn checks(&self) -> Vec<(String, Option<String>)> {
        let health = &self.components().health;
        health.outcomes(self).await.into_iter().map(|outcome| (outcome.name, outcome.failure)).collect()
    }

    /// Runs the check of `/livez`.
    ///
    /// # Errors
    /// If the Raft thread has been stuck for a minute, for example in a log subscriber that blocks. The daemon should
    /// then be restarted. A slow disk or a lost quorum is no error.
    pub async fn check_liveness(&self) -> Result<()> {
        let Some(watchdog) = self.runtimes().watchdog else { return Ok(()) };
        let Some(stuck) = watchdog.stuck_for().await else { return Ok(()) };
        Err(Error::unavailable(format!(
            "the Raft thread has been stuck for {} s; check that the log is being read, and restart the daemon",
            stuck.as_secs()
        )))
    }
}

/// The checks of the daemon itself, except whether it stops.
async fn own(state: &State) -> Vec<CheckOutcome> {
    let (member, has_quorum) = match state.member() {
        Ok(node) => {
            let (has_quorum, condition) = node.quorum_and_condition().await;
            (condition.check(Duty::Serve).map_err(|impairment| Error::unavailable(impairment.to_string())), has_quorum)
        }
        Err(reason) => (Err(reason.into()), false),
    };
    let started = (state.check(Need::Started).is_err()).then(|| LifecycleError::Starting.to_string());
    let quorum = match state.node() {
        Ok(node) if has_quorum => node.announcer.check_recorded().await.err(),
        _ => (!has_quorum).then(|| "too few members of the cluster can be reached".to_owned()),
    };
    let (caches, awaited_cache) = cache_checks(state);
    let failures = [started, member.err().map(|e| e.message().to_owned()).or(awaited_cache), quorum];
    let own = OWN[1..].iter().zip(failures).map(|(name, failure)| CheckOutcome { name: (*name).to_owned(), failure });
    own.chain(caches).collect()
}

impl fmt::Debug for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Check").field("name", &self.name).finish_non_exhaustive()
    }
}

/// Returns the check of each cache, and a failure for the check `member`.
///
/// A cache may need a migration that waits for the upgrade of the other members. A rolling update continues to them
/// only if this member passes all checks except `member` and `started`. So during an upgrade, `member` fails in place
/// of the cache's own check.
///
/// A failed reload fails no check: one bad row would take all members out of the load balancer at the same time.
fn cache_checks(state: &State) -> (Vec<CheckOutcome>, Option<String>) {
    let awaits_upgrade = state
        .node()
        .is_ok_and(|node| node.upgrades.check(Replica::Serving).is_err() || node.upgrades.coming().is_some());
    let (mut checks, mut member_failure) = (Vec::new(), None);
    for (name, is_loaded) in state.built_in::<Jobs>().member_jobs.cache_loads() {
        let mut failure = (!is_loaded).then(|| format!("the cache {name:?} has not been loaded yet"));
        if awaits_upgrade {
            member_failure = member_failure.or(failure.take());
        }
        checks.push(CheckOutcome { name: format!("cache.{name}"), failure });
    }
    (checks, member_failure)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use super::*;

    #[test]
    fn checks_need_names_of_their_own() {
        let check = |name: &str| Check::new(name, async |_| Ok(()));
        for (checks, expected) in [
            (vec![check("disk"), check("disk")], "two checks named \"disk\""),
            (vec![check("quorum")], "two checks named \"quorum\""),
            (vec![check("a b")], "\"a b\" is not a valid"),
            (vec![check("")], "\"\" is not a valid"),
        ] {
            let rejected = Health::new(checks).unwrap_err();
            assert!(rejected.contains(expected), "{rejected}");
        }
    }

    #[tokio::test]
    async fn a_failed_check_says_why_and_runs_once_a_second() {
        let dir = tempfile::tempdir().unwrap();
        let state = State::for_test(dir.path());
        let runs = Arc::new(AtomicUsize::new(0));
        let counted = runs.clone();
        let disk = Check::new("disk", move |_| {
            counted.fetch_add(1, Ordering::Relaxed);
            async { Err(Error::unavailable("the disk is full")) }
        });
        let odd = Check::new("odd", async |_| -> Result<()> { panic!("on purpose") });
        let health = Health::new(vec![disk, odd]).unwrap();
        let failure = |outcomes: &[CheckOutcome], name: &str| {
            outcomes.iter().find(|outcome| outcome.name == name).unwrap().failure.clone().unwrap_or_default()
        };
        let outcomes = health.outcomes(&state).await;
        assert_eq!(failure(&outcomes, "disk"), "the disk is full");
        assert_eq!(failure(&outcomes, "odd"), "the check panicked: on purpose");
        assert_eq!(failure(&outcomes, "running"), "");
        state.stopping().cancel();
        assert_eq!(failure(&health.outcomes(&state).await, "running"), "Daemon is shutting down");
        assert_eq!(runs.load(Ordering::Relaxed), 1);
    }
}
