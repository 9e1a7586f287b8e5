//! The member table: its rows and SQL statements.

pub mod last_recovery;

use std::collections::BTreeSet;

use microcluster_client::{Address, Fingerprint, HostAddress, Member, MemberLocal, MemberStatus, Role, Timestamp};
use rusqlite::types::FromSqlError;
use rusqlite::{Connection, Row};

use crate::db::{Declarations, Error, Level, ModuleVersions, NodeId, Peer, Status, Transaction};
use crate::membership::tables::columns::{bad_text, new_column, new_parsed, parsed};
use crate::membership::tables::marks::Marks;
use crate::membership::tables::versions::Versions;
use crate::membership::tables::{abandoned_joins, schema};
use crate::membership::trust_store::{TrustSet, TrustedMember};

/// Identifies a member from its join to its departure. Unlike the Raft ID, it survives a rebuild.
pub(crate) type JoinId = u64;

/// A member's intended role. The Raft membership may not reflect it yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RowRole {
    /// A joiner that the leader has admitted and not confirmed.
    Pending,
    /// A member with corrupt files that joins again under a new id.
    Rebuilding,
    Voter,
    StandBy,
    Spare,
    /// A member whose removal was decided and is not finished.
    Leaving,
}

/// One row of the member table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MemberRow {
    pub id: NodeId,
    pub join: JoinId,
    pub identity: MemberLocal,
    /// Its DNS name, if it has one.
    pub host: Option<HostAddress>,
    /// The member's previous certificate, until it has finished its renewal.
    pub replaced_certificate: Option<String>,
    pub role: RowRole,
    pub versions: Versions,
    /// `None` until the member has recorded them, and while an upgrade has left it out.
    pub declarations: Option<Declarations>,
    /// The last log entry that the member applied with the cluster's SQLite version before it switched to another. 0 if
    /// it never switched, or if its tables have since been found to match the other members'.
    pub sqlite_since: u64,
    /// The last response that the leader has recorded. It can be old for the [`responding`] members.
    pub last_heartbeat: Timestamp,
    /// The token that the member joined with.
    pub token_id: Option<i64>,
    /// Members of one domain are expected to fail together; 0 for none.
    pub failure_domain: u64,
    pub marks: Marks,
}

/// A new row.
#[derive(Clone, Debug)]
pub(crate) struct NewMember {
    /// Only the first member has a fixed id; SQLite assigns the others.
    pub id: Option<NodeId>,
    pub identity: MemberLocal,
    pub role: RowRole,
    pub versions: Versions,
    /// As [`MemberRow::sqlite_since`].
    pub sqlite_since: u64,
    pub last_heartbeat: Timestamp,
    pub token_id: Option<i64>,
}

/// `*` is for the columns that [`new_column`] reads by name: the table may not have them yet.
const SELECT: &str = "SELECT id, name, address, certificate, role, schema_internal, schema_external, \
                      extensions, last_heartbeat, token_id, failure_domain, * FROM core_cluster_members ORDER BY name";

impl RowRole {
    pub fn as_str(self) -> &'static str {
        match self {
            RowRole::Pending => "PENDING",
            RowRole::Rebuilding => "rebuilding",
            RowRole::Voter => "voter",
            RowRole::StandBy => "stand-by",
            RowRole::Spare => "spare",
            RowRole::Leaving => "leaving",
        }
    }

    fn parse(text: &str) -> Option<Self> {
        use RowRole::{Leaving, Pending, Rebuilding, Spare, StandBy, Voter};
        [Pending, Rebuilding, Voter, StandBy, Spare, Leaving].into_iter().find(|role| role.as_str() == text)
    }

    /// Whether the member has joined and is not being removed.
    pub fn is_full(self) -> bool {
        !self.is_joining() && self != RowRole::Leaving
    }

    /// Whether the member is joining, for the first time or again.
    pub fn is_joining(self) -> bool {
        matches!(self, RowRole::Pending | RowRole::Rebuilding)
    }
}

impl MemberRow {
    /// The member's present role. Raft decides whether it votes; otherwise the row decides.
    pub fn role(&self, voters: &BTreeSet<NodeId>) -> Role {
        match self.role {
            _ if voters.contains(&self.id) => Role::Voter,
            RowRole::Pending => Role::Pending,
            // Raft has not made this member a voter yet.
            RowRole::Voter | RowRole::StandBy => Role::StandBy,
            // A member that is being rebuilt remains a member, so it is not pending.
            RowRole::Spare | RowRole::Rebuilding | RowRole::Leaving => Role::Spare,
        }
    }

    /// Whether the cluster may choose it as a voter.
    pub fn may_vote(&self) -> bool {
        self.role.is_full() && !self.marks.never_votes
    }

    /// Whether this is the member's certificate. During a renewal it has two.
    pub fn has_certificate(&self, certificate: Fingerprint) -> bool {
        let mut both = self.replaced_certificate.iter().chain([&self.identity.certificate]);
        both.any(|pem| Fingerprint::of_pem(pem) == Ok(certificate))
    }

    /// The member as Raft knows it.
    pub fn peer(&self) -> Peer {
        Peer { name: self.identity.name.to_string(), address: self.identity.address.to_string() }
    }

    pub fn level(&self) -> Level {
        self.versions.level()
    }

    /// The row as the API shows it.
    pub fn public(self, raft: &Status, status: MemberStatus) -> Member {
        let role = self.role(&raft.voters);
        let mut member = Member::new(self.identity);
        (member.role, member.status, member.last_heartbeat) = (role, status, self.last_heartbeat);
        member.schema_internal_version = self.versions.schema_internal;
        member.schema_external_version = self.versions.schema_external;
        member.extensions = self.versions.extensions;
        member
    }
}

/// All rows, by name. The list is empty while this replica lacks the table.
pub(crate) fn all(db: &Connection) -> rusqlite::Result<Vec<MemberRow>> {
    if !schema::has_table(db, "core_cluster_members")? {
        return Ok(Vec::new());
    }
    db.prepare_cached(SELECT)?.query_map((), from_row)?.collect()
}

/// All rows, by name.
pub(crate) fn all_in(tx: &Transaction<'_>) -> Result<Vec<MemberRow>, Error> {
    tx.query(SELECT, (), from_row)
}

/// The newest versions of any member.
pub(crate) fn highest(rows: &[MemberRow]) -> Level {
    rows.iter().map(MemberRow::level).fold(Level::default(), |highest, level| highest.highest(&level))
}

/// The members that responded in the last recorded heartbeat round, which gave them all the same time. The leader
/// records another round when that set changes.
pub(crate) fn responding(rows: &[MemberRow]) -> BTreeSet<NodeId> {
    let last_round = rows.iter().map(|row| row.last_heartbeat).max().filter(|time| !time.is_zero());
    rows.iter().filter(|row| Some(row.last_heartbeat) == last_round).map(|row| row.id).collect()
}

/// Adds a row and returns its id.
pub(crate) fn insert(tx: &Transaction<'_>, member: &NewMember) -> Result<NodeId, Error> {
    let NewMember { identity, versions, .. } = member;
    tx.execute(
        "INSERT INTO core_cluster_members (id, name, address, certificate, role, schema_internal, \
         schema_external, extensions, last_heartbeat, token_id) \
         VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10)",
        rusqlite::params![
            member.id.map(NodeId::cast_signed),
            identity.name.as_str(),
            identity.address.to_string(),
            identity.certificate,
            member.role.as_str(),
            versions.schema_internal.cast_signed(),
            versions.schema_external.cast_signed(),
            extensions_json(versions),
            member.last_heartbeat.to_string(),
            member.token_id,
        ],
    )?;
    let id = tx.last_insert_rowid().cast_unsigned();
    if (versions.sqlite, member.sqlite_since) != (Level::FIRST_SQLITE, 0) {
        set_sqlite(tx, id, versions.sqlite, member.sqlite_since)?;
    }
    if !versions.modules.is_empty() {
        set_modules(tx, id, &versions.modules)?;
    }
    Ok(id)
}

/// A new join ID. It is random, because a recovery can lose the rows that have used a Raft ID. It is above all Raft
/// IDs, and exact as a JSON number.
pub(crate) fn new_join() -> JoinId {
    (1 << 52) | (rand::random::<u64>() >> 12)
}

/// Records the join ID of a member.
pub(crate) fn set_join(tx: &Transaction<'_>, id: NodeId, join: JoinId) -> Result<(), Error> {
    let sql = "UPDATE core_cluster_members SET join_id = ?2 WHERE id = ?1";
    tx.execute(sql, (id.cast_signed(), join.cast_signed())).map(drop)
}

/// Changes a member's role if it is `from`; returns whether it was.
pub(crate) fn change_role(tx: &Transaction<'_>, id: NodeId, from: RowRole, to: RowRole) -> Result<bool, Error> {
    let sql = "UPDATE core_cluster_members SET role = ?3 WHERE id = ?1 AND role = ?2";
    Ok(tx.execute(sql, (id.cast_signed(), from.as_str(), to.as_str()))? == 1)
}

/// Marks a member as leaving whatever its role, because a former leader may just have changed the role. Returns whether
/// the member has a row.
pub(crate) fn mark_leaving(tx: &Transaction<'_>, id: NodeId) -> Result<bool, Error> {
    abandoned_joins::record(tx, id)?;
    let values = (id.cast_signed(), RowRole::Leaving.as_str());
    Ok(tx.execute("UPDATE core_cluster_members SET role = ?2 WHERE id = ?1", values)? == 1)
}

/// Records the address of a member. Addresses are unique, so a member whose row still has this address gets the
/// former one in exchange, until it announces its own.
pub(crate) fn set_address(tx: &Transaction<'_>, id: NodeId, address: Address) -> Result<(), Error> {
    let Some(row) = all_in(tx)?.into_iter().find(|row| row.id == id) else { return Ok(()) };
    let (before, address) = (row.identity.address.to_string(), address.to_string());
    let set = "UPDATE core_cluster_members SET address = ?2 WHERE id = ?1";
    tx.execute(set, (id.cast_signed(), "moving"))?;
    tx.execute("UPDATE core_cluster_members SET address = ?2 WHERE address = ?1", (address.as_str(), before))?;
    tx.execute(set, (id.cast_signed(), address)).map(drop)
}

/// Records the DNS name of a member.
pub(crate) fn set_host(tx: &Transaction<'_>, id: NodeId, host: Option<&HostAddress>) -> Result<(), Error> {
    let values = (id.cast_signed(), host.map(HostAddress::as_str));
    tx.execute("UPDATE core_cluster_members SET host = ?2 WHERE id = ?1", values).map(drop)
}

/// Records the certificate of a member, and the previous one, which it may still use.
pub(crate) fn set_certificates(
    tx: &Transaction<'_>,
    id: NodeId,
    new: &str,
    replaced: Option<&str>,
) -> Result<(), Error> {
    let sql = "UPDATE core_cluster_members SET certificate = ?2, replaced_certificate = ?3 WHERE id = ?1";
    tx.execute(sql, (id.cast_signed(), new, replaced)).map(drop)
}

/// Records the versions of a member, except those of its SQLite and its modules; returns whether it has a row.
pub(crate) fn set_versions(tx: &Transaction<'_>, id: NodeId, versions: &Versions) -> Result<bool, Error> {
    let (internal, external) = (versions.schema_internal.cast_signed(), versions.schema_external.cast_signed());
    let sql =
        "UPDATE core_cluster_members SET schema_internal = ?2, schema_external = ?3, extensions = ?4 WHERE id = ?1";
    Ok(tx.execute(sql, (id.cast_signed(), internal, external, extensions_json(versions)))? == 1)
}

fn extensions_json(versions: &Versions) -> String {
    // Serializing a list of strings to JSON cannot fail.
    serde_json::to_string(&versions.extensions).unwrap_or_default()
}

/// Records the SQLite version of a member.
pub(crate) fn set_sqlite(tx: &Transaction<'_>, id: NodeId, sqlite: u64, since: u64) -> Result<(), Error> {
    let sql = "UPDATE core_cluster_members SET sqlite_version = ?2, sqlite_since = ?3 WHERE id = ?1";
    tx.execute(sql, (id.cast_signed(), sqlite.cast_signed(), since.cast_signed())).map(drop)
}

/// Records how many schema updates of each module a member has.
pub(crate) fn set_modules(tx: &Transaction<'_>, id: NodeId, modules: &ModuleVersions) -> Result<(), Error> {
    // Serializing names and numbers to JSON cannot fail.
    let modules = serde_json::to_string(modules).unwrap_or_default();
    tx.execute("UPDATE core_cluster_members SET modules = ?2 WHERE id = ?1", (id.cast_signed(), modules)).map(drop)
}

/// Records the SQL functions and collations of a member. Writes need not wait for a member without a list.
pub(crate) fn set_declarations(
    tx: &Transaction<'_>,
    id: NodeId,
    declarations: Option<&Declarations>,
) -> Result<(), Error> {
    // Serializing names and numbers to JSON cannot fail.
    let names = declarations.map(|it| serde_json::to_string(&it.names).unwrap_or_default());
    let arities = declarations.filter(|it| !it.arities.is_empty());
    let arities = arities.map(|it| serde_json::to_string(&it.arities).unwrap_or_default());
    for (column, json) in [("declarations", names), ("arities", arities)] {
        let values = (id.cast_signed(), json.as_deref());
        let outdated = format!("SELECT 1 FROM core_cluster_members WHERE id = ?1 AND {column} IS NOT ?2");
        if !tx.query(&outdated, values, |_| Ok(()))?.is_empty() {
            tx.execute(&format!("UPDATE core_cluster_members SET {column} = ?2 WHERE id = ?1"), values)?;
        }
    }
    Ok(())
}

/// An SQL expression that is true if a member is behind this level in any version. Members that are being removed do
/// not count, nor those in `absent`.
pub(crate) fn any_behind(level: &Level, absent: impl Iterator<Item = NodeId>) -> String {
    let absent = absent.map(|id| id.to_string()).collect::<Vec<_>>().join(", ");
    let Level { internal, external, extensions, sqlite, modules } = level;
    let by_sqlite = format!(" OR coalesce(sqlite_version, {}) < {sqlite}", Level::FIRST_SQLITE);
    // The names of modules contain no quotes.
    let by_modules = modules
        .versions()
        .map(|(module, version)| format!(" OR coalesce(json_extract(modules, '$.\"{module}\"'), 0) < {version}"));
    let by_modules: String = by_modules.collect();
    format!(
        "EXISTS (SELECT 1 FROM core_cluster_members WHERE role <> 'leaving' AND id NOT IN ({absent}) \
         AND (schema_internal < {internal} OR schema_external < {external} \
         OR json_array_length(extensions) < {extensions}{by_sqlite}{by_modules}))"
    )
}

/// Removes a row if its role is `role`; returns whether it was.
pub(crate) fn delete(tx: &Transaction<'_>, id: NodeId, role: RowRole) -> Result<bool, Error> {
    if role == RowRole::Pending {
        abandoned_joins::record(tx, id)?;
    }
    let sql = "DELETE FROM core_cluster_members WHERE id = ?1 AND role = ?2";
    Ok(tx.execute(sql, (id.cast_signed(), role.as_str()))? == 1)
}

/// Removes the row of a member if it is still joining; returns whether it was.
pub(crate) fn delete_joining(tx: &Transaction<'_>, id: NodeId) -> Result<bool, Error> {
    if let Some(row) = all_in(tx)?.iter().find(|row| row.id == id && row.role == RowRole::Rebuilding) {
        super::request_records::close_all_of(tx, row.join)?;
    }
    Ok(delete(tx, id, RowRole::Pending)? || delete(tx, id, RowRole::Rebuilding)?)
}

/// The trust set of the members in these rows, except those with an unreadable certificate. A joiner that votes is
/// trusted as a member, because it may lead before its row has its role.
pub(crate) fn trust_set(rows: &[MemberRow], voters: &BTreeSet<NodeId>) -> TrustSet {
    let trusted = |row: &MemberRow| {
        let member = TrustedMember::new(row.identity.clone()).ok()?;
        let member = TrustedMember { id: Some(row.id), host: row.host.clone(), ..member };
        let is_member = row.role != RowRole::Pending || voters.contains(&row.id);
        Some(if is_member { member } else { member.joiner() })
    };
    let replaced = |row: &MemberRow| {
        let identity =
            MemberLocal::new(row.identity.name.clone(), row.identity.address, row.replaced_certificate.clone()?);
        Some(TrustedMember { is_replaced: true, ..TrustedMember::new(identity).ok()? })
    };
    // The current certificate comes last so that it takes precedence, because the two may be the same.
    rows.iter().filter_map(replaced).chain(rows.iter().filter_map(trusted)).collect()
}

fn from_row(row: &Row<'_>) -> rusqlite::Result<MemberRow> {
    let modules = new_parsed(row, "modules", |text| serde_json::from_str::<ModuleVersions>(text))?;
    let id = row.get::<_, i64>(0)?.cast_unsigned();
    Ok(MemberRow {
        id,
        join: new_column::<i64>(row, "join_id")?.map_or(id, i64::cast_unsigned),
        identity: MemberLocal::new(parsed(row, 1)?, parsed(row, 2)?, row.get(3)?),
        host: new_column::<String>(row, "host")?.and_then(|host| host.parse().ok()),
        replaced_certificate: new_column(row, "replaced_certificate")?,
        role: RowRole::parse(&row.get::<_, String>(4)?).ok_or(FromSqlError::InvalidType)?,
        versions: Versions {
            schema_internal: row.get::<_, i64>(5)?.cast_unsigned(),
            schema_external: row.get::<_, i64>(6)?.cast_unsigned(),
            extensions: serde_json::from_str(&row.get::<_, String>(7)?).map_err(|e| bad_text(7, e))?,
            sqlite: new_column::<i64>(row, "sqlite_version")?.map_or(Level::FIRST_SQLITE, i64::cast_unsigned),
            modules: modules.unwrap_or_default(),
        },
        declarations: Declarations::of_row(row)?,
        sqlite_since: new_column::<i64>(row, "sqlite_since")?.map_or(0, i64::cast_unsigned),
        last_heartbeat: parsed(row, 8)?,
        token_id: row.get(9)?,
        failure_domain: row.get::<_, i64>(10)?.cast_unsigned(),
        marks: Marks::of_row(row)?,
    })
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    #[test]
    fn a_joiner_is_trusted_as_a_member_once_it_votes_or_has_a_role() {
        use crate::certificates::tls::{Generate, KeyPair};
        use crate::membership::trust_store::TrustedAs;

        let trusted_as = |role, voters: &[NodeId]| {
            let certificate = KeyPair::generate(&Generate { name: "c2", addresses: &[] }).unwrap().certificate.pem;
            let mut row = row(2, role);
            row.identity.certificate = certificate;
            let trusted = trust_set(&[row], &voters.iter().copied().collect());
            trusted.iter().map(|member| member.trusted_as).collect::<Vec<_>>()
        };
        assert_eq!(trusted_as(RowRole::Pending, &[1]), [TrustedAs::Joiner]);
        assert_eq!(trusted_as(RowRole::Pending, &[1, 2]), [TrustedAs::Member]);
        for role in [RowRole::Rebuilding, RowRole::Voter, RowRole::StandBy, RowRole::Spare, RowRole::Leaving] {
            assert_eq!(trusted_as(role, &[1]), [TrustedAs::Member], "{role:?}");
        }
    }

    /// The row of the member `c1`, `c2` and so on.
    pub(crate) fn row(id: NodeId, role: RowRole) -> MemberRow {
        MemberRow {
            id,
            join: id,
            identity: MemberLocal::new(
                format!("c{id}").parse().unwrap(),
                format!("127.0.0.1:{}", 9000 + id).parse().unwrap(),
                format!("certificate {id}"),
            ),
            host: None,
            replaced_certificate: None,
            role,
            versions: versions(),
            declarations: None,
            sqlite_since: 0,
            last_heartbeat: Timestamp::ZERO,
            token_id: None,
            failure_domain: 0,
            marks: Marks::default(),
        }
    }

    pub(crate) fn versions() -> Versions {
        Versions {
            schema_internal: 1,
            schema_external: 0,
            extensions: vec![],
            sqlite: Level::FIRST_SQLITE,
            modules: ModuleVersions::default(),
        }
    }

    pub(crate) fn new_member(id: NodeId, role: RowRole) -> NewMember {
        let MemberRow { identity, versions, sqlite_since, last_heartbeat, token_id, .. } = row(id, role);
        NewMember { id: Some(id), identity, role, versions, sqlite_since, last_heartbeat, token_id }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_member_of_any_role_can_be_marked_as_leaving() {
        let (_cluster, db) = schema::database().await;
        let roles =
            [RowRole::Pending, RowRole::Rebuilding, RowRole::Voter, RowRole::StandBy, RowRole::Spare, RowRole::Leaving];
        for (number, role) in (2..).zip(roles) {
            let new = new_member(number, role);
            assert!(db.local_transaction(move |tx| mark_leaving(tx, insert(tx, &new)?)).await.unwrap(), "{role:?}");
        }
        assert!(!db.local_transaction(|tx| mark_leaving(tx, 1)).await.unwrap());
        let rows = db.read(crate::db::Consistency::Local, all).await.unwrap();
        assert!(rows.len() == roles.len() && rows.iter().all(|row| row.role == RowRole::Leaving), "{rows:?}");
    }

    /// A client that waits for joins to finish must not wait for a member that is being rebuilt.
    #[test]
    fn only_a_joiner_is_shown_as_pending() {
        let shown = |role, voters: &[NodeId]| row(2, role).role(&voters.iter().copied().collect());
        for (role, expected) in [
            (RowRole::Pending, Role::Pending),
            (RowRole::Rebuilding, Role::Spare),
            (RowRole::Voter, Role::StandBy),
            (RowRole::StandBy, Role::StandBy),
            (RowRole::Spare, Role::Spare),
            (RowRole::Leaving, Role::Spare),
        ] {
            assert_eq!(shown(role, &[1]), expected, "{role:?}");
            assert_eq!(shown(role, &[1, 2]), Role::Voter, "{role:?}");
        }
    }
}
