//! An event of the cluster: a member joined or left, another one leads, a certificate was replaced.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::timestamp::Timestamp;

/// What happened to the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ClusterEvent {
    /// Its number, the same on all members. The next event has the next number.
    pub number: i64,
    /// When it happened.
    pub at: Timestamp,
    /// What happened.
    pub kind: EventKind,
    /// The member that it is about.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member: Option<String>,
    /// More about it: a role, a term, a version, or the name of a certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
}

/// The kind of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum EventKind {
    /// A member has joined.
    MemberJoined,
    /// A member was removed.
    MemberLeft,
    /// A member has another role.
    MemberRole,
    /// A damaged member has a new copy of the database.
    MemberRebuilt,
    /// A member does not answer any more.
    MemberSilent,
    /// A silent member answers again.
    MemberBack,
    /// A member answers, but stores nothing.
    MemberHangs,
    /// A member leads.
    Leader,
    /// A certificate that all members share was made or replaced.
    Certificate,
    /// The cluster was upgraded.
    Schema,
    /// A member has made a backup.
    Backup,
    /// The product's data was restored from a backup.
    Restore,
    /// A kind of a later version.
    #[serde(other)]
    Other,
}

impl ClusterEvent {
    /// An event from its parts.
    #[must_use]
    pub fn new(number: i64, at: Timestamp, kind: EventKind) -> ClusterEvent {
        ClusterEvent { number, at, kind, member: None, detail: None }
    }
}

impl EventKind {
    /// The kind of this name; [`EventKind::Other`] if it is unknown.
    #[must_use]
    pub fn parse(name: &str) -> EventKind {
        let json = serde_json::Value::from(name);
        serde_json::from_value(json).unwrap_or(EventKind::Other)
    }
}

/// The event as a sentence.
impl fmt::Display for ClusterEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let member = self.member.as_deref().unwrap_or("a member");
        let detail = self.detail.as_deref().unwrap_or_default();
        match self.kind {
            EventKind::MemberJoined => write!(f, "{member} joined as {detail}"),
            EventKind::MemberLeft => write!(f, "{member} was removed"),
            EventKind::MemberRole => write!(f, "{member} is {detail} now"),
            EventKind::MemberRebuilt => write!(f, "{member} has a new copy of the database"),
            EventKind::MemberSilent => write!(f, "{member} does not answer"),
            EventKind::MemberBack => write!(f, "{member} answers again"),
            EventKind::MemberHangs => write!(f, "{member} answers, but its disk stores nothing"),
            EventKind::Leader => write!(f, "{member} leads, {detail}"),
            EventKind::Certificate => write!(f, "the certificate {detail} was replaced"),
            EventKind::Schema => match detail.split_once(' ') {
                Some(("external", version)) => write!(f, "the cluster was upgraded: schema {version}"),
                Some(("internal", version)) => write!(f, "the cluster was upgraded: internal schema {version}"),
                _ => write!(f, "the cluster was upgraded: {detail}"),
            },
            EventKind::Backup => write!(f, "{member} made a backup"),
            EventKind::Restore => write!(f, "{member} restored the data of the product"),
            EventKind::Other => write!(f, "something that this version does not know: {member} {detail}"),
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn an_event_of_a_later_version_can_be_read() {
        let json = r#"{"number":3,"at":"2026-01-31T12:00:00Z","kind":"member-moved","member":"c1","to":1}"#;
        let event: ClusterEvent = serde_json::from_str(json).unwrap();
        assert_eq!((event.number, event.kind, event.member.as_deref()), (3, EventKind::Other, Some("c1")));
        assert_eq!(EventKind::parse("member-back"), EventKind::MemberBack);
        assert_eq!(EventKind::parse("x"), EventKind::Other);
    }
}
