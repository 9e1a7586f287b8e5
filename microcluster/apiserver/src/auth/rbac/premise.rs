//! The query by which reads and writes confirm that the roles which have admitted their request still apply.

use std::sync::LazyLock;

use microcluster::db::Statement;

use super::{BINDINGS, CLUSTER_BINDINGS, CLUSTER_ROLES, ROLES};
use crate::auth::requester::Requester;
use crate::kind::crd::DEFINITIONS;

/// The query also runs under the write lock. Instead of searching more changes than this, it reports a change.
const SEARCHED_MAX: u32 = 1_000;

/// A new role or binding takes no permission away, except for a cluster role, which can replace a built-in one.
static UNCHANGED: LazyLock<String> = LazyLock::new(|| {
    format!(
        "SELECT ifnull((SELECT version FROM apiserver_changes_lost WHERE resource = ''), 0) <= ?1 \
         AND (SELECT CASE WHEN rights.version <= ?1 THEN true WHEN rights.version > ?1 + {SEARCHED_MAX} THEN false \
           ELSE (SELECT count(*) FROM apiserver_changes WHERE version > ?1 AND version <= rights.version \
             AND NOT CASE resource WHEN '{CLUSTER_ROLES}' THEN true WHEN '{DEFINITIONS}' THEN body IS NULL \
               ELSE previous_version NOT NULL AND (namespace = '' OR namespace = ifnull(?2, namespace)) \
                 AND (resource = '{ROLES}' OR (resource = '{BINDINGS}' OR resource = '{CLUSTER_BINDINGS}') \
                   AND (instr(previous, ?3) OR instr(previous, '\"Group\"'))) END) = rights.version - ?1 END \
           FROM apiserver_newest AS rights WHERE kinds = 'rights')"
    )
});

/// A query that is true if the history has all changes since `version`, and none of them can have taken a permission
/// from the user in the namespace; without a `subject`, from anybody. So one tenant's changes do not delay another's
/// writes. The caller can append `AND` and a condition with parameters from `?4` on.
pub(crate) fn roles_unchanged(version: i64, subject: Option<(&Requester, Option<&str>)>) -> Statement {
    let namespace = subject.map(|(_, namespace)| namespace.unwrap_or_default());
    // A binding has only the last part of a service account's name, and JSON may escape other characters.
    let is_plain = |character: char| character.is_ascii_alphanumeric() || "-_.@".contains(character);
    let end = subject.and_then(|(user, _)| user.name.rsplit(|character| !is_plain(character)).next());
    Statement::new(UNCHANGED.as_str()).bind(version).bind(namespace).bind(format!("{}\"", end.unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use microcluster::db::rusqlite::{Connection, params_from_iter};

    use super::*;

    #[test]
    fn only_changes_that_can_narrow_the_users_permissions_count() {
        let (own, other) = (r#"{"kind":"ServiceAccount","name":"bot"}"#, r#"{"kind":"User","name":"bob"}"#);
        for (resource, namespace, previous, version, holds) in [
            (BINDINGS, "shop", Some(own), 2, false),
            (CLUSTER_BINDINGS, "", Some(own), 2, false),
            (BINDINGS, "shop", Some(r#"{"kind":"Group","name":"all"}"#), 2, false),
            (ROLES, "shop", Some("{}"), 2, false),
            (CLUSTER_ROLES, "", None, 2, false),
            (BINDINGS, "shop", Some(other), 2, true),
            (BINDINGS, "shop", None, 2, true),
            (BINDINGS, "lab", Some(own), 2, true),
            (ROLES, "lab", Some("{}"), 2, true),
            ("configmaps", "shop", Some(own), 2, true),
            // The history has lost the change before it.
            (ROLES, "lab", Some("{}"), 3, false),
        ] {
            let db = Connection::open_in_memory().unwrap();
            db.execute_batch(include_str!("../../store/objects/schema.sql")).unwrap();
            db.execute_batch(include_str!("../../store/objects/accounts.sql")).unwrap();
            let change = "INSERT INTO apiserver_changes VALUES (?1, 0, ?2, ?3, 'a', '{}', iif(?4 NOT NULL, 1), ?4)";
            db.execute(change, (version, resource, namespace, previous)).unwrap();
            let user = Requester::new("system:serviceaccount:shop:bot", []);
            let query = roles_unchanged(1, Some((&user, Some("shop"))));
            let result: bool = db.query_row(&query.sql, params_from_iter(&query.parameters), |row| row.get(0)).unwrap();
            assert_eq!(result, holds, "{resource} in {namespace:?}, formerly {previous:?}");
        }
    }
}
