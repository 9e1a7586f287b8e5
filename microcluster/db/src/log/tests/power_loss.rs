//! Tests that after a power loss at any point, the log has all acknowledged changes and a prefix of the others.

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use openraft::RaftLogReader;
use openraft::storage::{RaftLogStorage, RaftLogStorageExt};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::{Content, Disk, LogOptions, LogStore, content, entry, log_id, open};
use crate::entry::{Entry, LogId, Vote};

const ROUNDS: u32 = 100;
const LIVES: u64 = 8;

#[tokio::test]
#[ignore = "slow"]
async fn nothing_acknowledged_is_lost_whenever_the_power_fails() {
    let (rounds, mut torn) = (u64::from(crate::support::fuzz::scaled(ROUNDS)), 0);
    for seed in 0..rounds {
        torn += round(seed).await;
    }
    // Otherwise the rounds tested no interrupted changes.
    assert!(torn > rounds, "only {torn} lives ended within a change");
}

/// Opens and changes a log several times on one disk. Returns how many of these lives ended during a change.
async fn round(seed: u64) -> u64 {
    let mut rng = StdRng::seed_from_u64(seed);
    let disk = Disk::default();
    let mut possible = vec![Content::default()];
    let mut torn = 0;
    for life in 0..LIVES {
        let options = LogOptions {
            segment_bytes: rng.random_range(200..3000),
            allocate_bytes: rng.random_range(1..2000),
            cache_bytes: rng.random_range(0..2000),
            read_bytes: rng.random_range(1..2000),
        };
        if rng.random_bool(0.9) {
            disk.power_for(rng.random_range(0..120));
        }
        let log = match open(&disk, options.clone()) {
            Ok(log) => log,
            Err(super::LogError::Io { .. }) => {
                // The power failed while the log was being opened.
                disk.lose_power(&mut rng);
                open(&disk, options).unwrap_or_else(|error| panic!("seed {seed}, life {life}: {error}"))
            }
            Err(error) => panic!("seed {seed}, life {life}: {error}"),
        };
        // Reads count as operations of the disk, so the power failure is paused.
        let found = log_content(&log, &disk).await;
        assert!(possible.contains(&found), "seed {seed}, life {life}: found {found:#?}\nexpected one of {possible:#?}");
        possible = live(&log, found, &disk, &mut rng, seed).await;
        torn += u64::from(possible.len() > 1);
        drop(log);
        if rng.random_bool(0.3) {
            disk.restart_process();
        } else {
            disk.lose_power(&mut rng);
        }
    }
    torn
}

async fn log_content(log: &LogStore, disk: &Disk) -> Content {
    let power = disk.pause_power();
    let content = content(log).await;
    disk.resume_power(power);
    content
}

/// Changes the log until the power fails or enough is done. Returns the possible contents afterwards.
async fn live(log: &LogStore, start: Content, disk: &Disk, rng: &mut StdRng, seed: u64) -> Vec<Content> {
    let mut model = start;
    for _ in 0..rng.random_range(1..60) {
        let count = rng.random_range(1..5);
        let mut states = vec![model.clone()];
        let mut changes = Vec::new();
        for _ in 0..count {
            let step = Step::random(&model, rng);
            let alone = matches!(step, Step::Truncate(_));
            if alone && !changes.is_empty() {
                break;
            }
            step.apply(&mut model);
            states.push(model.clone());
            changes.push(step.start(log.clone()));
            if alone {
                break;
            }
        }
        // `join_all` polls the changes in order, so they are queued in order.
        let results = join_all(changes).await;
        let acknowledged = results.iter().take_while(|result| result.is_ok()).count();
        assert!(
            results[acknowledged..].iter().all(Result::is_err),
            "seed {seed}: a change was acknowledged after one that failed"
        );
        if acknowledged < results.len() {
            let rejected = log.clone().save_vote(&Vote::new(u64::MAX, 1)).await;
            assert!(rejected.is_err(), "seed {seed}: a change was taken after an error");
            return states.split_off(acknowledged);
        }
        check_range(log, &model, disk, rng, seed).await;
    }
    vec![model]
}

async fn check_range(log: &LogStore, model: &Content, disk: &Disk, rng: &mut StdRng, seed: u64) {
    let start = rng.random_range(0..=model.next());
    let end = rng.random_range(start..=model.next() + 2);
    let power = disk.pause_power();
    let found = log.reader().try_get_log_entries(start..end).await.unwrap();
    let limited = log.reader().limited_get_log_entries(start, end).await.unwrap();
    disk.resume_power(power);
    let expected: Vec<Entry> =
        model.entries.iter().filter(|entry| (start..end).contains(&entry.log_id.index)).cloned().collect();
    assert_eq!(found, expected, "seed {seed}: entries {start}..{end}");
    assert!(expected.starts_with(&limited), "seed {seed}: entries {start}..{end}, limited");
    assert_eq!(limited.is_empty(), expected.is_empty(), "seed {seed}: entries {start}..{end}, limited");
}

#[derive(Debug)]
enum Step {
    Append(Vec<Entry>),
    Vote(Vote),
    Truncate(LogId),
    Purge(LogId),
}

impl Step {
    fn random(model: &Content, rng: &mut StdRng) -> Self {
        let live = model.entries.len();
        match rng.random_range(0..10) {
            0 => Self::Vote(Vote::new(rng.random_range(0..1000), rng.random_range(0..3))),
            1 if live > 0 => Self::Truncate(model.entries[rng.random_range(live / 2..live)].log_id),
            2 | 3 if live > 0 => Self::Purge(model.entries[rng.random_range(0..live)].log_id),
            // A snapshot ahead of the log.
            4 if rng.random_bool(0.2) => Self::Purge(log_id(model.term() + 1, model.next() + rng.random_range(0..3))),
            _ => {
                let term = model.term() + u64::from(rng.random_bool(0.1));
                let next = model.next();
                let count = rng.random_range(1..5);
                Self::Append((next..next + count).map(|index| entry(term, index, rng.random_range(0..300))).collect())
            }
        }
    }

    /// The expected effect of the step.
    fn apply(&self, model: &mut Content) {
        match self {
            Self::Append(entries) => {
                model.entries.extend(entries.iter().cloned());
                model.last = model.entries.last().map(|entry| entry.log_id);
            }
            Self::Vote(vote) => model.vote = Some(*vote),
            Self::Truncate(since) => {
                model.entries.retain(|entry| entry.log_id.index < since.index);
                model.last = model.entries.last().map(|entry| entry.log_id).or(model.purged);
            }
            Self::Purge(upto) => {
                // `upto` is committed, so entries of an earlier term do not continue it.
                model.entries.retain(|entry| entry.log_id.index > upto.index && entry.log_id > *upto);
                model.purged = Some(*upto);
                model.last = model.entries.last().map_or(Some(*upto), |entry| Some(entry.log_id));
            }
        }
    }

    fn start(self, mut log: LogStore) -> BoxFuture<'static, std::io::Result<()>> {
        async move {
            match self {
                Self::Append(entries) => Ok(log.blocking_append(entries).await?),
                Self::Vote(vote) => log.save_vote(&vote).await,
                Self::Truncate(since) => Ok(log.truncate_since(since.index).await?),
                Self::Purge(upto) => Ok(log.purge_upto(upto).await?),
            }
        }
        .boxed()
    }
}

impl Content {
    fn next(&self) -> u64 {
        self.last.map_or(0, |last| last.index + 1)
    }

    fn term(&self) -> u64 {
        self.last.map_or(1, |last| last.leader_id.term)
    }
}
