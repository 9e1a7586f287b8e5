//! Clients that read keys and change them by compare-and-set, and followers of the changes.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cluster_tests::DEADLINE;
use microcluster_client::Client;
use rand::RngExt;
use tokio::time::timeout;

use super::history::{Action, Call, Change, History};
use super::store::{Lines, PREFIX, Store};
use crate::histories::clients::{Outcome, Session};
use crate::histories::test_bed::{Bed, Load};

const KEYS: usize = 12;
/// After this time without a change, a follower continues at the next member.
const SILENCE_MAX: Duration = Duration::from_secs(1);
const RECONNECT_PAUSE: Duration = Duration::from_millis(20);

/// Runs the clients while the bed brings its faults.
pub async fn record<S: Store>(bed: &mut Bed, members: &[Client]) -> History {
    let (run, load) = (bed.run.clone(), Load::chosen());
    let mut marker = Worker::new(run.session(0, members, &mut bed.random));
    let (first, last_version) = (marker.mark::<S>().await, Arc::new(AtomicU64::new(u64::MAX)));
    let followers = run.clients(members.len(), members, &mut bed.random, |session| {
        follow::<S>(session, first.clone(), last_version.clone())
    });
    let workers =
        run.clients(load.clients, members, &mut bed.random, |session| Worker::new(session).work::<S>(load.pause_max));
    bed.disturb().await;
    let mut calls = workers.join_all().await.concat();
    marker.list::<S>().await;
    last_version.store(marker.mark::<S>().await.version, Ordering::SeqCst);
    calls.extend(marker.calls);
    let followers = timeout(DEADLINE, followers.join_all()).await.expect("the followers get the last change");
    History { calls, followers }
}

/// Follows the changes from the first one to the last version, at one member after the other.
async fn follow<S: Store>(mut session: Session, first: Change, last_version: Arc<AtomicU64>) -> Vec<Change> {
    let mut changes = vec![first];
    let version = |changes: &[Change]| changes[changes.len() - 1].version;
    while version(&changes) < last_version.load(Ordering::SeqCst) {
        let member = session.next_member().timeout(SILENCE_MAX);
        if let Some(mut lines) = Lines::open(&member, S::follow(version(&changes))).await {
            while let Ok(Some(text)) = timeout(SILENCE_MAX, lines.next()).await {
                changes.extend(text.lines().filter_map(S::change));
            }
        }
        tokio::time::sleep(RECONNECT_PAUSE).await;
    }
    // A write with an unknown outcome can come still later.
    changes.retain(|change| change.version <= last_version.load(Ordering::SeqCst));
    changes
}

struct Worker {
    session: Session,
    calls: Vec<Call>,
}

impl Worker {
    fn new(session: Session) -> Worker {
        Worker { session, calls: Vec::new() }
    }

    async fn work<S: Store>(mut self, pause_max: Duration) -> Vec<Call> {
        while self.session.continues(pause_max).await {
            let key = format!("{PREFIX}{}", self.session.random.random_range(0..KEYS));
            let Some(version) = self.get::<S>(&key).await else { continue };
            match self.session.random.random_range(0..100) {
                0..45 => drop(self.put::<S>(&key, version).await),
                45..55 if version != 0 => self.delete::<S>(key, version).await,
                55..60 => self.list::<S>().await,
                _ => {}
            }
        }
        self.calls
    }

    /// Creates a key that no other client uses.
    async fn mark<S: Store>(&mut self) -> Change {
        cluster_tests::eventually("a new key is written", async || {
            let key = format!("{PREFIX}-mark{}", self.session.run.new_number());
            self.put::<S>(&key, 0).await.ok_or("no answer")
        })
        .await
    }

    /// Returns the version of the key, if a member responds.
    async fn get<S: Store>(&mut self, key: &str) -> Option<u64> {
        let member = self.session.member();
        let (span, outcome, item) = self.session.observe(S::get(&member, key)).await;
        self.calls.push(Call { span, outcome, action: Action::Get { key: key.into(), item } });
        outcome.is_certain().then(|| item.map_or(0, |item| item.version))
    }

    async fn list<S: Store>(&mut self) {
        let member = self.session.member();
        if let (span, Outcome::Done, Some(items)) = self.session.observe(S::list(&member)).await {
            self.calls.push(Call { span, outcome: Outcome::Done, action: Action::List { items } });
        }
    }

    async fn put<S: Store>(&mut self, key: &str, expected: u64) -> Option<Change> {
        let (member, value) = (self.session.member(), self.session.run.new_number());
        let (span, outcome, version) = self.session.observe(S::put(&member, key, value, expected)).await;
        self.calls.push(Call { span, outcome, action: Action::Put { key: key.into(), value, expected, version } });
        Some(Change { version: version?, key: key.into(), value: Some(value) })
    }

    async fn delete<S: Store>(&mut self, key: String, expected: u64) {
        let member = self.session.member();
        let (span, outcome, _) = self.session.observe(S::delete(&member, &key, expected)).await;
        self.calls.push(Call { span, outcome, action: Action::Delete { key, expected } });
    }
}
