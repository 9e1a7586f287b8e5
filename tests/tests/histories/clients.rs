//! What the clients of all workloads have in common: their members, one clock, and the meaning of a response.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use cluster_tests::eventually;
use microcluster_client::{Client, Error};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde::Serialize;
use tokio::task::JoinSet;

/// How long a client waits after a member could not respond.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// When a request was sent and when it completed, in nanoseconds since the start of the run.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Span {
    pub begun: u64,
    pub ended: u64,
}

/// What the response says about a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    Done,
    /// Not done, because of what the database holds: a key is missing, or a condition is false.
    Denied,
    /// Not done, because the member could not do it.
    Failed,
    Unknown,
}

impl Outcome {
    pub fn of<T>(response: &Result<T, Error>) -> Outcome {
        match response {
            Ok(_) => Outcome::Done,
            Err(error) if error.outcome_unknown() => Outcome::Unknown,
            Err(Error::Status { code: 404 | 409, .. }) => Outcome::Denied,
            Err(error @ Error::Status { code: 401 | 403, .. }) => panic!("a member refuses a valid caller: {error}"),
            Err(_) => Outcome::Failed,
        }
    }

    /// Whether the response says something about the database, so that a check can refute it.
    pub fn is_certain(self) -> bool {
        matches!(self, Outcome::Done | Outcome::Denied)
    }

    pub fn may_have_effect(self) -> bool {
        matches!(self, Outcome::Done | Outcome::Unknown)
    }
}

/// What the clients of a run share.
pub struct Run {
    begun: Instant,
    is_over: AtomicBool,
    next_number: AtomicU64,
    answers: AtomicU64,
}

impl Run {
    pub fn begin() -> Arc<Run> {
        Arc::new(Run { begun: Instant::now(), is_over: false.into(), next_number: 1.into(), answers: 0.into() })
    }

    pub fn now(&self) -> u64 {
        u64::try_from(self.begun.elapsed().as_nanos()).expect("a short test")
    }

    /// A number that no other call returns.
    pub fn new_number(&self) -> u64 {
        self.next_number.fetch_add(1, Ordering::SeqCst)
    }

    pub fn next_number(&self) -> u64 {
        self.next_number.load(Ordering::SeqCst)
    }

    /// How many responses with a certain outcome the clients have.
    pub fn answers(&self) -> u64 {
        self.answers.load(Ordering::SeqCst)
    }

    /// Waits until the clients have `count` more of these responses.
    pub async fn advance(&self, count: u64) {
        let goal = self.answers() + count;
        eventually("the clients get answers", async || match self.answers() {
            answers if answers < goal => Err(format!("{answers} of {goal}")),
            _ => Ok(()),
        })
        .await;
    }

    /// Has the clients end after their present requests.
    pub fn end(&self) {
        self.is_over.store(true, Ordering::SeqCst);
    }

    /// Starts `count` clients, spread over the members. Each returns what it has noted.
    pub fn clients<F: Future<Output: Send> + Send + 'static>(
        self: &Arc<Run>,
        count: usize,
        members: &[Client],
        random: &mut StdRng,
        work: impl Fn(Session) -> F,
    ) -> JoinSet<F::Output> {
        (0..count).map(|number| work(self.session(number, members, random))).collect()
    }

    pub fn session(self: &Arc<Run>, number: usize, members: &[Client], random: &mut StdRng) -> Session {
        let mut members = members.to_vec();
        let home = number % members.len();
        members.rotate_left(home);
        Session { number, members, random: StdRng::seed_from_u64(random.random()), run: self.clone() }
    }
}

/// One client.
pub struct Session {
    pub number: usize,
    /// The client's usual member comes first.
    members: Vec<Client>,
    pub random: StdRng,
    pub run: Arc<Run>,
}

impl Session {
    /// Waits for a random time up to `pause_max`, and returns whether the run continues.
    pub async fn continues(&mut self, pause_max: Duration) -> bool {
        if !pause_max.is_zero() {
            tokio::time::sleep(pause_max.mul_f64(self.random.random())).await;
        }
        !self.run.is_over.load(Ordering::SeqCst)
    }

    /// The usual member, or sometimes another one. A client stays with a member that is cut off, because old responses
    /// would come from there.
    pub fn member(&mut self) -> Client {
        let index = if self.random.random_bool(0.1) { self.random.random_range(0..self.members.len()) } else { 0 };
        self.members[index].clone()
    }

    /// Makes the next member the usual one, and returns it.
    pub fn next_member(&mut self) -> Client {
        self.members.rotate_left(1);
        self.members[0].clone()
    }

    /// Awaits a request, and counts its response.
    pub async fn observe<T>(&self, request: impl Future<Output = Result<T, Error>>) -> (Span, Outcome, Option<T>) {
        let begun = self.run.now();
        let response = request.await;
        let (span, outcome) = (Span { begun, ended: self.run.now() }, Outcome::of(&response));
        if outcome.is_certain() {
            self.run.answers.fetch_add(1, Ordering::SeqCst);
        } else {
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        (span, outcome, response.ok())
    }
}
