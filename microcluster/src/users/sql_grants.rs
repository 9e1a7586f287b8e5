//! The SQL permissions of groups. The replicated table is authoritative, and each member caches it.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::{Arc, OnceLock};

use microcluster_client::{Name, SqlGrant, SqlPermissions, TablePattern};
use parking_lot::Mutex;
use rusqlite::{Connection, OptionalExtension as _, Row};

use super::{ADMINS, Revoked, User, Users};
use crate::db::{
    self, AsInternal, Consistency, ModuleSchemas, Permissions, Premise, Statement, Transaction, created_tables,
    is_reserved,
};
use crate::error::Error;
use crate::membership::tables::columns::bad_text;
use crate::membership::tables::schema;

const SELECT: &str = "SELECT group_name, permissions FROM core_cluster_sql_grants";
const GRANTS_MAX: i64 = 1_000;
const PATTERNS_MAX: usize = 256;
const GROUP_BYTES_MAX: usize = 320;
/// How many patterns the cached unions may have in total.
const CACHED_PATTERNS_MAX: usize = 100_000;
/// How many unions may be cached.
const CACHED_UNIONS_MAX: usize = 4_096;

/// The permissions by group.
type Grants = BTreeMap<String, GroupGrant>;

/// One row of the table.
#[derive(Debug)]
pub(crate) struct GroupGrant {
    permissions: SqlPermissions,
    json: String,
    /// The premise that the row is unchanged.
    premise: Arc<Premise>,
}

/// The grants of all groups at one moment. A change replaces the whole table, so a cached union always matches the
/// premises that the same table returns.
#[derive(Debug, Default)]
pub(crate) struct GrantTable {
    grants: Grants,
    unions: Mutex<Unions>,
}

#[derive(Debug, Default)]
struct Unions {
    /// Keyed by the group names, one per line.
    by_groups: HashMap<String, Arc<GrantUnion>>,
    patterns: usize,
}

/// The combined grants of some groups. All requests of their users share it.
#[derive(Debug)]
pub(crate) struct GrantUnion {
    pub permissions: Arc<SqlPermissions>,
    enforced: OnceLock<Permissions>,
}

/// The patterns, in lower case, of the tables that belong to the daemon's modules.
#[derive(Debug, Default)]
pub(crate) struct ModuleTables(Vec<String>);

impl ModuleTables {
    /// Covers the tables with a module's name as their prefix, those that its SQL migrations create, and
    /// `credential_tables`.
    pub fn new<'a>(
        modules: impl Iterator<Item = &'a String>,
        schemas: &ModuleSchemas,
        credential_tables: &[String],
    ) -> ModuleTables {
        let prefixes: Vec<_> = modules.map(|name| name.to_ascii_lowercase().replace(['-', '.'], "_") + "_").collect();
        let created = schemas.values().flatten().filter_map(|update| update.internal().text()).flat_map(created_tables);
        let named = created.chain(credential_tables.iter().map(|table| table.to_ascii_lowercase()));
        let others = named.filter(|table| !prefixes.iter().any(|prefix| table.starts_with(prefix)));
        ModuleTables(prefixes.iter().map(|prefix| format!("{prefix}*")).chain(others).collect())
    }

    /// The form of `granted` that the database enforces.
    fn restrict(&self, granted: &SqlPermissions) -> Permissions {
        Permissions::new(granted, self.0.clone())
    }
}

impl GrantUnion {
    /// The form that the database enforces. A daemon's `modules` never change.
    pub fn enforced(&self, modules: &ModuleTables) -> Permissions {
        self.enforced.get_or_init(|| modules.restrict(&self.permissions)).clone()
    }
}

impl Unions {
    fn insert(&mut self, groups: String, union: Arc<GrantUnion>) {
        let patterns = union.permissions.patterns().count();
        if self.patterns + patterns > CACHED_PATTERNS_MAX || self.by_groups.len() >= CACHED_UNIONS_MAX {
            *self = Unions::default();
        }
        if self.by_groups.insert(groups, union).is_none() {
            self.patterns += patterns;
        }
    }
}

impl GrantTable {
    fn new(grants: Grants) -> Arc<GrantTable> {
        Arc::new(GrantTable { grants, unions: Mutex::default() })
    }

    /// The union of the grants to the groups of `user`.
    pub fn union(&self, user: &User) -> Arc<GrantUnion> {
        let groups: String = self.of(user).flat_map(|(group, _)| [group.as_str(), "\n"]).collect();
        if let Some(union) = self.unions.lock().by_groups.get(&groups) {
            return Arc::clone(union);
        }
        let granted = || self.of(user).map(|(_, grant)| &grant.permissions);
        let permissions = SqlPermissions::default()
            .read(granted().flat_map(|grant| &grant.read).cloned())
            .write(granted().flat_map(|grant| &grant.write).cloned())
            .schema(granted().flat_map(|grant| &grant.schema).cloned());
        let union = Arc::new(GrantUnion { permissions: Arc::new(permissions), enforced: OnceLock::new() });
        self.unions.lock().insert(groups, Arc::clone(&union));
        union
    }

    /// The permissions of [`GrantTable::union`].
    pub fn permissions(&self, user: &User) -> Arc<SqlPermissions> {
        Arc::clone(&self.union(user).permissions)
    }

    /// Whether `user` has any permission. No grant is empty.
    pub fn admits(&self, user: &User) -> bool {
        self.of(user).next().is_some()
    }

    /// For each grant to `user`, the premise that it is unchanged. All requests share these.
    pub fn premises(&self, user: &User) -> impl Iterator<Item = Arc<Premise>> {
        self.of(user).map(|(_, grant)| Arc::clone(&grant.premise))
    }

    /// The premise that all grants to `user` are unchanged.
    pub fn premise(&self, user: &User) -> Arc<Premise> {
        let rows: BTreeMap<_, _> = self.of(user).map(|(group, grant)| (group.as_str(), grant.json.as_str())).collect();
        let (count, pairs) = (rows.len(), vec!["(?, ?)"; rows.len()].join(", "));
        let sql = format!(
            "SELECT count(*) = {count} FROM core_cluster_sql_grants WHERE (group_name, permissions) IN (VALUES {pairs})"
        );
        Premise::of_cluster(
            rows.into_iter().fold(Statement::new(sql), |query, (group, json)| query.bind(group).bind(json)),
        )
    }

    fn of(&self, user: &User) -> impl Iterator<Item = (&String, &GroupGrant)> {
        user.cluster_groups().filter_map(|group| self.grants.get_key_value(group))
    }
}

impl User {
    pub(crate) fn is_admin(&self) -> bool {
        self.cluster_groups().any(|group| group == ADMINS)
    }
}

impl Users {
    /// The union of the grants to the groups of `user`, according to the local replica.
    pub async fn sql_permissions(&self, user: &User) -> Result<Arc<SqlPermissions>, db::Error> {
        Ok(self.cached_grants().await?.permissions(user))
    }

    /// The grants in this member's cache, which follows the local replica with a delay.
    pub async fn cached_grants(&self) -> Result<Arc<GrantTable>, db::Error> {
        if self.cache.sql_grants.read().is_none() && self.has_sql_permissions() {
            Box::pin(self.refresh()).await?;
        }
        Ok(self.cache.sql_grants.read().clone().unwrap_or_default())
    }

    /// Reads the grants to the groups of `user` from the table.
    pub async fn stored_grants(&self, user: &User, consistency: Consistency) -> Result<Arc<GrantTable>, db::Error> {
        let groups: Vec<String> = user.cluster_groups().map(str::to_owned).collect();
        // A replica that is far behind may have yet to create the table.
        if consistency == Consistency::Linearizable && !self.has_sql_permissions() {
            self.catch_up().await?;
        }
        if groups.is_empty() || !self.has_sql_permissions() {
            return Ok(Arc::default());
        }
        let read = move |db: &Connection| -> rusqlite::Result<Grants> {
            let mut query = db.prepare_cached(&format!("{SELECT} WHERE group_name = ?1"))?;
            groups.iter().filter_map(|group| query.query_row([group], from_row).optional().transpose()).collect()
        };
        Ok(GrantTable::new(self.system_db.read(consistency, read).await?))
    }

    /// All grants, by group.
    pub async fn sql_grants(&self) -> Result<Vec<SqlGrant>, Error> {
        let grants = self.system_db.read(Consistency::Linearizable, all).await?;
        Ok(grants.into_iter().map(|(group, grant)| SqlGrant::new(group, grant.permissions)).collect())
    }

    /// Replaces the SQL permissions of a group.
    pub async fn grant_sql(&self, grant: SqlGrant, modules: &ModuleTables) -> Result<(), Error> {
        check(&grant, modules)?;
        let (group, json) = (grant.group.clone(), serde_json::to_string(&grant.permissions).map_err(db::Error::other)?);
        let revoked = self.narrowed(&group, &grant.permissions);
        self.revoking(revoked, self.system_db.internal().try_local_transaction(move |tx| put(tx, &group, &json)))
            .await?;
        tracing::info!(group = grant.group, "a group was granted SQL permissions");
        self.notify_members(None).await;
        Ok(())
    }

    /// Removes the SQL permissions of a group.
    pub async fn revoke_sql(&self, group: String) -> Result<(), Error> {
        check_group(&group)?;
        let sql = "DELETE FROM core_cluster_sql_grants WHERE group_name = ?1";
        let revoked = self.narrowed(&group, &SqlPermissions::default());
        if self.revoking(revoked, self.system_db.execute(sql, [group.as_str()])).await? == 0 {
            return Err(Error::not_found(format!(
                "the group {group} has no SQL permissions; `microctl users sql list` shows the groups that do"
            )));
        }
        tracing::info!(group, "the SQL permissions of a group were revoked");
        self.notify_members(None).await;
        Ok(())
    }

    /// What is revoked if `group` is left with `next`.
    fn narrowed(&self, group: &str, next: &SqlPermissions) -> Option<Revoked> {
        let table = self.cache.sql_grants.read().clone()?;
        (!includes(next, &table.grants.get(group)?.permissions)).then(|| Revoked::Grant(group.to_owned()))
    }

    /// Whether the cluster has the table of SQL permissions.
    fn has_sql_permissions(&self) -> bool {
        self.system_db.internal().has_version(schema::sql_permissions_version())
    }

    pub(super) async fn refresh_sql_grants(&self) -> Result<(), db::Error> {
        if self.has_sql_permissions() {
            let grants = self.system_db.read(Consistency::Local, all).await?;
            *self.cache.sql_grants.write() = Some(GrantTable::new(grants));
        }
        Ok(())
    }
}

/// Whether `wide` allows everything that `narrow` does.
pub(crate) fn includes(wide: &SqlPermissions, narrow: &SqlPermissions) -> bool {
    if std::ptr::eq(wide, narrow) {
        return true;
    }
    let (mut patterns, mut prefixes) = (HashSet::new(), HashSet::new());
    // Each level includes those after it.
    let levels = [(&wide.schema, &narrow.schema), (&wide.write, &narrow.write), (&wide.read, &narrow.read)];
    levels.into_iter().all(|(held, needed)| {
        patterns.extend(held.iter().map(TablePattern::as_str));
        prefixes.extend(held.iter().filter_map(|held| held.as_str().strip_suffix('*')));
        needed.iter().map(TablePattern::as_str).all(|needed| {
            let mut stems = (0..=needed.len()).filter_map(|length| needed.get(..length));
            patterns.contains(needed) || stems.any(|stem| prefixes.contains(stem))
        })
    })
}

fn check(SqlGrant { group, permissions, .. }: &SqlGrant, modules: &ModuleTables) -> Result<(), Error> {
    check_group(group)?;
    match permissions.patterns().count() {
        0 => {
            return Err(Error::bad_request(
                "give at least one table to read, write or change; to take all permissions away, revoke the grant",
            ));
        }
        1..=PATTERNS_MAX => {}
        _ => {
            return Err(Error::bad_request(format!(
                "a grant can name at most {PATTERNS_MAX} tables; use a prefix such as shop_*"
            )));
        }
    }
    let restricted = modules.restrict(permissions);
    let is_futile = |pattern: &&TablePattern| is_reserved(&restricted, &pattern.as_str().to_ascii_lowercase());
    let futile = permissions.patterns().find(is_futile);
    futile.map_or(Ok(()), |pattern| {
        Err(Error::bad_request(format!(
            "{pattern} cannot be granted: it belongs to the cluster, a module or SQLite, and is only for admins"
        )))
    })
}

fn check_group(group: &str) -> Result<(), Error> {
    let name = group.split_once(':').filter(|(_, at_issuer)| !at_issuer.is_empty()).map_or(group, |(issuer, _)| issuer);
    if name.parse::<Name>().is_err() || group.len() > GROUP_BYTES_MAX || group.contains(char::is_control) {
        return Err(Error::bad_request(
            "this is not the name of a group; give a name such as shop, or ISSUER:GROUP for a group of an OIDC issuer",
        ));
    }
    if group == ADMINS {
        Err(Error::bad_request(format!(
            "the group {ADMINS} has unrestricted SQL access, which a grant cannot narrow; use another group"
        )))
    } else {
        Ok(())
    }
}

fn put(tx: &Transaction<'_>, group: &str, json: &str) -> Result<(), Error> {
    let others = "SELECT count(*) FROM core_cluster_sql_grants WHERE group_name <> ?1";
    if tx.query_row(others, [group], |row| row.get::<_, i64>(0))? >= GRANTS_MAX {
        return Err(Error::conflict(format!(
            "{GRANTS_MAX} groups have SQL permissions, which is the maximum; revoke some first"
        )));
    }
    tx.execute("REPLACE INTO core_cluster_sql_grants (group_name, permissions) VALUES (?1, ?2)", (group, json))?;
    Ok(())
}

fn all(db: &Connection) -> rusqlite::Result<Grants> {
    db.prepare_cached(SELECT)?.query_map((), from_row)?.collect()
}

fn from_row(row: &Row<'_>) -> rusqlite::Result<(String, GroupGrant)> {
    let (group, json): (String, String) = row.try_into()?;
    let permissions = serde_json::from_str(&json).map_err(|e| bad_text(1, e))?;
    let sql = "SELECT count(*) FROM core_cluster_sql_grants WHERE group_name = ?1 AND permissions = ?2";
    let premise = Premise::of_cluster(Statement::new(sql).bind(&group).bind(&json));
    Ok((group, GroupGrant { permissions, json, premise }))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The groups `g0`, `g1` and so on, which each may write to 250 tables.
    fn table(groups: usize) -> Arc<GrantTable> {
        let db = Connection::open_in_memory().unwrap();
        let grant = |group| {
            let tables: Vec<_> = (0..250).map(|table| format!("t{group}_{table}")).collect();
            let row = [format!("g{group}"), serde_json::json!({"write": tables}).to_string()];
            db.query_row("SELECT ?1, ?2", row, from_row).unwrap()
        };
        GrantTable::new((0..groups).map(grant).collect())
    }

    fn user(groups: impl IntoIterator<Item = usize>) -> User {
        let groups = groups.into_iter().map(|group| format!("g{group}").parse().unwrap()).collect();
        User { name: "ann".parse().unwrap(), groups, issued: None }
    }

    #[test]
    fn requests_share_one_union_for_each_set_of_groups() {
        let table = table(8);
        let first = table.union(&user(0..8));
        assert_eq!(first.permissions.write.len(), 2_000);
        assert_eq!(table.permissions(&user(0..7)).write.len(), 1_750);
        assert!(Arc::ptr_eq(&first, &table.union(&user(0..8))));
        assert!(Arc::ptr_eq(&first, &table.union(&user(0..9))), "a group without a grant makes no difference");
    }

    #[test]
    fn the_cache_of_unions_is_bounded() {
        let table = table(22);
        for (first, second) in (0..22).flat_map(|first| (0..first).map(move |second| (first, second))) {
            assert_eq!(table.permissions(&user([first, second])).write.len(), 500);
            assert!(table.unions.lock().by_groups.len() * 500 <= CACHED_PATTERNS_MAX);
        }
    }

    #[test]
    fn higher_levels_and_shorter_prefixes_include_others() {
        let wide = serde_json::from_str(r#"{"read": ["*"], "write": ["shop_*"], "schema": ["log"]}"#).unwrap();
        for (narrow, is_included) in [
            (r#"{"read": ["any", "*"], "write": ["shop_", "shop_a*", "log"], "schema": ["log"]}"#, true),
            (r#"{"write": ["shop*"]}"#, false),
            (r#"{"write": ["log*"]}"#, false),
            (r#"{"schema": ["shop_a"]}"#, false),
        ] {
            assert_eq!(includes(&wide, &serde_json::from_str(narrow).unwrap()), is_included, "{narrow}");
        }
    }
}
