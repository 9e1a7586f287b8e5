//! A snapshot of all served kinds, valid until a CRD changes.

use std::collections::HashMap;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use microcluster::axum::body::Bytes;
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};

use crate::auth::rbac::{REVIEWS, ReviewKind};
use crate::kind::crd::{Kind, KindVersion, priority};

type DocumentCell = OnceLock<Option<CachedDocument>>;

/// The kinds, in the order of their groups and plural names.
#[derive(Debug)]
pub(crate) struct Catalog {
    kinds: Vec<Arc<Kind>>,
    /// The kinds without objects, which only discovery lists.
    pub reviews: Vec<&'static ReviewKind>,
    /// The discovery and OpenAPI documents that clients have requested, by name.
    documents: Mutex<HashMap<String, Arc<DocumentCell>>>,
}

#[derive(Clone, Debug)]
pub(crate) struct CachedDocument {
    /// Compressed with gzip.
    pub bytes: Bytes,
    /// With its quotes. It depends only on the content, so all members agree on it.
    pub etag: String,
}

impl Catalog {
    pub fn new(mut kinds: Vec<Arc<Kind>>) -> Catalog {
        kinds.sort_by(|one, other| (&one.group, &one.names.plural).cmp(&(&other.group, &other.names.plural)));
        Catalog { kinds, reviews: REVIEWS.iter().collect(), documents: Mutex::default() }
    }

    /// The kinds whose group and plural name `keeps` accepts.
    pub fn only(&self, keeps: impl Fn(&str, &str) -> bool) -> Catalog {
        let kinds = self.kinds.iter().filter(|kind| keeps(&kind.group, &kind.names.plural)).cloned().collect();
        let reviews = self.reviews.iter().copied().filter(|review| keeps(review.group, review.plural)).collect();
        Catalog { kinds, reviews, documents: Mutex::default() }
    }

    /// Whether both have the same revisions of the same kinds.
    pub fn is_same(&self, other: &Catalog) -> bool {
        self.len() == other.len() && self.iter().zip(other.iter()).all(|(one, other)| Arc::ptr_eq(one, other))
    }

    /// A document about these kinds, which `build` compresses once. `None` if there is no such document.
    pub fn document(&self, name: &str, build: impl FnOnce() -> Option<Bytes>) -> Option<CachedDocument> {
        let cell = self.documents.lock().entry(name.to_owned()).or_default().clone();
        let document = cell.get_or_init(|| {
            let bytes = build()?;
            let digest: String = Sha256::digest(&bytes).iter().take(16).map(|byte| format!("{byte:02X}")).collect();
            Some(CachedDocument { bytes, etag: format!("\"{digest}\"") })
        });
        // Clients choose the names.
        if document.is_none() {
            self.documents.lock().remove(name);
        }
        document.clone()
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
