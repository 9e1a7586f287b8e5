//! The SQL permissions of groups. The replicated table is authoritative, and each member caches it.

use std::collections::BTreeMap;
use std::sync::Arc;

use microcluster_client::{Name, SqlGrant, SqlPermissions, TablePattern};
use rusqlite::Connection;

use super::{ADMINS, Revoked, User, Users};
use crate::cluster::tables::columns::bad_text;
use crate::cluster::tables::schema;
use crate::db::methods::*;
use crate::db::{self, Consistency, ModuleSchemas, Permissions, Transaction, created_tables, is_reserved};

const GRANTS_MAX: i64 = 1_000;
const PATTERNS_MAX: usize = 256;
const GROUP_BYTES_MAX: usize = 320;

/// The permissions by group.
pub(super) type Grants = BTreeMap<String, SqlPermissions>;

/// The patterns, in lower case, of the tables that belong to the daemon's modules.
#[derive(Debug, Default)]
pub(crate) struct ModuleTables(Vec<String>);

/// Why the SQL permissions of a group were not changed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum GrantError {
    #[error("this is not the name of a group; give a name such as shop, or ISSUER:GROUP for a group of an OIDC issuer")]
    Group,
    #[error("the group {ADMINS} has unrestricted SQL access, which a grant cannot narrow; use another group")]
    Admins,
    #[error("give at least one table to read, write or change; to take all permissions away, revoke the grant")]
    Empty,
    #[error("a grant can name at most {PATTERNS_MAX} tables; use a prefix such as shop_*")]
    TooManyPatterns,
    #[error("{pattern} cannot be granted: it belongs to the cluster, a module or SQLite, and is only for admins")]
    Reserved { pattern: TablePattern },
    #[error("{GRANTS_MAX} groups have SQL permissions, which is the maximum; revoke some first")]
    TooManyGrants,
    #[error("the group {group} has no SQL permissions; `microctl users sql list` shows the groups that do")]
    NotFound { group: String },
    #[error("cannot read or change the SQL permissions")]
    Database(#[source] db::Error),
}

impl From<db::Error> for GrantError {
    fn from(error: db::Error) -> GrantError {
        error.downcast::<GrantError>().unwrap_or_else(GrantError::Database)
    }
}

impl ModuleTables {
    /// Covers the tables with a module's name as their prefix, those that its SQL migrations create, and
    /// `credential_tables`.
    pub fn new<'a>(
        modules: impl Iterator<Item = &'a String>,
        schemas: &ModuleSchemas,
        credential_tables: &[String],
    ) -> ModuleTables {
        let prefixes: Vec<_> = modules.map(|name| name.to_ascii_lowercase().replace(['-', '.'], "_") + "_").collect();
        let created = schemas.values().flatten().filter_map(|update| update.text()).flat_map(created_tables);
        let named = created.chain(credential_tables.iter().map(|table| table.to_ascii_lowercase()));
        let others = named.filter(|table| !prefixes.iter().any(|prefix| table.starts_with(prefix)));
        ModuleTables(prefixes.iter().map(|prefix| format!("{prefix}*")).chain(others).collect())
    }

    /// The form of `granted` that the database enforces.
    pub fn restrict(&self, granted: &SqlPermissions) -> Permissions {
        Permissions::new(granted, self.0.clone())
    }
}

impl User {
    pub(crate) fn is_admin(&self) -> bool {
        self.is_in(ADMINS)
    }
}

impl Users {
    /// The union of the grants to the groups of `user`, according to the local replica.
    pub async fn sql_permissions(&self, user: &User) -> Result<SqlPermissions, db::Error> {
        let mut all = SqlPermissions::default();
        if !self.has_sql_permissions() {
            return Ok(all);
        }
        if self.cache.sql_grants.read().is_none() {
            self.refresh().await?;
        }
        let grants = self.cache.sql_grants.read().clone().unwrap_or_default();
        for SqlPermissions { read, write, schema, .. } in user.all_groups().filter_map(|group| grants.get(group)) {
            all = all.read(read.iter().cloned()).write(write.iter().cloned()).schema(schema.iter().cloned());
        }
        Ok(all)
    }

    /// All grants, by group.
    pub async fn sql_grants(&self) -> Result<Vec<SqlGrant>, GrantError> {
        let grants = self.system_db.read(Consistency::Linearizable, all).await?;
        Ok(grants.into_iter().map(|(group, permissions)| SqlGrant::new(group, permissions)).collect())
    }

    /// Replaces the SQL permissions of a group.
    pub async fn grant_sql(&self, grant: SqlGrant, modules: &ModuleTables) -> Result<(), GrantError> {
        check(&grant, modules)?;
        let (group, json) = (grant.group.clone(), serde_json::to_string(&grant.permissions).map_err(db::Error::other)?);
        let revoked = self.narrowed(&group, &grant.permissions);
        self.revoking(revoked, self.system_db.local_transaction(move |tx| put(tx, &group, &json))).await?;
        tracing::info!(group = grant.group, "a group was granted SQL permissions");
        self.notify_members().await;
        Ok(())
    }

    /// Removes the SQL permissions of a group.
    pub async fn revoke_sql(&self, group: String) -> Result<(), GrantError> {
        check_group(&group)?;
        let sql = "DELETE FROM core_cluster_sql_grants WHERE group_name = ?1";
        let revoked = self.narrowed(&group, &SqlPermissions::default());
        if self.revoking(revoked, self.system_db.execute(sql, [group.as_str()])).await? == 0 {
            return Err(GrantError::NotFound { group });
        }
        tracing::info!(group, "the SQL permissions of a group were revoked");
        self.notify_members().await;
        Ok(())
    }

    /// What is revoked if `group` is left with `next`.
    fn narrowed(&self, group: &str, next: &SqlPermissions) -> Option<Revoked> {
        let grants = self.cache.sql_grants.read().clone()?;
        (!includes(next, grants.get(group)?)).then(|| Revoked::Grant(group.to_owned()))
    }

    /// Whether the cluster has the table of SQL permissions.
    fn has_sql_permissions(&self) -> bool {
        self.system_db.has_version(schema::sql_permissions_version())
    }

    pub(super) async fn refresh_sql_grants(&self) -> Result<(), db::Error> {
        if self.has_sql_permissions() {
            let grants = self.system_db.read(Consistency::Local, all).await?;
            *self.cache.sql_grants.write() = Some(Arc::new(grants));
        }
        Ok(())
    }
}

/// Whether `wide` allows everything that `narrow` does.
pub(crate) fn includes(wide: &SqlPermissions, narrow: &SqlPermissions) -> bool {
    let covers = |held: &TablePattern, needed: &TablePattern| {
        held == needed || held.as_str().strip_suffix('*').is_some_and(|prefix| needed.as_str().starts_with(prefix))
    };
    // Each level includes those after it.
    let held = [&wide.schema, &wide.write, &wide.read];
    [&narrow.schema, &narrow.write, &narrow.read].into_iter().enumerate().all(|(level, needed)| {
        needed.iter().all(|needed| held[..=level].iter().copied().flatten().any(|held| covers(held, needed)))
    })
}

fn check(SqlGrant { group, permissions, .. }: &SqlGrant, modules: &ModuleTables) -> Result<(), GrantError> {
    check_group(group)?;
    match permissions.patterns().count() {
        0 => return Err(GrantError::Empty),
        1..=PATTERNS_MAX => {}
        _ => return Err(GrantError::TooManyPatterns),
    }
    let restricted = modules.restrict(permissions);
    let is_futile = |pattern: &&TablePattern| is_reserved(&restricted, &pattern.as_str().to_ascii_lowercase());
    let futile = permissions.patterns().find(is_futile);
    futile.map_or(Ok(()), |pattern| Err(GrantError::Reserved { pattern: pattern.clone() }))
}

fn check_group(group: &str) -> Result<(), GrantError> {
    let name = group.split_once(':').filter(|(_, at_issuer)| !at_issuer.is_empty()).map_or(group, |(issuer, _)| issuer);
    if name.parse::<Name>().is_err() || group.len() > GROUP_BYTES_MAX || group.contains(char::is_control) {
        return Err(GrantError::Group);
    }
    if group == ADMINS { Err(GrantError::Admins) } else { Ok(()) }
}

fn put(tx: &Transaction<'_>, group: &str, json: &str) -> Result<(), db::Error> {
    let others = "SELECT count(*) FROM core_cluster_sql_grants WHERE group_name <> ?1";
    if tx.query_row(others, [group], |row| row.get::<_, i64>(0))? >= GRANTS_MAX {
        return Err(db::Error::other(GrantError::TooManyGrants));
    }
    tx.execute("REPLACE INTO core_cluster_sql_grants (group_name, permissions) VALUES (?1, ?2)", (group, json))
        .map(drop)
}

fn all(db: &Connection) -> rusqlite::Result<Grants> {
    let grant = |row: &rusqlite::Row<'_>| {
        let permissions = serde_json::from_str(&row.get::<_, String>(1)?).map_err(|e| bad_text(1, e))?;
        Ok((row.get(0)?, permissions))
    };
    db.prepare_cached("SELECT group_name, permissions FROM core_cluster_sql_grants")?.query_map((), grant)?.collect()
}
