//! The versions that a joiner may have: those of the cluster, or during an upgrade those of upgraded members.

use super::{Joiner, Rejection, Situation};
use crate::db::{Level, ModuleVersions};
use crate::membership::tables::members::highest;

/// Rejects a joiner that is older than the cluster, newer than all members, or cannot serve before the upgrade ends:
/// its hook `post_join` needs the database.
pub(super) fn check(situation: &Situation<'_>, joiner: &Joiner) -> Result<(), Rejection> {
    let Situation { members, leader, cluster, .. } = situation;
    let (level, newest) = (joiner.versions.level(), highest(members).highest(&leader.level()).highest(cluster));
    let is_outside = |part: fn(&Level) -> u64| !(part(cluster)..=part(&newest)).contains(&part(&level));
    let differs = |what, joiner, cluster| Err(Rejection::VersionDiffers { what, joiner, cluster });
    let number_differs = |what, part: fn(&Level) -> u64| match is_outside(part) {
        true => differs(what, part(&level).to_string(), part(cluster).to_string()),
        false => Ok(()),
    };
    number_differs("the internal schema version", |level| level.internal)?;
    number_differs("the schema version", |level| level.external)?;
    let extensions = &joiner.versions.extensions;
    if is_outside(|level| level.extensions)
        || extensions.iter().zip(&leader.extensions).any(|(one, other)| one != other)
    {
        let list = |names: &[String]| format!("[{}]", names.join(", "));
        return differs("the list of API extensions", list(extensions), list(&leader.extensions));
    }
    number_differs("the number of the SQLite version", |level| level.sqlite)?;
    if !level.modules.lacks(&cluster.modules).is_empty() || has_unknown_updates(&level.modules, &newest.modules) {
        let list = |modules: &ModuleVersions| format!("[{}]", modules.to_string().trim_start_matches(", "));
        return differs("the list of modules", list(&level.modules), list(&cluster.modules));
    }
    if cluster.is_behind(joiner.serves_since.as_ref().unwrap_or(&level)) {
        return Err(Rejection::Upgrading);
    }
    Ok(())
}

/// Whether the joiner has module migrations that no member has. This includes modules that all members have dropped.
fn has_unknown_updates(joiner: &ModuleVersions, newest: &ModuleVersions) -> bool {
    joiner.versions().any(|(module, version)| version > newest.version(module))
}
