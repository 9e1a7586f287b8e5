//! The numbers that must not repeat, and a watcher that is away between two checks.

use std::collections::BTreeSet;

use cluster_tests::{DEADLINE, eventually};
use microcluster_client::{Change, Error};
use serde_json::Value;

use super::load::Request;
use super::site::Site;

const NEWEST: &str = "SELECT coalesce(max(number), 0) FROM feed_rows";
const LIST: &str = "SELECT (SELECT max(number) FROM feed_rows), group_concat(key) FROM rows WHERE key > 0";
const NEXT_TICKET: &str = "INSERT INTO tickets SELECT coalesce(max(number), 0) + 1 FROM tickets RETURNING number";
/// Clients in JavaScript keep numbers below this one exactly.
const NUMBER_LIMIT: i64 = 1 << 53;

/// What the clients remember across all restores, recoveries and new clusters.
#[derive(Default)]
pub struct Numbers {
    /// The highest number of the feed that any member is known to have had.
    issued: i64,
    /// The last number of the application's counter, unless the cluster may have lost it together with a jump.
    pub ticket: i64,
    /// The watcher's position, and the keys that it believes to exist.
    view: Option<(i64, BTreeSet<i64>)>,
}

impl Site {
    /// Call this before the machines or their tables are replaced.
    pub async fn note_numbers(&mut self) {
        for member in self.members.iter().filter(|member| member.daemon.is_running()) {
            if let Ok(Ok(rows)) = tokio::time::timeout(self.patience(), member.daemon.sql_local(NEWEST)).await {
                self.numbers.issued = self.numbers.issued.max(rows[0][0].as_i64().unwrap());
            }
        }
    }

    /// The next numbers exceed all earlier ones, and the watcher ends with the true state. Needs a healthy cluster.
    pub async fn check_numbers(&mut self) {
        let at = self.any();
        let target = self.patient_target(at);
        let daemon = &self.members[at].daemon;
        let write = Request::Sql { function: None, is_transaction: false };
        eventually("a row is written", async || self.load.send(&target, write.clone()).await).await;
        let listed = eventually("the rows are listed", async || daemon.try_sql(LIST).await).await.remove(0);
        let newest = listed[0].as_i64().unwrap();
        let keys: BTreeSet<i64> = listed[1].as_str().unwrap().split(',').map(|key| key.parse().unwrap()).collect();
        let issued = self.numbers.issued;
        assert!((issued + 1..NUMBER_LIMIT).contains(&newest), "the feed continues at {newest} after {issued}");
        let ticket = eventually("a ticket is issued", async || daemon.try_sql(NEXT_TICKET).await).await;
        let ticket = ticket[0][0].as_i64().unwrap();
        assert!(ticket > self.numbers.ticket, "the counter continues at {ticket} after {}", self.numbers.ticket);

        if let Some((position, view)) = self.numbers.view.take() {
            let resume = async || {
                let mut view = view.clone();
                let follow = async {
                    let mut feed = target.user.follow::<Change>("/shop/watch", Some(position)).await?;
                    loop {
                        let change = tokio::time::timeout(DEADLINE, feed.next()).await.expect("the next change")?;
                        let row: Value = serde_json::from_str(change.row.unwrap().get()).unwrap();
                        view.extend(row["key"].as_i64().filter(|key| *key > 0));
                        if change.number >= newest {
                            return Ok::<_, Error>(());
                        }
                    }
                };
                match follow.await {
                    Ok(()) => Ok(Some(view)),
                    Err(error) if error.code() == Some(410) => Ok(None),
                    Err(error) => Err(error),
                }
            };
            match eventually("the watcher returns", resume).await {
                Some(view) => {
                    let wrong = &view ^ &keys;
                    assert!(wrong.is_empty(), "a watcher that resumes at {position} is wrong about the rows {wrong:?}");
                    self.note("the watcher resumes", position);
                }
                None => self.note("the watcher lists again", position),
            }
        }
        self.numbers = Numbers { issued: newest, ticket, view: Some((newest, keys)) };
    }
}
