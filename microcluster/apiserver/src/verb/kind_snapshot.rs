//! A snapshot of all served kinds, valid until a CRD changes.

use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use microcluster::axum::body::Bytes;

use crate::auth::rbac::{REVIEWS, ReviewKind};
use crate::kind::crd::{Kind, KindVersion, priority};

/// The kinds, in the order of their groups and plural names.
#[derive(Debug)]
pub(crate) struct Catalog {
    kinds: Vec<Arc<Kind>>,
    /// The kinds without objects, which only discovery lists.
    pub reviews: Vec<&'static ReviewKind>,
    /// The document of OpenAPI 2 in JSON and in protobuf, compressed, once a client has asked for it.
    pub openapi_v2: [OnceLock<Bytes>; 2],
}

impl Catalog {
    pub fn new(mut kinds: Vec<Arc<Kind>>) -> Catalog {
        kinds.sort_by(|one, other| (&one.group, &one.names.plural).cmp(&(&other.group, &other.names.plural)));
        Catalog { kinds, reviews: REVIEWS.iter().collect(), openapi_v2: Default::default() }
    }

    /// The kinds whose group and plural name `keeps` accepts.
    pub fn only(&self, keeps: impl Fn(&str, &str) -> bool) -> Catalog {
        let kinds = self.kinds.iter().filter(|kind| keeps(&kind.group, &kind.names.plural)).cloned().collect();
        let reviews = self.reviews.iter().copied().filter(|review| keeps(review.group, review.plural)).collect();
        Catalog { kinds, reviews, openapi_v2: Default::default() }
    }

    /// The groups with kinds. The one without a name comes first.
    pub fn groups(&self) -> impl Iterator<Item = &str> {
        self.kinds.chunk_by(|one, other| one.group == other.group).map(|kinds| kinds[0].group.as_str())
    }

    pub fn of_group(&self, group: &str) -> &[Arc<Kind>] {
        let from = &self.kinds[self.kinds.partition_point(|kind| kind.group.as_str() < group)..];
        &from[..from.partition_point(|kind| kind.group == group)]
    }

    /// The served versions of a group, the preferred one first.
    pub fn versions(&self, group: &str) -> Vec<&str> {
        let served = self.of_group(group).iter().flat_map(|kind| &kind.versions).filter(|version| version.is_served);
        let mut versions: Vec<&str> = served.map(|version| version.name.as_str()).collect();
        versions.sort_by_key(|version| std::cmp::Reverse(priority(version)));
        versions.dedup();
        versions
    }

    /// The kinds of a group that serve the version.
    pub fn served(&self, group: &str, version: &str) -> impl Iterator<Item = (&Kind, &KindVersion)> {
        let kinds = self.of_group(group).iter();
        kinds.filter_map(move |kind| Some((&**kind, kind.version(version).filter(|version| version.is_served)?)))
    }
}

impl Deref for Catalog {
    type Target = [Arc<Kind>];

    fn deref(&self) -> &[Arc<Kind>] {
        &self.kinds
    }
}

#[cfg(test)]
impl Catalog {
    /// The kinds of a server without definitions.
    pub fn common() -> Catalog {
        Catalog::new(crate::kind::crd::Builtin::Common.kinds().to_vec())
    }
}
