//! What the clients of SQL have seen, and its check against what the cluster holds at the end.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use cluster_tests::Daemon;
use serde_json::Value;

use super::history::{Lists, TABLES, Transaction, elements};
use super::serializability;
use super::workload::MONEY;
use crate::histories::clients::Outcome;

/// How many rows one request reads at the end.
const PAGE: usize = 5_000;

#[derive(Default)]
pub struct Notes {
    pub history: Vec<Transaction>,
    /// How many transactions of the history are backups.
    pub backups: usize,
    /// The money in the bank.
    pub sums: Vec<u64>,
    /// The values that increments of the counter have returned, and how many increments have an unknown outcome.
    pub counts: Vec<u64>,
    pub unknown_counts: usize,
    /// Each name that a client wanted, with the owner that it proposed.
    pub claims: Vec<(u64, u64, Outcome)>,
}

/// What the cluster holds after a run.
#[derive(Clone)]
pub struct Tables {
    pub lists: Lists,
    pub count: u64,
    pub owners: BTreeMap<u64, u64>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Violation {
    Lists(serializability::Violation),
    /// The bank had this sum.
    Money(u64),
    /// Two increments have returned this value, or the counter at the end is less.
    Count(u64),
    /// The counter does not fit the number of increments.
    Counter,
    /// The owner of the name does not fit the responses.
    Name(u64),
}

impl Violation {
    pub fn is_lost_write(&self) -> bool {
        matches!(self, Violation::Lists(serializability::Violation::Lost(_)))
    }
}

impl Tables {
    pub async fn read(member: &Daemon) -> Tables {
        let mut lists = Lists::new();
        for table in TABLES {
            for row in rows(member, table).await {
                lists.insert(format!("{table} {}", row[0].as_str().unwrap()), elements(row[1].as_str().unwrap()));
            }
        }
        let number = |value: &Value| value.as_u64().unwrap();
        let owners = rows(member, "names").await.iter().map(|row| (number(&row[0]), number(&row[1]))).collect();
        Tables { lists, count: number(&rows(member, "counter").await[0][0]), owners }
    }
}

async fn rows(member: &Daemon, table: &str) -> Vec<Vec<Value>> {
    let mut rows = Vec::new();
    loop {
        let sql = format!("SELECT * FROM {table} ORDER BY rowid LIMIT {PAGE} OFFSET {}", rows.len());
        let page = cluster_tests::eventually("the member reads", async || member.try_sql(&sql).await).await;
        if page.is_empty() {
            return rows;
        }
        rows.extend(page);
    }
}

impl Notes {
    pub fn merge(mut self, other: Notes) -> Notes {
        self.history.extend(other.history);
        self.backups += other.backups;
        self.sums.extend(other.sums);
        self.counts.extend(other.counts);
        self.unknown_counts += other.unknown_counts;
        self.claims.extend(other.claims);
        self
    }

    pub fn violations(&self, tables: &Tables) -> Vec<Violation> {
        let mut violations: Vec<_> =
            serializability::violations(&self.history, &tables.lists).into_iter().map(Violation::Lists).collect();
        violations.extend(self.sums.iter().filter(|sum| **sum != MONEY).map(|sum| Violation::Money(*sum)));

        let mut seen = BTreeSet::new();
        let wrong_counts = self.counts.iter().filter(|count| !seen.insert(**count) || **count > tables.count);
        violations.extend(wrong_counts.map(|count| Violation::Count(*count)));
        if !(self.counts.len()..=self.counts.len() + self.unknown_counts).contains(&(tables.count as usize)) {
            violations.push(Violation::Counter);
        }

        for (name, proposed, outcome) in &self.claims {
            let owner = tables.owners.get(name);
            let is_right = match outcome {
                Outcome::Done => owner == Some(proposed),
                Outcome::Denied => owner.is_some_and(|owner| owner != proposed),
                Outcome::Failed => owner != Some(proposed),
                Outcome::Unknown => true,
            };
            if !is_right {
                violations.push(Violation::Name(*name));
            }
        }
        violations
    }

    /// The responses that the check could have refuted. Transfers are not among them, because only the sums show them.
    pub fn answers(&self) -> usize {
        let outcomes = self.history.iter().map(|transaction| transaction.outcome);
        let outcomes = outcomes.chain(self.claims.iter().map(|(.., outcome)| *outcome));
        outcomes.filter(|outcome| outcome.is_certain()).count() + self.sums.len() + self.counts.len()
    }
}

impl fmt::Display for Notes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let unknown = self.history.iter().filter(|transaction| transaction.outcome == Outcome::Unknown).count();
        let (answers, backups) = (self.answers(), self.backups);
        write!(f, "{answers} checked answers, {backups} of them backups; {unknown} transactions of unknown outcome")
    }
}
