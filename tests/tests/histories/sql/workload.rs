//! Clients that send transactions of several kinds, and what the answers to them must have in common.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use cluster_tests::{Daemon, Seed, TestCluster, eventually};
use microcluster_client::{Client, Consistency, Error, SqlRequest, SqlResult};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::Value;
use tokio::task::JoinSet;

use crate::history::{Lists, Outcome, Step, Transaction};
use crate::order::violations;

const CLIENTS: usize = 12;
/// New lists begin after so many elements, so that lists stay short.
const ELEMENTS_PER_SLOT: u64 = 60;
/// The accounts of the bank, in two tables, and what is on each at the beginning.
const ACCOUNTS: u64 = 8;
const BALANCE: u64 = 50;
/// How long a client waits beside a daemon that does not run.
const UNREACHABLE_PAUSE: Duration = Duration::from_millis(50);

/// Clients at work.
pub struct Clients {
    stop: Arc<AtomicBool>,
    tasks: JoinSet<Notes>,
}

/// What clients have seen.
#[derive(Default)]
pub struct Notes {
    history: Vec<Transaction>,
    /// Balances that do not add up.
    wrong_sums: Vec<String>,
    sums: usize,
    /// The values that increments of the counter have returned, and how many increments have an unknown outcome.
    counts: Vec<u64>,
    unknown_counts: usize,
    /// Who wanted each name, with the outcome.
    names: BTreeMap<u64, Vec<(u64, Outcome)>>,
}

/// One client.
struct Worker {
    number: usize,
    /// Of all members; that of its own comes first.
    members: Vec<Client>,
    random: StdRng,
    begun: Instant,
    /// Numbers that no client gets twice.
    numbers: Arc<AtomicU64>,
    notes: Notes,
}

impl Clients {
    pub async fn start(cluster: &TestCluster, seed: &mut Seed) -> Clients {
        let accounts = (0..ACCOUNTS).map(|account| format!("({account}, {BALANCE})")).collect::<Vec<_>>().join(", ");
        let schema = format!(
            "CREATE TABLE odd (list TEXT PRIMARY KEY, elements TEXT NOT NULL);
             CREATE TABLE even (list TEXT PRIMARY KEY, elements TEXT NOT NULL);
             CREATE TABLE checking (id INTEGER PRIMARY KEY, balance INTEGER NOT NULL CHECK (balance >= 0));
             CREATE TABLE saving (id INTEGER PRIMARY KEY, balance INTEGER NOT NULL CHECK (balance >= 0));
             INSERT INTO checking VALUES {accounts};
             INSERT INTO saving VALUES {accounts};
             CREATE TABLE counter (n INTEGER NOT NULL);
             INSERT INTO counter VALUES (0);
             CREATE TABLE names (name INTEGER PRIMARY KEY, owner INTEGER NOT NULL)"
        );
        cluster.any().sql(&schema).await;
        for member in &cluster.members {
            eventually("the member has the tables", async || member.sql_local("SELECT * FROM names").await).await;
        }
        let (stop, numbers, begun) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(1)), Instant::now());
        let mut tasks = JoinSet::new();
        for number in 0..CLIENTS {
            let mut members: Vec<_> = cluster.members.iter().map(Daemon::client).collect();
            members.rotate_left(number % cluster.members.len());
            let random = StdRng::seed_from_u64(seed.random.random());
            let worker = Worker { number, members, random, begun, numbers: numbers.clone(), notes: Notes::default() };
            tasks.spawn(worker.work(stop.clone()));
        }
        Clients { stop, tasks }
    }

    /// Ends the clients, and returns what all of them have seen.
    pub async fn stop(mut self) -> Notes {
        self.stop.store(true, Ordering::SeqCst);
        let mut all = Notes::default();
        while let Some(notes) = self.tasks.join_next().await {
            let Notes { history, wrong_sums, sums, counts, unknown_counts, names } = notes.expect("a client");
            all.history.extend(history);
            all.wrong_sums.extend(wrong_sums);
            all.counts.extend(counts);
            all.sums += sums;
            all.unknown_counts += unknown_counts;
            for (name, wanted) in names {
                all.names.entry(name).or_default().extend(wanted);
            }
        }
        all
    }
}

impl Worker {
    async fn work(mut self, stop: Arc<AtomicBool>) -> Notes {
        while !stop.load(Ordering::SeqCst) {
            tokio::time::sleep(Duration::from_millis(self.random.random_range(0..20))).await;
            match self.random.random_range(0..100) {
                0..60 => self.use_lists().await,
                60..75 => self.transfer().await,
                75..85 => self.add_up().await,
                85..93 => self.take_name().await,
                _ => self.count().await,
            }
        }
        self.notes
    }

    /// Sends a request to the own member, or sometimes to another one.
    async fn ask(&mut self, request: SqlRequest) -> (Outcome, Vec<SqlResult>) {
        let other = self.random.random_range(0..self.members.len());
        let member = if self.random.random_bool(0.1) { other } else { 0 };
        match self.members[member].sql(&request).await {
            Ok(results) => (Outcome::Done, results.into_iter().collect()),
            Err(e) if e.outcome_unknown() => (Outcome::Unknown, Vec::new()),
            Err(Error::Unreachable { .. }) => {
                tokio::time::sleep(UNREACHABLE_PAUSE).await;
                (Outcome::Refused, Vec::new())
            }
            Err(_) => (Outcome::Refused, Vec::new()),
        }
    }

    fn now(&self) -> u64 {
        u64::try_from(self.begun.elapsed().as_nanos()).expect("a short test")
    }

    fn new_number(&self) -> u64 {
        self.numbers.fetch_add(1, Ordering::SeqCst)
    }

    /// Appends to some lists and reads others, in one transaction.
    async fn use_lists(&mut self) {
        let (mut steps, mut texts) = (Vec::new(), Vec::new());
        let writes = self.random.random_bool(0.75);
        for _ in 0..self.random.random_range(1..5) {
            let slot = self.numbers.load(Ordering::SeqCst) / ELEMENTS_PER_SLOT;
            let table = if self.random.random_bool(0.5) { "odd" } else { "even" };
            let name = format!("{slot}-{}", self.random.random_range(0..4));
            let list = format!("{table} {name}");
            if writes && self.random.random_bool(0.5) {
                let element = self.new_number();
                texts.push(format!(
                    "INSERT INTO {table} VALUES ('{name}', '{element}') \
                     ON CONFLICT (list) DO UPDATE SET elements = elements || ',' || excluded.elements"
                ));
                steps.push(Step::Append { list, element });
            } else {
                texts.push(format!("SELECT elements FROM {table} WHERE list = '{name}'"));
                steps.push(Step::Read { list, found: Vec::new() });
            }
        }
        let is_read = steps.iter().all(|step| matches!(step, Step::Read { .. }));
        let may_be_old = is_read && self.random.random_bool(0.3);
        let mut request = SqlRequest::new(texts.join("; "));
        if may_be_old {
            request = request.with_consistency(Consistency::Local);
        }
        let begun = self.now();
        let (outcome, results) = self.ask(request).await;
        let ended = self.now();
        for (step, result) in steps.iter_mut().zip(&results) {
            if let Step::Read { found, .. } = step {
                *found = result.rows.iter().flatten().flat_map(|row| elements(&row[0])).collect();
            }
        }
        assert!(outcome != Outcome::Done || results.len() == steps.len(), "a result for each statement: {results:?}");
        self.notes.history.push(Transaction { client: self.number, begun, ended, outcome, may_be_old, steps });
    }

    /// Moves money from an account in one table to one in the other. Without enough money it is refused.
    async fn transfer(&mut self) {
        let (from, to) = if self.random.random_bool(0.5) { ("checking", "saving") } else { ("saving", "checking") };
        let mut account = || self.random.random_range(0..ACCOUNTS);
        let (payer, payee) = (account(), account());
        let amount = self.random.random_range(1..30);
        let text = format!(
            "UPDATE {to} SET balance = balance + {amount} WHERE id = {payee};
             UPDATE {from} SET balance = balance - {amount} WHERE id = {payer}"
        );
        self.ask(SqlRequest::new(text)).await;
    }

    /// All money together is the same at each moment, on each replica.
    async fn add_up(&mut self) {
        let text = "SELECT (SELECT sum(balance) FROM checking) + (SELECT sum(balance) FROM saving)";
        let local = self.random.random_bool(0.5);
        let consistency = if local { Consistency::Local } else { Consistency::default() };
        let (Outcome::Done, results) = self.ask(SqlRequest::new(text).with_consistency(consistency)).await else {
            return;
        };
        self.notes.sums += 1;
        if value(&results) != Some(2 * ACCOUNTS * BALANCE) {
            self.notes.wrong_sums.push(format!("{results:?}, local: {local}"));
        }
    }

    /// Several clients want the same name, and one gets it.
    async fn take_name(&mut self) {
        let (name, owner) = (self.numbers.load(Ordering::SeqCst) / 10, self.new_number());
        let (outcome, _) = self.ask(SqlRequest::new(format!("INSERT INTO names VALUES ({name}, {owner})"))).await;
        self.notes.names.entry(name).or_default().push((owner, outcome));
    }

    async fn count(&mut self) {
        match self.ask(SqlRequest::new("UPDATE counter SET n = n + 1 RETURNING n")).await {
            (Outcome::Done, results) => self.notes.counts.extend(value(&results)),
            (Outcome::Unknown, _) => self.notes.unknown_counts += 1,
            (Outcome::Refused, _) => {}
        }
    }
}

impl Notes {
    /// Holds the answers against each other, and against what the cluster has now.
    pub async fn check(&self, cluster: &TestCluster) {
        let mut last = Lists::new();
        for table in ["odd", "even"] {
            for row in cluster.any().sql(&format!("SELECT list, elements FROM {table}")).await {
                last.insert(format!("{table} {}", row[0].as_str().expect("a name")), elements(&row[1]));
            }
        }
        if let Ok(path) = std::env::var("HISTORY_FILE") {
            std::fs::write(path, serde_json::to_vec(&self.history).unwrap()).expect("the file of the history");
        }
        let wrong = violations(&self.history, &last);
        let shown = wrong.iter().take(5).map(|one| format!("{one:?}")).collect::<Vec<_>>();
        assert!(wrong.is_empty(), "{} violations, such as {shown:#?}", wrong.len());
        assert!(self.wrong_sums.is_empty(), "the bank has lost or found money: {:?}", self.wrong_sums);
        assert!(self.history.len() > 100 && self.sums > 0, "clients had answers: {self}");

        let count = cluster.any().sql("SELECT n FROM counter").await[0][0].as_u64().expect("a number");
        let different: BTreeSet<_> = self.counts.iter().collect();
        assert_eq!(different.len(), self.counts.len(), "two increments returned the same number");
        let possible = self.counts.len()..=self.counts.len() + self.unknown_counts;
        assert!(possible.contains(&usize::try_from(count).unwrap()), "the counter is {count}, and not in {possible:?}");

        let rows = cluster.any().sql("SELECT name, owner FROM names").await;
        let owners: BTreeMap<_, _> =
            rows.iter().map(|row| (row[0].as_u64().unwrap(), row[1].as_u64().unwrap())).collect();
        for (name, wanted) in &self.names {
            let who = |outcome| wanted.iter().filter(move |one| one.1 == outcome).map(|one| one.0);
            let (got, owner) = (who(Outcome::Done).collect::<Vec<_>>(), owners.get(name).copied());
            let is_right = match got[..] {
                [] => owner.is_none_or(|owner| who(Outcome::Unknown).any(|one| one == owner)),
                [one] => owner == Some(one),
                _ => false,
            };
            assert!(is_right, "the name {name} belongs to {owner:?}: {wanted:?}");
        }
    }
}

impl fmt::Display for Notes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let of = |outcome| self.history.iter().filter(|transaction| transaction.outcome == outcome).count();
        let (done, refused, unknown) = (of(Outcome::Done), of(Outcome::Refused), of(Outcome::Unknown));
        let (sums, counts, names) = (self.sums, self.counts.len(), self.names.len());
        write!(
            f,
            "transactions on lists: {done} done, {refused} refused, {unknown} with an unknown outcome; {sums} sums of a \
             bank, {counts} increments, races for {names} names"
        )
    }
}

/// The one number of an answer.
fn value(results: &[SqlResult]) -> Option<u64> {
    results.last()?.rows.as_ref()?.first()?.first()?.as_u64()
}

fn elements(text: &Value) -> Vec<u64> {
    text.as_str().into_iter().flat_map(|text| text.split(',')).map(|one| one.parse().expect("an element")).collect()
}
