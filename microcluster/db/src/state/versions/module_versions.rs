//! The schema version of each application module, on a member or in the cluster.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

/// The beginning of a module's `kind` in `core_schema`. The name follows.
const KIND: &str = "module ";

/// The number of schema updates by the name of the module. A module without updates needs no entry.
///
/// `None` is a module that the application has given up: such a member neither applies updates of the module nor waits
/// for them. It has the cluster's version, whatever that is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ModuleVersions(BTreeMap<String, Option<u64>>);

#[allow(missing_docs)]
impl ModuleVersions {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The number of updates of a module.
    pub fn version(&self, module: &str) -> u64 {
        self.0.get(module).copied().flatten().unwrap_or_default()
    }

    /// The modules that are not given up, with their numbers of updates.
    pub fn versions(&self) -> impl Iterator<Item = (&str, u64)> {
        self.0.iter().filter_map(|(module, version)| Some((module.as_str(), (*version)?)))
    }

    /// The modules of which `other` has updates that this one lacks.
    pub fn lacks(&self, other: &ModuleVersions) -> Vec<String> {
        let lacks = |(module, version): &(&str, u64)| match self.0.get(*module) {
            Some(local) => local.is_some_and(|local| local < *version),
            None => *version > 0,
        };
        other.versions().filter(lacks).map(|(module, _)| module.to_owned()).collect()
    }

    /// These versions as they count in a cluster: a module that is given up has the cluster's version.
    pub fn within(&self, cluster: &ModuleVersions) -> ModuleVersions {
        let counted = |(module, version): (&String, &Option<u64>)| {
            (module.clone(), Some(version.unwrap_or_else(|| cluster.version(module))))
        };
        ModuleVersions(self.0.iter().map(counted).collect())
    }

    /// What both have. A module that one of them has given up stays as it is in the cluster.
    pub fn lowest(&self, other: &ModuleVersions) -> ModuleVersions {
        let lowest = |(module, version): (&String, &Option<u64>)| {
            let other = other.0.get(module)?;
            Some((module.clone(), version.zip(*other).map(|(one, other)| one.min(other))))
        };
        ModuleVersions(self.0.iter().filter_map(lowest).collect())
    }

    /// What one of them has.
    pub fn highest(&self, other: &ModuleVersions) -> ModuleVersions {
        let mut highest = self.clone();
        for (module, version) in &other.0 {
            let present = highest.0.entry(module.clone()).or_default();
            *present = (*present).max(*version);
        }
        highest
    }

    /// The `kind` of a module in `core_schema`.
    pub fn kind(module: &str) -> String {
        format!("{KIND}{module}")
    }

    /// Whether a `kind` in `core_schema` is that of a module.
    pub fn is_kind(kind: &str) -> bool {
        kind.starts_with(KIND)
    }

    /// Reads a row of `core_schema`; ignores kinds that are no modules.
    pub fn add_row(&mut self, kind: &str, version: u64) {
        if let Some(module) = kind.strip_prefix(KIND) {
            self.0.insert(module.to_owned(), Some(version));
        }
    }
}

impl From<BTreeMap<String, Option<u64>>> for ModuleVersions {
    fn from(versions: BTreeMap<String, Option<u64>>) -> Self {
        ModuleVersions(versions)
    }
}

impl fmt::Display for ModuleVersions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.versions().try_for_each(|(module, version)| write!(f, ", module {module} {version}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn versions<const N: usize>(modules: [(&str, Option<u64>); N]) -> ModuleVersions {
        ModuleVersions(modules.map(|(module, version)| (module.to_owned(), version)).into())
    }

    #[test]
    fn a_missing_module_has_no_updates_and_a_given_up_one_lacks_none() {
        let cluster = versions([("billing", Some(1)), ("inventory", Some(2))]);
        assert_eq!(versions([("billing", Some(1))]).lacks(&cluster), ["inventory"]);
        assert_eq!(versions([("billing", Some(3)), ("inventory", Some(1))]).lacks(&cluster), ["inventory"]);
        assert!(versions([("billing", Some(1)), ("inventory", None)]).lacks(&cluster).is_empty());
        assert!(cluster.lacks(&versions([("billing", None), ("other", Some(0))])).is_empty());
    }

    #[test]
    fn members_have_in_common_what_each_has() {
        let (one, other) = (versions([("a", Some(3)), ("b", Some(1)), ("c", Some(1))]), versions([("a", Some(2))]));
        assert_eq!(one.lowest(&other), other);
        assert_eq!(other.highest(&one), one);
        let without = versions([("a", None)]);
        assert_eq!(one.lowest(&without), without, "the module stays as it is");
        assert_eq!(without.highest(&other), other);
    }
}
