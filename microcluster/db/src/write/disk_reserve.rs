//! Which writes a member takes when its disk is full but for a reserve.

use microcluster_client::sql::statements;

pub(super) use crate::entry::NO_SPACE;
use crate::entry::{Body, Scope};
use crate::sql::Verb;
use crate::state::DiskSpace;

/// Whether the request may use the reserve: it is the cluster's own, such as the removal of a member, or it only
/// deletes, and the log has space for that.
pub(super) fn may_use_reserve(scope: Scope, body: &Body, space: DiskSpace) -> bool {
    let only_deletes = || match body {
        Body::Mark | Body::Rejected(_) => true,
        Body::Restore(_) => false,
        Body::Script(text) => are_deletions([text.as_str()]),
        Body::Recorded(recording) => are_deletions(recording.texts.iter().map(String::as_str)),
        Body::Statements(parts) => are_deletions(parts.iter().map(|part| &*part.sql)),
        Body::WithCounters(parts) | Body::Parts { parts, .. } => are_deletions(parts.iter().map(|part| &*part.sql)),
    };
    scope == Scope::Core || space > DiskSpace::None && only_deletes()
}

/// Whether the scripts delete something, and store nothing. A transaction or a job adds statements around a deletion.
fn are_deletions<'a>(scripts: impl IntoIterator<Item = &'a str>) -> bool {
    let all = scripts.into_iter().flat_map(statements).map(|statement| statement.text);
    let mut writes = all.filter(|sql| !Verb::stores_nothing(sql)).peekable();
    writes.peek().is_some() && writes.all(Verb::deletes)
}
