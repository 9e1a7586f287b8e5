//! Writes. Each verb decodes its request and hands the new object to `steps`, which has the order of a write.

pub(crate) mod admit;
mod apply;
mod budgets;
mod create;
mod decode;
mod definitions;
mod delete;
mod part;
mod patch;
mod plugins;
mod pods;
mod protection;
mod scale;
mod steps;
mod target;
mod update;

pub(crate) use create::create;
pub(crate) use delete::{
    delete, delete_all, delete_collection, delete_free, finalize, is_free, release, with_default_policy,
};
pub(crate) use part::Part;
pub(crate) use patch::{Patch, patch};
pub(crate) use pods::{bind, evict};
pub(crate) use protection::release_unused;
pub(crate) use scale::{patch_scale, read_scale, replace_scale, scale_row};
pub(crate) use target::{Features, Target};
pub(crate) use update::replace;
