//! The SQL functions and collations that a joiner must declare: those that the stored schema needs for writes.
//!
//! A joiner may lack others, because a release can drop a function. Writes then stop using it.

use super::{Joiner, Rejection, Situation};
use crate::db::{Declaration, Declarations, Level};
use crate::membership::tables::members::MemberRow;

/// Whether the joiner lacks a declaration of a member, so that the stored schema decides about its admission.
pub(crate) fn needs_schema(members: &[MemberRow], joiner: &Joiner) -> bool {
    joiner.declarations.as_ref().is_some_and(|own| !lacking(members, own).is_empty())
}

pub(super) fn check(
    Situation { members, schema, cluster, .. }: &Situation<'_>,
    joiner: &Joiner,
) -> Result<(), Rejection> {
    let Some(own) = &joiner.declarations else { return Ok(()) };
    let mut lacking = lacking(members, own);
    // A newer release can drop a function together with its last use. Admit its joiner if a member already lacks the
    // function, because writes that need it are then rejected anyway. The migration that drops the use cannot run
    // before the new machines have replaced the old ones.
    let Level { external, modules, .. } = joiner.versions.level();
    if cluster.is_behind(&Level { external, modules, ..cluster.clone() }) {
        lacking.retain(|declaration| lists(members).all(|list| list.has(declaration)));
    }
    match own.needed_by(&lacking, schema) {
        Some((declaration, object)) => Err(Rejection::Undeclared { declaration: declaration.to_string(), object }),
        None => Ok(()),
    }
}

fn lacking(members: &[MemberRow], own: &Declarations) -> Vec<Declaration> {
    let mut lacking: Vec<_> = lists(members).flat_map(|list| own.lacks(list)).collect();
    lacking.sort();
    lacking.dedup();
    lacking
}

fn lists(members: &[MemberRow]) -> impl Iterator<Item = &Declarations> {
    members.iter().filter(|row| row.role.is_full()).filter_map(|row| row.declarations.as_ref())
}
