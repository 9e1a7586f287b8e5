//! Lists all served paths, for `GET /`.

use std::collections::BTreeSet;

use microcluster::State;

use crate::verb::discovery::{all_groups, all_versions};
use crate::verb::kind_snapshot::Catalog;

/// How the name of a post-start hook's check begins in the daemon, whose names cannot contain a slash.
pub(crate) const POST_START_CHECK: &str = "poststarthook.";

/// The daemon's checks under their Kubernetes names, each with the reason if it fails.
pub(crate) async fn checks(state: &State) -> impl Iterator<Item = (String, Option<String>)> + use<> {
    state.checks().await.into_iter().map(|(name, failure)| match name.strip_prefix(POST_START_CHECK) {
        Some(hook) => (format!("poststarthook/{hook}"), failure),
        None => (name, failure),
    })
}

pub(crate) async fn all(state: &State, kinds: &Catalog, application_paths: &[String]) -> BTreeSet<String> {
    let fixed = [
        "/api",
        "/apis",
        "/healthz",
        "/livez",
        "/livez/ping",
        "/livez/raft",
        "/metrics",
        "/openapi/v2",
        "/openapi/v3",
        "/readyz",
        "/version",
    ];
    let mut paths: BTreeSet<String> = fixed.into_iter().map(Into::into).collect();
    paths.extend(application_paths.iter().cloned());
    let checks = checks(state).await.map(|(name, _)| name).chain(["ping".to_owned()]);
    paths.extend(checks.flat_map(|name| [format!("/healthz/{name}"), format!("/readyz/{name}")]));
    for group in [""].into_iter().chain(all_groups(kinds)) {
        let root = if group.is_empty() { "api".to_owned() } else { format!("apis/{group}") };
        paths.insert(format!("/{root}"));
        for version in all_versions(kinds, group) {
            paths.insert(format!("/{root}/{version}"));
            if kinds.served(group, version).next().is_some() {
                paths.insert(format!("/openapi/v3/{root}/{version}"));
            }
        }
    }
    paths
}
