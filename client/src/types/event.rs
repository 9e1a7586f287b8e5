//! Cluster events, such as membership changes, leader elections and certificate rotations.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::timestamp::Timestamp;

/// An entry in the cluster's event log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ClusterEvent {
    /// The sequence number. Numbers are consecutive and identical on all members.
    pub number: i64,
    /// When the event occurred.
    pub at: Timestamp,
    /// The kind of event.
    pub kind: EventKind,
    /// The member that the event concerns.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member: Option<String>,
    /// Details: a role, a term, a version or a certificate name.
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
    /// A member's role changed.
    MemberRole,
    /// A member replaced its corrupt database with a new copy.
    MemberRebuilt,
    /// A member became unresponsive.
    #[doc(alias = "MemberUnresponsive")]
    MemberSilent,
    /// An unresponsive member is responding again.
    MemberBack,
    /// A member responds, but its disk is stalled.
    MemberHangs,
    /// A member became the leader.
    Leader,
    /// A cluster-wide certificate was created, replaced or removed.
    Certificate,
    /// The cluster was upgraded.
    Schema,
    /// A member created a backup.
    Backup,
    /// The application's data was restored from a backup.
    Restore,
    /// A member had committed log entries that the leader lacks, because other members were restored from an older
    /// copy. Acknowledged writes may be lost.
    MemberDiverged,
    /// The rebuild of a member has started. The detail is the reason.
    MemberRebuilding = 14,
    /// A member's rows differ from the cluster's. Without a member, the detail lists members that have no majority.
    ReplicasDiffer = 15,
    /// A kind that was added in a later version.
    // Serde needs it last, and applications can see its released discriminant through a cast.
    #[serde(other)]
    Other = 13,
}

impl ClusterEvent {
    /// Creates an event.
    #[must_use]
    pub fn new(number: i64, at: Timestamp, kind: EventKind) -> ClusterEvent {
        ClusterEvent { number, at, kind, member: None, detail: None }
    }
}

impl EventKind {
    /// Parses a kind by name. An unknown name yields [`EventKind::Other`].
    #[must_use]
    pub fn parse(name: &str) -> EventKind {
        let json = serde_json::Value::from(name);
        serde_json::from_value(json).unwrap_or(EventKind::Other)
    }
}

/// Formats the event as a sentence.
impl fmt::Display for ClusterEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let member = self.member.as_deref().unwrap_or("a member");
        let detail = self.detail.as_deref().unwrap_or_default();
        match self.kind {
            EventKind::MemberJoined => write!(f, "{member} joined as {detail}"),
            EventKind::MemberLeft => write!(f, "{member} was removed"),
            EventKind::MemberRole => write!(f, "{member} is now {detail}"),
            EventKind::MemberRebuilding => write!(f, "{member} is being rebuilt: {detail}"),
            EventKind::MemberRebuilt => write!(f, "{member} has a new copy of the database"),
            EventKind::MemberDiverged => write!(
                f,
                "{member} had writes that the cluster lost in a rollback ({detail}); they are in its database.damaged"
            ),
            EventKind::ReplicasDiffer if self.member.is_none() => write!(f, "replicas differ: {detail}"),
            EventKind::ReplicasDiffer => write!(f, "the data of {member} has diverged: {detail}"),
            EventKind::MemberSilent => write!(f, "{member} is unresponsive"),
            EventKind::MemberBack => write!(f, "{member} is responding again"),
            EventKind::MemberHangs => write!(f, "{member} responds, but its disk is stalled"),
            EventKind::Leader => write!(f, "{member} is the leader, {detail}"),
            EventKind::Certificate => write!(f, "the certificate {detail} was replaced"),
            EventKind::Schema => match detail.split_once(' ') {
                Some(("external", version)) => write!(f, "the cluster was upgraded: schema {version}"),
                Some(("internal", version)) => write!(f, "the cluster was upgraded: internal schema {version}"),
                _ => write!(f, "the cluster was upgraded: {detail}"),
            },
            EventKind::Backup => write!(f, "{member} created a backup"),
            EventKind::Restore => write!(f, "{member} restored the application's data"),
            EventKind::Other => write!(f, "an event that this version does not know: {member} {detail}"),
        }
    }
}

#[cfg(test)]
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
