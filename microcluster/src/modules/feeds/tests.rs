//! Tests of histories on in-process clusters: readers, subscribers and retention.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Wake, Waker};
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;

use tokio::task::JoinSet;

use super::history::READERS_MAX;
use super::{Columns, FollowError, Follower, Histories, History, Kept};
use crate::db::{Database, Error};
use microcluster_db::internal::harness::{Cluster, until};

const TABLE: &str = "CREATE TABLE events (number INTEGER PRIMARY KEY, at INTEGER, text TEXT)";

/// The changes of `events` as their texts, on one member.
struct Events {
    history: History<String>,
    database: Database,
    tasks: JoinSet<Result<(), Error>>,
}

impl Events {
    fn of(database: Database, kept: Kept) -> Events {
        let columns = Columns { table: "events", number: "number", time: "at", carried: &["text"] };
        let history = History::new(columns, kept, |row| row.get("text"));
        // The last digit is the topic.
        let history = history.with_topics(|text: &String| vec![text[text.len() - 1..].to_owned()]);
        let mut tasks = JoinSet::new();
        let (own, open) = (history.clone(), database.clone());
        tasks.spawn(async move { own.run(&open).await });
        Events { history, database, tasks }
    }

    async fn follow(&self, after: impl Into<Option<i64>>) -> Result<Follower<String>, FollowError> {
        self.history.follow(&self.database, after.into()).await
    }
}

async fn write(database: &Database, texts: std::ops::Range<i64>) {
    let sql = "WITH RECURSIVE n (i) AS (VALUES (?1) UNION ALL SELECT i + 1 FROM n WHERE i < ?2)
               INSERT INTO events (at, text) SELECT unixepoch() * 1000, i FROM n";
    database.execute(sql, (texts.start, texts.end - 1)).await.unwrap();
}

/// The next texts, each the number of its change.
async fn expect(subscriber: &mut Follower<String>, numbers: std::ops::Range<i64>) {
    for number in numbers {
        let change = tokio::time::timeout(Duration::from_mins(1), subscriber.next()).await;
        let change = change.unwrap_or_else(|_| panic!("{number} does not come")).unwrap();
        assert_eq!((change.as_str(), subscriber.number()), (number.to_string().as_str(), number));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn histories_that_wake_up_together_share_a_few_connections() {
    static READING: AtomicUsize = AtomicUsize::new(0);
    static PEAK: AtomicUsize = AtomicUsize::new(0);
    let cluster = Cluster::new(1).await;
    let database = cluster.db(1);
    database.execute(TABLE, ()).await.unwrap();
    let decode = |row: &rusqlite::Row<'_>| {
        PEAK.fetch_max(READING.fetch_add(1, Ordering::SeqCst) + 1, Ordering::SeqCst);
        // Gives the other reads a chance to overlap with this one.
        std::thread::sleep(Duration::from_millis(10));
        READING.fetch_sub(1, Ordering::SeqCst);
        row.get::<_, String>("text")
    };
    let columns = Columns { table: "events", number: "number", time: "at", carried: &["text"] };
    let all: Vec<_> = (0..30).map(|_| History::new(columns, Kept::default(), decode)).collect();
    let (mut histories, mut tasks, open) = (Histories::default(), JoinSet::new(), database.clone());
    all.iter().for_each(|history| histories.add(history));
    tasks.spawn(async move { histories.run(&open).await });
    let mut subscribers = Vec::new();
    for history in &all {
        subscribers.push(history.follow(&database, None).await.unwrap());
    }
    write(&database, 1..2).await;
    for subscriber in &mut subscribers {
        expect(subscriber, 1..2).await;
    }
    assert!(PEAK.load(Ordering::SeqCst) <= READERS_MAX, "{PEAK:?} concurrent reads");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ten_thousand_followers_cost_one_read_of_each_change() {
    let cluster = Cluster::new(1).await;
    let database = cluster.db(1);
    database.execute(TABLE, ()).await.unwrap();
    let events = Events::of(database.clone(), Kept::default());
    let (followers, changes) = (10_000, 20);
    let mut following = JoinSet::new();
    let memory = memory_kib();
    let begun = Instant::now();
    let mut subscribed = vec![events.follow(None).await.unwrap()];
    for _ in 1..followers {
        subscribed.push(events.follow(0).await.unwrap());
    }
    // Only now, so that subscribing does not count towards the deadline of the first change.
    for mut subscriber in subscribed {
        following.spawn(async move { expect(&mut subscriber, 1..changes + 1).await });
    }
    let begin = begun.elapsed();
    assert_eq!(events.history.followers(), followers);
    let begun = Instant::now();
    for number in 1..=changes {
        write(&database, number..number + 1).await;
    }
    while let Some(done) = following.join_next().await {
        done.unwrap();
    }
    eprintln!(
        "{followers} followers began in {begin:?}, took {changes} changes in {:?}, and {} KiB more memory",
        begun.elapsed(),
        memory_kib().saturating_sub(memory)
    );
    assert_eq!(events.history.changes_read(), changes as u64);
    assert_eq!(events.history.followers(), 0);
}

/// Counts how often a task is woken.
#[derive(Default)]
struct Wakes(AtomicUsize);

impl Wake for Wakes {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn followers_of_a_topic_sleep_while_other_changes_come() {
    let cluster = Cluster::new(1).await;
    let database = cluster.db(1);
    database.execute(TABLE, ()).await.unwrap();
    let events = Events::of(database.clone(), Kept::default());
    let mut all = events.follow(0).await.unwrap();
    write(&database, 1..5).await;
    // From now on the reader wakes followers for changes alone, and not because it has begun.
    expect(&mut all, 1..5).await;
    let mut nine = events.history.follow_topics(&database, Some(0), ["9"]).await.unwrap();
    let wakes = Arc::new(Wakes::default());
    let waker = Waker::from(wakes.clone());
    let mut next = Box::pin(nine.next());
    assert!(next.poll_unpin(&mut Context::from_waker(&waker)).is_pending());
    write(&database, 5..9).await;
    expect(&mut all, 5..9).await;
    assert_eq!(wakes.0.load(Ordering::SeqCst), 0);
    write(&database, 9..10).await;
    assert_eq!(next.await.unwrap().as_str(), "9");

    // More others than memory and table keep.
    let others = "WITH RECURSIVE n (i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n WHERE i < 6000)
                  INSERT INTO events (at, text) SELECT 0, i * 10 FROM n";
    database.execute(others, ()).await.unwrap();
    write(&database, 9..10).await;
    // The reader has all of them before the table loses some.
    while all.number() < 6010 {
        all.next().await.unwrap();
    }
    let mut late = events.history.follow_topics(&database, Some(0), ["9"]).await.unwrap();
    let read = events.history.changes_read();
    assert_eq!((late.next_in_memory().await.unwrap(), late.number()), (None, 0));
    assert_eq!(events.history.changes_read(), read);
    assert_eq!((late.next().await.unwrap().as_str(), late.number()), ("9", 9));

    database.execute("DELETE FROM events WHERE number < 6000", ()).await.unwrap();
    assert_eq!((nine.next().await.unwrap().as_str(), nine.number()), ("9", 6010));
}

fn memory_kib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    line.and_then(|line| line.trim().strip_suffix(" kB")?.trim().parse().ok()).unwrap_or(0)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_continues_from_its_number_on_any_member() {
    let cluster = Cluster::new(3).await;
    cluster.db(1).execute(TABLE, ()).await.unwrap();
    let members = [1, 2, 3].map(|id| Events::of(cluster.db(id), Kept::default()));
    write(&cluster.db(2), 1..8000).await;
    let mut number = 0;
    for (turn, member) in members.iter().cycle().take(9).enumerate() {
        let mut subscriber = member.follow(number).await.unwrap();
        // From behind the changes in memory to their end, and past it.
        expect(&mut subscriber, number + 1..number + 880).await;
        number = subscriber.number();
        write(&cluster.db(turn as u64 % 3 + 1), 8000 + turn as i64 * 10..8010 + turn as i64 * 10).await;
    }
    let mut last = members[0].follow(number).await.unwrap();
    expect(&mut last, number + 1..8090).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_learns_which_changes_are_gone_and_which_never_were() {
    let cluster = Cluster::new(1).await;
    let database = cluster.db(1);
    database.execute(TABLE, ()).await.unwrap();
    let events = Events::of(database.clone(), Kept::default());
    write(&database, 1..101).await;
    let mut slow = events.follow(50).await.unwrap();
    let mut quick = events.follow(100).await.unwrap();
    assert_matches!(events.follow(101).await, Err(FollowError::NeverGiven { after: 101, newest: 100 }));

    events.history.jump(&database, 1000).await.unwrap();
    write(&database, 1001..1003).await;
    let gone = |subscriber: Result<_, FollowError>| match subscriber {
        Err(FollowError::TooLate { after, oldest }) => (after, oldest),
        other => panic!("{other:?}"),
    };
    assert_eq!(gone(quick.next().await), (100, 1001));
    expect(&mut slow, 51..52).await;
    expect(&mut events.follow(1000).await.unwrap(), 1001..1003).await;

    database.execute("DELETE FROM events WHERE number < 1002", ()).await.unwrap();
    assert_eq!(gone(events.follow(1).await.map(|_| Arc::default())), (1, 1002));
    database.execute("DELETE FROM events WHERE number > 0", ()).await.unwrap();
    let reported = match events.follow(1002).await {
        // The reader has not found that out yet.
        Ok(mut subscriber) => subscriber.next().await.map(|_| ()),
        Err(error) => Err(error),
    };
    assert_matches!(reported, Err(FollowError::NeverGiven { after: 1002, newest: 0 }));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_shortens_a_history() {
    let mut cluster = Cluster::with_schema(3, TABLE).await;
    // Each write of the leader deletes a twentieth of this.
    let kept = Kept { changes: 1000, ..Kept::default() };
    let mut members = [1, 2, 3].map(|id| Events::of(cluster.db(id), kept));
    write(&cluster.db(1), 1..1501).await;
    let count = async |database: &Database| {
        let sql = "SELECT count(*) FROM events";
        let count = database.query_row(crate::db::Consistency::Linearizable, sql, (), |row| row.get::<_, i64>(0));
        count.await.unwrap().unwrap()
    };
    until("the history is short", || async { (1..=1000).contains(&count(&cluster.db(2)).await) }).await;
    let leader = cluster.leader().await;
    cluster.kill(leader).await;
    members[leader as usize - 1].tasks.join_next().await.unwrap().unwrap().unwrap_err();
    let other = leader % 3 + 1;
    write(&cluster.db(other), 1501..2001).await;
    until("the next leader goes on", || async { count(&cluster.db(other)).await <= 1000 }).await;
    expect(&mut members[other as usize - 1].follow(1950).await.unwrap(), 1951..2001).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_history_runs_again_after_a_rebuild() {
    let cluster = Cluster::new(1).await;
    let database = cluster.db(1);
    database.execute(TABLE, ()).await.unwrap();
    let mut events = Events::of(database.clone(), Kept::default());
    write(&database, 1..3).await;
    expect(&mut events.follow(0).await.unwrap(), 1..3).await;
    events.tasks.shutdown().await;
    assert_matches!(events.follow(0).await, Err(FollowError::Database(Error::ShuttingDown)));
    let (history, open) = (events.history.clone(), database.clone());
    events.tasks.spawn(async move { history.run(&open).await });
    until("followers are served again", || async { events.follow(0).await.is_ok() }).await;
    expect(&mut events.follow(0).await.unwrap(), 1..3).await;
}
