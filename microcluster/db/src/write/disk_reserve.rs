//! Which writes a member takes when its disk is full but for a reserve.

use microcluster_client::sql::statements;

pub(super) use crate::entry::NO_SPACE;
use crate::entry::{Body, Scope};
use crate::sql::begins_with;
use crate::state::DiskSpace;

/// Whether the request may use the reserve: it is the cluster's own, such as the removal of a member, or it only
/// deletes, and the log has room for that.
pub(super) fn may_use_reserve(scope: Scope, body: &Body, space: DiskSpace) -> bool {
    let deletes = |text: &str| {
        statements(text).all(|statement| ["DELETE", "DROP"].iter().any(|word| begins_with(statement.text, &[word])))
    };
    let only_deletes = || match body.sql() {
        Body::Mark | Body::Rejected(_) => true,
        Body::Restore(_) | Body::Client(_) => false,
        Body::Script(text) => deletes(text),
        Body::Statements(parts) | Body::Settled(parts) | Body::Parts { parts, .. } => {
            parts.iter().all(|part| deletes(&part.sql))
        }
    };
    scope == Scope::Core || space > DiskSpace::None && only_deletes()
}
