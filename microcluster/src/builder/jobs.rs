//! Builder methods for jobs, caches and presence groups.

use std::time::Duration;

use super::Builder;
use crate::error::Result;
use crate::state::State;

/// # Background work
impl Builder {
    /// Adds a periodic job, which runs on one cluster member at a time.
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use microcluster::{Daemon, Result, State};
    ///
    /// async fn expire(state: State) -> Result<()> {
    ///     state.database()?.execute("DELETE FROM leases WHERE until < unixepoch()", ()).await?;
    ///     Ok(())
    /// }
    ///
    /// let daemon = Daemon::builder("/var/lib/myapp").job("expire", Duration::from_secs(1), expire);
    /// ```
    ///
    /// - **Placement.** The leader runs the jobs. While it waits for an upgrade, another member runs them. A job that
    ///   the job runner lacks runs on one of the members that have it.
    /// - **Schedule.** A job runs immediately when a member becomes the job runner, and then once per interval.
    ///   Runs never overlap. The interval must be between 10 ms and 365 days.
    /// - **Timeout.** A run times out after its interval or [`Builder::hook_timeout`], whichever is longer. It is
    ///   then dropped, which stops only the programs that it has started with `kill_on_drop(true)`.
    /// - **Failure.** A job fails if it returns an error, panics or times out. It is retried after its interval, but at
    ///   least 1 s. A delay below a minute doubles with each failure, up to a minute. `microctl status` shows the
    ///   error. [`Builder::persistent_job`] suits long intervals better.
    /// - **Failover.** [`State::cancelled`] completes when the member has to stop its jobs. The job then has half a
    ///   second to return, or the [`drain timeout`](Builder::drain_timeout) during shutdown. The next runner waits for
    ///   that, unless this member is unresponsive. A member without a quorum cancels its jobs after 1.2 s.
    /// - **Fencing.** Once another member has taken over, a write through the job's own [`State::database`] fails with
    ///   [`db::Error::Fenced`](crate::db::Error::Fenced), even if the job has not been cancelled yet.
    ///
    /// An async closure that captures no variables also works: `async |state| …`. Get the job's dependencies from
    /// [`State::shared`]. A name has up to 64 letters, digits, `-`, `_` and `.`. Startup fails if two jobs have the
    /// same name.
    ///
    /// A member that never leads starts a job only after no other member has for 5 s. A new job starts as soon as one
    /// member serves the new release, and a removed job stops with the last old member.
    ///
    /// After a partition, the majority elects a new leader within 0.6 to 1.2 s, while the isolated member drops its
    /// jobs after 1.7 s. These times grow between distant members. Before a run, a member asks a majority whether it is
    /// still the runner, at most twice a second for each job, so it starts no run after a pause in which it was
    /// replaced.
    pub fn job<F, R>(self, name: &str, interval: Duration, work: F) -> Self
    where
        F: Fn(State) -> R + Send + Sync + 'static,
        R: Future<Output = Result<()>> + Send + 'static,
    {
        self.with_root(|root| root.job(name, interval, work))
    }

    /// Adds a periodic job whose last success the cluster stores, so that a failover or restart does not repeat it.
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use microcluster::{Daemon, Result, State};
    ///
    /// async fn report(state: State) -> Result<()> {
    ///     println!("the cluster has {} members", state.members().await?.len());
    ///     Ok(())
    /// }
    ///
    /// let daemon = Daemon::builder("/var/lib/myapp").persistent_job("report", Duration::from_hours(24), report);
    /// ```
    ///
    /// - **Schedule.** A new job runs immediately, and then one interval after the start of its last successful run, by
    ///   cluster time. One run makes up for all that were missed. Each success costs one write.
    /// - **Failure.** A failed run is retried with a backoff from 1 s to a minute, whatever the interval.
    /// - **Repetition.** A run is repeated if its member crashes or loses the quorum before the success is stored, or
    ///   if it is dropped at a change of leader or a shutdown. So is a cancelled run that has called
    ///   [`State::cancelled`] or [`State::cancellation`], even if it returns `Ok`.
    ///
    /// Otherwise it behaves like a [`Builder::job`].
    #[doc(alias("cron", "daily", "scheduled_job"))]
    pub fn persistent_job<F, R>(self, name: &str, interval: Duration, work: F) -> Self
    where
        F: Fn(State) -> R + Send + Sync + 'static,
        R: Future<Output = Result<()>> + Send + 'static,
    {
        self.with_root(|root| root.persistent_job(name, interval, work))
    }

    /// Adds a long-running task, which runs on one member for as long as that member is the job runner.
    ///
    /// ```
    /// use microcluster::{Daemon, Result, State};
    ///
    /// async fn reconcile(state: State) -> Result<()> {
    ///     let mut hosts = state.database()?.watch_rows(["hosts"]);
    ///     loop {
    ///         // Compare the table with the machines, then wait for its next change.
    ///         tokio::select! {
    ///             () = state.cancelled() => return Ok(()),
    ///             changed = hosts.changed() => drop(changed?),
    ///         }
    ///     }
    /// }
    ///
    /// let daemon = Daemon::builder("/var/lib/myapp").leader_task("reconcile", reconcile);
    /// ```
    ///
    /// The task has no timeout. After an error or panic, it restarts with backoff. If it returns `Ok`, it does not run
    /// again until another member takes over. Otherwise it behaves like a [`Builder::job`].
    ///
    /// `microctl status` counts a failed task as recovered once it has run twice as long as its last failed run, but
    /// for at least 5 s and at most 60 s.
    ///
    /// Hooks do not run after a restore, which replaces the rows that they have installed. Each restore adds a row to
    /// `core_cluster_restores`, so a task can watch that table and install the rows again. It also wakes after a
    /// migration, so the installation must be idempotent:
    ///
    /// ```
    /// use microcluster::{Builder, Result, State};
    ///
    /// async fn install(state: State) -> Result<()> {
    ///     let database = state.database()?;
    ///     let mut restores = database.watch_rows(["core_cluster_restores"]);
    ///     loop {
    ///         database.execute("INSERT INTO zones VALUES ('east') ON CONFLICT DO NOTHING", ()).await?;
    ///         tokio::select! {
    ///             changed = restores.changed() => drop(changed?),
    ///             () = state.cancelled() => return Ok(()),
    ///         }
    ///     }
    /// }
    ///
    /// fn application(builder: Builder) -> Builder {
    ///     builder.schema(["CREATE TABLE zones (name TEXT PRIMARY KEY)"]).leader_task("install", install)
    /// }
    /// ```
    pub fn leader_task<F, R>(self, name: &str, work: F) -> Self
    where
        F: Fn(State) -> R + Send + Sync + 'static,
        R: Future<Output = Result<()>> + Send + 'static,
    {
        self.with_root(|root| root.leader_task(name, work))
    }

    /// Adds a job that runs on every member, to keep its machine in step with the database.
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use microcluster::db::Consistency;
    /// use microcluster::{Daemon, Result, State};
    ///
    /// async fn render(state: State) -> Result<()> {
    ///     let sql = "SELECT name FROM hosts ORDER BY name";
    ///     let hosts: Vec<String> = state.database()?.query_as(Consistency::Local, sql, ()).await?;
    ///     Ok(std::fs::write(state.state_dir().join("hosts.conf"), hosts.join("\n"))?)
    /// }
    ///
    /// let daemon = Daemon::builder("/var/lib/myapp").member_job("hosts", ["hosts"], Duration::from_mins(1), render);
    /// ```
    ///
    /// - **Schedule.** The job runs when the member has started and caught up, after changes of `tables`, the schema or
    ///   the members, and once per interval. Runs never overlap, and changes coalesce. Make the job idempotent, and
    ///   check [`State::previous_run`] before you skip work.
    /// - **Pauses.** If changes keep coming, a job that takes more than 10 ms pauses between its runs: for 100 times
    ///   the excess, and at most for 5 s. [`State::wait_for_job`] and the interval end a pause.
    /// - **Other tables.** Unless `tables` is empty, the job also runs after changes of the tables that it has read,
    ///   except those that it writes itself.
    /// - **Failure.** A run fails if it returns an error, panics or times out, or if one of `tables` does not exist. It
    ///   is retried after the next change, or with a backoff of up to a minute. `microctl status` shows the error on
    ///   every member.
    /// - **Removal and shutdown.** No run starts once [`pre_remove`](crate::Hooks::pre_remove) or `on_stop` is due, so
    ///   the job does not undo these hooks. It runs again if the removal fails.
    /// - **Writes.** The daemon writes nothing to the Raft log for a run. The job's own writes are not fenced. If they
    ///   keep triggering the job, the daemon logs a warning and slows it to at most one run per second.
    ///
    /// [`State::wait_for_job`] waits for the runs that follow a write. Names, intervals and timeouts follow the rules
    /// of [`Builder::job`]. To watch only the members, pass `[""; 0]`.
    ///
    /// List a table that the job reads in these cases, in which the daemon does not add it:
    ///
    /// - The job also writes to it.
    /// - Another task or thread reads it without the job's own `state.database()`, as a rusqlite `Connection` does.
    /// - A query in `Database::read` uses it only in a `NATURAL` join or one with `USING`, which SQLite does not
    ///   report.
    ///
    /// `status` reports a run that has taken longer than `Builder::hook_timeout` (60 s), because changes do not reach
    /// the machine meanwhile. The run continues until its own timeout. If the interval started the run, the 60 s count
    /// only from the first change that has to wait for it.
    ///
    /// The job counts as triggering itself if its tables change during 20 consecutive runs. Write results to a table
    /// that it does not watch.
    pub fn member_job<F, R>(
        self,
        name: &str,
        tables: impl IntoIterator<Item: AsRef<str>>,
        interval: Duration,
        work: F,
    ) -> Self
    where
        F: Fn(State) -> R + Send + Sync + 'static,
        R: Future<Output = Result<()>> + Send + 'static,
    {
        self.with_root(|root| root.member_job(name, tables, interval, work))
    }

    /// Adds a long-running task, which runs on every member.
    ///
    /// ```
    /// use microcluster::{Daemon, Result, State};
    ///
    /// async fn work(state: State) -> Result<()> {
    ///     let mut tasks = state.database()?.watch_rows(["tasks"]);
    ///     loop {
    ///         // Claim and run the tasks that are due, then wait for the next one.
    ///         tokio::select! {
    ///             () = state.cancelled() => return Ok(()),
    ///             changed = tasks.changed() => drop(changed?),
    ///         }
    ///     }
    /// }
    ///
    /// let daemon = Daemon::builder("/var/lib/myapp").member_task("worker", work);
    /// ```
    ///
    /// The task starts when the member has started and caught up, and again after an address change or a rebuild.
    /// [`State::cancelled`] completes before these, and at shutdown. It keeps running without a quorum, and its writes
    /// are not fenced.
    ///
    /// Like a [`Builder::leader_task`], it has no timeout. After an error or panic, it restarts with backoff, and
    /// `microctl status` shows the error. If it returns `Ok`, it does not run again until the member restarts.
    pub fn member_task<F, R>(self, name: &str, work: F) -> Self
    where
        F: Fn(State) -> R + Send + Sync + 'static,
        R: Future<Output = Result<()>> + Send + 'static,
    {
        self.with_root(|root| root.member_task(name, work))
    }

    /// Adds a value that every member loads from `tables`, and reloads after their rows change. Handlers get it by its
    /// type, with the extractor [`Cached`](crate::Cached) or from [`State::cached`].
    ///
    /// ```
    /// use std::collections::HashSet;
    ///
    /// use microcluster::db::Consistency;
    /// use microcluster::{Cached, Daemon, Json, Path, Result, State};
    ///
    /// struct DenyList(HashSet<String>);
    ///
    /// async fn load(state: State) -> Result<DenyList> {
    ///     let hosts = state.database()?.query_as(Consistency::Local, "SELECT host FROM denied", ()).await?;
    ///     Ok(DenyList(hosts.into_iter().collect()))
    /// }
    ///
    /// async fn is_denied(Cached(denied): Cached<DenyList>, Path(host): Path<String>) -> Json<bool> {
    ///     Json(denied.0.contains(&host))
    /// }
    ///
    /// let daemon = Daemon::builder("/var/lib/myapp").cache("denied", ["denied"], load);
    /// ```
    ///
    /// - **First load.** It starts when the member has caught up, and does not wait for `on_start`. Until it succeeds,
    ///   the check `cache.NAME` of `/readyz` fails, and handlers wait for up to 2 s and then get 503. While the member
    ///   waits for a rolling upgrade, the check `member` fails instead, so the upgrade continues.
    /// - **Reloads.** A change of `tables`, or of a table that `load` has read, starts a reload. Meanwhile, handlers
    ///   and tasks get the previous value; jobs, loads and hooks wait. Changes coalesce, and continuous ones slow the
    ///   cache to one reload per second.
    /// - **Failure.** A load fails like a run of a [`Builder::member_job`], and is retried and reported in the same
    ///   way. Its timeout is [`Builder::hook_timeout`].
    /// - **No stale values.** Handlers get 503 after a failed reload, on a member that has lost its quorum or was
    ///   paused until it has caught up again, and on a member whose replica is unusable. [`Builder::stale_cache`]
    ///   serves the last value instead.
    ///
    /// Startup fails if two caches have the same type. The name follows the rules of [`Builder::job`].
    ///
    /// A failed reload does not fail `/readyz`, because one bad row would take all members out of the load balancer.
    /// Joins, `microctl waitready` and the Core API never wait for a cache. To keep an upgraded member ready with
    /// `serves_schema_since`, let `load` check `state.schema_version()` before it reads a new table.
    ///
    /// The slowdown begins after a burst of about 20 reloads. `Linearizable`, `AtLeast` and a `wait_for_job` for the
    /// cache start a reload immediately, so frequent calls of these cause more reloads.
    pub fn cache<T, F, R>(self, name: &str, tables: impl IntoIterator<Item: AsRef<str>>, load: F) -> Self
    where
        T: Send + Sync + 'static,
        F: Fn(State) -> R + Send + Sync + 'static,
        R: Future<Output = Result<T>> + Send + 'static,
    {
        self.with_root(|root| root.cache(name, tables, load))
    }

    /// Like [`Builder::cache`], for a value that is better stale than unavailable, such as a status page.
    ///
    /// Handlers get the last loaded value after a failed reload, without a quorum, and on a diverged member. A member
    /// that starts without a quorum loads the value from its own replica, so `load` should read with
    /// `Consistency::Local`. Until the first load, handlers still get 503.
    pub fn stale_cache<T, F, R>(self, name: &str, tables: impl IntoIterator<Item: AsRef<str>>, load: F) -> Self
    where
        T: Send + Sync + 'static,
        F: Fn(State) -> R + Send + Sync + 'static,
        R: Future<Output = Result<T>> + Send + 'static,
    {
        self.with_root(|root| root.stale_cache(name, tables, load))
    }

    /// Declares a presence group, with a handler that is called for each name that misses its heartbeat. See
    /// [`State::presence`].
    ///
    /// ```
    /// use microcluster::{Daemon, Result, State};
    ///
    /// async fn agent_absent(state: State, host: String) -> Result<()> {
    ///     state.database()?.execute("UPDATE hosts SET is_up = FALSE WHERE name = ?1", (host,)).await?;
    ///     Ok(())
    /// }
    ///
    /// let daemon = Daemon::builder("/var/lib/myapp").on_absent("agents", agent_absent);
    /// ```
    ///
    /// The handler is a job, so it runs on one member at a time. It is retried with backoff after a failure or the
    /// [hook timeout](Builder::hook_timeout), and may run again after a leader change. The name is removed from
    /// [`Presence::list`](crate::Presence::list) once the handler succeeds, unless it has sent a heartbeat meanwhile.
    ///
    /// A restore keeps the cluster's present names, so the handler does not run for a name that only the restored rows
    /// know. Compare those rows with the present names once the agents have had time to reach the cluster.
    pub fn on_absent<F, R>(self, group: &str, handler: F) -> Self
    where
        F: Fn(State, String) -> R + Send + Sync + 'static,
        R: Future<Output = Result<()>> + Send + 'static,
    {
        self.with_root(|root| root.on_absent(group, handler))
    }

    /// Declares a presence group without a handler, for an application that only lists the present names.
    pub fn presence(self, group: &str) -> Self {
        self.with_root(|root| root.presence(group))
    }
}
