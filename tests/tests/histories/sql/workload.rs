//! Clients that send SQL: transactions on lists, a bank, a counter, races for unique names, and backups.

use std::sync::Arc;
use std::time::Duration;

use cluster_tests::{Daemon, TestCluster, eventually};
use microcluster_client::{Consistency, SqlRequest, SqlResult};
use rand::RngExt;
use rand::rngs::StdRng;
use tokio::task::JoinSet;

use super::history::{Step, TABLES, Transaction, elements};
use super::observations::Notes;
use super::{backups, sdk};
use crate::histories::clients::{Outcome, Run, Session, Span};
use crate::histories::test_bed::Load;

/// New lists begin after so many elements, so that lists stay short.
const ELEMENTS_PER_SLOT: u64 = 60;
const LISTS_PER_SLOT: u64 = 4;
/// The accounts of the bank in each of its two tables, and what is on each at the beginning.
const ACCOUNTS: u64 = 8;
const BALANCE: u64 = 50;
pub const MONEY: u64 = 2 * ACCOUNTS * BALANCE;

/// How clients run transactions on lists.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Forms {
    /// As scripts over REST.
    Scripts,
    /// Also as closures and with `begin()`, through the routes of `transaction-daemon`.
    All,
}

/// The clients at work.
pub struct Workload(JoinSet<Notes>);

impl Workload {
    pub async fn start(
        cluster: &TestCluster,
        run: &Arc<Run>,
        load: Load,
        forms: Forms,
        random: &mut StdRng,
    ) -> Workload {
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
        let members: Vec<_> = cluster.members.iter().map(Daemon::client).collect();
        let work = |session| Worker { session, forms, notes: Notes::default() }.work(load.pause_max);
        let mut clients = run.clients(load.clients, &members, random, work);
        clients.spawn(backups::take(run.session(load.clients, &members, random)));
        Workload(clients)
    }

    /// What all clients have seen, once the run has ended.
    pub async fn notes(self) -> Notes {
        self.0.join_all().await.into_iter().fold(Notes::default(), Notes::merge)
    }
}

/// The names of the lists that clients use now.
pub fn present_lists(run: &Run) -> Vec<String> {
    let slot = run.next_number() / ELEMENTS_PER_SLOT;
    (0..LISTS_PER_SLOT).map(|list| format!("{slot}-{list}")).collect()
}

/// One client.
struct Worker {
    session: Session,
    forms: Forms,
    notes: Notes,
}

impl Worker {
    async fn work(mut self, pause_max: Duration) -> Notes {
        while self.session.continues(pause_max).await {
            match self.session.random.random_range(0..100) {
                0..45 if self.forms == Forms::All => self.notes.history.push(sdk::transact(&mut self.session).await),
                0..70 => self.use_lists().await,
                70..78 => self.transfer().await,
                78..86 => self.add_up().await,
                86..93 => self.take_name().await,
                _ => self.count().await,
            }
        }
        self.notes
    }

    async fn send(&mut self, text: String, consistency: Consistency) -> (Span, Outcome, Vec<SqlResult>) {
        let (member, request) = (self.session.member(), SqlRequest::new(text).with_consistency(consistency));
        let (span, outcome, results) = self.session.observe(member.sql(&request)).await;
        (span, outcome, results.into_iter().flatten().collect())
    }

    /// Appends to some lists and reads others, in one transaction.
    async fn use_lists(&mut self) {
        let Session { random, run, .. } = &mut self.session;
        let (mut steps, mut texts) = (Vec::new(), Vec::new());
        let (names, may_write) = (present_lists(run), random.random_bool(0.75));
        for _ in 0..random.random_range(1..5) {
            let (table, name) = (TABLES[random.random_range(0..2)], &names[random.random_range(0..names.len())]);
            let list = format!("{table} {name}");
            if may_write && random.random_bool(0.5) {
                let element = run.new_number();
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
        let may_be_old = steps.iter().all(|step| matches!(step, Step::Read { .. })) && random.random_bool(0.3);
        let consistency = if may_be_old { Consistency::Local } else { Consistency::default() };
        let (span, outcome, results) = self.send(texts.join("; "), consistency).await;
        for (step, result) in steps.iter_mut().zip(&results) {
            if let Step::Read { found, .. } = step {
                *found = result.rows.iter().flatten().flat_map(|row| elements(row[0].as_str().unwrap())).collect();
            }
        }
        assert!(outcome != Outcome::Done || results.len() == steps.len(), "a result for each statement: {results:?}");
        assert_ne!(outcome, Outcome::Denied, "{texts:?}");
        self.notes.history.push(Transaction { client: self.session.number, span, outcome, may_be_old, steps });
    }

    /// Moves money from an account in one table to one in the other. Without enough money it is rejected.
    async fn transfer(&mut self) {
        let random = &mut self.session.random;
        let (from, to) = if random.random_bool(0.5) { ("checking", "saving") } else { ("saving", "checking") };
        let (payer, payee) = (random.random_range(0..ACCOUNTS), random.random_range(0..ACCOUNTS));
        let amount = random.random_range(1..30);
        let text = format!(
            "UPDATE {to} SET balance = balance + {amount} WHERE id = {payee};
             UPDATE {from} SET balance = balance - {amount} WHERE id = {payer}"
        );
        self.send(text, Consistency::default()).await;
    }

    /// All money together is the same at each moment, on each replica.
    async fn add_up(&mut self) {
        let text = "SELECT (SELECT sum(balance) FROM checking) + (SELECT sum(balance) FROM saving)";
        let consistency =
            if self.session.random.random_bool(0.5) { Consistency::Local } else { Consistency::default() };
        if let (_, Outcome::Done, results) = self.send(text.into(), consistency).await {
            self.notes.sums.push(number(&results));
        }
    }

    /// Several clients want the same name, and one gets it.
    async fn take_name(&mut self) {
        let (name, owner) = (self.session.run.next_number() / 30, self.session.run.new_number());
        let text = format!("INSERT INTO names VALUES ({name}, {owner})");
        let (_, outcome, _) = self.send(text, Consistency::default()).await;
        self.notes.claims.push((name, owner, outcome));
    }

    async fn count(&mut self) {
        match self.send("UPDATE counter SET n = n + 1 RETURNING n".into(), Consistency::default()).await {
            (_, Outcome::Done, results) => self.notes.counts.push(number(&results)),
            (_, Outcome::Unknown, _) => self.notes.unknown_counts += 1,
            _ => {}
        }
    }
}

/// The one number of a response.
fn number(results: &[SqlResult]) -> u64 {
    results[0].rows.as_ref().expect("a row")[0][0].as_u64().expect("a number")
}
