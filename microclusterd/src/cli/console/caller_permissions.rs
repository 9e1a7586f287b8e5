//! Who is signed in to the console, and what the daemon says that they may do.

use std::sync::Arc;

use microcluster::axum::Json;
use microcluster::axum::extract::State;
use microcluster::axum::http::Method;
use microcluster_client::{Client, Error, Name, SqlPermissions, TablePattern, WhoAmI};
use serde::Serialize;

use super::Console;
use super::response::ApiResult;

#[derive(Serialize)]
pub(super) struct Session {
    /// None on a member's own machine, where the control socket grants everything.
    user: Option<String>,
    groups: Vec<String>,
    may: Permissions,
    /// `None` for a caller who may use all tables.
    sql: Option<SqlPermissions>,
    /// The member whose removal would end the console's access.
    depends_on: Option<Name>,
}

/// What the page offers.
#[derive(Serialize)]
struct Permissions {
    add_members: bool,
    remove_members: bool,
    approve_machines: bool,
    manage_users: bool,
    see_activity: bool,
    abandon_operations: bool,
    read_sql: bool,
    write_sql: bool,
}

/// The daemon's description of the caller.
pub(super) struct SignedInUser(WhoAmI);

/// GET `/session`
pub(super) async fn session_show(State(console): State<Arc<Console>>) -> ApiResult<Session> {
    let client = console.client();
    let routes = client.query::<Vec<String>>(Method::GET, "/core/1.0/whoami/routes", ());
    let (caller, routes) = tokio::try_join!(SignedInUser::of(&client), routes)?;
    let may = |route: &str| routes.iter().any(|permitted| permitted == route);
    let may = Permissions {
        add_members: may("POST /core/1.0/tokens"),
        remove_members: may("DELETE /core/1.0/cluster/{name}"),
        approve_machines: may("POST /core/1.0/registrations/{fingerprint}"),
        manage_users: may("POST /core/1.0/users"),
        see_activity: may("GET /core/1.0/database/activity"),
        abandon_operations: may("POST /core/1.0/operations/{id}/abandon"),
        read_sql: caller.is_unrestricted() || caller.patterns().next().is_some(),
        write_sql: caller.is_unrestricted()
            || caller.0.sql.as_ref().is_some_and(|sql| !sql.write.is_empty() || !sql.schema.is_empty()),
    };
    let sql = (!caller.is_unrestricted()).then(|| caller.0.sql.clone().unwrap_or_default());
    let is_remote = console.contact.is_remote();
    let (user, groups) = if is_remote { (Some(caller.0.name), caller.0.groups) } else { (None, Vec::new()) };
    Ok(Json(Session { user, groups, may, sql, depends_on: console.contact.key_owner().cloned() }))
}

impl SignedInUser {
    pub async fn of(client: &Client) -> Result<SignedInUser, Error> {
        client.who_am_i().await.map(SignedInUser)
    }

    /// Whether the caller's SQL can use all tables, including those of the cluster.
    pub fn is_unrestricted(&self) -> bool {
        self.0.sql_unrestricted
    }

    /// Whether one of the caller's SQL permissions names this table of the application.
    pub fn may_read(&self, table: &str) -> bool {
        let table = table.to_ascii_lowercase();
        let covers = |pattern: &TablePattern| {
            let pattern = pattern.as_str().to_ascii_lowercase();
            pattern.strip_suffix('*').map_or(pattern == table, |prefix| table.starts_with(prefix))
        };
        self.is_unrestricted() || self.patterns().any(covers)
    }

    fn patterns(&self) -> impl Iterator<Item = &TablePattern> {
        self.0.sql.iter().flat_map(|sql| sql.patterns())
    }
}
