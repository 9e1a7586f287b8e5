//! The stored result of the last comparison of the replicas. Each member acts on its own entry.

use std::collections::{BTreeMap, BTreeSet};

use rusqlite::Connection;
use serde::{Deserialize, Serialize};

use super::columns::bad_text;
use super::settings;
use crate::db::{Comparison, NodeId, Statement, Verdict};

const SETTING: &str = "comparison";
/// A comparison that finishes late must not replace a newer one.
const STORE: &str = "INSERT INTO core_cluster_settings (name, value) VALUES (?1, ?2)
    ON CONFLICT (name) DO UPDATE SET value = excluded.value WHERE value ->> 'index' <= excluded.value ->> 'index'";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredComparison {
    pub index: u64,
    /// By Raft ID, which a rebuild changes. Empty if no member has to act.
    pub members: BTreeMap<NodeId, ComparedMember>,
    pub repair: Option<RepairOrder>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ComparedMember {
    pub name: String,
    /// The log index of the last comparison that has read this member.
    pub index: u64,
    pub digest: String,
    pub rows: Rows,
    pub tables: BTreeSet<String>,
}

impl ComparedMember {
    /// The reason in the mark of a member whose rows are wrong.
    pub fn evidence(&self) -> String {
        format!("its content differed from that of the other members at log entry {}", self.index)
    }
}

/// What a comparison says about a member's rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Rows {
    Correct,
    Wrong,
    /// Only an operator can say which member is correct.
    Undecided,
}

/// An operator's `cluster repair`. It allows one more rebuild of each member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RepairOrder {
    pub source: NodeId,
    /// The highest ID when the repair started. A member with a higher one has been rebuilt since.
    pub last_id: NodeId,
}

impl StoredComparison {
    pub fn read(db: &Connection) -> rusqlite::Result<StoredComparison> {
        let Some(json) = settings::all(db)?.and_then(|mut settings| settings.remove(SETTING)) else {
            return Ok(StoredComparison::default());
        };
        serde_json::from_str(&json).map_err(|error| bad_text(1, error))
    }

    /// Removes the result from a state that no daemon is using.
    pub fn forget(db: &Connection) -> rusqlite::Result<()> {
        db.execute(settings::DELETE, [SETTING]).map(drop)
    }

    pub fn store(&self) -> Statement {
        // Serializing names and numbers to JSON cannot fail.
        Statement::new(STORE).bind(SETTING).bind(serde_json::to_string(self).unwrap_or_default())
    }

    /// The result after another comparison. A member that it could not read keeps an earlier difference.
    pub fn followed_by(&self, Comparison { verification, replicas, .. }: &Comparison) -> StoredComparison {
        let (index, mut members) = (verification.index, BTreeMap::new());
        for (id, peer, verdict) in &verification.members {
            let rows = match verdict {
                Verdict::Same => Some(Rows::Correct),
                Verdict::Different if verification.digest.is_some() => Some(Rows::Wrong),
                Verdict::Different => Some(Rows::Undecided),
                Verdict::Damaged(_) | Verdict::Unknown(_) => None,
            };
            let compared = rows.zip(replicas.get(id)).map(|(rows, replica)| ComparedMember {
                name: peer.name.clone(),
                index,
                digest: replica.digest.clone(),
                rows,
                tables: replica.tables.clone(),
            });
            let earlier = || self.members.get(id).filter(|member| member.rows != Rows::Correct).cloned();
            members.extend(compared.or_else(earlier).map(|member| (*id, member)));
        }
        if members.values().all(|it| it.rows == Rows::Correct) && !replicas.values().any(|it| it.has_diverged) {
            members.clear();
        }
        let is_repaired = verification.members.iter().all(|(.., verdict)| *verdict == Verdict::Same);
        StoredComparison { index, members, repair: self.repair.filter(|_| !is_repaired) }
    }

    /// The members that still differ, among those that were neither rebuilt nor removed since.
    pub fn differing(&self, is_member: impl Fn(NodeId) -> bool) -> Vec<&ComparedMember> {
        let present: Vec<_> = self.members.iter().filter(|(id, _)| is_member(**id)).map(|(_, member)| member).collect();
        let differs = |member: &&ComparedMember| match member.rows {
            Rows::Correct => false,
            Rows::Wrong => true,
            Rows::Undecided => present.iter().any(|other| other.digest != member.digest),
        };
        present.iter().copied().filter(differs).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::db::{ComparedReplica, Peer, Verification};

    /// A comparison without a majority. An empty digest stands for a member that is down.
    fn comparison(index: u64, digests: &[&str], verdict: &Verdict) -> Comparison {
        let (mut members, mut replicas) = (Vec::new(), BTreeMap::new());
        for (id, digest) in (1..).zip(digests) {
            let verdict = if digest.is_empty() { Verdict::Unknown("down".to_owned()) } else { verdict.clone() };
            members.push((id, Peer { name: format!("c{id}"), address: String::new() }, verdict));
            let replica = ComparedReplica { digest: (*digest).to_owned(), has_diverged: false, tables: [].into() };
            replicas.extend((!digest.is_empty()).then_some((id, replica)));
        }
        let mut verification = Verification::default();
        (verification.index, verification.members) = (index, members);
        Comparison { verification, warnings: [].into(), replicas }
    }

    #[test]
    fn a_difference_ends_only_with_evidence_or_with_its_member() {
        let first = StoredComparison::default().followed_by(&comparison(5, &["a", "b"], &Verdict::Different));
        assert_eq!(first.differing(|_| true).len(), 2);
        assert!(first.differing(|id| id == 1).is_empty(), "the other member was removed");
        let second = first.followed_by(&comparison(6, &["c", ""], &Verdict::Same));
        assert_eq!(second.differing(|_| true), [&first.members[&2]]);
        assert!(second.followed_by(&comparison(7, &["d", "d"], &Verdict::Same)).members.is_empty());
    }
}
