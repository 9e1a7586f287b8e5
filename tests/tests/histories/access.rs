//! Access changes under faults.
//!
//! Each round gives access to one holder of each kind, under the names of the round before. A member is then taken
//! away, all access is revoked, and a secret is written. The holders keep retrying on all members while the member
//! returns, and during the next round. `HISTORY_FAULTS` sets the number of rounds.

mod checker;
mod holders;
mod impatient;
mod operations;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster_tests::{DEADLINE, address_free, eventually};
use futures_util::future::join_all;
use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};
use tokio::task::JoinSet;

use self::checker::{History, Tenure};
use self::holders::{Holder, Kind, Site};
use self::operations::Operation;
use crate::histories::clients::{Run, Session};
use crate::histories::test_bed::assert_undamaged;
use crate::histories::{assert_none, setting};

/// The longest pause of a client that uses a member all the time.
const PAUSE_MAX: Duration = Duration::from_secs(3);
/// The pause of a client that waits for the absent member.
const RETRY_PAUSE: Duration = Duration::from_millis(40);
/// The port to which a member moves on its host.
const MOVED_PORT: u16 = 9001;

/// How a member misses the revocations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Absence {
    Kill,
    Partition,
    Pause,
    Restart,
    /// It is down until the log is compacted.
    Snapshot,
    /// It moves to another address, and back.
    Move,
    /// It loses its database.
    Rebuild,
    /// It also misses the join of a member that then misses the revocations too, and forwards requests to it.
    LaggingJoin,
}

type Notes = Arc<Mutex<History>>;

#[tokio::test]
async fn a_revoked_caller_writes_nothing_and_reads_nothing_newer() {
    let (mut site, notes) = (Site::start().await, Notes::default());
    let mut absences = vec![Absence::LaggingJoin, Absence::Partition, Absence::Move, Absence::Rebuild];
    if setting("HISTORY_FAULTS").is_some() {
        absences.extend([Absence::Kill, Absence::Pause, Absence::Restart, Absence::Snapshot]);
    }
    absences.retain(|absence| *absence != Absence::Partition || site.bed.network.is_some());
    absences.shuffle(&mut site.bed.random);
    let rounds = setting("HISTORY_FAULTS").map_or(absences.len(), |count| count as usize);
    let (impatient, mut counts) = (impatient::start(&mut site).await, BTreeMap::<_, u64>::new());
    let mut clients = JoinSet::new();
    for (round, absence) in absences.into_iter().cycle().take(rounds).enumerate() {
        let next = run_round(&mut site, &notes, round, absence).await;
        std::mem::replace(&mut clients, next).shutdown().await;
        *counts.entry(absence).or_default() += 1;
    }
    clients.shutdown().await;
    site.bed.run.end();
    impatient::check(&site, impatient).await;

    let mut history = std::mem::take(&mut *notes.lock().unwrap());
    history.written = operations::written(site.bed.cluster.any()).await;
    let snapshots: usize =
        site.bed.cluster.members.iter().map(|member| member.log().matches("receiving a snapshot").count()).sum();
    println!("access: {counts:?}, {snapshots} snapshots received; {history}");
    assert_none(&history.violations());
    assert_none(&history.never_rejected);
    assert!(snapshots > 0 || !counts.contains_key(&Absence::Snapshot), "no member needed a snapshot");
    site.bed.cluster.all_same(site.bed.cluster.members.len()).await;
    site.bed.cluster.members.iter().filter(|member| !site.rebuilt.contains(member.name())).for_each(assert_undamaged);
    history.finds_what_is_planted();
}

/// Returns the clients that still try.
async fn run_round(site: &mut Site, notes: &Notes, round: usize, absence: Absence) -> JoinSet<()> {
    let (members, run) = (site.bed.cluster.members.len(), site.bed.run.clone());
    let absent = site.bed.random.random_range(0..members);
    let present = (absent + 1) % members;
    let holders = join_all(Kind::ALL.map(|kind| site.admit(kind, round, present))).await;
    let uses = || holders.iter().flat_map(|holder| holder.kind.operations().iter().map(move |it| (holder, *it)));
    // Shows that the operations work, and fills the member's caches.
    join_all(uses().map(async |(holder, operation)| {
        eventually(&format!("{:?} may use {operation:?}", holder.kind), async || {
            match operation.attempt(holder, absent, &run, notes, true).await {
                Some(200..300) => Ok(()),
                status => Err(format!("{status:?}")),
            }
        })
        .await;
    }))
    .await;
    let (granted_at, mut clients, sockets) = (run.now(), JoinSet::new(), site.bed.members());
    for (holder, member) in holders.iter().flat_map(|holder| (0..members).map(move |member| (holder, member))) {
        clients.spawn(keep_trying(holder.clone(), run.session(member, &sockets, &mut site.bed.random), notes.clone()));
    }

    take_away(site, absent, absence).await;
    let mut newcomer = None;
    if absence == Absence::LaggingJoin {
        let (daemon, _) = newcomer.insert(site.add_newcomer(present).await);
        daemon.kill();
    }
    join_all(holders.iter().map(async |holder| {
        let revoking_at = run.now();
        site.revoke(holder, present).await;
        let tenure = Tenure { granted_at, revoking_at, revoked_at: run.now() };
        notes.lock().unwrap().tenures.insert((round, holder.kind), tenure);
    }))
    .await;
    notes.lock().unwrap().secrets_at.push(run.now());
    site.write_secret(round, present).await;
    if absence == Absence::Snapshot {
        site.compact_log(present).await;
    }

    let retries = join_all(uses().map(|(holder, operation)| until_rejected(holder, operation, absent, &run, notes)));
    let forwarded = async {
        let Some((daemon, address)) = &mut newcomer else { return };
        // Requests are forwarded to the next member.
        let forwarder = (absent + members - 1) % members;
        let holders = holders.iter().filter(|holder| holder.kind.operations().contains(&Operation::ForwardedInsert));
        let holders: Vec<_> = holders.map(|holder| holder.redirected(forwarder, *address)).collect();
        let retries = holders.iter().map(|it| until_rejected(it, Operation::ForwardedInsert, forwarder, &run, notes));
        tokio::join!(join_all(retries), daemon.start_again());
    };
    tokio::join!(retries, forwarded, bring_back(site, absent, absence));
    if let Some((daemon, _)) = newcomer {
        site.remove_newcomer(daemon, present).await;
    }
    notes.lock().unwrap().caught_up_at.push(run.now());
    clients
}

async fn until_rejected(holder: &Holder, operation: Operation, member: usize, run: &Run, notes: &Notes) {
    let mut statuses = Vec::new();
    let retry = async {
        while !matches!(statuses.last(), Some(Some(401 | 403))) {
            statuses.push(operation.attempt(holder, member, run, notes, false).await);
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    };
    if tokio::time::timeout(DEADLINE, retry).await.is_err() {
        let (Holder { kind, round, .. }, count, last) = (holder, statuses.len(), statuses.last());
        let text =
            format!("{operation:?} of {kind:?} in round {round}: {count} attempts ended, the last with {last:?}");
        notes.lock().unwrap().never_rejected.push(text);
    }
}

async fn keep_trying(holder: Arc<Holder>, mut session: Session, notes: Notes) {
    while session.continues(PAUSE_MAX).await {
        let operation = *holder.kind.operations().choose(&mut session.random).unwrap();
        operation.attempt(&holder, session.number, &session.run, &notes, false).await;
    }
}

async fn take_away(site: &mut Site, index: usize, absence: Absence) {
    let member = &mut site.bed.cluster.members[index];
    match absence {
        Absence::Kill | Absence::Snapshot | Absence::LaggingJoin => member.kill(),
        Absence::Rebuild => {
            member.kill();
            std::fs::remove_dir_all(member.dir().join("database")).unwrap();
            site.rebuilt.insert(member.name().clone());
        }
        Absence::Move => {
            let on_host = site.bed.network.as_ref().map(|it| SocketAddr::new(it.address(index).ip(), MOVED_PORT));
            member.client().set_address(on_host.map_or_else(address_free, Into::into)).await.unwrap();
        }
        Absence::Restart => assert!(member.stop().await.success()),
        Absence::Pause => member.suspend().await,
        Absence::Partition => site.bed.network.as_ref().unwrap().cut_off(index),
    }
}

async fn bring_back(site: &mut Site, index: usize, absence: Absence) {
    // Requests reach the member first.
    tokio::time::sleep(Duration::from_millis(site.bed.random.random_range(100..800))).await;
    match absence {
        Absence::Kill | Absence::Restart | Absence::Snapshot | Absence::Rebuild | Absence::LaggingJoin => {
            site.bed.cluster.start_all().await;
        }
        Absence::Move => {
            let member = &site.bed.cluster.members[index];
            member.client().set_address(member.address()).await.unwrap();
        }
        Absence::Pause => site.bed.cluster.members[index].resume(),
        Absence::Partition => site.bed.network.as_ref().unwrap().heal(index),
    }
}
