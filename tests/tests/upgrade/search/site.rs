//! One cluster of the search, and the operator's single commands.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::io::Cursor;
use std::time::Instant;

use cluster_tests::{Daemon, eventually};
use microcluster_client::Error;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, IteratorRandom};
use rand::{RngExt, SeedableRng};

use super::source::{Source, Warnings};
use super::writers::Writers;
use super::{CHANGE, Tally};

pub struct Site {
    pub random: StdRng,
    pub members: Vec<Member>,
    /// The last release that all members have had.
    pub source: Source,
    /// The version of the newest release, which may have been withdrawn.
    pub last_version: u32,
    pub warnings: Warnings,
    pub writers: Writers,
    pub tally: Tally,
    pub was_restored: bool,
    backups: Vec<Backup>,
    /// The events so far, which a failure prints.
    journal: Vec<String>,
    started_at: Instant,
}

pub struct Member {
    pub daemon: Daemon,
    pub source: Source,
    /// How often it may have met a write whose function its release lacks.
    pub rebuilds_max: u64,
}

#[derive(Clone)]
struct Backup {
    file: Vec<u8>,
    /// The writes that were acknowledged before it.
    keys: BTreeSet<i64>,
}

impl Site {
    pub async fn start(seed: u64) -> Site {
        let mut site = Site {
            random: StdRng::seed_from_u64(seed),
            members: Vec::new(),
            source: Source::first(),
            last_version: 0,
            warnings: Warnings::new(),
            writers: Writers::default(),
            tally: Tally::new(),
            was_restored: false,
            backups: Vec::new(),
            journal: vec![format!("seed {seed}")],
            started_at: Instant::now(),
        };
        for _ in 0..*[1, 1, 2, 3, 3].choose(&mut site.random).unwrap() {
            site.add_member(Source::first()).await;
        }
        site.back_up().await;
        site
    }

    pub fn note(&mut self, event: &'static str, details: impl Debug) {
        *self.tally.entry(event).or_default() += 1;
        self.journal.push(format!("{:6.1?} {event}: {details:?}", self.started_at.elapsed()));
    }

    pub fn running(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.daemon.is_running())
    }

    /// The index of a random running member.
    pub fn any(&mut self) -> usize {
        (0..self.members.len()).filter(|at| self.members[*at].daemon.is_running()).choose(&mut self.random).unwrap()
    }

    pub async fn add_member(&mut self, source: Source) {
        let mut daemon = Daemon::new(&format!("c{}", self.members.len()));
        source.release().install(&mut daemon);
        daemon.start_again().await;
        if self.members.is_empty() {
            daemon.bootstrap().await;
        } else {
            self.note("join", (daemon.name(), source.version));
            let through = self.any();
            daemon.join_retrying(&self.members[through].daemon.token(daemon.name()).await).await;
        }
        self.writers.add(daemon.client(), self.random.random());
        self.members.push(Member { daemon, source, rebuilds_max: 0 });
    }

    /// Restarts a member with a release. The error is why the release is rejected.
    pub async fn install(&mut self, at: usize, source: &Source) -> Result<(), String> {
        self.note(CHANGE, (at, source.version));
        self.stop(at).await;
        let member = &mut self.members[at];
        source.release().install(&mut member.daemon);
        member.source = source.clone();
        member.start().await
    }

    /// Stops or kills a member, if it is running.
    pub async fn stop(&mut self, at: usize) {
        match (self.members[at].daemon.is_running(), self.random.random_bool(0.2)) {
            (true, true) => self.kill(at),
            (true, false) => assert!(self.members[at].daemon.stop().await.success()),
            (false, _) => {}
        }
    }

    pub fn kill(&mut self, at: usize) {
        self.note("crash", at);
        self.members[at].daemon.kill();
    }

    pub async fn back_up(&mut self) {
        let (at, keys) = (self.any(), self.writers.outcomes().acknowledged.clone());
        self.note("backup", at);
        let file = eventually("a backup is made", async || {
            let (mut stream, mut file) = (self.members[at].daemon.client().backup(false).await?, Vec::new());
            while let Some(chunk) = stream.next().await {
                file.extend_from_slice(&chunk?);
            }
            Ok::<_, Error>(file)
        });
        let file = file.await;
        self.backups.push(Backup { file, keys });
    }

    pub async fn restore(&mut self) {
        let (at, index) = (self.any(), self.random.random_range(0..self.backups.len()));
        let (Backup { file, keys }, _paused) = (self.backups[index].clone(), self.writers.pause().await);
        self.note("restore", (at, index));
        let client = self.members[at].daemon.client();
        let restore = async || match client.restore(Cursor::new(file.clone()), false).await {
            Err(error) if matches!(error.code(), Some(503 | 504)) => Err(error),
            result => Ok(result),
        };
        match eventually("a restore finishes", restore).await {
            Ok(_) => (self.writers.outcomes().acknowledged, self.was_restored) = (keys, true),
            Err(error) => {
                assert!(error.to_string().contains("does not fit this release"), "{error}");
                self.note("rejected backup", error);
            }
        }
    }
}

impl Member {
    /// Starts the daemon, and waits as `microctl cluster upgrade --wait` does.
    pub async fn start(&mut self) -> Result<(), String> {
        let daemon = &mut self.daemon;
        daemon.spawn();
        eventually(&format!("{} finishes its step", daemon.name()), async || {
            if daemon.take_exit().is_some() {
                return Ok(Err(daemon.log().lines().last().unwrap_or_default().to_owned()));
            }
            let report = daemon.client().upgrade_report().await.map_err(|error| error.to_string())?;
            match report.error {
                Some(error) => Ok(Err(error)),
                None if report.is_settled => Ok(Ok(())),
                None => Err(format!("{report:?}")),
            }
        })
        .await
    }

    pub fn rebuilds(&self) -> u64 {
        std::fs::read_to_string(self.daemon.dir().join("rebuilds")).map_or(0, |count| count.trim().parse().unwrap())
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.journal.join("\n"));
        }
    }
}
