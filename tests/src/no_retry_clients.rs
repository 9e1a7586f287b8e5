//! Readers and writers that never retry, and keep using the same member while it restarts.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use http::Method;
use microcluster_client::{Client, Empty, Error, SqlRequest};
use tokio::task::JoinSet;

use crate::{Daemon, eventually};

/// Pause between two requests of a client, which leaves CPU time to the daemons.
const PAUSE: Duration = Duration::from_millis(10);

/// The way to the table `notes`.
#[derive(Clone, Copy, Debug)]
pub enum Requests {
    /// The routes of the product [`notes`](crate::notes).
    Product,
    /// SQL on the control socket.
    Sql,
}

/// A writer and a reader for each member. Dropping this ends them.
#[derive(Debug)]
pub struct Unretried {
    shared: Arc<Shared>,
    members: Vec<Arc<Member>>,
    tasks: JoinSet<()>,
}

/// What the clients have seen.
#[derive(Clone, Debug, Default)]
pub struct Tally {
    /// The writes that were acknowledged.
    pub writes: u64,
    /// The reads that succeeded.
    pub reads: u64,
    /// Requests to a restarting member that found no connection, or lost it.
    pub cut: u64,
    /// Requests that a released version rejected while it stopped or started.
    pub refused: u64,
    /// Transactions that lost against the other writers of their table too often, as on a busy machine.
    pub conflicts: u64,
    /// The longest request to a member that was not restarting.
    pub wait_max: Duration,
    /// All other errors, and reads that missed an acknowledged write.
    pub failures: Vec<String>,
}

#[derive(Debug, Default)]
struct Shared {
    is_stopped: AtomicBool,
    next_id: AtomicU64,
    /// The id of an acknowledged write.
    written: AtomicU64,
    tally: Mutex<Tally>,
}

#[derive(Debug, Default)]
struct Member {
    name: String,
    /// Counts the beginnings and ends of restarts, so it is odd during one.
    restarts: AtomicU64,
    /// Whether the last restart was from or to a version that responds with 503 meanwhile.
    may_reject: AtomicBool,
    writes: AtomicU64,
}

impl Unretried {
    /// Starts the clients of these members.
    pub fn start<'a>(daemons: impl IntoIterator<Item = &'a Daemon>, requests: Requests) -> Self {
        let (shared, mut members, mut tasks) = (Arc::new(Shared::default()), Vec::new(), JoinSet::new());
        for daemon in daemons {
            let member = Arc::new(Member { name: daemon.name().to_string(), ..Member::default() });
            for is_writer in [true, false] {
                tasks.spawn(send_requests(daemon.client(), requests, is_writer, member.clone(), shared.clone()));
            }
            members.push(member);
        }
        Unretried { shared, members, tasks }
    }

    /// Runs the restart of a member. Meanwhile its own clients may find no connection.
    pub async fn during_restart(&self, name: &str, may_reject: bool, restart: impl Future<Output = ()>) {
        let member = self.members.iter().find(|member| member.name == name).expect("a member with clients");
        member.may_reject.store(may_reject, Ordering::SeqCst);
        member.restarts.fetch_add(1, Ordering::SeqCst);
        restart.await;
        member.restarts.fetch_add(1, Ordering::SeqCst);
    }

    /// Waits until each member has acknowledged some more writes.
    ///
    /// # Panics
    /// When a request has failed.
    pub async fn advance(&self) {
        let goals: Vec<u64> = self.members.iter().map(|member| member.writes.load(Ordering::SeqCst) + 5).collect();
        eventually("each member acknowledges writes", async || {
            self.tally();
            let is_behind = |(member, goal): &(&Arc<Member>, &u64)| member.writes.load(Ordering::SeqCst) < **goal;
            self.members.iter().zip(&goals).find(is_behind).map_or(Ok(()), |(member, _)| Err(member.name.clone()))
        })
        .await;
    }

    /// Ends the clients.
    ///
    /// # Panics
    /// When a request has failed.
    pub async fn stop(mut self) -> Tally {
        self.shared.is_stopped.store(true, Ordering::SeqCst);
        while let Some(ended) = self.tasks.join_next().await {
            ended.expect("a client");
        }
        self.tally()
    }

    fn tally(&self) -> Tally {
        let tally = self.shared.tally.lock().unwrap().clone();
        assert!(tally.failures.is_empty(), "{tally:#?}");
        tally
    }
}

async fn send_requests(client: Client, requests: Requests, is_writer: bool, member: Arc<Member>, shared: Arc<Shared>) {
    while !shared.is_stopped.load(Ordering::SeqCst) {
        tokio::time::sleep(PAUSE).await;
        let (restarts, sent_at) = (member.restarts.load(Ordering::SeqCst), Instant::now());
        let (id, outcome) = if is_writer {
            let id = shared.next_id.fetch_add(1, Ordering::SeqCst) + 1;
            (id, requests.write(&client, id).await.map(|()| true))
        } else {
            let id = shared.written.load(Ordering::SeqCst);
            (id, requests.has(&client, id).await.map(|has| has || id == 0))
        };
        let is_restarting = restarts % 2 == 1 || restarts != member.restarts.load(Ordering::SeqCst);
        let mut tally = shared.tally.lock().unwrap();
        if !is_restarting {
            tally.wait_max = tally.wait_max.max(sent_at.elapsed());
        }
        match outcome {
            Ok(true) if is_writer => {
                shared.written.store(id, Ordering::SeqCst);
                member.writes.fetch_add(1, Ordering::SeqCst);
                tally.writes += 1;
            }
            Ok(true) => tally.reads += 1,
            Ok(false) => tally.failures.push(format!("{} lacks the acknowledged note {id}", member.name)),
            Err(Error::Unreachable { .. } | Error::Interrupted { .. }) if is_restarting => tally.cut += 1,
            // The stop has cut the request off after the drain timeout.
            Err(Error::Status { code: 504, .. }) if is_restarting => tally.cut += 1,
            Err(Error::Status { code: 503, .. }) if is_restarting && member.may_reject.load(Ordering::SeqCst) => {
                tally.refused += 1;
            }
            Err(Error::Status { code: 409, .. }) if is_writer && matches!(requests, Requests::Product) => {
                tally.conflicts += 1;
            }
            Err(error) => tally.failures.push(format!("{}, note {id}: {error:?}", member.name)),
        }
    }
}

impl Requests {
    async fn write(self, client: &Client, id: u64) -> Result<(), Error> {
        match self {
            Requests::Product => client.query::<Empty>(Method::PUT, &format!("/1.0/notes/{id}"), ()).await.map(drop),
            Requests::Sql => {
                client.sql(&SqlRequest::new(format!("INSERT INTO notes (id) VALUES ({id})"))).await.map(drop)
            }
        }
    }

    async fn has(self, client: &Client, id: u64) -> Result<bool, Error> {
        match self {
            Requests::Product => Ok(client.query::<u64>(Method::GET, &format!("/1.0/notes/{id}"), ()).await? == 1),
            Requests::Sql => {
                let results = client.sql(&SqlRequest::new(format!("SELECT id FROM notes WHERE id = {id}"))).await?;
                Ok(results.into_iter().filter_map(|result| result.rows).flatten().count() == 1)
            }
        }
    }
}
