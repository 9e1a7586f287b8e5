//! Tells a generic client, such as `microctl query`, whether a route honours keys.

use http::Method;

use crate::api::route::Route;

/// For each path of the application next to the Core API, the methods that honour keys.
#[derive(Default)]
pub(crate) struct KeyedRoutes(matchit::Router<Vec<Method>>);

impl KeyedRoutes {
    pub fn new(routes: &[Route]) -> KeyedRoutes {
        let keyed: Vec<_> = routes.iter().filter(|route| route.tracking.has_records()).collect();
        let mut paths = matchit::Router::new();
        for Route { path, .. } in routes {
            let methods = keyed.iter().filter(|route| route.path == *path).filter_map(|route| route.method.clone());
            // This fails if another method has already inserted the path.
            paths.insert(&**path, methods.collect()).ok();
        }
        KeyedRoutes(paths)
    }

    pub fn contains(&self, method: &str, path: &str) -> bool {
        self.0.at(path).is_ok_and(|found| found.value.iter().any(|keyed| keyed == method))
    }
}
