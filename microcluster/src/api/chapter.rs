//! The parts of the Core API. Each is a tag in OpenAPI, and a chapter of the reference.

use super::action::Action;
use super::route::Route;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Chapter {
    Daemon,
    Cluster,
    Certificates,
    Tokens,
    Fleet,
    Users,
    Control,
    Database,
    Operations,
    /// Calls between members, which the reference omits.
    Internal,
}

/// The name and the description of each chapter of the reference, in the order of [`Chapter`].
pub(super) const CHAPTERS: [(&str, &str); Chapter::Internal as usize] = [
    ("daemon", "Status, readiness and configuration of one daemon."),
    ("cluster", "Cluster membership, settings, events and upgrades."),
    ("certificates", "The certificates of the cluster and of additional servers."),
    ("tokens", "Join tokens, which let a machine join the cluster."),
    ("fleet", "Provisioning: tickets and the machines that have registered with them."),
    ("users", "Authentication: users (people and services that are not members) and their credentials."),
    ("control", "Bootstrap, join, shutdown and reset of a daemon. Available only on its control socket."),
    ("database", "The replicated database: SQL, backup, restore and verification."),
    ("operations", "The records of an application's tracked requests."),
];

impl Chapter {
    /// The routes of these core actions. Those with a description appear in this chapter.
    pub fn routes(self, actions: impl IntoIterator<Item = Action>) -> Vec<Route> {
        let name = CHAPTERS.get(self as usize).map_or("", |(name, _)| name);
        actions.into_iter().map(|action| action.into_route().tag(name)).collect()
    }
}
