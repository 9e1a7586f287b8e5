//! Clients that insert rows through all members, with the application's functions.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use cluster_tests::DEADLINE;
use http::Method;
use microcluster_client::{Client, SqlRequest};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::Value;
use tokio::sync::{OwnedRwLockWriteGuard, RwLock};
use tokio::task::JoinSet;

/// The pause of each member's writer between two writes.
const PAUSE: Duration = Duration::from_millis(100);

#[derive(Default)]
pub struct Writers {
    /// The functions that the writers use. Each write holds a read lock.
    functions: Arc<RwLock<Vec<String>>>,
    outcomes: Arc<Mutex<Outcomes>>,
    tasks: JoinSet<()>,
}

/// The keys of the writes whose outcome is known.
#[derive(Clone, Default)]
pub struct Outcomes {
    pub acknowledged: BTreeSet<i64>,
    pub rejected: BTreeSet<i64>,
    last_key: i64,
    /// Includes the acknowledged writes that a restore has undone.
    total: u64,
}

impl Writers {
    /// Starts a writer for one member. Some of its writes fail in their function.
    pub fn add(&mut self, client: Client, seed: u64) {
        let (functions, outcomes) = (self.functions.clone(), self.outcomes.clone());
        let mut random = StdRng::seed_from_u64(seed);
        self.tasks.spawn(async move {
            loop {
                tokio::time::sleep(PAUSE).await;
                let functions = functions.read().await;
                let function = functions.choose(&mut random).map_or("abs", String::as_str);
                let sign = if random.random_bool(0.1) { "-" } else { "" };
                write(&client, &outcomes, function, sign, random.random_bool(0.3)).await;
            }
        });
    }

    /// Tries each function once through this member, so that no state of a rollout is too short for a write.
    pub async fn try_each_function(&self, client: &Client) {
        for function in self.functions.read().await.iter() {
            write(client, &self.outcomes, function, "", true).await;
        }
    }

    /// Waits for the running writes, and holds up the others. The guard can change their functions.
    pub async fn pause(&self) -> OwnedRwLockWriteGuard<Vec<String>> {
        self.functions.clone().write_owned().await
    }

    pub fn outcomes(&self) -> MutexGuard<'_, Outcomes> {
        self.outcomes.lock().unwrap()
    }

    pub fn total(&self) -> u64 {
        self.outcomes().total
    }
}

async fn write(client: &Client, outcomes: &Mutex<Outcomes>, function: &str, sign: &str, is_transaction: bool) {
    let key = {
        let mut outcomes = outcomes.lock().unwrap();
        outcomes.last_key += 1;
        outcomes.last_key
    };
    let (client, sql) =
        (client.clone().timeout(DEADLINE), format!("INSERT INTO rows VALUES ({key}, {function}({sign}{key}))"));
    let result = match is_transaction {
        true => client.query::<Value>(Method::POST, "/1.0/transaction", &sql).await.map(drop),
        false => client.sql(&SqlRequest::new(sql)).await.map(drop),
    };
    let mut outcomes = outcomes.lock().unwrap();
    match result {
        Ok(()) => {
            outcomes.acknowledged.insert(key);
            outcomes.total += 1;
        }
        Err(error) if matches!(error.code(), Some(400..500 | 503)) => {
            outcomes.rejected.insert(key);
        }
        Err(_) => {}
    }
}
