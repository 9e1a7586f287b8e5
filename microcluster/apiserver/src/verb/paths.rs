//! Lists all served paths, for `GET /`.

use std::collections::BTreeSet;

use microcluster::State;

use crate::verb::catalog::Catalog;
use crate::verb::discovery::{all_groups, all_versions};

pub(crate) async fn all(state: &State, kinds: &Catalog, product_paths: &[String]) -> BTreeSet<String> {
    let fixed =
        ["/api", "/apis", "/healthz", "/livez", "/livez/ping", "/openapi/v2", "/openapi/v3", "/readyz", "/version"];
    let mut paths: BTreeSet<String> = fixed.into_iter().map(Into::into).collect();
    paths.extend(product_paths.iter().cloned());
    let checks = state.checks().await.into_iter().map(|(name, _)| name).chain(["ping".to_owned()]);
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
