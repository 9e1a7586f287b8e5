//! Records which members this member's application has been notified of, and compares that record with the member list.

use std::collections::BTreeMap;
use std::error::Error as StdError;
use std::io;
use std::sync::Arc;

use microcluster_client::{MemberLocal, Name};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::db::{self, AsInternal, Consistency, Level};
use crate::membership::local::LocalMember;
use crate::membership::tables::abandoned_joins::{self, AbandonedJoin};
use crate::membership::tables::members::{self, JoinId, MemberRow, RowRole};
use crate::state_dir::{MODE_PUBLIC, failed, read_file, write_file};
use crate::tasks::blocking;

/// The member that `pre_remove` or `post_remove` runs for. See [`State::departure`](crate::State::departure).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Departure {
    /// The member that leaves, with the address and certificate that the application was told.
    pub member: MemberLocal,
    /// Whether another daemon has since joined, or is joining, under the same name. Its `on_new_member` comes later.
    pub is_name_in_use: bool,
}

/// The content of the file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KnownMembersFile {
    /// The join of the member that owns the record.
    owner: JoinId,
    members: BTreeMap<JoinId, KnownMember>,
    /// The number of the last abandoned join that `members` accounts for.
    #[serde(default)]
    last_abandoned: i64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct KnownMember {
    member: MemberLocal,
    /// False from just before `on_new_member` until it succeeds. The hook may have had effects by then, so such a
    /// member also gets a `post_remove`.
    is_told: bool,
}

/// A hook that is due.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DueHook {
    Left(JoinId, Departure),
    Joined(JoinId, MemberLocal),
    /// The address or the certificate has changed.
    Updated {
        join: JoinId,
        before: MemberLocal,
        after: MemberLocal,
    },
}

/// Keeps the record on disk and in memory.
pub(crate) struct KnownMembers {
    local: Arc<LocalMember>,
    /// Held while the record is compared and changed, which includes the hook in between.
    pub updates: tokio::sync::Mutex<()>,
    record: Mutex<Option<KnownMembersFile>>,
    /// Why the last attempt for a member failed.
    pub failures: Mutex<BTreeMap<Name, String>>,
}

impl KnownMembersFile {
    fn of(owner: &MemberRow, rows: &[MemberRow]) -> KnownMembersFile {
        let others = rows.iter().filter(|row| row.id != owner.id && row.role != RowRole::Pending);
        let members =
            others.map(|row| (row.join, KnownMember { member: row.identity.clone(), is_told: true })).collect();
        KnownMembersFile { owner: owner.join, members, last_abandoned: 0 }
    }

    /// Adds the joiners that were dropped since the last call, so that each gets a `post_remove`.
    pub fn add_abandoned(&mut self, abandoned: &[AbandonedJoin]) {
        for joiner in abandoned.iter().filter(|joiner| joiner.number > self.last_abandoned) {
            self.members
                .entry(joiner.join)
                .or_insert_with(|| KnownMember { member: joiner.identity.clone(), is_told: false });
        }
        self.last_abandoned = last_number(abandoned);
    }

    /// The members for which a hook is due: first those that left, then the others in the order of their joins.
    pub fn due(&self, rows: &[MemberRow]) -> Vec<(JoinId, Name)> {
        let known = self.members.iter().filter(|(join, _)| !rows.iter().any(|row| row.join == **join));
        let mut present: Vec<&MemberRow> = rows.iter().collect();
        present.sort_by_key(|row| row.id);
        let all = known.map(|(join, known)| (*join, &known.member));
        let all = all.chain(present.into_iter().map(|row| (row.join, &row.identity)));
        let due = all.filter(|(join, _)| !self.changes(rows, *join, false).is_empty());
        due.map(|(join, member)| (join, member.name.clone())).collect()
    }

    /// The hooks that are due for one member, in their order. A pending member counts only if the leader `announces`
    /// it. If the member reuses a name or an address, the hooks for the previous holder's departure or move come first.
    pub fn changes(&self, rows: &[MemberRow], join: JoinId, announces: bool) -> Vec<DueHook> {
        let find = |join: JoinId| rows.iter().find(|row| row.join == join);
        if find(self.owner).is_none_or(|own| own.role == RowRole::Leaving) || join == self.owner {
            return Vec::new();
        }
        let left = |(join, known): (&JoinId, &KnownMember)| {
            let is_name_in_use = rows.iter().any(|row| row.identity.name == known.member.name);
            DueHook::Left(*join, Departure { member: known.member.clone(), is_name_in_use })
        };
        let departures = |is_wanted: &dyn Fn(&MemberLocal) -> bool| {
            let gone = self.members.iter().filter(|(join, known)| find(**join).is_none() && is_wanted(&known.member));
            // Members come first, because a member has left before any failed join under its name.
            let (members, joiners): (Vec<_>, Vec<_>) = gone.partition(|(_, known)| known.is_told);
            members.into_iter().chain(joiners).map(left).collect::<Vec<_>>()
        };
        let updated = |(join, known): (&JoinId, &KnownMember)| {
            let row = find(*join).filter(|row| known.is_told && row.identity != known.member)?;
            Some(DueHook::Updated { join: *join, before: known.member.clone(), after: row.identity.clone() })
        };
        let known = self.members.get(&join);
        let Some(row) = find(join) else {
            return departures(&|other| known.is_some_and(|known| known.member.name == other.name));
        };
        if row.role == RowRole::Leaving || row.role == RowRole::Pending && !announces {
            return Vec::new();
        }
        let MemberLocal { name, address, .. } = &row.identity;
        let own: Vec<DueHook> = match known.filter(|known| known.is_told) {
            Some(known) => updated((&join, known)).into_iter().collect(),
            None => {
                let moved =
                    self.members.iter().filter(|(_, known)| known.member.address == *address).filter_map(updated);
                moved.chain([DueHook::Joined(join, row.identity.clone())]).collect()
            }
        };
        if own.is_empty() {
            return own;
        }
        [departures(&|other| other.name == *name || other.address == *address), own].concat()
    }

    pub fn note(&mut self, join: JoinId, member: &MemberLocal, is_told: bool) {
        self.members.insert(join, KnownMember { member: member.clone(), is_told });
    }

    pub fn forget(&mut self, join: JoinId) {
        self.members.remove(&join);
    }
}

impl KnownMembers {
    pub fn new(local: Arc<LocalMember>) -> KnownMembers {
        KnownMembers {
            local,
            updates: tokio::sync::Mutex::default(),
            record: Mutex::default(),
            failures: Mutex::default(),
        }
    }

    /// The record, once it is loaded.
    pub fn record(&self) -> Option<KnownMembersFile> {
        self.record.lock().clone()
    }

    /// Loads the record. A missing record is initialised from the members in the local replica. Does nothing until the
    /// cluster is converted.
    pub async fn load(&self) -> Result<(), Box<dyn StdError + Send + Sync>> {
        if self.record.lock().is_some() || !self.local.system_db.internal().has_version(Level::FLOOR) {
            return Ok(());
        }
        let _guard = self.updates.lock().await;
        let (rows, abandoned) = self.local.system_db.read(Consistency::Local, read_members).await?;
        let Some(own) = rows.iter().find(|row| row.id == self.local.id) else { return Ok(()) };
        let file = self.local.dir.known_members();
        let path = file.display().to_string();
        let text = blocking("known members", move || read_file(&file)).await??;
        let stored = text.map(|text| serde_json::from_str::<KnownMembersFile>(&text)).transpose();
        let stored =
            stored.map_err(|e| format!("{path} is corrupt ({e}); delete it to start from the current members"))?;
        // An earlier version leaves the file behind when it resets.
        match stored.filter(|record| record.owner == own.join) {
            Some(record) => *self.record.lock() = Some(record),
            None => {
                self.store(&KnownMembersFile {
                    last_abandoned: last_number(&abandoned),
                    ..KnownMembersFile::of(own, &rows)
                })
                .await?
            }
        }
        Ok(())
    }

    /// Replaces the record. The caller holds `updates`.
    pub async fn store(&self, record: &KnownMembersFile) -> Result<(), Box<dyn StdError + Send + Sync>> {
        // A hook can outlast the reset of its member.
        if self.local.system_db.status().state == db::RaftState::Shutdown {
            return Err(db::Error::ShuttingDown.into());
        }
        let path = self.local.dir.known_members();
        let json = serde_json::to_vec(record).map_err(|e| failed("write", &path)(io::Error::other(e)))?;
        blocking("known members", move || write_file(&path, &json, MODE_PUBLIC)).await??;
        *self.record.lock() = Some(record.clone());
        Ok(())
    }

    /// The other members that the application has been notified of, by name, with their current addresses and
    /// certificates. Without a record, those that have joined.
    pub async fn list(&self) -> Result<Vec<MemberLocal>, db::Error> {
        let mut members: Vec<MemberLocal> = match self.record() {
            Some(record) => {
                let rows = self.local.system_db.read(Consistency::Local, members::all).await?;
                let current = |(join, known): (JoinId, KnownMember)| {
                    rows.iter().find(|row| row.join == join).map_or(known.member, |row| row.identity.clone())
                };
                record.members.into_iter().filter(|(_, known)| known.is_told).map(current).collect()
            }
            None => {
                let rows = self.local.member_rows().await?.into_iter();
                rows.filter(|row| row.id != self.local.id && row.role != RowRole::Pending)
                    .map(|it| it.identity)
                    .collect()
            }
        };
        members.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(members)
    }
}

/// Reads the member rows and the abandoned joins, with which a record is compared.
pub(crate) fn read_members(db: &rusqlite::Connection) -> rusqlite::Result<(Vec<MemberRow>, Vec<AbandonedJoin>)> {
    Ok((members::all(db)?, abandoned_joins::all(db)?))
}

fn last_number(abandoned: &[AbandonedJoin]) -> i64 {
    abandoned.last().map_or(0, |joiner| joiner.number)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::RowRole::{Leaving, Pending, Rebuilding, Spare, Voter};
    use super::*;
    use crate::membership::tables::members::tests::row;

    fn due(record: &KnownMembersFile, rows: &[MemberRow]) -> Vec<JoinId> {
        record.due(rows).into_iter().map(|(join, _)| join).collect()
    }

    #[test]
    fn pending_rebuilding_and_leaving_members_have_not_left() {
        let rows = [row(1, Voter), row(2, Voter), row(3, Voter), row(4, Pending)];
        let mut record = KnownMembersFile::of(&rows[0], &rows);
        assert!(due(&record, &rows).is_empty());
        record.note(4, &rows[3].identity, true);
        let rebuilt = MemberRow { id: 9, ..row(2, Rebuilding) };
        assert!(due(&record, &[row(1, Voter), rebuilt, row(3, Leaving), row(4, Pending)]).is_empty());
        assert_eq!(due(&record, &[row(1, Voter), row(3, Voter), row(5, Spare), row(6, Leaving)]), [2, 4, 5]);
        assert!(due(&record, &[row(1, Leaving), row(5, Spare)]).is_empty(), "this member leaves");
    }

    #[test]
    fn a_departure_comes_before_the_arrival_under_its_name() {
        let before = [row(1, Voter), row(2, Voter), row(3, Voter)];
        let record = KnownMembersFile::of(&before[0], &before);
        let rows = [row(1, Voter), MemberRow { id: 7, join: 7, ..row(2, Pending) }];
        let member = before[1].identity.clone();
        let left = DueHook::Left(2, Departure { member: member.clone(), is_name_in_use: true });
        assert_eq!(record.changes(&rows, 7, true), [left, DueHook::Joined(7, member)]);
        assert_eq!(record.changes(&rows, 7, false), []);
    }

    #[test]
    fn a_member_moves_before_another_arrives_at_its_address() {
        let mut rows = [row(1, Voter), row(2, Voter), row(3, Voter)];
        let record = KnownMembersFile::of(&rows[0], &rows[..2]);
        (rows[1].identity.address, rows[2].identity.address) = (rows[2].identity.address, rows[1].identity.address);
        assert!(matches!(
            record.changes(&rows, 3, false)[..],
            [DueHook::Updated { join: 2, .. }, DueHook::Joined(3, _)]
        ));
    }

    #[test]
    fn an_interrupted_call_is_repeated_or_undone() {
        let rows = [row(1, Voter), row(2, Voter)];
        let mut record = KnownMembersFile::of(&rows[0], &rows[..1]);
        record.note(2, &rows[1].identity, false);
        assert_matches!(record.changes(&rows, 2, false)[..], [DueHook::Joined(2, _)]);
        assert_matches!(record.changes(&rows[..1], 2, false)[..], [DueHook::Left(2, _)]);
    }
}
