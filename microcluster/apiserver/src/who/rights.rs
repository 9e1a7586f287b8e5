//! Authorization, based on the `admins` and `viewers` groups and on RBAC roles and bindings.

mod action;
mod grant;
mod node;
mod reviews;
mod roles;
mod rule;

use std::sync::Arc;
use std::time::Duration;

use microcluster::State;
use microcluster::db::rusqlite::{self, Connection};
use microcluster::db::{Consistency, Database};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::who::caller::Requester;
use crate::who::sign_in::{Authorize, Verdict};
use crate::wire::failure::Result;

pub(crate) use action::{Action, On};
pub(crate) use grant::check_grant;
pub(crate) use reviews::{REVIEWS, Review, ReviewKind, answer_review, user_info};
pub(crate) use roles::{KINDS, Roles};
pub(crate) use rule::Rule;

/// How old the known roles can be when a watch asks again whether it may go on. All watches of a member share the
/// question.
pub(crate) const RECENT: Duration = Duration::from_millis(250);

/// The version of the last change of a role or a binding. After a restore, the roles can be others although none has
/// changed since, so the jump of the versions counts too.
const VERSION: &str = "SELECT max(version, ifnull((SELECT version FROM apiserver_changes_lost WHERE resource = ''), 0)) \
                       FROM apiserver_newest WHERE kinds = 'rights'";

/// Decides with the roles of the cluster, as this member has read them last.
#[derive(Debug, Default)]
pub(crate) struct Rights {
    known: Mutex<Option<Known>>,
    /// The product's own check, which comes first.
    own: Option<Authorize>,
}

#[derive(Clone, Debug)]
struct Known {
    /// The version that they had then.
    version: i64,
    roles: Arc<Roles>,
    read_at: Instant,
}

impl Rights {
    pub fn new(own: Option<Authorize>) -> Rights {
        Rights { own, ..Rights::default() }
    }

    /// Whether the answers can change although the roles do not.
    pub fn has_own(&self) -> bool {
        self.own.is_some()
    }

    /// Lets the action through, or says who lacks which right.
    pub async fn check(&self, state: &State, user: &Requester, action: &Action) -> Result<()> {
        if self.allows(state, user, action).await? {
            return Ok(());
        }
        Err(action.refuse(user))
    }

    pub async fn allows(&self, state: &State, user: &Requester, action: &Action) -> Result<bool> {
        if let Some(decided) = self.ask_product(state, user, action).await? {
            return Ok(decided);
        }
        // Most callers need no roles, so no query either.
        let database = state.database()?;
        if Roles::default().allow(user, action) || self.roles(&database).await?.allow(user, action) {
            return Ok(true);
        }
        // Another member may have given the right a moment ago.
        database.linearize().await?;
        Ok(self.roles(&database).await?.allow(user, action) || node::is_needed_by_node(&database, user, action).await?)
    }

    /// Whether the action is still allowed, by roles that were read a moment ago.
    pub async fn still_allows(&self, state: &State, user: &Requester, action: &Action) -> Result<bool> {
        let recent = self.known().filter(|known| known.read_at.elapsed() < RECENT);
        match recent {
            Some(known) if !self.has_own() => Ok(known.roles.allow(user, action)),
            _ => self.allows(state, user, action).await,
        }
    }

    /// The answer of the product, unless it leaves that to the roles. Members need no permission.
    async fn ask_product(&self, state: &State, user: &Requester, action: &Action) -> Result<Option<bool>> {
        let Some(own) = self.own.as_ref().filter(|_| !user.is_member()) else { return Ok(None) };
        Ok(match own.ask(action.question(user, state)).await? {
            Verdict::Allow => Some(true),
            Verdict::Deny => Some(false),
            Verdict::AskRoles => None,
        })
    }

    /// The roles and bindings, with all writes that this member has answered.
    pub async fn roles(&self, database: &Database) -> Result<Arc<Roles>> {
        let consistency = Consistency::AtLeast(database.seen_index());
        let read_at = Instant::now();
        let version: Option<i64> = database.query_row(consistency, VERSION, (), |row| row.get(0)).await?;
        if let Some(known) = self.known().filter(|known| Some(known.version) == version) {
            self.remember(Known { read_at, ..known.clone() });
            return Ok(known.roles);
        }
        let (version, roles) = database.read(Consistency::Local, read_roles).await?;
        let roles = Arc::new(roles);
        self.remember(Known { version, roles: roles.clone(), read_at });
        Ok(roles)
    }

    fn known(&self) -> Option<Known> {
        self.known.lock().clone()
    }

    fn remember(&self, known: Known) {
        *self.known.lock() = Some(known);
    }
}

/// All roles and bindings, and their version.
fn read_roles(connection: &Connection) -> rusqlite::Result<(i64, Roles)> {
    let version = connection.query_row(VERSION, (), |row| row.get(0))?;
    let sql = "SELECT resource, namespace, name, body FROM apiserver_objects WHERE resource IN (?1, ?2, ?3, ?4)";
    let mut statement = connection.prepare_cached(sql)?;
    let (mut rows, mut roles) = (statement.query(KINDS)?, Roles::default());
    while let Some(row) = rows.next()? {
        let resource: String = row.get(0)?;
        roles.add(&resource, row.get(1)?, row.get(2)?, row.get_ref(3)?.as_str()?);
    }
    roles.aggregate();
    Ok((version, roles))
}
