//! When periodic and persistent jobs run: after a success, a failure, a failover and a restart.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use microcluster::client::Timestamp;
use microcluster::testing::{Cluster, Member, eventually};
use microcluster::{Error, PreviousRun, Result, State};
use microcluster_db::internal::AsInternal;
use tokio::sync::Notify;

use super::jobs::{status, transfer_jobs};

const DAY: Duration = Duration::from_hours(24);

/// What each run has learned about its predecessor.
#[derive(Default)]
struct RunLog(Mutex<Vec<PreviousRun>>);

impl RunLog {
    /// Returns the number of this run, from 1.
    fn note(state: &State) -> usize {
        let log = state.shared::<RunLog>().unwrap();
        let mut runs = log.0.lock().unwrap();
        runs.push(state.previous_run());
        runs.len()
    }

    fn runs(&self) -> Vec<PreviousRun> {
        self.0.lock().unwrap().clone()
    }

    async fn reaches(&self, count: usize) {
        eventually("the job runs", async || (self.runs().len() >= count).then_some(()).ok_or("too few runs")).await;
    }
}

async fn with_daily_report<R>(size: usize, report: fn(State) -> R) -> (Cluster, Arc<RunLog>)
where
    R: Future<Output = Result<()>> + Send + 'static,
{
    let log = Arc::new(RunLog::default());
    let shared = log.clone();
    let cluster = Cluster::start(size, move |it| it.shared(shared.clone()).persistent_job("report", DAY, report));
    (cluster.await, log)
}

async fn next_report(member: &Member) -> Timestamp {
    eventually("the report waits", async || {
        status(member, "report").await.filter(|job| job.error.is_none()).and_then(|job| job.due_at).ok_or("not yet")
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_daily_job_is_retried_soon_and_its_success_survives_failovers() {
    let fail_once =
        |state| async move { if RunLog::note(&state) == 1 { Err(Error::internal("once")) } else { Ok(()) } };
    let (mut cluster, log) = with_daily_report(3, fail_once).await;
    let due_at = next_report(cluster.member(0)).await;
    assert!(due_at.since(Timestamp::now()).unwrap() > DAY / 2);
    transfer_jobs(&cluster, "report").await;
    assert_eq!(next_report(cluster.member(0)).await, due_at);
    let leader = cluster.leader().await;
    cluster.member_mut(leader).kill();
    assert_eq!(next_report(cluster.member((leader + 1) % 3)).await, due_at);
    assert_eq!(log.runs().len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn missed_runs_coalesce_and_a_success_in_the_future_delays_by_one_interval() {
    let count = |state| async move {
        RunLog::note(&state);
        Ok(())
    };
    let (mut cluster, log) = with_daily_report(1, count).await;
    let member = cluster.member_mut(0);
    next_report(member).await;
    for year in [2020, 2999] {
        let sql = "UPDATE core_cluster_settings SET value = ?1 WHERE name = 'job_success report'";
        let database = member.state().database().unwrap().internal().core();
        assert_eq!(database.execute(sql, (format!("{year}-01-01T00:00:00Z"),)).await.unwrap(), 1);
        drop(database);
        member.stop().await;
        member.start().await;
        assert!((DAY / 2..=DAY).contains(&next_report(member).await.since(Timestamp::now()).unwrap()));
        assert_eq!(log.runs().len(), 2);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_that_finishes_during_a_shutdown_counts_unless_it_watches_the_cancellation() {
    static FINISH: Notify = Notify::const_new();
    let report = |state| async move {
        match RunLog::note(&state) {
            1 => state.cancelled().await,
            2 => FINISH.notified().await,
            _ => {}
        }
        Ok(())
    };
    let (mut cluster, log) = with_daily_report(1, report).await;
    let member = cluster.member_mut(0);
    for run in [1, 2] {
        log.reaches(run).await;
        let stopping = member.state().cancellation();
        let finish = async {
            stopping.cancelled().await;
            // The job's cancellation follows that of the daemon.
            tokio::time::sleep(Duration::from_millis(100)).await;
            FINISH.notify_waiters();
        };
        tokio::join!(member.stop(), finish);
        member.start().await;
    }
    next_report(member).await;
    assert_eq!(log.runs(), [PreviousRun::Unknown; 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_interval_counts_from_the_successful_retry() {
    const INTERVAL: Duration = Duration::from_secs(1);
    let check = async |is_persistent: bool| {
        let (log, failed_at) = (Arc::new(RunLog::default()), Arc::new(Mutex::new(Instant::now())));
        let shared = (log.clone(), failed_at.clone());
        let fail_once = async |state: State| {
            if RunLog::note(&state) > 1 {
                return Ok(());
            }
            *state.shared::<Mutex<Instant>>().unwrap().lock().unwrap() = Instant::now();
            Err(Error::internal("once"))
        };
        let _cluster = Cluster::start(1, move |builder| {
            let builder = builder.shared(shared.0.clone()).shared(shared.1.clone());
            match is_persistent {
                true => builder.persistent_job("report", INTERVAL, fail_once),
                false => builder.job("report", INTERVAL, fail_once),
            }
        })
        .await;
        log.reaches(3).await;
        assert!(failed_at.lock().unwrap().elapsed() >= INTERVAL * 2 - Duration::from_millis(10));
        assert_eq!(log.runs()[..3], [PreviousRun::Unknown, PreviousRun::Failed, PreviousRun::Succeeded]);
    };
    tokio::join!(check(false), check(true));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failure_stays_in_the_status_while_the_next_runner_retries() {
    let fail_then_hang = |state| async move {
        if RunLog::note(&state) > 1 {
            state.cancelled().await;
        }
        Err(Error::internal("once"))
    };
    let (mut cluster, log) = with_daily_report(1, fail_then_hang).await;
    log.reaches(2).await;
    cluster.member_mut(0).stop().await;
    cluster.member_mut(0).start().await;
    log.reaches(3).await;
    assert_eq!(status(cluster.member(0), "report").await.unwrap().error.as_deref(), Some("once"));
}
