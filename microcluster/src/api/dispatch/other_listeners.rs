//! Tells a caller on the control socket which listener serves a route that the socket lacks.

use microcluster_client::Name;

use crate::api::route::Route;

/// The paths of the application's servers, each with its advice.
pub(crate) struct OtherListeners(Vec<(matchit::Router<()>, String)>);

impl OtherListeners {
    pub fn new<'a>(core_api: &'a [Route], additional: impl Iterator<Item = (&'a Name, &'a [Route])>) -> Self {
        let cluster = "it is served on the cluster address, and `serve_unix()` on its server would add the socket";
        let additional = additional.map(|(name, routes)| {
            (routes, format!("it belongs to the server {name}, whose address `microctl servers list` shows"))
        });
        let servers = [(core_api, cluster.to_owned())].into_iter().chain(additional).map(|(routes, advice)| {
            let mut paths = matchit::Router::new();
            for route in routes {
                // The paths are validated, so this fails only if another method has already inserted the path.
                paths.insert(&*route.path, ()).ok();
            }
            (paths, advice)
        });
        OtherListeners(servers.collect())
    }

    pub fn advice(&self, path: &str) -> Option<&str> {
        self.0.iter().find(|(paths, _)| paths.at(path).is_ok()).map(|(_, advice)| advice.as_str())
    }
}
