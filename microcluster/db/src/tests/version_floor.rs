//! Clusters below the version floor: members of this version among themselves, and next to an earlier version.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use openraft::raft::{AppendEntriesRequest, VoteResponse};
use parking_lot::Mutex;

use crate::entry::{Batch, Body, Outcome, Request, RequestId, Scope, Vote};
use crate::harness::{Cluster, address, number, script, until};
use crate::raft::network::message::{AppendResponse, Frame, kind};
use crate::raft::network::testing;
use crate::raft::{Call, Reply};
use crate::support::internal_handle::{AsInternal, Internal};
use crate::tests::virtual_time;
use crate::{
    Budgets, Consistency, Database, Error, Level, ModuleSchemas, Options, PeerConnector, PeerStream, Timings, Upgrade,
    level,
};

pub(super) const LEVEL_OF_0_1_2: u64 = 12;
const FLOOR_OF_0_1_18: u64 = 19;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn transactions_lose_no_update_before_during_and_after_the_conversion() {
    for released in [3, 10, LEVEL_OF_0_1_2, 16, 18, Level::FLOOR - 1] {
        let cluster = Cluster::at_level(3, released).await;
        let db = cluster.db(1);
        script(&db, "CREATE TABLE c(n INTEGER, at); INSERT INTO c VALUES (0, NULL)").await.unwrap();
        let increment = |db: Database| async move {
            for _ in 0..20 {
                let increment = db.local_transaction(|tx| {
                    let n: i64 = tx.query_row("SELECT n FROM c", (), |row| row.get(0))?;
                    tx.execute("UPDATE c SET n = ?1, at = datetime('now')", [n + 1])
                });
                increment.await.unwrap();
            }
        };
        let tasks = [1, 2, 3].map(|id| tokio::spawn(increment(cluster.db(id))));
        until("some transactions have committed", async || number(&db, "SELECT n FROM c").await >= 10).await;
        let from = db.read(Consistency::Local, level).await.unwrap();
        let (to, modules) = (Level { internal: Level::FLOOR, ..from.clone() }, &ModuleSchemas::new());
        let internal = &[crate::state::KEY_PROBE_TABLE; Level::FLOOR as usize];
        let upgrade = Upgrade { internal, ..Upgrade::new(from, to, modules) };
        assert!(db.internal().upgrade(upgrade).await.unwrap());
        join_all(tasks).await.into_iter().for_each(Result::unwrap);
        script(&db, "SAVEPOINT s; UPDATE c SET n = n + 1; RELEASE s").await.unwrap();
        assert_eq!(number(&db, "SELECT n FROM c").await, 61, "from level {released}");
        cluster.assert_verified().await;
    }
}

#[test]
fn a_member_leads_below_the_floor_only_while_no_earlier_version_responds() {
    virtual_time::run(async || {
        let (_cluster, db, peers) = among_mocks(Level::FLOOR - 1).await;
        until("the member has tried twice", async || peers.count(kind::VERSION_FLOOR) > 4).await;
        db.inner.consensus.campaign().await;
        let survey = db.internal().survey_versions().await;
        assert_eq!((survey.earlier, survey.upgraded), ([(3, "c3".to_owned())].into(), [1, 2].into()));
        assert_eq!(peers.count(kind::PRE_VOTE) + peers.count(kind::VOTE), 0, "although c1 and c2 are a majority");

        peers.0.lock().is_c3_stopped = true;
        until("the member leads", async || db.status().is_leader()).await;
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert!(db.status().is_leader());

        peers.0.lock().is_c3_stopped = false;
        until("the member steps down", async || !db.status().is_leader()).await;
        let votes = peers.count(kind::VOTE);
        tokio::time::sleep(Duration::from_secs(10)).await;
        assert_eq!(peers.count(kind::VOTE), votes);
        db.internal().shutdown().await;
    });
}

#[test]
fn a_leader_of_an_earlier_version_gets_writes_only_from_the_floor_on() {
    virtual_time::run(async || {
        for (level, calls) in [(Level::FLOOR - 1, 0), (Level::FLOOR, 1)] {
            let (_cluster, db, peers) = among_mocks(level).await;
            peers.0.lock().rejects_candidates = true;
            let heartbeat = AppendEntriesRequest {
                vote: Vote::new_committed(99, 3),
                prev_log_id: None,
                leader_commit: None,
                entries: vec![],
            };
            db.inner.consensus.append(heartbeat, false).await;
            until("c3 leads", async || db.status().leader == Some(3)).await;
            let written = db.execute("CREATE TABLE t(a)", ()).await;
            assert_eq!((peers.count(kind::WRITE) + peers.count(kind::CLAIMED_WRITE)).min(1), calls, "{written:?}");
            assert_eq!(matches!(written, Err(Error::NoQuorum { .. })), calls == 0, "{written:?}");
            db.internal().shutdown().await;
        }
    });
}

/// Logs a script without running it first, as versions up to 0.1.2 did.
pub(super) async fn log_unexecuted(leader: &Database, script: String) -> Outcome {
    let (request, (sender, response)) = (request(script), crate::state::ResponseSender::channel());
    leader.inner.shared.waiters.register([(request.id, sender)]);
    let command = Batch { requests: vec![request] }.encode().unwrap();
    leader.inner.consensus.openraft().client_write(command).await.unwrap();
    response.await.unwrap().unwrap().outcome
}

fn request(script: String) -> Request {
    let (id, body) = (RequestId { origin: rand::random(), sequence: 1 }, Body::Script(script));
    Request { id, completed_below: 1, time_ms: 0, seed: 0, only_in_term: None, scope: Scope::User, write: body.into() }
}

/// Opens c1 of a stopped cluster of three at `level`, whose other members are [`Mocks`].
async fn among_mocks(level: u64) -> (Cluster, Database, Mocks) {
    let mut cluster = Cluster::at_level(3, level).await;
    cluster.wait_same().await;
    for id in [3, 2, 1] {
        cluster.kill(id).await;
    }
    let mocks = Mocks::default();
    let options = Options {
        supervisor: Default::default(),
        credential_tables: Vec::new(),
        journals: Default::default(),
        compares_clocks: false,
        dir: cluster.dir(1).to_owned(),
        node_id: 1,
        is_member: true,
        connector: Arc::new(mocks.clone()),
        internal_schema: Vec::new(),
        timings: Timings { request: Duration::from_secs(2), ..Timings::default() },
        budgets: Budgets::default(),
        runtime: tokio::runtime::Handle::current(),
    };
    let db = Internal::<Database>::open(options).await.unwrap();
    (cluster, db, mocks)
}

/// c2 has this version, and c3 an earlier one. Both vote and accept entries, but never campaign.
#[derive(Clone, Default)]
struct Mocks(Arc<Mutex<MockState>>);

#[derive(Default)]
struct MockState {
    /// The kinds of the calls so far.
    calls: Vec<u8>,
    is_c3_stopped: bool,
    rejects_candidates: bool,
}

impl Mocks {
    fn count(&self, kind: u8) -> usize {
        self.0.lock().calls.iter().filter(|call| **call == kind).count()
    }
}

impl PeerConnector for Mocks {
    fn connect(&self, to: String) -> Pin<Box<dyn Future<Output = io::Result<PeerStream>> + Send>> {
        let (state, is_c3) = (Arc::clone(&self.0), to == address(3));
        let reply = move |frame: &Bytes| {
            let (mut state, frame) = (state.lock(), Frame::parse(frame.clone()).unwrap());
            state.calls.push(frame.kind);
            match frame.call().unwrap() {
                _ if is_c3 && state.is_c3_stopped => None,
                Call::VersionFloor if is_c3 => Some(Reply::VersionFloor(FLOOR_OF_0_1_18)),
                Call::VersionFloor => Some(Reply::VersionFloor(Level::FLOOR)),
                Call::PreVote(_) => Some(Reply::WouldVote(!state.rejects_candidates)),
                Call::Vote(request) => Some(Reply::Vote(VoteResponse::new(request.vote, request.last_log_id, true))),
                Call::Append(_) => Some(Reply::Append(AppendResponse::Success)),
                _ => Some(Reply::Failed("unknown call".to_owned())),
            }
        };
        Box::pin(async move { Ok(testing::member(reply)) })
    }
}
