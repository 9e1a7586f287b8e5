//! The machines of a search, and the execution of a round on them.

use std::io::Cursor;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use cluster_tests::{address_free, reserved_port};
use futures_util::future::join_all;
use microcluster::testing::{Cluster, eventually};
use microcluster_client::{
    Address, Approval, Client, ClusterSettingsUpdate, DaemonConfigUpdate, Error, RegistrationState, RoleWish, Secret,
    TicketRequest,
};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tempfile::TempDir;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use super::application::{Application, Observer, SCHEMA};
use super::plan::{Action, Command, FaultKind, Round};
use crate::lifecycle::journal::{EXTRA_RESPONSE_TIME, join_as};

/// How long a command may take after the faults have ended. It may wait as long for its turn.
const COMMAND_TIMEOUT: Duration = Duration::from_mins(5);

pub struct Site {
    pub cluster: Cluster,
    pub observer: Observer,
    pub reconciles: bool,
    /// The failure domain of each machine, which it gets when a round settles.
    pub domains: Vec<u64>,
    pub leader_domain: u64,
    /// The address at which each machine joins.
    pub addresses: Vec<Address>,
    /// The second address of each machine that joins by token. The ticket lists both.
    second_addresses: Vec<Address>,
    /// The ports of the last machines, which join by ticket.
    ticket_ports: Vec<u16>,
    _ticket: TempDir,
}

/// The result of one request. A rejoin is a [`Action::Join`].
#[derive(Debug)]
pub struct Outcome {
    pub machine: usize,
    pub action: Action,
    pub result: Result<(), Error>,
}

/// A command with the clients that it needs.
struct Operator {
    command: Command,
    machine: Client,
    through: Client,
    /// All machines, because a rejoin may find `through` removed.
    all: Vec<Client>,
    address: Address,
    has_ticket: bool,
    /// The addresses of the other machines, whether they are members or not.
    others: Vec<Address>,
}

impl Site {
    /// Starts the machines, and bootstraps the first.
    pub async fn start(size: usize, reconciles: bool, seed: u64) -> Site {
        let (observer, ticket_dir, by_token) = (Observer::new(seed), tempfile::tempdir().unwrap(), size - size / 4);
        let ticket_ports: Vec<u16> = (by_token..size).map(|_| reserved_port()).collect();
        let reserved: Vec<Address> =
            ticket_ports.iter().map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, *port)).into()).collect();
        let ticket = ticket_dir.path().join("ticket");
        let (shared, file, ports) = (observer.clone(), ticket.clone(), reserved.clone());
        let mut cluster = Cluster::start_each(1, move |machine, builder| {
            let migrations = if shared.lock().upgraded == Some(machine) { 2 } else { 1 };
            let builder = builder.schema(SCHEMA.into_iter().take(migrations)).extra_response_time(EXTRA_RESPONSE_TIME);
            let builder = builder.hooks(Application { machine, observer: shared.clone() });
            let builder = builder.reconcile_hooks(reconciles).heartbeat_interval(Duration::from_secs(2));
            let builder = builder.pending_timeout(Duration::from_secs(8)).drain_timeout(Duration::from_secs(1));
            match machine.checked_sub(by_token) {
                Some(place) => builder.register(&file, ports[place].port()),
                None => builder,
            }
        })
        .await;
        for _ in 1..by_token {
            cluster.add_uninitialised().await;
        }
        let addresses: Vec<Address> = cluster.members().map(|member| member.address()).chain(reserved).collect();
        let mut request = TicketRequest::new("all".parse().unwrap());
        let second_addresses: Vec<Address> = (0..by_token).map(|_| address_free()).collect();
        request.addresses = addresses.iter().chain(&second_addresses).map(|address| (*address).into()).collect();
        std::fs::write(ticket, cluster.member(0).client().add_ticket(&request).await.unwrap().expose()).unwrap();
        for _ in by_token..size {
            cluster.add_uninitialised().await;
        }
        let mut random = StdRng::seed_from_u64(seed);
        let choices = random.random_range(0..=1)..=random.random_range(2..=3);
        let domains: Vec<u64> = (0..size).map(|_| random.random_range(choices.clone())).collect();
        // Without the option, a change of the leader can lose a hook.
        let leader_domain = if reconciles && random.random_bool(0.7) { domains[0] } else { 0 };
        println!("domains {domains:?}, leader domain {leader_domain}");
        let settings = ClusterSettingsUpdate::default().leader_domain(leader_domain);
        let (first, update) =
            (cluster.member(0).client(), DaemonConfigUpdate { failure_domain: Some(domains[0]), ..Default::default() });
        first.change_daemon_config(&update).await.unwrap();
        eventually("the leader domain has a member", async || first.change_cluster_settings(&settings).await).await;
        Site {
            cluster,
            observer,
            reconciles,
            domains,
            leader_domain,
            addresses,
            second_addresses,
            ticket_ports,
            _ticket: ticket_dir,
        }
    }

    pub fn size(&self) -> usize {
        self.addresses.len()
    }

    /// The address that a member is not using now.
    pub fn other_address(&self, machine: usize) -> Address {
        let has_moved = self.cluster.member(machine).state().address() != Some(self.addresses[machine]);
        if has_moved { self.addresses[machine] } else { self.second_addresses[machine] }
    }

    pub fn has_ticket(&self, machine: usize) -> bool {
        machine + self.ticket_ports.len() >= self.size()
    }

    /// Runs a round, and returns when its faults and commands have ended.
    pub async fn run(&mut self, round: &Round) -> Vec<Outcome> {
        self.observer.lock().calls.clear();
        self.observer.lock().failure_rate = round.failure_rate;
        let mut steps = Vec::new();
        for fault in &round.faults {
            let begins_ms = if round.are_faults_early { 0 } else { fault.delay_ms + 1 };
            steps.extend([(begins_ms, Some((fault, true))), (begins_ms + fault.duration_ms, Some((fault, false)))]);
        }
        steps.push((0, None));
        steps.sort_by_key(|(at_ms, _)| *at_ms);
        let (begun, mut running, mut outcomes) = (Instant::now(), JoinSet::new(), Vec::new());
        for (at_ms, step) in steps {
            sleep_until(begun + Duration::from_millis(at_ms)).await;
            let Some((fault, begins)) = step else {
                running.extend(round.commands.iter().map(|command| self.operator(command).run()));
                if round.are_faults_lasting {
                    outcomes = finish(&mut running, begun).await;
                }
                continue;
            };
            match (fault.kind, begins) {
                (FaultKind::Crash, true) => self.cluster.member_mut(fault.machines[0]).kill(),
                (FaultKind::Stop, true) => self.cluster.member_mut(fault.machines[0]).stop().await,
                (FaultKind::Upgrade, _) => {
                    self.cluster.member_mut(fault.machines[0]).stop().await;
                    self.observer.lock().upgraded = begins.then_some(fault.machines[0]);
                    self.cluster.member_mut(fault.machines[0]).start().await;
                }
                (FaultKind::Crash | FaultKind::Stop, false) => self.cluster.member_mut(fault.machines[0]).start().await,
                (FaultKind::Pause, true) => self.cluster.member_mut(fault.machines[0]).pause(),
                (FaultKind::Pause, false) => self.cluster.member_mut(fault.machines[0]).resume(),
                (FaultKind::Partition, true) => self.cluster.partition(&fault.machines),
                (FaultKind::BrokenLink, true) => self.cluster.cut_link(fault.machines[0], fault.machines[1]),
                (FaultKind::Partition | FaultKind::BrokenLink, false) => self.cluster.heal(),
            }
        }
        outcomes.extend(finish(&mut running, begun).await);
        self.observer.lock().failure_rate = 0.0;
        outcomes
    }

    fn operator(&self, command: &Command) -> Operator {
        let all: Vec<Client> = self.cluster.members().map(|member| member.client()).collect();
        let (machine, through) = (all[command.machine].clone(), all[command.through].clone());
        let (address, has_ticket) = (self.addresses[command.machine], self.has_ticket(command.machine));
        let others = self.addresses.iter().copied().filter(|other| *other != address).collect();
        Operator { command: command.clone(), others, machine, through, all, address, has_ticket }
    }
}

impl Operator {
    async fn run(self) -> Vec<Outcome> {
        let Command { machine, action, delay_ms, .. } = self.command;
        sleep(Duration::from_millis(delay_ms)).await;
        let outcomes =
            |action, results: Vec<_>| results.into_iter().map(move |result| Outcome { machine, action, result });
        let name = &self.command.name;
        let results = match action {
            Action::Join if self.has_ticket => self.approve().await,
            Action::Join => self.join().await,
            Action::Remove { force, .. } => self.send(|| self.through.remove_cluster_member(name, force)).await,
            Action::SetRole { never_votes } => {
                let wish = if never_votes { RoleWish::NEVER_VOTE } else { RoleWish::MAY_VOTE };
                self.send(|| self.through.wish_role(name, wish)).await
            }
            Action::Readdress(address) => self.send(|| self.machine.set_address(address)).await,
            Action::Renew => self.send(|| async { self.machine.renew_member_certificate().await.map(drop) }).await,
            Action::Restore(number) => {
                let script = format!("{}; INSERT INTO restores VALUES ({number});", SCHEMA[0]);
                self.send(|| async { self.machine.restore(Cursor::new(script.clone()), false).await.map(drop) }).await
            }
            Action::Lead => self.send(|| self.through.transfer_leadership(name)).await,
        };
        let rejoins = matches!(action, Action::Remove { rejoins: true, .. }) && results.iter().all(Result::is_ok);
        let rejoined = if rejoins { self.join().await } else { Vec::new() };
        outcomes(action, results).chain(outcomes(Action::Join, rejoined)).collect()
    }

    /// Sends the request, and again if the command is repeated.
    async fn send<F: Future>(&self, request: impl Fn() -> F) -> Vec<F::Output> {
        let request = &request;
        let after = |delay_ms| async move {
            sleep(Duration::from_millis(delay_ms)).await;
            request().await
        };
        join_all([0].into_iter().chain(self.command.repeat_ms).map(after)).await
    }

    /// Sends no request if no member issues a token.
    async fn join(&self) -> Vec<Result<(), Error>> {
        let name = &self.command.name;
        let request = microcluster_client::TokenRequest { name: name.clone(), expire_after: None };
        for client in [&self.through].into_iter().chain(&self.all) {
            if let Ok(token) = client.add_token(&request).await {
                let token = with_addresses(&token, &self.others);
                return self.send(|| join_as(self.machine.clone(), name.clone(), self.address, token.clone())).await;
            }
        }
        Vec::new()
    }

    /// Sends no request if the machine has not registered yet.
    async fn approve(&self) -> Vec<Result<(), Error>> {
        let waiting = self.through.registrations().await.unwrap_or_default();
        let Some(found) =
            waiting.iter().find(|it| it.address == self.address && it.state == RegistrationState::Waiting)
        else {
            return Vec::new();
        };
        let approval = Approval::named(self.command.name.clone());
        let approved = self.send(|| self.through.approve(&found.fingerprint, &approval)).await;
        approved.into_iter().map(|result| result.map(drop)).collect()
    }
}

/// Waits for the running commands, and prints their results.
async fn finish(running: &mut JoinSet<Vec<Outcome>>, begun: Instant) -> Vec<Outcome> {
    let (deadline, mut outcomes) = (Instant::now() + COMMAND_TIMEOUT, Vec::new());
    while let Some(ended) = tokio::time::timeout_at(deadline, running.join_next()).await.expect("a command is stuck") {
        for outcome in ended.unwrap() {
            let result = outcome.result.as_ref().map_or_else(ToString::to_string, |()| "ok".into());
            println!("  {:?} of {} by {:.0?}: {result}", outcome.action, outcome.machine, begun.elapsed());
            outcomes.push(outcome);
        }
    }
    outcomes
}

/// Puts the missing addresses first in a token, as if it were from a cluster whose members have since changed.
fn with_addresses(token: &Secret, addresses: &[Address]) -> Secret {
    let mut token: serde_json::Value =
        serde_json::from_slice(&BASE64_STANDARD.decode(token.expose()).unwrap()).unwrap();
    let listed = token["join_addresses"].as_array_mut().unwrap();
    for address in addresses.iter().map(|address| address.to_string().into()) {
        if !listed.contains(&address) {
            listed.insert(0, address);
        }
    }
    Secret::new(BASE64_STANDARD.encode(token.to_string()))
}
