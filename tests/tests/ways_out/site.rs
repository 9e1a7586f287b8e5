//! The machines of one run, and what the search knows about them.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Instant;

use cluster_tests::evolving::shop;
use cluster_tests::machine::Machine;
use cluster_tests::s3_server::S3Server;
use cluster_tests::{DEADLINE, Daemon, Finished, binary, eventually, finished};
use microcluster_client::{Client, Secret, ServerTrust};
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use rand::{RngExt, SeedableRng};
use tempfile::TempDir;
use tokio::process::Command;

use super::Tally;
use super::incidents::Incident;
use super::ledger::Contents;
use super::load::{Load, TIMEOUT, Target, token_request};
use super::numbers::Numbers;
use super::other_side::OtherSide;
use super::plan::{Fault, Plan};
use super::restores::Backup;
use super::source::{INDEXED, Source, Warnings};

pub struct Site {
    /// Each step seeds it again, so that timing in one step does not change the choices of the next.
    pub random: StdRng,
    pub step_seeds: StdRng,
    /// The machines that exist. The cluster may list others, which are permanently lost.
    pub members: Vec<Member>,
    pub lost_members: usize,
    /// The release that all members should have, and the one before it.
    pub wanted: Source,
    pub previous: Source,
    /// Whether the operator has yet to see the wanted release through.
    pub is_rolling_out: bool,
    /// The version of the newest release, which may have been withdrawn.
    pub last_version: u32,
    /// The functions of all releases.
    pub functions: BTreeSet<String>,
    /// The functions whose releases the operator no longer has.
    pub lost_functions: BTreeSet<String>,
    /// The values of `--skip-entry` that a daemon has had.
    pub skipped: BTreeSet<String>,
    /// Strikes after the operator's next step.
    pub coming_incident: Option<Incident>,
    pub other_side: OtherSide,
    pub has_wrong_clock: bool,
    /// Whether replicas may differ that the cluster has not compared yet.
    pub is_comparison_due: bool,
    /// Whether the operator has tried a comparison before a repair.
    pub has_compared: bool,
    /// Since when the operator has waited for the rebuild of a member that cannot apply an entry.
    pub started_waiting_at: Option<Instant>,
    pub numbers: Numbers,
    pub warnings: Warnings,
    pub load: Load,
    pub backups: Vec<Backup>,
    /// What all members had when the cluster was last healthy.
    pub checked: Contents,
    /// What S3 is known to have.
    pub uploaded: Contents,
    /// Counts the clusters, each of which has its own prefix in S3.
    pub generation: u32,
    pub was_restored: bool,
    pub was_recovered: bool,
    /// Whether a recovery or a failover has left an unavoidable gap in S3.
    pub may_have_gap: bool,
    /// The feed's last number and the ledger's last key at a check, unless subscribers may have to resynchronise.
    pub feed_position: Option<(i64, i64)>,
    pub tally: Tally,
    /// The cluster's `trust.pem`, and the customer's token.
    credentials: Option<(String, Secret)>,
    machines_made: u32,
    s3: S3Server,
    dir: TempDir,
    /// The events so far, which a failure prints.
    journal: Vec<String>,
    started_at: Instant,
}

pub struct Member {
    pub daemon: Daemon,
    pub machine: Machine,
    pub source: Source,
    /// The release that it had before.
    pub earlier_source: Source,
    pub disk_fault: Option<Fault>,
    /// The reason why the daemon has exited by itself.
    pub last_error: Option<String>,
    /// Whether its join or removal has an unknown outcome.
    pub may_be_outside: bool,
    /// Its state has the writes up to this key, so it does not have to apply them with another release.
    pub applied_key: i64,
    /// How often it may have met a write whose function its release lacks.
    pub rebuilds_max: u64,
}

impl Site {
    pub async fn start(plan: &Plan) -> Site {
        let (mut step_seeds, dir) = (StdRng::seed_from_u64(!plan.seed), tempfile::tempdir().unwrap());
        let mut site = Site {
            random: StdRng::seed_from_u64(step_seeds.random()),
            load: Load::start(step_seeds.random(), dir.path().to_owned()),
            step_seeds,
            members: Vec::new(),
            lost_members: 0,
            wanted: Source::first(),
            previous: Source::first(),
            is_rolling_out: false,
            last_version: 0,
            functions: Source::first().release().functions.into_keys().collect(),
            lost_functions: BTreeSet::new(),
            skipped: BTreeSet::new(),
            coming_incident: None,
            other_side: OtherSide::default(),
            has_wrong_clock: false,
            is_comparison_due: false,
            has_compared: false,
            started_waiting_at: None,
            numbers: Numbers::default(),
            warnings: Warnings::new(),
            backups: Vec::new(),
            checked: Contents::default(),
            uploaded: Contents::default(),
            generation: 0,
            was_restored: false,
            was_recovered: false,
            may_have_gap: false,
            feed_position: None,
            tally: Tally::new(),
            credentials: None,
            machines_made: 0,
            s3: S3Server::start().await,
            dir,
            journal: vec![format!("the events of seed {}:", plan.seed)],
            started_at: Instant::now(),
        };
        for _ in 0..plan.size {
            site.add_machine(Source::first());
        }
        for member in &mut site.members {
            member.daemon.wait_ready().await;
        }
        let first = &site.members[0].daemon;
        first.bootstrap().await;
        first.sql(&format!("CREATE INDEX by_key ON rows ({INDEXED}(key))")).await;
        let trust = eventually("the CA is known", async || first.client().cluster_trust().await).await;
        let token = eventually("a user is added", async || first.client().add_user(&token_request(None)).await).await;
        site.credentials = Some((trust.certificates, token));
        for Member { daemon, .. } in &site.members[1..] {
            daemon.join_retrying(&first.token(daemon.name()).await).await;
        }
        (0..plan.size).for_each(|at| site.open_to_clients(at));
        site.load.use_functions(site.wanted.functions.keys()).await;
        site
    }

    /// Records an event, which clients accompany with some requests.
    pub fn note(&mut self, event: &'static str, details: impl Debug) {
        *self.tally.entry(event).or_default() += 1;
        self.log(event, details);
        self.load.allow_requests();
    }

    /// Adds a line to the journal.
    pub fn log(&mut self, event: &str, details: impl Debug) {
        let (time, key) = (self.started_at.elapsed(), self.load.ledger().last_key());
        self.journal.push(format!("{time:7.1?} after row {key:3}, {event}: {details:?}"));
    }

    /// Starts a daemon on a new machine, and returns its index.
    pub fn add_machine(&mut self, source: Source) -> usize {
        self.machines_made += 1;
        let mut daemon = Daemon::new(&format!("c{}", self.machines_made));
        let machine = Machine::under(&mut daemon);
        machine.expect_power_loss();
        source.release().install(&mut daemon);
        self.s3.environment().into_iter().for_each(|(name, value)| daemon.environment(name, value));
        daemon.environment("MICROCLUSTERD_BACKUP_TO", &self.prefix());
        daemon.environment("MICROCLUSTERD_BACKUP_KEY", "none");
        daemon.environment("MICROCLUSTERD_BACKUP_LOG_EVERY", "1s");
        daemon.environment("MICROCLUSTERD_BACKUP_KEEP", "1000");
        daemon.environment(shop::DIR_VARIABLE, self.dir.path().to_str().unwrap());
        daemon.spawn();
        self.members.push(Member {
            daemon,
            machine,
            earlier_source: source.clone(),
            source,
            disk_fault: None,
            last_error: None,
            may_be_outside: false,
            applied_key: self.load.ledger().last_key(),
            rebuilds_max: 0,
        });
        self.members.len() - 1
    }

    pub fn open_to_clients(&self, at: usize) {
        let (daemon, (certificate, token)) = (&self.members[at].daemon, self.credentials.clone().unwrap());
        let name = daemon.address().to_string().rsplit_once(':').unwrap().0.to_owned();
        let anonymous = Client::tls(daemon.address(), None, &ServerTrust::Authority { certificate, name }).unwrap();
        let target = Target {
            name: self.name(at),
            socket: daemon.client(),
            user: anonymous.bearer(token),
            anonymous,
            timeout: TIMEOUT,
        };
        self.load.targets().insert(self.name(at), target);
    }

    /// Takes a machine away. Dropping the result destroys it.
    pub fn scrap(&mut self, at: usize) -> Member {
        self.load.targets().remove(&self.name(at));
        self.members.remove(at)
    }

    pub fn name(&self, at: usize) -> String {
        self.members[at].daemon.name().to_string()
    }

    pub fn find(&self, name: &str) -> Option<usize> {
        self.members.iter().position(|member| member.daemon.name().as_str() == name)
    }

    pub fn target(&self, at: usize) -> Target {
        self.load.targets()[&self.name(at)].clone()
    }

    /// For a request whose outcome a check needs, however slow the machine is.
    pub fn patient_target(&self, at: usize) -> Target {
        Target { timeout: DEADLINE, ..self.target(at) }
    }

    pub fn path(&self, file: &str) -> PathBuf {
        self.dir.path().join(file)
    }

    pub fn prefix(&self) -> String {
        format!("s3://backups/cluster{}", self.generation)
    }

    /// A random machine.
    pub fn any(&mut self) -> usize {
        self.random.random_range(0..self.members.len())
    }

    /// A random member that runs on a sound disk.
    pub fn any_working(&mut self) -> Option<usize> {
        self.reap();
        let is_fit = |at: &usize| self.members[*at].is_working() && !self.members[*at].may_be_outside;
        (0..self.members.len()).filter(is_fit).choose(&mut self.random)
    }

    pub fn impaired_members(&self) -> usize {
        self.lost_members + self.members.iter().filter(|member| !member.is_working()).count()
    }

    /// Whether a majority of the voters works, whichever members they are.
    pub fn has_quorum(&self) -> bool {
        self.impaired_members() <= usize::from(self.members.len() + self.lost_members >= 3)
    }

    /// Notices the daemons that have exited.
    pub fn reap(&mut self) {
        for at in 0..self.members.len() {
            let member = &mut self.members[at];
            if let Some(status) = member.daemon.take_exit() {
                let error = member.daemon.log().lines().last().unwrap_or_default().to_owned();
                assert_eq!(status.code(), Some(1), "{} has ended with: {error}", member.daemon.name());
                member.last_error = Some(error.clone());
                self.note("exit", (self.name(at), error));
            }
        }
    }

    /// The product's `microctl` for a machine. It keeps the functions of all releases, to replay their logs.
    pub fn command(&self, at: usize, arguments: &[&str]) -> Command {
        self.command_on(&self.members[at], arguments)
    }

    pub fn command_on(&self, member: &Member, arguments: &[&str]) -> Command {
        let mut command = Command::new(binary("evolving-daemon"));
        command.arg0("microctl").arg("--state-dir").arg(member.daemon.dir()).args(arguments);
        command.env(shop::TOOL_VARIABLE, Vec::from_iter(self.functions.iter().cloned()).join(","));
        command.envs(self.s3.environment()).stdin(Stdio::null()).kill_on_drop(true);
        command
    }

    /// Runs a command that changes something, and records its result.
    pub async fn run(&mut self, event: &'static str, at: usize, arguments: &[&str]) -> Finished {
        let result = finished(&mut self.command(at, arguments)).await;
        self.note(event, (self.name(at), arguments.join(" "), result.code, &result.stderr));
        result
    }
}

impl Member {
    pub fn is_working(&self) -> bool {
        self.daemon.is_running() && self.disk_fault.is_none()
    }

    /// Whether the daemon runs a join that is no rebuild.
    pub fn is_joining(&self) -> bool {
        let has = |file: &str| self.daemon.dir().join(file).exists();
        self.daemon.is_running() && has("joining.json") && !has("daemon.yaml")
    }

    /// Starts the daemon, unless it runs.
    pub fn start(&mut self) {
        if !self.daemon.is_running() {
            self.last_error = None;
            self.daemon.spawn();
        }
    }

    /// Kills the daemon, if it runs.
    pub fn kill(&mut self) {
        if self.daemon.is_running() {
            self.daemon.kill();
        }
    }

    pub fn rebuilds(&self) -> u64 {
        std::fs::read_to_string(self.daemon.dir().join("rebuilds")).map_or(0, |count| count.trim().parse().unwrap())
    }

    pub fn may_diverge(&self) -> bool {
        self.rebuilds() < self.rebuilds_max
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if std::thread::panicking() || std::env::var_os("WAYS_OUT_EVENTS").is_some() {
            eprintln!("{}", self.journal.join("\n"));
        }
    }
}
