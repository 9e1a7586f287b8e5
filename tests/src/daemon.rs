//! A test daemon: a `microclusterd` process with its own state directory and cluster address.

use std::ffi::OsString;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;

use futures_util::FutureExt;
use microcluster_client::{
    Address, Client, Consistency, ControlRequest, DaemonStatus, Error, Fingerprint, Identity, Member, NOT_INITIALIZED,
    Name, Secret, ServerTrust, SqlRequest, TlsError, TokenRequest,
};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;

use crate::binaries::binary;
use crate::retry::{Outages, is_rejected_for_now, is_transient};
use crate::status_invariant::{Process, Watchdog};
use crate::{DEADLINE, Network, address_free, eventually};

/// How often the leader of a test cluster sends heartbeats.
const HEARTBEAT: &str = "500ms";
/// How many lines of each daemon's log a failed test shows.
const LOG_LINES_SHOWN: usize = 120;

/// A `microclusterd` process with its directory, address and arguments. Dropping this kills the process.
#[derive(Debug)]
pub struct Daemon {
    name: Name,
    address: Address,
    /// The program to run.
    program: PathBuf,
    /// Contains the log, and usually the state directory.
    pub(crate) root: TempDir,
    state_dir: PathBuf,
    /// Arguments beyond those that every daemon gets.
    arguments: Vec<String>,
    /// The command that runs the program on another host; empty for this host.
    launcher: Vec<String>,
    environment: Vec<(String, String)>,
    process: Option<Child>,
    /// Checks the status invariant of its cluster.
    pub(crate) watchdog: Option<Arc<Watchdog>>,
    pub(crate) outages: Outages,
}

impl Daemon {
    /// A daemon with an empty state directory that does not run yet.
    #[must_use]
    pub fn new(name: &str) -> Self {
        let root = tempfile::Builder::new().prefix("microcluster-test-").tempdir().expect("a directory");
        let name = name.parse().expect("a name");
        Daemon {
            name,
            address: address_free(),
            program: binary("microclusterd"),
            state_dir: root.path().join("state"),
            root,
            arguments: Vec::new(),
            launcher: Vec::new(),
            environment: Vec::new(),
            process: None,
            watchdog: None,
            outages: Outages::of_this_test(),
        }
    }

    /// A daemon that can be held at a step, see [`Daemon::hold_at`].
    #[must_use]
    pub fn steppable(name: &str) -> Self {
        let mut daemon = Daemon::new(name);
        daemon.program = binary("steppable-daemon");
        daemon
    }

    /// Runs another program from the next start on: another version, or a product's daemon.
    pub fn run_program(&mut self, program: impl Into<PathBuf>) {
        self.program = program.into();
    }

    /// Has the state directory in this folder, from the next start on.
    pub fn keep_state_in(&mut self, folder: &Path) {
        self.state_dir = folder.join("state");
    }

    /// Moves the state directory of another daemon here.
    pub fn take_over(&mut self, state: &Path) {
        fs::rename(state, self.dir()).expect("moving the state directory");
    }

    /// A new daemon with this cluster address.
    #[must_use]
    pub fn at(name: &str, address: Address) -> Self {
        let mut daemon = Daemon::new(name);
        daemon.address = address;
        daemon
    }

    /// A new daemon on a host of a test network.
    #[must_use]
    pub fn on(name: &str, network: &Network, host: usize) -> Self {
        let mut daemon = Daemon::new(name);
        (daemon.address, daemon.launcher) = (network.address(host), network.launcher(host));
        daemon
    }

    /// Sets the arguments beyond those that every daemon gets, from the next start on.
    pub fn arguments<'a>(&mut self, arguments: impl IntoIterator<Item = &'a str>) {
        self.arguments = arguments.into_iter().map(str::to_owned).collect();
    }

    /// Adds to the arguments, from the next start on.
    pub fn add_arguments<'a>(&mut self, arguments: impl IntoIterator<Item = &'a str>) {
        self.arguments.extend(arguments.into_iter().map(str::to_owned));
    }

    /// Sets an environment variable, from the next start on.
    pub fn environment(&mut self, name: &str, value: &str) {
        self.environment.push((name.to_owned(), value.to_owned()));
    }

    /// Sets the words that precede the daemon's command from the next start on.
    pub fn launcher(&mut self, words: Vec<String>) {
        self.launcher = words;
    }

    /// The number of voters that its environment asks for, or the default.
    pub(crate) fn voters(&self) -> usize {
        let asked = self.environment.iter().rfind(|(name, _)| name == "MICROCLUSTERD_VOTERS");
        asked.map_or(3, |(_, count)| count.parse().expect("a number"))
    }

    /// Starts a new daemon, which belongs to no cluster yet.
    pub async fn start(name: &str) -> Self {
        let mut daemon = Daemon::new(name);
        daemon.start_again().await;
        daemon
    }

    /// Starts the process and waits until the daemon is ready.
    pub async fn start_again(&mut self) {
        self.spawn();
        self.wait_ready().await;
    }

    /// Starts the process without waiting for anything.
    pub fn spawn(&mut self) {
        assert!(self.process.is_none(), "{} runs already", self.name);
        self.process = Some(self.command().spawn().expect("the daemon"));
        self.watchdog.clone().iter().for_each(|watchdog| self.watch(watchdog));
        if self.can_inject_faults() {
            self.outages.begin_lasting_faults();
        }
    }

    /// Includes the running process in the checks of a watchdog.
    pub(crate) fn watch(&mut self, watchdog: &Arc<Watchdog>) {
        watchdog.add(self.process_id(), Process { name: self.name.clone(), address: self.address, dir: self.dir() });
        self.watchdog = Some(watchdog.clone());
        if self.can_inject_faults() {
            watchdog.start();
        }
    }

    /// Whether the daemon has a simulated network or a preloaded library, which exist to inject faults.
    fn can_inject_faults(&self) -> bool {
        !self.launcher.is_empty() || self.environment.iter().any(|(name, _)| name == "LD_PRELOAD")
    }

    /// Declares faults that the harness does not inject itself. From now on, the daemons may reject requests, and no
    /// member of this cluster may say "healthy" while writes fail.
    pub fn expect_faults(&self) {
        self.outages.begin_lasting_faults();
        self.watchdog.iter().for_each(Watchdog::start);
    }

    /// Returns a violation that those checks have found, which otherwise fails the test when a daemon is dropped.
    #[must_use]
    pub fn take_status_violation(&self) -> Option<String> {
        self.watchdog.as_ref()?.take_violation()
    }

    fn take_process(&mut self) -> Option<Child> {
        let process = self.process.take()?;
        self.outages.begin_fault(self.address);
        self.watchdog.iter().for_each(|watchdog| watchdog.remove(process.id()));
        Some(process)
    }

    /// Starts the process, which must end with code 1, and returns what it has logged.
    pub async fn fail_to_start(&mut self) -> String {
        let before = self.log().len();
        self.spawn();
        assert_eq!(self.ended().await.code(), Some(1));
        self.log().split_off(before)
    }

    /// The command that starts the process and appends its standard error to the log.
    #[must_use]
    pub fn command(&self) -> Command {
        let log = File::options().create(true).append(true).open(self.log_path()).expect("the log");
        let launcher = self.launcher.iter().map(OsString::from);
        let mut words = launcher.chain([self.program.clone().into_os_string()]);
        let mut command = Command::new(words.next().expect("a program"));
        command
            .args(words)
            .arg("--state-dir")
            .arg(self.dir())
            .args(["--heartbeat", HEARTBEAT, "--verbose"])
            .args(&self.arguments)
            .envs(self.environment.iter().cloned())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log);
        command
    }

    /// Waits until the daemon reports that it is ready.
    pub async fn wait_ready(&mut self) {
        let what = format!("{} starts", self.name);
        eventually(&what, async || {
            if let Some(status) = self.process.as_mut().and_then(|process| process.try_wait().expect("its status")) {
                panic!("{} ended with {status} while starting", self.name);
            }
            self.client().ready().await
        })
        .await;
        self.outages.end_fault(self.address);
    }

    /// Kills the process, as `kill -9` does.
    pub fn kill(&mut self) {
        self.watchdog.iter().for_each(Watchdog::start);
        let mut process = self.take_process().expect("the process runs");
        process.kill().expect("killing the process");
        process.wait().expect("waiting for the process");
    }

    /// Sends SIGTERM, as systemd does, and waits until the process has ended.
    pub async fn stop(&mut self) -> ExitStatus {
        self.signal(Signal::TERM);
        self.ended().await
    }

    /// Sends a signal to the process.
    pub fn signal(&self, signal: Signal) {
        match signal {
            Signal::CONT => self.outages.end_fault(self.address),
            Signal::HUP => {}
            _ => self.outages.begin_fault(self.address),
        }
        let id = self.process_id();
        kill_process(Pid::from_raw(i32::try_from(id).unwrap()).unwrap(), signal).expect("sending the signal");
    }

    /// Suspends the process until `Signal::CONT`. Waits until all threads are stopped, because
    /// after SIGSTOP a thread may run on and respond until it is next scheduled.
    pub async fn suspend(&self) {
        self.watchdog.iter().for_each(Watchdog::start);
        self.signal(Signal::STOP);
        let tasks = format!("/proc/{}/task", self.process_id());
        eventually(&format!("{} is suspended", self.name), async || {
            let runs = fs::read_dir(&tasks).expect("its threads").filter_map(Result::ok).any(|task| {
                // A thread that has just ended has no file.
                let stat = fs::read_to_string(task.path().join("stat")).unwrap_or_default();
                stat.rsplit_once(") ").is_some_and(|(_, state)| !state.starts_with('T'))
            });
            if runs { Err("a thread runs") } else { Ok(()) }
        })
        .await;
    }

    /// Resumes a suspended process.
    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }

    /// The process id.
    #[must_use]
    pub fn process_id(&self) -> u32 {
        self.process.as_ref().expect("the process runs").id()
    }

    /// Waits until the process has ended by itself, and checks that its control socket is gone.
    pub async fn ended(&mut self) -> ExitStatus {
        let mut process = self.take_process().expect("the process runs");
        let what = format!("{} ends", self.name);
        let ended = eventually(&what, async || process.try_wait().expect("its status").ok_or("it still runs")).await;
        let socket = self.dir().join("control.socket");
        assert!(!socket.exists(), "{} is left behind", socket.display());
        ended
    }

    /// The exit status, if the process has ended without the test. The daemon can then start again.
    pub fn take_exit(&mut self) -> Option<ExitStatus> {
        let status = self.process.as_mut()?.try_wait().expect("its status")?;
        self.take_process().map(|_| status)
    }

    /// Whether the test has started the process and not ended it yet.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.process.is_some()
    }

    /// Deletes the state directory of a daemon that does not run.
    pub fn wipe(&mut self) {
        assert!(self.process.is_none(), "{} runs", self.name);
        fs::remove_dir_all(self.dir()).expect("the state directory");
    }

    /// The name in the cluster, also before the join.
    #[must_use]
    pub fn name(&self) -> &Name {
        &self.name
    }

    /// Sets the name for the next bootstrap or join.
    pub fn rename(&mut self, name: &str) {
        self.name = name.parse().expect("a name");
    }

    /// Sets the cluster address that tests use from now on, after the daemon has moved.
    pub fn moved(&mut self, address: Address) {
        self.outages.end_fault(self.address);
        self.address = address;
    }

    /// Its cluster address.
    #[must_use]
    pub fn address(&self) -> Address {
        self.address
    }

    /// Its state directory.
    #[must_use]
    pub fn dir(&self) -> PathBuf {
        self.state_dir.clone()
    }

    /// The log of all runs so far.
    #[must_use]
    pub fn log(&self) -> String {
        self.wait_for_log();
        fs::read_to_string(self.log_path()).unwrap_or_default()
    }

    /// Waits up to two seconds until the daemon has written its queued lines. Its threads `log` sleep only then.
    pub fn wait_for_log(&self) {
        let Some(process) = &self.process else { return };
        let is_writing = |task: fs::DirEntry| {
            let stat = fs::read_to_string(task.path().join("stat")).unwrap_or_default();
            stat.contains("(log) R") || stat.contains("(log) D")
        };
        for _ in 0..2_000 {
            if !fs::read_dir(format!("/proc/{}/task", process.id())).into_iter().flatten().flatten().any(is_writing) {
                return;
            }
            std::thread::sleep(std::time::Duration::from_millis(1));
        }
    }

    /// A client for the control socket.
    #[must_use]
    pub fn client(&self) -> Client {
        Client::unix(self.dir().join("control.socket"))
    }

    /// The member's own certificate and key.
    #[must_use]
    pub fn identity(&self) -> Identity {
        Identity::new(self.read("server.crt"), self.read("server.key"))
    }

    /// The cluster's certificate and key.
    #[must_use]
    pub fn cluster_identity(&self) -> Identity {
        Identity::new(self.read("cluster.crt"), self.read("cluster.key"))
    }

    /// The fingerprint of the certificate that the cluster address presents to ordinary clients.
    pub async fn shown_certificate(&self) -> Result<Fingerprint, Error> {
        let nothing = ServerTrust::Pinned(Fingerprint::of_der(b"no certificate"));
        match Client::tls(self.address, None, &nothing)?.status().await {
            Err(Error::Tls { source: TlsError::WrongCertificate { presented, .. }, .. }) => Ok(presented),
            Err(e) => Err(e),
            Ok(_) => panic!("{} presents a certificate with a made-up fingerprint", self.name),
        }
    }

    /// A TLS client with this member's own certificate, as other members connect.
    #[must_use]
    pub fn tls_client(&self, trust: &ServerTrust) -> Client {
        Client::tls(self.address, Some(&self.identity()), trust).expect("a TLS configuration")
    }

    /// The text of a file in the state directory.
    #[must_use]
    pub fn read(&self, file: &str) -> String {
        let path = self.dir().join(file);
        fs::read_to_string(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display()))
    }

    /// Bootstraps a cluster.
    pub async fn bootstrap(&self) {
        let request = ControlRequest::bootstrap(self.name.clone(), self.address);
        self.client().timeout(DEADLINE).control(&request).await.expect("the bootstrap");
    }

    /// Joins the cluster that issued the token.
    pub async fn join(&self, token: &Secret) -> Result<(), Error> {
        self.client()
            .timeout(DEADLINE)
            .control(&ControlRequest::join(self.name.clone(), self.address, token.clone()))
            .await
    }

    /// Like [`Daemon::join`], but retries after a rejection or a timeout, unless the join has completed meanwhile.
    pub async fn join_retrying(&self, token: &Secret) {
        let join = async || if self.members().await.is_ok() { Ok(()) } else { self.join(token).await };
        // The daemon rejects a second join in several ways while the first one continues.
        let what = format!("{} joins", self.name);
        let again = || eventually(&what, &join).map(Ok);
        let result = self.retried(is_transient, self.join(token), again).await;
        result.unwrap_or_else(|e| panic!("{} cannot join: {e}", self.name));
    }

    /// Removes a member through this daemon. Retries on every error, because the leader may change
    /// or a member may respond late.
    pub async fn remove(&self, name: &Name) {
        let remove = || async {
            match self.client().remove_cluster_member(name, false).await {
                Ok(()) | Err(Error::Status { code: 404, .. }) => Ok(()),
                // This daemon has removed itself.
                Err(Error::Status { message, .. }) if *name == self.name && message == NOT_INITIALIZED => Ok(()),
                Err(e) => Err(e),
            }
        };
        self.retried(|_| true, remove(), remove).await.unwrap_or_else(|e| panic!("{name} is not removed: {e}"));
    }

    /// Issues a join token for a name.
    pub async fn token(&self, name: &Name) -> Secret {
        let request = TokenRequest { name: name.clone(), expire_after: Some(std::time::Duration::ZERO) };
        let client = self.client().timeout(DEADLINE);
        let replace = || async {
            match client.revoke_token(name).await {
                Ok(()) | Err(Error::Status { code: 404, .. }) => client.add_token(&request).await,
                Err(e) => Err(e),
            }
        };
        // A lost response may have contained a token, and a name can have only one.
        self.retried(is_transient, client.add_token(&request), replace).await.expect("a token")
    }

    /// Runs SQL with linearizable reads and returns the rows of the last statement. Retries a rejected request, and a
    /// single `SELECT` also after a timeout.
    pub async fn sql(&self, query: &str) -> Vec<Vec<Value>> {
        let is_read = query.starts_with("SELECT ") && !query.contains(';');
        let may_retry = if is_read { is_transient } else { is_rejected_for_now };
        self.retried(may_retry, self.try_sql(query), || self.try_sql(query))
            .await
            .unwrap_or_else(|e| panic!("{}: {e} in {query:.200}", self.name))
    }

    /// The method and target of a join request from a daemon with the same SQLite as this one.
    pub async fn join_request(&self) -> String {
        let version = self.sql_local("SELECT sqlite_version()").await.unwrap().remove(0).remove(0);
        let parts = version.as_str().unwrap().split('.').map(|part| part.parse::<u64>().unwrap());
        format!("POST /core/internal/cluster?sqlite={}", parts.fold(0, |number, part| number * 1000 + part))
    }

    /// Like [`Daemon::sql`], but returns the first error.
    pub async fn try_sql(&self, query: &str) -> Result<Vec<Vec<Value>>, Error> {
        self.run(SqlRequest::new(query)).await
    }

    /// Like [`Daemon::try_sql`], but reads this member's own replica as it is.
    pub async fn sql_local(&self, query: &str) -> Result<Vec<Vec<Value>>, Error> {
        self.run(SqlRequest::new(query).with_consistency(Consistency::Local)).await
    }

    /// The application's tables as an SQL script.
    pub async fn dump(&self) -> Result<String, Error> {
        Ok(self.client().sql_dump(false).await?.text)
    }

    /// The dump, followed by the rows of the system tables, which it omits.
    pub async fn content(&self) -> Result<String, Error> {
        let queries = "SELECT group_concat('SELECT * FROM ' || name, ';' ORDER BY name) FROM sqlite_schema
            WHERE type = 'table' AND name GLOB 'core_*'";
        let queries = self.try_sql(queries).await?;
        let system = self.client().sql(&SqlRequest::new(queries[0][0].as_str().unwrap_or_default())).await?;
        let rows = system.results.into_iter().flatten().filter_map(|result| result.rows).flatten();
        Ok(rows.fold(self.dump().await?, |text, row| text + &format!("{row:?}\n")))
    }

    /// The daemon's own status.
    pub async fn status(&self) -> Result<DaemonStatus, Error> {
        self.client().daemon_status().await
    }

    /// The members of the cluster, as this daemon lists them.
    pub async fn members(&self) -> Result<Vec<Member>, Error> {
        self.client().cluster_members().await
    }

    /// The names of the members, as this daemon lists them.
    pub async fn member_names(&self) -> Result<Vec<String>, Error> {
        Ok(self.members().await?.into_iter().map(|member| member.name.to_string()).collect())
    }

    /// Waits until the daemon belongs to no cluster, see [`Daemon::is_uninitialised`].
    pub async fn wait_uninitialised(&self) {
        eventually(&format!("{} is uninitialised", self.name), async || self.is_uninitialised().await).await;
    }

    /// `Ok` when the daemon belongs to no cluster: it says so, and no file of a cluster is left on disk.
    pub async fn is_uninitialised(&self) -> Result<(), String> {
        match self.members().await {
            Err(Error::Status { code: 503, message, .. }) if message == NOT_INITIALIZED => {}
            other => return Err(format!("{other:?}")),
        }
        for file in ["daemon.yaml", "cluster.crt", "cluster.key", "database", "joining.json"] {
            if self.dir().join(file).exists() {
                return Err(format!("{file} is left behind"));
            }
        }
        match fs::read_dir(self.dir().join("truststore")).map_or(0, Iterator::count) {
            0 => Ok(()),
            _ => Err("the trust store is not empty".into()),
        }
    }

    async fn run(&self, request: SqlRequest) -> Result<Vec<Vec<Value>>, Error> {
        let client = self.client().timeout(DEADLINE);
        // With a target, this member reads even while it lags. It may have joined under another name.
        let results = match client.on_member(self.name.clone()).sql(&request).await {
            Err(error) if error.code() == Some(404) => client.sql(&request).await?,
            results => results?,
        };
        Ok(results.into_iter().last().and_then(|result| result.rows).unwrap_or_default())
    }

    fn log_path(&self) -> PathBuf {
        self.root.path().join("log")
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        if let Some(mut process) = self.take_process() {
            // Fails only when the process has ended by itself.
            let _ = process.kill();
            let _ = process.wait();
        }
        if std::thread::panicking() {
            show_log(&self.name, &self.log_path());
        } else if let Some(violation) = self.take_status_violation() {
            panic!("{violation}");
        }
    }
}

fn show_log(name: &Name, path: &Path) {
    let log = fs::read_to_string(path).unwrap_or_default();
    let lines: Vec<_> = log.lines().collect();
    eprintln!("---- the end of the log of {name}");
    for line in &lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..] {
        eprintln!("{line}");
    }
}
