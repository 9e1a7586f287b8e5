//! The clients. Each event of a run allows a few more requests, so a slow machine does not get more work.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use cluster_tests::evolving::shop;
use http::Method;
use microcluster_client::{Client, Error, SqlRequest, UserRequest};
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, IteratorRandom};
use rand::{RngExt, SeedableRng};
use serde_json::Value;
use tokio::sync::{RwLock, Semaphore};
use tokio::task::JoinSet;

use super::ledger::{Fate, Ledger};

const REQUESTS_PER_EVENT: usize = 2;
/// The requests that may wait for their turn.
const BACKLOG_MAX: usize = 8;
const PAUSE_MAX_MS: u64 = 80;
/// Faults keep many requests from finishing.
pub const TIMEOUT: Duration = Duration::from_secs(3);
const SHORT_TOKEN_LIFETIME: Duration = Duration::from_secs(1);

pub struct Load {
    clients: Arc<Clients>,
    is_paused: bool,
    _sending: JoinSet<()>,
}

struct Clients {
    targets: Mutex<BTreeMap<String, Target>>,
    /// The application's functions that clients use. Each request that calls one holds a read lock.
    functions: RwLock<Vec<String>>,
    ledger: Mutex<Ledger>,
    allowance: Semaphore,
    shop_dir: PathBuf,
}

/// The ways to one member.
#[derive(Clone)]
pub struct Target {
    pub name: String,
    pub socket: Client,
    /// Verifies the member's address with the built-in CA, and has no credential.
    pub anonymous: Client,
    pub user: Client,
    pub timeout: Duration,
}

#[derive(Clone, Debug)]
pub enum Request {
    Sql {
        function: Option<String>,
        is_transaction: bool,
    },
    Keyed(Route),
    /// An earlier keyed request, again.
    Repetition(i64, Route),
    /// A delivery that outlasts its token, and its repetition with a valid one.
    ExpiringToken,
    Mistake(Mistake),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    Order,
    Delivery,
    Audit,
    Round,
}

#[derive(Clone, Copy, Debug)]
pub enum Mistake {
    UnrepeatableWrite,
    UnrepeatableTransaction,
    FailingFunction,
    ViolatedConstraint,
    WrongToken,
}

impl Route {
    pub const ALL: [Route; 4] = [Route::Order, Route::Delivery, Route::Audit, Route::Round];

    fn path(self) -> &'static str {
        match self {
            Route::Order => "/shop/orders",
            Route::Delivery => "/shop/deliveries",
            Route::Audit => "/shop/audits",

            Route::Round => "/shop/rounds",
        }
    }
}

impl Mistake {
    pub const ALL: [Mistake; 5] = [
        Mistake::UnrepeatableWrite,
        Mistake::UnrepeatableTransaction,
        Mistake::FailingFunction,
        Mistake::ViolatedConstraint,
        Mistake::WrongToken,
    ];
}

impl Load {
    pub fn start(seed: u64, shop_dir: PathBuf) -> Load {
        let clients = Arc::new(Clients {
            targets: Mutex::default(),
            functions: RwLock::default(),
            ledger: Mutex::default(),
            allowance: Semaphore::new(0),
            shop_dir,
        });
        let mut sending = JoinSet::new();
        sending.spawn(clients.clone().send_allowed_requests(StdRng::seed_from_u64(seed)));
        Load { clients, is_paused: false, _sending: sending }
    }

    pub fn targets(&self) -> MutexGuard<'_, BTreeMap<String, Target>> {
        self.clients.targets.lock().unwrap()
    }

    pub fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.clients.ledger()
    }

    pub fn allow_requests(&self) {
        if !self.is_paused && self.clients.allowance.available_permits() < BACKLOG_MAX {
            self.clients.allowance.add_permits(REQUESTS_PER_EVENT);
        }
    }

    /// Keeps the clients away, and waits for their running requests.
    pub async fn pause(&mut self) {
        self.is_paused = true;
        self.clients.allowance.forget_permits(usize::MAX);
        while self.ledger().writes.values().any(|write| write.is_running) {
            tokio::time::sleep(Duration::from_millis(PAUSE_MAX_MS)).await;
        }
    }

    pub fn resume(&mut self) {
        self.is_paused = false;
    }

    /// Waits until the allowed requests have been sent.
    pub async fn spend_requests(&self) {
        while self.clients.allowance.available_permits() > 0 {
            tokio::time::sleep(Duration::from_millis(PAUSE_MAX_MS)).await;
        }
    }

    pub async fn functions(&self) -> Vec<String> {
        self.clients.functions.read().await.clone()
    }

    /// Returns once no running request calls another function.
    pub async fn use_functions(&self, functions: impl IntoIterator<Item = &String>) {
        *self.clients.functions.write().await = functions.into_iter().cloned().collect();
    }

    /// Tries each function once, so that no state of a rollout is too short for a write.
    pub async fn try_each_function(&self, target: &Target) {
        for function in self.functions().await {
            drop(self.send(target, Request::Sql { function: Some(function), is_transaction: true }).await);
        }
    }

    pub async fn send(&self, target: &Target, request: Request) -> Result<(), Error> {
        self.clients.send(target, request).await
    }
}

impl Clients {
    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        // A check panics while it holds the ledger.
        self.ledger.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    async fn send_allowed_requests(self: Arc<Self>, mut random: StdRng) {
        let mut running = JoinSet::new();
        while let Ok(permit) = self.allowance.acquire().await {
            permit.forget();
            let target = self.targets.lock().unwrap().values().choose(&mut random).cloned();
            let (clients, mut own_random) = (self.clone(), StdRng::seed_from_u64(random.random()));
            running.spawn(async move {
                let functions = clients.functions.read().await;
                let request = clients.draw(&functions, &mut own_random);
                let _in_use = matches!(request, Request::Sql { function: Some(_), .. }).then_some(functions);
                clients.send(&target?, request).await.ok()
            });
            tokio::time::sleep(Duration::from_millis(random.random_range(0..PAUSE_MAX_MS))).await;
        }
    }

    fn draw(&self, functions: &[String], random: &mut StdRng) -> Request {
        let keyed = Request::Keyed(*Route::ALL.choose(random).unwrap());
        let choices = if self.ledger().avoids_keys { 16 } else { 40 };
        match random.random_range(0..choices) {
            0..6 => Request::Sql { function: None, is_transaction: random.random() },
            6..16 => Request::Sql { function: functions.choose(random).cloned(), is_transaction: random.random() },
            16..26 => keyed,
            26..34 => {
                let ledger = self.ledger();
                let idle = ledger.writes.iter().filter(|(_, write)| !write.is_running);
                let repetitions = idle.filter_map(|(key, write)| Some(Request::Repetition(*key, write.repeatable_at?)));
                repetitions.choose(random).unwrap_or(keyed)
            }
            34 => Request::ExpiringToken,
            _ => Request::Mistake(*Mistake::ALL.choose(random).unwrap()),
        }
    }

    async fn send(&self, target: &Target, request: Request) -> Result<(), Error> {
        let (key, is_valid) = match &request {
            // While releases differ, the cluster rejects a function that a member lacks.
            Request::Sql { function, .. } => (self.ledger().add(function.clone(), None), function.is_none()),
            Request::Keyed(route) => (self.ledger().add(None, Some(*route)), true),
            Request::Repetition(key, _) => (*key, true),
            Request::ExpiringToken => (self.ledger().add(None, None), true),
            Request::Mistake(_) => (self.ledger().add(None, None), false),
        };
        let epoch = self.ledger().start(key);
        let result = match &request {
            Request::Sql { function, is_transaction } => {
                let function = function.as_deref().unwrap_or("abs");
                sql(target, format!("INSERT INTO rows VALUES ({key}, {function}({key}))"), *is_transaction).await
            }
            Request::Keyed(route) | Request::Repetition(_, route) => keyed(target, &target.user, *route, key, 0).await,
            Request::ExpiringToken => self.outlast_token(target, key).await,
            Request::Mistake(mistake) => make_mistake(target, *mistake, key).await,
        };
        let code = result.as_ref().err().and_then(Error::code);
        let is_first_attempt = !matches!(request, Request::Repetition(..) | Request::ExpiringToken);
        let fate = match code {
            _ if result.is_ok() => Fate::Acknowledged,
            Some(400..500 | 503 | 507) if is_first_attempt => Fate::Rejected,
            _ => Fate::Unknown,
        };
        let is_member = self.targets.lock().unwrap().contains_key(&target.name);
        let is_wrong = match request {
            Request::Mistake(_) => result.is_ok(),
            _ => is_valid && is_member && matches!(code, Some(400..=404 | 422)),
        };
        let mut ledger = self.ledger();
        ledger.finish(key, epoch, fate);
        *ledger.tally.entry(if is_first_attempt { "request" } else { "repeated request" }).or_default() += 1;
        if is_wrong {
            ledger.violations.push(format!("{request:?} for row {key} through {} got {result:?}", target.name));
        }
        result
    }

    /// The repetition must not report a clean failure for a handler that has started.
    async fn outlast_token(&self, target: &Target, key: i64) -> Result<(), Error> {
        let token = target.socket.timeout(target.timeout).add_user(&token_request(Some(SHORT_TOKEN_LIFETIME))).await?;
        let duration_ms = u64::try_from(SHORT_TOKEN_LIFETIME.as_millis()).unwrap() + 100;
        drop(keyed(target, &target.anonymous.bearer(token), Route::Delivery, key, duration_ms).await);
        let result = keyed(target, &target.user, Route::Delivery, key, duration_ms).await;
        let has_started = self.shop_dir.join(shop::delivery_file(key)).exists();
        if let Err(error) = &result
            && has_started
            && matches!(error.code(), Some(400..429))
        {
            self.ledger().violations.push(format!("the delivery {key} has started, but its outcome is: {error}"));
        }
        result
    }
}

/// A token of the shop's customer.
pub fn token_request(expire_after: Option<Duration>) -> UserRequest {
    expire_after.into_iter().fold(UserRequest::token("customer".parse().unwrap()), UserRequest::expire_after)
}

async fn sql(target: &Target, sql: String, is_transaction: bool) -> Result<(), Error> {
    let client = target.socket.timeout(target.timeout);
    match is_transaction {
        true => client.query::<Value>(Method::POST, "/1.0/transaction", &sql).await.map(drop),
        false => client.sql(&SqlRequest::new(sql)).await.map(drop),
    }
}

async fn keyed(target: &Target, client: &Client, route: Route, key: i64, duration_ms: u64) -> Result<(), Error> {
    let request = client.once().key(format!("row-{key}")).deadline(target.timeout);
    request.query(Method::POST, route.path(), (key, duration_ms)).await
}

async fn make_mistake(target: &Target, mistake: Mistake, key: i64) -> Result<(), Error> {
    let after_row = |failing: &str| format!("INSERT INTO rows VALUES ({key}, {key}); {failing}");
    match mistake {
        Mistake::UnrepeatableWrite => sql(target, shop::UNREPEATABLE_WRITE.to_owned(), false).await,

        Mistake::UnrepeatableTransaction => sql(target, after_row(shop::UNREPEATABLE_WRITE), true).await,
        // The index calls a function that rejects negative numbers.
        Mistake::FailingFunction => sql(target, format!("INSERT INTO rows VALUES (-{key}, -{key})"), false).await,
        Mistake::ViolatedConstraint => sql(target, after_row("INSERT INTO rows VALUES (0, NULL)"), true).await,
        Mistake::WrongToken => {
            keyed(target, &target.anonymous.bearer("mcu_wrong".to_owned()), Route::Order, key, 0).await
        }
    }
}
