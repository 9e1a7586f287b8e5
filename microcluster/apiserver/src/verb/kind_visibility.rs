//! Decides which kinds a client can discover and use: all but the disabled ones, and for users of a host cluster only
//! the delegated groups.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::auth::host_cluster::is_delegated;
use crate::auth::rbac::REVIEWS;
use crate::kind::crd::Builtin;
use crate::verb::kind_snapshot::Catalog;

/// How a setting names the group without a name.
const CORE: &str = "core";

#[derive(Debug, Default)]
pub(crate) struct Exposure {
    /// Built-in groups, and built-in resources as `PLURAL` or `PLURAL.GROUP`.
    disabled: Vec<String>,
    /// The last view for the cluster's users and for the host's, each with the catalog that it was made from.
    views: Mutex<[Option<View>; 2]>,
}

#[derive(Debug)]
struct View {
    all: Arc<Catalog>,
    exposed: Arc<Catalog>,
}

impl Exposure {
    pub fn new(disabled: Vec<String>) -> Exposure {
        Exposure { disabled, ..Exposure::default() }
    }

    /// Rejects a name that would disable nothing.
    pub fn check(&self) -> Result<(), String> {
        let built_in = || {
            let kinds =
                Builtin::Kubernetes.kinds().iter().map(|kind| (kind.group.as_str(), kind.names.plural.as_str()));
            kinds.chain(REVIEWS.iter().map(|review| (review.group, review.plural)))
        };
        match self.disabled.iter().find(|name| !built_in().any(|(group, plural)| names(name, group, plural))) {
            Some(name) => Err(format!(
                "cannot disable {name:?}: expected a built-in API group such as {CORE} or coordination.k8s.io, or a \
                 name from `kubectl api-resources -o name`"
            )),
            None => Ok(()),
        }
    }

    /// Why a client cannot use a resource, if it cannot.
    pub fn hides(&self, is_from_host: bool, group: &str, plural: &str) -> Option<&'static str> {
        if is_from_host && !is_delegated(group) {
            return Some("this server offers only its custom API groups to users of the host cluster");
        }
        self.disabled.iter().any(|name| names(name, group, plural)).then_some("this resource is disabled")
    }

    /// The kinds that a client discovers.
    pub fn view(&self, is_from_host: bool, all: Arc<Catalog>) -> Arc<Catalog> {
        if !is_from_host && self.disabled.is_empty() {
            return all;
        }
        let mut views = self.views.lock();
        let view = &mut views[usize::from(is_from_host)];
        view.take_if(|view| !Arc::ptr_eq(&view.all, &all));
        let make = || {
            let exposed = Arc::new(all.only(|group, plural| self.hides(is_from_host, group, plural).is_none()));
            View { all: all.clone(), exposed }
        };
        view.get_or_insert_with(make).exposed.clone()
    }
}

/// Whether a setting names this resource or its group.
fn names(setting: &str, group: &str, plural: &str) -> bool {
    match group {
        "" => setting == CORE || setting == plural,
        _ => setting == group || setting.split_once('.') == Some((plural, group)),
    }
}
