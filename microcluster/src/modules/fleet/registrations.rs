//! Registrations: machines that are waiting for approval.
//!
//! A waiting machine has no access to the cluster. An approval creates an ordinary join token, which
//! the cluster hands to the machine that authenticates with the registered certificate. The machine
//! then joins like any other. The token and the registration are consumed in one transaction, so an
//! interrupted join finds both or neither.

mod polls;
pub(crate) mod routes;

use std::sync::Arc;
use std::time::{Duration, Instant};

use microcluster_client::{
    Address, Approval, Fingerprint, Name, RegistrationRecord, RegistrationState, Secret, Timestamp,
};
use rusqlite::Connection;
use serde::{Deserialize, Serialize};

use crate::db::{self, AsInternal, Consistency, Transaction};
use crate::error::{Chain, Error};
use crate::membership::join::token_encoding;
use crate::membership::tables::members::{self, MemberRow};
use crate::membership::tables::registrations::{self as table, all, waiting};
use crate::membership::tables::tokens;
use crate::modules::fleet::Fleet;
use crate::modules::fleet::tickets::{self, TicketRow};
use crate::supervisor::{Attempt, FirstRun, Period, Periodic, RetryPolicy, Schedule, Task};

use polls::DuplicateKey;
pub(crate) use polls::Polls;

/// The maximum number of waiting or rejected machines.
const REGISTRATIONS_MAX: usize = 2048;
/// A registration is deleted after this long without a request from its machine.
const FORGOTTEN_AFTER: Duration = Duration::from_hours(24);
/// How often the leader checks for stale registrations.
const CLEANUP_INTERVAL: Duration = Duration::from_mins(10);
/// How long an approved machine may take to join.
const TOKEN_LIFETIME: Duration = Duration::from_hours(24);
/// The shortest and the longest pause between two requests of a machine.
const PAUSE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_mins(1));
/// The total request rate of all machines. Above it, they are told to poll less often.
const REQUESTS_PER_SECOND: u32 = 16;

/// The request that a machine repeats until it gets a join token.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct RegistrationRequest {
    /// The secret of its ticket.
    pub secret: Secret,
    /// Its host name.
    pub name: Name,
    /// The cluster address that it will have.
    pub address: Address,
    /// The version of its binary.
    pub version: String,
    /// A random number chosen by its process. It distinguishes two machines with the same key.
    pub run: u64,
}

/// The response to a machine.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct RegistrationResponse {
    /// The name and the join token of an approved machine.
    pub approved: Option<Approved>,
    /// How long to wait before the next request.
    pub pause_ms: u64,
    /// The current members. The machine falls back to them if those in its ticket do not respond.
    pub addresses: Vec<Address>,
}

/// The name and the token with which an approved machine joins.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Approved {
    pub name: Name,
    pub token: Secret,
}

/// The prefix of a fingerprint that commands accept.
fn short(machine: &Fingerprint) -> String {
    machine.to_string().chars().take(12).collect()
}

/// The state that determines the response to a machine.
struct Situation {
    machine: Option<RegistrationRecord>,
    /// The join token of an approved machine.
    secret: Option<Secret>,
    registered: usize,
    ticket: Option<TicketRow>,
    /// Why no further machine can register with the ticket.
    closed: Option<String>,
    /// The member that has registered with the same key.
    member: Option<Name>,
    now: Timestamp,
}

impl Situation {
    fn new(
        machine: Fingerprint,
        request: &RegistrationRequest,
        tickets: Vec<TicketRow>,
        machines: Vec<table::MachineRow>,
        members: &[MemberRow],
        now: Timestamp,
    ) -> Situation {
        let secret = Fingerprint::of_der(request.secret.expose().as_bytes());
        let ticket = tickets.into_iter().find(|ticket| ticket.secret == secret);
        let closed = ticket.as_ref().and_then(|ticket| ticket.closed(waiting(&machines, &ticket.record.name), now));
        let is_same = |row: &&MemberRow| row.role.is_full() && row.marks.machine == Some(machine);
        let (registered, existing) =
            (machines.len(), machines.into_iter().find(|row| row.record.fingerprint == machine));
        let secret = existing.as_ref().and_then(|row| row.secret.clone());
        // A member that has not spent its token is still joining.
        let member = members.iter().find(is_same).filter(|_| secret.is_none()).map(|row| row.identity.name.clone());
        Situation { machine: existing.map(|row| row.record), secret, registered, ticket, closed, member, now }
    }

    /// Rejects a machine, or returns the record to store for it.
    fn decide(&self, fingerprint: Fingerprint, request: &RegistrationRequest) -> Result<RegistrationRecord, Error> {
        if let Some(member) = &self.member {
            return Err(Error::conflict(format!(
                "this machine has the key of the member {member}. If its image was created from a machine that had \
                 already registered, delete the state directory here; if this machine was reset locally, remove that \
                 member"
            )));
        }
        match &self.machine {
            Some(machine) if machine.state == RegistrationState::Refused => {
                return Err(Error::forbidden(format!(
                    "this machine was rejected; to admit it, run `microctl cluster approve {}` on a member",
                    short(&fingerprint)
                )));
            }
            Some(machine) if machine.state == RegistrationState::Approved => return Ok(machine.clone()),
            _ => {}
        }
        let Some(ticket) = &self.ticket else {
            return Err(Error::forbidden(
                "unknown ticket: it was revoked; replace it with a new one from `microctl tickets add`",
            ));
        };
        let before = self.machine.as_ref().filter(|machine| machine.ticket == ticket.record.name);
        if before.is_none() {
            // A machine that is already waiting has been counted against the ticket's uses.
            if let Some(reason) = &self.closed {
                return Err(Error::forbidden(format!(
                    "{reason}; replace it with a new one from `microctl tickets add`"
                )));
            }
            if self.machine.is_none() && self.registered >= REGISTRATIONS_MAX {
                return Err(Error::unavailable(format!(
                    "{REGISTRATIONS_MAX} machines are already waiting or rejected; approve them, or revoke their \
                     tickets"
                )));
            }
        }
        let (name, ticket_name) = (request.name.clone(), ticket.record.name.clone());
        let mut record = RegistrationRecord::new(fingerprint, name, request.address, ticket_name);
        // The limit fits any version, and keeps a machine from filling the table.
        record.version = request.version.chars().filter(|c| !c.is_control()).take(64).collect();
        record.since = before.map_or(self.now, |before| before.since);
        record.labels = ticket.record.labels.clone();
        record.was_removed = self.machine.as_ref().is_some_and(|machine| machine.was_removed);
        Ok(record)
    }
}

impl Fleet {
    /// Handles a machine's registration or poll. Only the first request and later changes write to the log.
    pub async fn register(
        &self,
        polls: &Polls,
        machine: Option<Fingerprint>,
        request: RegistrationRequest,
    ) -> Result<RegistrationResponse, Error> {
        let machine =
            machine.ok_or_else(|| Error::forbidden("connect with the certificate of the machine that registers"))?;
        let (sent_request, now) = (request.clone(), self.local.now());
        let read = move |db: &Connection| {
            let (tickets, machines, members) = (tickets::all(db)?, all(db, now)?, members::all(db)?);
            Ok(Situation::new(machine, &sent_request, tickets, machines, &members, now))
        };
        // A local read is enough for a waiting machine, because it polls again. A rejection needs a linearizable read.
        let mut situation = self.system_db.read(Consistency::Local, read.clone()).await?;
        if situation.decide(machine, &request).is_err() {
            situation = self.system_db.read(Consistency::Linearizable, read).await?;
        }
        let wanted = situation.decide(machine, &request)?;
        // Record the poll only after the checks, because machines without a ticket must not fill the leader's memory.
        if let Err(DuplicateKey) = polls.note(machine, request.run, Instant::now()) {
            return Err(Error::conflict(
                "another machine is registering with the same key: the image was created from a machine that had \
                 already registered. Delete the state directory on both machines and in the image",
            ));
        }
        let mut approved = situation.secret.zip(situation.machine.as_ref().and_then(|row| row.joins_as.clone()));
        if situation.machine.as_ref() != Some(&wanted) {
            let record = move |tx: &Transaction<'_>| {
                let (tickets, machines, members) =
                    (tickets::all_in(tx)?, table::all_in(tx, now)?, members::all_in(tx)?);
                let situation = Situation::new(machine, &request, tickets, machines, &members, now);
                let wanted = situation.decide(machine, &request)?;
                if wanted.state == RegistrationState::Approved {
                    return Ok(None);
                }
                table::put(tx, &wanted)?;
                let approves = situation.ticket.is_some_and(|ticket| ticket.record.approve);
                let was_removed = table::was_removed(tx, machine)?;
                (approves && !was_removed).then(|| approve(tx, machine, None, now)).transpose()
            };
            approved = self.system_db.internal().try_local_transaction(record).await?;
            self.local.reached("machine registered");
            tracing::info!(
                machine = %wanted.fingerprint, name = %wanted.name, address = %wanted.address, ticket = %wanted.ticket,
                is_approved = approved.is_some(), "a machine has registered"
            );
        }
        let approved = match approved {
            Some((secret, name)) => Some(Approved { name, token: self.tokens.with_secret(secret).await?.encode() }),
            None => None,
        };
        let machines = u32::try_from(situation.registered).unwrap_or(u32::MAX).saturating_add(1);
        let pause = (Duration::from_secs(1) * machines / REQUESTS_PER_SECOND).clamp(PAUSE.0, PAUSE.1);
        let addresses = self.local.member_addresses().await?;
        Ok(RegistrationResponse { approved, pause_ms: pause.as_millis() as u64, addresses })
    }

    /// The machines that have registered but not yet joined, oldest first.
    pub async fn registrations(&self) -> Result<Vec<RegistrationRecord>, Error> {
        let now = self.local.now();
        let rows = self.system_db.read(Consistency::Linearizable, move |db| all(db, now)).await?;
        Ok(rows.into_iter().map(|row| row.record).collect())
    }

    /// Approves a machine, which then gets a join token. Idempotent.
    pub async fn approve(&self, machine: Fingerprint, given: Approval) -> Result<RegistrationRecord, Error> {
        let now = self.local.now();
        let approve = move |tx: &Transaction<'_>| {
            approve(tx, machine, given.name.clone(), now)?;
            Ok::<_, Error>(table::find(tx, machine, now)?)
        };
        let row = self.system_db.internal().try_local_transaction(approve).await?.ok_or_else(|| no_machine(machine))?;
        self.local.reached("machine approved");
        tracing::info!(%machine, joins_as = ?row.record.joins_as, "a machine was approved");
        Ok(row.record)
    }

    /// Rejects a machine. If it is joining, the reconciler drops it.
    pub async fn reject(&self, machine: Fingerprint) -> Result<(), Error> {
        let reject = move |tx: &Transaction<'_>| {
            let is_member = |row: &MemberRow| row.role.is_full() && row.marks.machine == Some(machine);
            if let Some(member) = members::all_in(tx)?.into_iter().find(is_member) {
                return Err(Error::conflict(format!(
                    "the machine is already the member {member}; remove it with `microctl cluster remove {member}`",
                    member = member.identity.name
                )));
            }
            match table::reject(tx, machine)? {
                true => Ok(()),
                false => Err(no_machine(machine)),
            }
        };
        self.system_db.internal().try_local_transaction(reject).await?;
        self.local.wake_reconciler();
        tracing::info!(%machine, "a machine was rejected");
        Ok(())
    }

    /// Deletes the registrations of machines that have not polled this leader for a day.
    async fn delete_stale_registrations(&self, polls: &Polls) -> Result<(), db::Error> {
        let now = self.local.now();
        let rows = self.system_db.read(Consistency::Local, move |db| all(db, now)).await?;
        let machines = rows.iter().map(|row| row.record.fingerprint);
        let unresponsive = polls.unresponsive(self.system_db.status().term, machines, FORGOTTEN_AFTER, Instant::now());
        if !unresponsive.is_empty() {
            tracing::info!(
                machines = unresponsive.len(),
                "deleting the registrations of machines that have not polled for a day"
            );
            let forget =
                move |tx: &Transaction<'_>| unresponsive.iter().try_for_each(|machine| table::forget(tx, *machine));
            self.system_db.local_transaction(forget).await?;
        }
        Ok(())
    }
}

/// Creates the join token of a machine, unless it has one. Returns the token's secret and name.
fn approve(
    tx: &Transaction<'_>,
    machine: Fingerprint,
    given: Option<Name>,
    now: Timestamp,
) -> Result<(Secret, Name), Error> {
    let row = table::find(tx, machine, now)?.ok_or_else(|| no_machine(machine))?;
    if let (Some(secret), Some(name)) = (row.secret, &row.record.joins_as) {
        return match given {
            Some(given) if given != *name => Err(Error::conflict(format!(
                "the machine is already joining as {name}; to give it another name, refuse it first"
            ))),
            _ => Ok((secret, name.clone())),
        };
    }
    let name = match given {
        Some(given) => given,
        None => table::free_name(tx, &row.record, now)?,
    };
    let secret = token_encoding::new_secret();
    let expires_at = now.checked_add(TOKEN_LIFETIME).unwrap_or(now);
    tokens::add(tx, &name, &secret, expires_at, now)?;
    let token = tx.last_insert_rowid();
    if !row.was_approved {
        tickets::note_use(tx, &row.record.ticket)?;
    }
    table::approved(tx, machine, token)?;
    Ok((secret, name))
}

/// Keeps the ticket key up to date.
pub(crate) async fn track_registrations(fleet: Fleet, task: Arc<Task>) {
    task.repeat(TicketKeyRefresh { changes: fleet.system_db.watch_rows([tickets::TABLE]), fleet }).await;
}

struct TicketKeyRefresh {
    fleet: Fleet,
    changes: db::Watch,
}

impl Periodic for TicketKeyRefresh {
    const SCHEDULE: Schedule = Schedule::ESSENTIAL;

    fn period(&self) -> Period {
        Period::After(CLEANUP_INTERVAL)
    }

    async fn triggered(&mut self) -> bool {
        self.changes.changed().await.is_ok()
    }

    async fn run(&mut self) -> Attempt {
        self.fleet.refresh_ticket_key().await.into()
    }
}

/// Deletes the registrations of machines that have stopped polling, while this member leads.
pub(crate) async fn expire_registrations(fleet: Fleet, polls: Arc<Polls>, task: Arc<Task>) {
    task.repeat(RegistrationExpiry { fleet, polls }).await;
}

struct RegistrationExpiry {
    fleet: Fleet,
    polls: Arc<Polls>,
}

impl Periodic for RegistrationExpiry {
    const SCHEDULE: Schedule = Schedule {
        first_run: FirstRun::WhenDue,
        policy: RetryPolicy { warn_after: Duration::ZERO, ..RetryPolicy::WARNING },
        ..Schedule::HOUSEKEEPING
    };

    fn period(&self) -> Period {
        Period::After(CLEANUP_INTERVAL)
    }

    async fn run(&mut self) -> Attempt {
        let fleet = &self.fleet;
        if fleet.system_db.status().is_leader()
            && let Err(e) = fleet.delete_stale_registrations(&self.polls).await
        {
            return Attempt::Failed(format!("cannot delete stale registrations: {}", Chain(&e)));
        }
        Attempt::Succeeded
    }
}

fn no_machine(machine: Fingerprint) -> Error {
    Error::not_found(format!(
        "no machine {} has registered; `microctl cluster waiting` shows the machines",
        short(&machine)
    ))
}
