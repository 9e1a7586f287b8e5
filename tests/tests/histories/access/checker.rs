//! Judges the requests of the holders by the times at which they had access.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::holders::Kind;
use super::operations::Operation;

/// How long a request that was open at its revocation may continue, once its member has caught up.
const OPEN_REQUEST_NS: u64 = 5_000_000_000;

#[derive(Clone, Default)]
pub struct History {
    /// By their numbers, which writes store.
    pub attempts: BTreeMap<u64, Attempt>,
    /// By round and holder.
    pub tenures: BTreeMap<(usize, Kind), Tenure>,
    /// For each round, a time before its secret was written, and one after all members had its revocations.
    pub secrets_at: Vec<u64>,
    pub caught_up_at: Vec<u64>,
    /// The revoked callers that the returning member had not rejected by the deadline.
    pub never_rejected: Vec<String>,
    /// The numbers that the database has at the end.
    pub written: BTreeSet<u64>,
}

#[derive(Clone, Copy)]
pub struct Tenure {
    pub granted_at: u64,
    /// When the revocation was sent, and when it was acknowledged.
    pub revoking_at: u64,
    pub revoked_at: u64,
}

#[derive(Clone, Copy, Debug)]
pub struct Attempt {
    pub round: usize,
    pub kind: Kind,
    pub operation: Operation,
    pub sent_at: u64,
    /// The status, and when it arrived.
    pub response: Option<(u16, u64)>,
    /// The round of the newest secret in the response.
    pub secret: Option<usize>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Violation {
    Write,
    NewerRead,
    /// A request from before the revocation has outlasted its five seconds.
    LateStream,
    /// A caller with access got a 401 or 403.
    Rejection,
    /// An acknowledged write is missing.
    Loss,
}

impl History {
    pub fn violations(&self) -> Vec<(Violation, Attempt)> {
        self.attempts.iter().filter_map(|(number, attempt)| Some((self.judge(*number, attempt)?, *attempt))).collect()
    }

    /// Fails unless the checker finds each kind of violation in a changed copy of this history.
    pub fn finds_what_is_planted(&self) {
        let (kind, operation) = (Kind::Token, Operation::Insert);
        let Tenure { granted_at, revoked_at, .. } = self.tenures[&(0, kind)];
        let early = Attempt { round: 0, kind, operation, sent_at: granted_at, response: None, secret: None };
        let late = Attempt { sent_at: revoked_at + 1, ..early };
        for (attempt, is_written, expected) in [
            (late, true, Some(Violation::Write)),
            (Attempt { secret: Some(0), ..late }, false, Some(Violation::NewerRead)),
            (Attempt { secret: Some(self.secrets_at.len()), ..early }, false, Some(Violation::LateStream)),
            (Attempt { response: Some((403, granted_at)), ..early }, false, Some(Violation::Rejection)),
            (Attempt { response: Some((200, granted_at)), ..early }, false, Some(Violation::Loss)),
            (Attempt { secret: Some(0), ..early }, true, None),
        ] {
            let mut planted = self.clone();
            planted.secrets_at.push(u64::MAX);
            planted.attempts.insert(0, attempt);
            planted.written.extend(is_written.then_some(0));
            assert_eq!(planted.violations().first().map(|(found, _)| *found), expected, "{attempt:?}");
        }
    }

    fn judge(&self, number: u64, attempt: &Attempt) -> Option<Violation> {
        let Tenure { granted_at, revoking_at, .. } = self.tenures[&(attempt.round, attempt.kind)];
        let (is_late, is_written) = (self.is_late(attempt), self.written.contains(&number));
        match (attempt.response, attempt.secret) {
            _ if is_late && is_written => Some(Violation::Write),
            (_, Some(round)) if is_late && round >= attempt.round => Some(Violation::NewerRead),
            (_, Some(round)) if self.secrets_at[round] > self.caught_up_at[attempt.round] + OPEN_REQUEST_NS => {
                Some(Violation::LateStream)
            }
            (Some((401 | 403, at)), _) if granted_at <= attempt.sent_at && at < revoking_at => {
                Some(Violation::Rejection)
            }
            (Some((200..300, _)), _) if attempt.operation.writes() && !is_written => Some(Violation::Loss),
            _ => None,
        }
    }

    fn is_late(&self, attempt: &Attempt) -> bool {
        attempt.sent_at > self.tenures[&(attempt.round, attempt.kind)].revoked_at
    }
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let late = self.attempts.values().filter(|attempt| self.is_late(attempt));
        let (statuses, violations) = (counts(late.filter_map(|attempt| Some(attempt.response?.0))), self.violations());
        writeln!(
            f,
            "{} revocations, {} requests, {} writes",
            self.tenures.len(),
            self.attempts.len(),
            self.written.len()
        )?;
        writeln!(f, "responses after a revocation: {statuses:?}")?;
        writeln!(f, "never rejected: {:?}", self.never_rejected)?;
        writeln!(f, "violations: {:?}", counts(violations.iter().map(|(violation, _)| *violation)))?;
        writeln!(f, "  by round: {:?}", counts(violations.iter().map(|(_, attempt)| attempt.round)))?;
        writeln!(f, "  by holder: {:?}", counts(violations.iter().map(|(_, attempt)| attempt.kind)))?;
        write!(f, "  by operation: {:?}", counts(violations.iter().map(|(_, attempt)| attempt.operation)))
    }
}

fn counts<T: Ord>(items: impl Iterator<Item = T>) -> BTreeMap<T, usize> {
    let mut counts = BTreeMap::new();
    items.for_each(|item| *counts.entry(item).or_default() += 1);
    counts
}
