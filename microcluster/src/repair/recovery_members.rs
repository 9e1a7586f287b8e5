//! The member list for recovery from quorum loss: validates the operator's list and rewrites the member rows.

use std::collections::{BTreeMap, BTreeSet};

use microcluster_client::{Address, AddressError, Name, Role};
use rusqlite::Connection;
use serde::{Deserialize, Deserializer, Serialize};

use crate::config::MemberConfig;
use crate::db::offline_recovery::Outline;
use crate::db::{NodeId, Peer};
use crate::membership::tables::members::{MemberRow, RowRole};

/// A member as recorded in the on-disk Raft log, or as
/// [`App::recover_from_quorum_loss`](crate::App::recover_from_quorum_loss) should configure it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RaftMember {
    /// Its Raft id.
    pub id: u64,
    /// Its name.
    pub name: Name,
    /// Its cluster address.
    pub address: Address,
    /// Its role: a voter, a stand-by or a spare.
    #[serde(deserialize_with = "role")]
    pub role: Role,
}

/// Why a member list is invalid for a recovery.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum MembersError {
    /// There is no member of that name.
    #[error("there is no member named {name}; a recovery cannot add members: join it when the cluster runs again")]
    Added {
        /// Its name.
        name: Name,
    },
    /// A member is missing from the list.
    #[error(
        "{name} is missing; a recovery cannot remove members: give it the role spare, and remove it with --force when \
         the cluster runs again"
    )]
    LeftOut {
        /// Its name.
        name: Name,
    },
    /// A member is in the list twice.
    #[error("{name} is in the list twice")]
    Twice {
        /// Its name.
        name: Name,
    },
    /// The id does not match the member.
    #[error("{name} has the id {id}, not {given}; an id cannot be changed")]
    Id {
        /// Its name.
        name: Name,
        /// Its id.
        id: u64,
        /// The id that was given.
        given: u64,
    },
    /// A member cannot have this role.
    #[error("{name} cannot have the role {role:?}; it can be a voter, a stand-by or a spare")]
    Role {
        /// Its name.
        name: Name,
        /// The role that was given.
        role: String,
    },
    /// A member that is being removed cannot vote.
    #[error("{name} is being removed from the cluster and cannot be a voter; make it a spare")]
    Leaving {
        /// Its name.
        name: Name,
    },
    /// The list has no voter.
    #[error("there is no voter; give at least one of the remaining members the role voter")]
    NoVoter,
    /// An address is not a valid cluster address.
    #[error("{name} has an invalid address: {source}")]
    Address {
        /// Its name.
        name: Name,
        /// Why the address is invalid.
        source: AddressError,
    },
    /// Two members have the same address.
    #[error("{one} and {other} cannot both have the address {address}")]
    AddressTwice {
        /// The first member.
        one: Name,
        /// The second member.
        other: Name,
        /// The address.
        address: Address,
    },
}

/// Parses the role of a full member.
fn role<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Role, D::Error> {
    let text = String::deserialize(deserializer)?;
    let role = [Role::Voter, Role::StandBy, Role::Spare].into_iter().find(|role| role.as_str() == text);
    role.ok_or_else(|| serde::de::Error::custom(format!("{text:?} is not a role; use voter, stand-by or spare")))
}

/// The members in Raft's log on this disk, by name, with the data from their rows. Joiners are left out.
pub(crate) fn listed(rows: &[MemberRow], outline: &Outline) -> Vec<RaftMember> {
    let member = |(&id, peer): (&NodeId, &Peer)| {
        let Some(row) = rows.iter().find(|row| row.id == id) else {
            // The row is in log entries that are not applied yet.
            let role = if outline.voters.contains(&id) { Role::Voter } else { Role::Spare };
            return Some(RaftMember { id, name: peer.name.parse().ok()?, address: peer.address.parse().ok()?, role });
        };
        let (name, address, role) = (row.identity.name.clone(), row.identity.address, row.role(&outline.voters));
        (role != Role::Pending).then_some(RaftMember { id, name, address, role })
    };
    let mut members: Vec<RaftMember> = outline.nodes.iter().filter_map(member).collect();
    members.sort_by(|one, other| one.name.cmp(&other.name));
    members
}

/// Like [`listed`], for rows that lack the end of the log. It may complete a join, so joiners appear as spares.
pub(crate) fn listed_with_joiners(mut rows: Vec<MemberRow>, outline: &Outline) -> Vec<RaftMember> {
    rows.retain(|row| row.role != RowRole::Pending);
    listed(&rows, outline)
}

/// Gives this member the address in its configuration, which the cluster may not have recorded yet. As in a running
/// cluster, a member that has this address gets the former one. Returns a warning if the list has changed.
pub(crate) fn apply_pending_move(members: &mut [RaftMember], config: &MemberConfig) -> Option<String> {
    let MemberConfig { id, name, address, .. } = config;
    let recorded = members.iter().find(|member| member.id == *id && member.address != *address)?.address;
    let mut warning = format!("{name} is moving from {recorded} to {address}, so the list has its new address");
    for member in members {
        if member.id == *id {
            member.address = *address;
        } else if member.address == *address {
            member.address = recorded;
            warning += &format!(", and the old one for {}", member.name);
        }
    }
    Some(warning)
}

/// Checks whether a cluster with the members `present` can continue with the members `given`. Returns those without
/// the joiners, which a recovery leaves behind. Pure.
pub(crate) fn check(
    present: &[RaftMember],
    rows: &[MemberRow],
    given: &[RaftMember],
) -> Result<Vec<RaftMember>, MembersError> {
    let mut names = BTreeSet::new();
    // Joiners are not in `present`, but their addresses are taken too.
    let unlisted = || rows.iter().filter(|row| !present.iter().any(|member| member.id == row.id));
    let mut addresses: BTreeMap<Address, &Name> =
        unlisted().map(|row| (row.identity.address, &row.identity.name)).collect();
    let is_joiner = |member: &RaftMember| {
        unlisted().any(|row| row.role == RowRole::Pending && row.id == member.id && row.identity.name == member.name)
    };
    let given: Vec<RaftMember> = given.iter().filter(|member| !is_joiner(member)).cloned().collect();
    for member in &given {
        let RaftMember { id, name, address, role } = member;
        let Some(known) = present.iter().find(|known| known.name == *name) else {
            return Err(MembersError::Added { name: name.clone() });
        };
        if !names.insert(name) {
            return Err(MembersError::Twice { name: name.clone() });
        }
        if known.id != *id {
            return Err(MembersError::Id { name: name.clone(), id: known.id, given: *id });
        }
        if !matches!(role, Role::Voter | Role::StandBy | Role::Spare) {
            return Err(MembersError::Role { name: name.clone(), role: role.to_string() });
        }
        let is_leaving = rows.iter().any(|row| row.id == *id && row.role == RowRole::Leaving);
        if is_leaving && *role == Role::Voter {
            return Err(MembersError::Leaving { name: name.clone() });
        }
        address.cluster().map_err(|source| MembersError::Address { name: name.clone(), source })?;
        if let Some(one) = addresses.insert(*address, name) {
            return Err(MembersError::AddressTwice { one: one.clone(), other: name.clone(), address: *address });
        }
    }
    if let Some(missing) = present.iter().find(|member| !names.contains(&member.name)) {
        return Err(MembersError::LeftOut { name: missing.name.clone() });
    }
    if !given.iter().any(|member| member.role == Role::Voter) {
        return Err(MembersError::NoVoter);
    }
    Ok(given)
}

/// The new Raft membership: the voters, and all nodes.
pub(crate) fn membership(members: &[RaftMember]) -> (BTreeSet<NodeId>, BTreeMap<NodeId, Peer>) {
    let voters = members.iter().filter(|member| member.role == Role::Voter).map(|member| member.id).collect();
    let peer = |member: &RaftMember| Peer { name: member.name.to_string(), address: member.address.to_string() };
    (voters, members.iter().map(|member| (member.id, peer(member))).collect())
}

/// Writes the addresses and roles of the members into their rows. A member that is being removed keeps that role. A
/// member with a new address loses its DNS name, which may still lead to the old one.
pub(crate) fn rewrite(db: &Connection, members: &[RaftMember]) -> rusqlite::Result<()> {
    let has_hosts = "SELECT count(*) FROM pragma_table_info('core_cluster_members') WHERE name = 'host'";
    if db.query_row(has_hosts, (), |row| row.get::<_, bool>(0))? {
        let mut forget = db.prepare("UPDATE core_cluster_members SET host = NULL WHERE id = ?1 AND address <> ?2")?;
        for member in members {
            forget.execute((member.id.cast_signed(), member.address.to_string()))?;
        }
    }
    // Two members may exchange addresses, and the column is unique.
    let mut clear = db.prepare("UPDATE core_cluster_members SET address = 'moving ' || id WHERE id = ?1")?;
    for member in members {
        clear.execute([member.id.cast_signed()])?;
    }
    let sql = "UPDATE core_cluster_members SET address = ?2, role = CASE role WHEN 'leaving' THEN role ELSE ?3 END \
               WHERE id = ?1";
    let mut update = db.prepare(sql)?;
    for member in members {
        update.execute((member.id.cast_signed(), member.address.to_string(), member.role.as_str()))?;
    }
    Ok(())
}

/// Clears the never-vote mark of the voters among `members`, and returns those that had it. The cluster would otherwise
/// take their votes away again, and reject the removal of the lost members.
pub(crate) fn allow_voting(db: &Connection, rows: &[MemberRow], members: &[RaftMember]) -> rusqlite::Result<Vec<Name>> {
    let is_voter = |row: &MemberRow| members.iter().any(|member| member.id == row.id && member.role == Role::Voter);
    let allow = |row: &MemberRow| {
        db.execute("UPDATE core_cluster_members SET never_votes = 0 WHERE id = ?1", [row.id.cast_signed()])?;
        Ok(row.identity.name.clone())
    };
    rows.iter().filter(|row| row.marks.never_votes && is_voter(row)).map(allow).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::tables::members::tests::row;

    fn rows() -> Vec<MemberRow> {
        use RowRole::{Leaving, Pending, Voter};
        vec![row(1, Voter), row(2, Voter), row(3, Voter), row(4, Leaving), row(5, Pending)]
    }

    fn outline() -> Outline {
        let peer = |id: &u64| Peer { name: format!("c{id}"), address: format!("127.0.0.1:{}", 9000 + id) };
        Outline {
            last: None,
            vote: None,
            voters: [1, 2, 3].into(),
            nodes: [1, 2, 3, 4, 5, 6].iter().map(|id| (*id, peer(id))).collect(),
        }
    }

    #[test]
    fn the_list_has_the_members_in_raft_without_joiners() {
        let text: Vec<_> = listed(&rows(), &outline()).iter().map(|m| format!("{} {}", m.name, m.role)).collect();
        assert_eq!(text, ["c1 voter", "c2 voter", "c3 voter", "c4 spare", "c6 spare"]);
    }

    #[test]
    fn a_recovery_accepts_the_list_of_a_disk_at_any_stage_of_a_join() {
        let with_joiner = |role: Option<RowRole>| [&rows()[..4], role.map(|role| row(5, role)).as_slice()].concat();
        let stages = [None, Some(RowRole::Pending), Some(RowRole::Spare)];
        for (first, applied) in stages.into_iter().enumerate() {
            let given = listed_with_joiners(with_joiner(applied), &outline());
            for &logged in &stages[first..] {
                let rows = with_joiner(logged);
                let present = listed(&rows, &outline());
                assert_eq!(check(&present, &rows, &given), Ok(present), "{applied:?}, then {logged:?}");
            }
        }
    }

    #[test]
    fn a_pending_move_gives_a_valid_list() {
        for (port, expected) in [(9001, [9001, 9002]), (9009, [9009, 9002]), (9002, [9002, 9001])] {
            let config = MemberConfig::new(1, "c1".parse().unwrap(), format!("127.0.0.1:{port}").parse().unwrap());
            let mut members = listed(&rows(), &outline());
            let warning = apply_pending_move(&mut members, &config);
            assert_eq!([members[0].address.port(), members[1].address.port()], expected);
            assert_eq!(warning.map(|text| text.contains("c2")), (port != 9001).then_some(port == 9002));
            check(&members, &rows(), &members).unwrap();
        }
    }

    #[test]
    fn errors_name_the_member() {
        let present = listed(&rows(), &outline());
        let rejected = |change: fn(&mut Vec<RaftMember>)| {
            let mut given = present.clone();
            given.iter_mut().skip(1).for_each(|member| member.role = Role::Spare);
            assert_eq!(check(&present, &rows(), &given), Ok(given.clone()));
            change(&mut given);
            check(&present, &rows(), &given).unwrap_err().to_string()
        };
        type Change = fn(&mut Vec<RaftMember>);
        let table: [(Change, &str); 10] = [
            (|given| given[0].role = Role::Spare, "there is no voter"),
            (|given| drop(given.remove(1)), "c2 is missing; a recovery cannot remove members"),
            (|given| given[1].name = "c9".parse().unwrap(), "no member named c9; a recovery cannot add members"),
            (|given| given.push(given[0].clone()), "c1 is in the list twice"),
            (|given| given[1].id = 7, "c2 has the id 2, not 7"),
            (|given| given[1].role = Role::Pending, "c2 cannot have the role \"PENDING\""),
            (|given| given[3].role = Role::Voter, "c4 is being removed"),
            (|given| given[1].address = "0.0.0.0:1".parse().unwrap(), "c2 has an invalid address"),
            (|given| given[1].address = given[2].address, "c2 and c3 cannot both have the address 127.0.0.1:9003"),
            (|given| given[1].address = "127.0.0.1:9005".parse().unwrap(), "c5 and c2 cannot both"),
        ];
        for (change, expected) in table {
            let message = rejected(change);
            assert!(message.contains(expected), "{message}");
        }
    }

    #[test]
    fn rows_are_rewritten_and_a_removal_continues() {
        let db = Connection::open_in_memory().unwrap();
        db.execute_batch("CREATE TABLE core_cluster_members (id INTEGER PRIMARY KEY, address TEXT UNIQUE, role TEXT)")
            .unwrap();
        for row in rows() {
            let row = (row.id.cast_signed(), row.identity.address.to_string(), row.role.as_str());
            db.execute("INSERT INTO core_cluster_members VALUES (?1, ?2, ?3)", row).unwrap();
        }
        let mut members = listed(&rows(), &outline());
        members.pop();
        let (one, other) = (members[0].address, members[1].address);
        (members[0].address, members[1].address) = (other, one);
        members[2].role = Role::Spare;
        rewrite(&db, &members).unwrap();
        let mut found = db.prepare("SELECT id || ' ' || address || ' ' || role FROM core_cluster_members").unwrap();
        let found: Vec<String> = found.query_map([], |row| row.get(0)).unwrap().map(Result::unwrap).collect();
        let expected = [
            "1 127.0.0.1:9002 voter",
            "2 127.0.0.1:9001 voter",
            "3 127.0.0.1:9003 spare",
            "4 127.0.0.1:9004 leaving",
            "5 127.0.0.1:9005 PENDING",
        ];
        assert_eq!(found, expected);

        db.execute_batch("ALTER TABLE core_cluster_members ADD COLUMN host TEXT DEFAULT 'db.example:9000'").unwrap();
        members[0].address = "127.0.0.1:9009".parse().unwrap();
        rewrite(&db, &members).unwrap();
        let nameless = "SELECT group_concat(id) FROM core_cluster_members WHERE host IS NULL";
        assert_eq!(db.query_row(nameless, [], |row| row.get::<_, String>(0)).unwrap(), "1");
    }
}
