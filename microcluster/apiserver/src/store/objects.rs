//! Stores objects in the replicated database. Each write is one conditional statement or a short batch, so that it does
//! not contend with writes to other kinds as a closure transaction would.

mod admission_configuration;
mod aggregation;
mod certificates;
mod computed;
mod crds;
mod definitions_in_force;
mod event_view;
mod list;
mod owner_references;
mod quota_enforcement;
mod service_account_queries;
mod service_allocations;
mod watch_history;
mod watch_source;

use std::sync::Arc;
use std::time::Duration;

use microcluster::State;
use microcluster::db::{Consistency, Database, QueryResult, Statement, Value};
use microcluster_db::internal::PerDatabase;
use time::OffsetDateTime;
use tokio::time::{Instant, timeout_at};

use crate::auth::admission_rules::Admission;
use crate::auth::rbac::{built_in_roles, migrated_roles};
use crate::kind::crd::DEFINITIONS;
use crate::wire::api_error::{ApiError, Result};
use crate::wire::nesting_limit::readable;
use crate::wire::waiting_client::WaitingClient;
use crate::wire::{object, offload};

pub(crate) use certificates::SignedCertificate;
pub(crate) use computed::{Computed, Writer};
pub(crate) use crds::Edition;
pub(crate) use event_view::{EventView, ObjectView, TextKey, ViewKey};
pub(crate) use list::{BYTES_MAX as PAGE_BYTES_MAX, Key, Page, Query};
pub(crate) use owner_references::{Collectable, Dependent, Found, Left};
pub(crate) use quota_enforcement::{Charge, QUOTAS, Snapshot};
pub(crate) use service_account_queries::{ACCOUNT_NAME, ACCOUNTS, AccountState, TOKEN_TYPE};
pub(crate) use watch_history::{ObjectEvent, ObjectHistory, follow_topics, history, topic};
pub(crate) use watch_source::Changes;

/// The schema updates of the tables, oldest first. Append only.
pub(crate) fn schema() -> [String; 8] {
    let roles = serde_json::json!(migrated_roles()).to_string();
    [
        include_str!("objects/schema.sql").into(),
        include_str!("objects/owners.sql").into(),
        include_str!("objects/accounts.sql").into(),
        include_str!("objects/conditions.sql").into(),
        include_str!("objects/provided.sql").into(),
        include_str!("objects/admission.sql").into(),
        // A later change of the built-in rules needs its own migration for the clusters that have run this one.
        include_str!("objects/roles.sql").replace("{built_in_roles}", &roles),
        include_str!("objects/granted_kinds.sql").into(),
    ]
}

/// The schema version of the previous release. A cluster or a backup with an older one is served after its migration.
pub(crate) const SERVED_SINCE: u64 = 8;

/// The queries by which a restore finds the access that it would bring back.
pub(crate) fn access_queries() -> [String; 3] {
    let built_in: Vec<String> = built_in_roles().iter().map(|role| format!("'{}'", object::name(role))).collect();
    [
        include_str!("objects/role_access.sql").replace("{built_in_roles}", &built_in.join(", ")),
        include_str!("objects/token_access.sql").into(),
        "SELECT 'client certificate of ' || name, fingerprint FROM apiserver_certificates ORDER BY name".into(),
    ]
}

/// How long a read waits until this member has the version that the client knows.
const VERSION_WAIT: Duration = Duration::from_secs(3);

/// The kind of namespaces.
pub(crate) const NAMESPACES: &str = "namespaces";

/// The newest change of a kind that the history has lost, or 0.
const LOST: &str = "SELECT ifnull(max(version), 0) FROM apiserver_changes_lost WHERE resource IN (?1, '')";

/// The version of the last jump. Each restore raises it.
const LAST_JUMP: &str = "ifnull((SELECT version FROM apiserver_changes_lost WHERE resource = ''), 0)";

/// The finalizer of a definition whose objects are still there.
pub(crate) const CLEANUP: &str = "customresourcecleanup.apiextensions.k8s.io";

/// The objects of all kinds.
#[derive(Clone)]
pub(crate) struct Store {
    pub(super) database: Database,
    /// The rules for changes; `None` for changes that the server makes itself.
    pub admission: Option<Arc<Admission>>,
    /// The objects of the requested kind, if the application serves them.
    computed: Option<(Arc<Computed>, State)>,
    /// No write of an object starts after this client has given up.
    client: Option<Arc<WaitingClient>>,
}

/// The key of an object.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Place<'a> {
    /// The plural name of the kind with its group.
    pub resource: &'a str,
    /// Empty for kinds without namespaces.
    pub namespace: &'a str,
    pub name: &'a str,
}

/// An object as it is stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Stored {
    pub version: u64,
    pub namespace: String,
    pub name: String,
    pub body: String,
}

impl Place<'_> {
    /// Cheaper than an array, whose elements SQLite has to convert.
    fn to_parameters(self) -> Vec<Value> {
        vec![self.resource.into(), self.namespace.into(), self.name.into()]
    }
}

impl Stored {
    /// The place of the object in a list of its kind.
    pub fn key(&self) -> Key {
        Key { namespace: self.namespace.clone(), name: self.name.clone() }
    }
}

/// The state that a read has to show.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Freshness {
    /// All writes that the cluster has acknowledged.
    Newest,
    /// All writes that this member has acknowledged.
    Own,
    /// What this member has.
    Any,
    /// At least this version.
    Version(u64),
}

/// A condition of a write in addition to the free name, or the version of the object.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Condition {
    None,
    /// The definition of the kind exists and is not being deleted.
    Defined,
    /// No other definition of the group is newer than this version, so none has taken the names meanwhile.
    DefinitionsAt(u64),
    /// No other service has the address or a port of this one.
    AddressesFree,
}

impl Condition {
    /// For a statement with the place in `?1` to `?3`, and the body in `?5`.
    fn to_sql(self) -> String {
        match self {
            Condition::None => "true".to_owned(),
            Condition::Defined => format!(
                "EXISTS (SELECT 1 FROM apiserver_objects \
                 WHERE resource = '{DEFINITIONS}' AND namespace = '' AND name = ?1 AND deleting = 0)"
            ),
            Condition::DefinitionsAt(version) => format!(
                "NOT EXISTS (SELECT 1 FROM apiserver_objects \
                 WHERE resource = '{DEFINITIONS}' AND namespace = '' AND name <> ?3 \
                 AND substr(name, instr(name, '.')) = substr(?3, instr(?3, '.')) AND version > {version})"
            ),
            Condition::AddressesFree => service_allocations::ADDRESSES_FREE.to_owned(),
        }
    }
}

impl Store {
    pub fn new(database: Database) -> Store {
        Store { database, admission: None, computed: None, client: None }
    }

    /// The time of the cluster. The clock of one member may be wrong.
    pub fn now(&self) -> OffsetDateTime {
        self.database.now().into()
    }

    pub fn with_admission(self, admission: Option<Arc<Admission>>) -> Store {
        Store { admission, ..self }
    }

    pub fn for_client(self, client: Option<WaitingClient>) -> Store {
        Store { client: client.map(Arc::new), ..self }
    }

    /// Uses the objects that the application serves, in place of the stored ones of the kind.
    pub fn with_computed(self, objects: Arc<Computed>, state: &State) -> Store {
        Store { computed: Some((objects, state.clone())), ..self }
    }

    /// The objects of a kind, if the application serves them.
    pub fn computed(&self, resource: &str) -> Option<Writer<'_>> {
        let (objects, state) = self.computed.as_ref().filter(|(objects, _)| objects.resource() == resource)?;
        Some(Writer { objects, state, admission: self.admission.as_deref() })
    }

    pub async fn read(&self, freshness: Freshness, place: Place<'_>) -> Result<Option<Stored>> {
        if let Some(computed) = self.computed(place.resource) {
            return computed.objects.read(computed.state, place).await;
        }
        let consistency = self.reach(freshness).await?;
        let sql = "SELECT version, namespace, name, body FROM apiserver_objects \
                   WHERE resource = ?1 AND namespace = ?2 AND name = ?3";
        let stored = self.database.query_row(consistency, sql, place.to_parameters(), stored).await?;
        offload::announce(stored.as_ref().map_or(0, |stored| stored.body.len())).await;
        Ok(stored)
    }

    /// Adds an object, and returns its version. `None` if the name is taken, the condition does not hold, or the
    /// namespace is missing or being deleted.
    pub async fn create(&self, place: Place<'_>, uid: &str, body: String, condition: Condition) -> Result<Option<u64>> {
        self.create_charged(place, uid, body, condition, None).await
    }

    /// The same within the quotas of the namespace.
    pub async fn create_charged(
        &self,
        place: Place<'_>,
        uid: &str,
        body: String,
        condition: Condition,
        charge: Option<Charge>,
    ) -> Result<Option<u64>> {
        if let Some(computed) = self.computed(place.resource) {
            return computed.create(place, &body).await;
        }
        let condition = condition.to_sql() + &quota_enforcement::condition(charge.as_ref(), 6);
        let sql = format!(
            "INSERT INTO apiserver_objects (resource, namespace, name, uid, version, deleting, body) \
             SELECT ?1, ?2, ?3, ?4, (SELECT max(version) FROM apiserver_changes) + 1, 0, ?5 WHERE {condition} \
             AND (?2 = '' OR EXISTS (SELECT 1 FROM apiserver_objects \
             WHERE resource = '{NAMESPACES}' AND namespace = '' AND name = ?2 AND deleting = 0)) \
             ON CONFLICT DO NOTHING RETURNING version"
        );
        let statement = at(&sql, place).bind(uid).bind(body);
        Ok(version(self.submit(quota_enforcement::charged(statement, place, charge)).await?))
    }

    /// Replaces an object that still has the version `from`, and returns its new version. `None` if it has changed.
    pub async fn replace(&self, place: Place<'_>, from: u64, deleting: bool, body: String) -> Result<Option<u64>> {
        self.replace_if(place, from, deleting, body, Condition::None, None).await
    }

    /// The same with a further condition, and within the quotas of the namespace.
    pub async fn replace_if(
        &self,
        place: Place<'_>,
        from: u64,
        deleting: bool,
        body: String,
        condition: Condition,
        charge: Option<Charge>,
    ) -> Result<Option<u64>> {
        if let Some(computed) = self.computed(place.resource) {
            // The application has no place for objects that wait for something.
            return computed.replace(place, from, (!deleting).then_some(&body)).await;
        }
        let sql = format!(
            "UPDATE apiserver_objects \
             SET version = (SELECT max(version) FROM apiserver_changes) + 1, body = ?5, deleting = ?6 \
             WHERE resource = ?1 AND namespace = ?2 AND name = ?3 AND version = ?4 AND {} RETURNING version",
            condition.to_sql() + &quota_enforcement::condition(charge.as_ref(), 7)
        );
        let statement = at(&sql, place).bind(from as i64).bind(body).bind(i64::from(deleting));
        Ok(version(self.submit(quota_enforcement::charged(statement, place, charge)).await?))
    }

    /// Deletes an object that still has the version `from`. `false` if it has changed. With the last object of a kind
    /// goes its definition, if that waits for it.
    pub async fn delete(&self, place: Place<'_>, from: u64) -> Result<bool> {
        Ok(self.delete_all(place.resource, vec![(place.namespace.into(), place.name.into(), from)]).await? == 1)
    }

    /// Deletes objects of a kind that still have their versions, and returns how many there were.
    pub async fn delete_all(&self, resource: &str, objects: Vec<(String, String, u64)>) -> Result<usize> {
        if let Some(computed) = self.computed(resource) {
            let mut count = 0;
            for (namespace, name, version) in &objects {
                let place = Place { resource, namespace, name };
                count += usize::from(computed.replace(place, *version, None).await?.is_some());
            }
            return Ok(count);
        }
        let sql = "DELETE FROM apiserver_objects \
                   WHERE resource = ?1 AND namespace = ?2 AND name = ?3 AND version = ?4 RETURNING version";
        let mut statements: Vec<Statement> = objects
            .iter()
            .map(|(namespace, name, version)| at(sql, Place { resource, namespace, name }).bind(*version as i64))
            .collect();
        statements.push(finish_definition(resource));
        let mut results = self.submit(statements).await?;
        results.pop();
        Ok(results.iter().filter(|result| has_row(result)).count())
    }

    /// Deletes up to a thousand objects without finalizers of a kind whose definition is being deleted, and returns
    /// how many there were. The definition goes with the last object.
    pub async fn clean_up(&self, resource: &str) -> Result<usize> {
        // Objects that SQLite cannot read are deleted one by one.
        let sql = "DELETE FROM apiserver_objects WHERE rowid IN (\
                   SELECT rowid FROM apiserver_objects WHERE resource = ?1 \
                   AND CASE WHEN json_valid(body) THEN json_array_length(body, '$.metadata.finalizers') IS NULL END \
                   LIMIT 1000)";
        let results =
            self.database.batch(vec![Statement::new(sql).bind(resource), finish_definition(resource)]).await?;
        Ok(match results.first() {
            Some(QueryResult::Changed { rows_affected }) => *rows_affected as usize,
            _ => 0,
        })
    }

    /// The log index that reads of what this member has completed show now.
    pub fn seen_index(&self) -> u64 {
        self.database.seen_index()
    }

    /// The part of a cache that belongs to this store's database.
    pub fn cache<T: Default>(&self, cache: &PerDatabase<T>) -> Arc<T> {
        cache.of(&self.database)
    }

    /// The newest version on this member.
    pub async fn version(&self) -> Result<u64> {
        if let Some((objects, state)) = &self.computed {
            return objects.version(state).await;
        }
        let sql = "SELECT max(version) FROM apiserver_changes";
        let version: Option<i64> = self.database.query_row(Consistency::Local, sql, (), |row| row.get(0)).await?;
        Ok(version.unwrap_or_default() as u64)
    }

    async fn submit(&self, statements: Vec<Statement>) -> Result<Vec<QueryResult>> {
        self.client.as_deref().map_or(Ok(()), WaitingClient::check)?;
        Ok(self.database.batch(statements).await?)
    }

    /// The newest change of a kind that the history has lost.
    async fn lost(&self, resource: &str) -> Result<i64> {
        let lost = self.database.query_row(Consistency::Local, LOST, [resource], |row| row.get(0)).await?;
        Ok(lost.unwrap_or_default())
    }

    /// Waits until this member can show the state. The result is how to read it then.
    async fn reach(&self, freshness: Freshness) -> Result<Consistency> {
        let asked = match freshness {
            Freshness::Newest => return Ok(Consistency::Linearizable),
            Freshness::Own => return Ok(Consistency::AtLeast(self.database.seen_index())),
            Freshness::Any => return Ok(Consistency::Local),
            Freshness::Version(asked) => asked,
        };
        let deadline = Instant::now() + VERSION_WAIT;
        // Before the first read, so that no write is missed between the two.
        let mut watch = self.database.watch_rows(["apiserver_changes"]);
        loop {
            let present = self.version().await?;
            if present >= asked {
                return Ok(Consistency::Local);
            }
            match timeout_at(deadline, watch.changed()).await {
                Ok(changed) => drop(changed?),
                Err(_) => return Err(ApiError::version_too_large(asked, present)),
            }
        }
    }
}

/// Deletes the definition of a kind if it waits for nothing but the objects of the kind, and there are none.
fn finish_definition(resource: &str) -> Statement {
    let sql = format!(
        "DELETE FROM apiserver_objects WHERE resource = '{DEFINITIONS}' AND namespace = '' AND name = ?1 \
         AND deleting = 1 AND json_extract(body, '$.metadata.finalizers') = '[\"{CLEANUP}\"]' \
         AND NOT EXISTS (SELECT 1 FROM apiserver_objects WHERE resource = ?1)"
    );
    Statement::new(sql).bind(resource)
}

/// A statement whose first three parameters are the key of an object.
fn at(sql: &str, place: Place<'_>) -> Statement {
    Statement::new(sql).bind(place.resource).bind(place.namespace).bind(place.name)
}

/// The version in the first row.
fn version(results: Vec<QueryResult>) -> Option<u64> {
    match results.into_iter().next() {
        Some(QueryResult::Rows { rows, .. }) => match rows.first()?.first()? {
            Value::Integer(version) => Some(*version as u64),
            _ => None,
        },
        _ => None,
    }
}

fn has_row(result: &QueryResult) -> bool {
    matches!(result, QueryResult::Rows { rows, .. } if !rows.is_empty())
}

fn stored(row: &microcluster::db::rusqlite::Row<'_>) -> microcluster::db::rusqlite::Result<Stored> {
    let version: i64 = row.get(0)?;
    let body = readable(row.get(3)?);
    Ok(Stored { version: version as u64, namespace: row.get(1)?, name: row.get(2)?, body })
}
