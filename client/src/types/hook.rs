//! Hooks that one member runs on another.

use serde::{Deserialize, Serialize, Serializer};

use super::cluster::MemberLocal;
use super::daemon::DaemonConfig;

/// An application hook that one member runs on another, with its arguments.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Hook {
    /// The member is about to be removed.
    PreRemove(RemovalHook),
    /// A member was removed.
    PostRemove(RemovalHook),
    /// A member is joining.
    OnNewMember(NewMemberHook),
    /// The configuration of the member was changed.
    OnDaemonConfigUpdate(DaemonConfig),
}

/// The arguments of the hooks before and after a removal.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RemovalHook {
    /// Whether the removal continues after an error.
    pub force: bool,
}

/// The arguments of the hook for a new member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewMemberHook {
    /// The member that joins.
    pub new_member: MemberLocal,
}

impl Hook {
    /// The hook names, as used in the request path.
    pub const NAMES: [&'static str; 4] = ["pre-remove", "post-remove", "on-new-member", "on-daemon-config-update"];

    /// This hook's name, as used in the request path.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Hook::PreRemove(_) => Hook::NAMES[0],
            Hook::PostRemove(_) => Hook::NAMES[1],
            Hook::OnNewMember(_) => Hook::NAMES[2],
            Hook::OnDaemonConfigUpdate(_) => Hook::NAMES[3],
        }
    }
}

/// Serializes only the hook's arguments, because the request path names the hook.
impl Serialize for Hook {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Hook::PreRemove(removal) | Hook::PostRemove(removal) => removal.serialize(serializer),
            Hook::OnNewMember(joining) => joining.serialize(serializer),
            Hook::OnDaemonConfigUpdate(config) => config.serialize(serializer),
        }
    }
}
