//! Writes. Each verb decodes its request and hands the new object to `pipeline`, which has the order of a write.

pub(crate) mod admission;
mod admission_plugins;
mod apply;
mod attempts;
mod binding_and_eviction;
mod crd_lifecycle;
mod create;
mod decode;
mod delete;
mod patch;
mod pipeline;
mod scale;
mod storage_protection;
mod subresource;
mod target;
mod update;
mod write_queues;

pub(crate) use binding_and_eviction::{bind, evict};
pub(crate) use create::create;
pub(crate) use delete::{
    delete, delete_abandoned_pods, delete_all, delete_collection, delete_free, finalize, is_free, release,
    with_default_policy,
};
pub(crate) use patch::{Patch, patch};
pub(crate) use scale::{patch_scale, read_scale, replace_scale, scale_row};
pub(crate) use storage_protection::release_unused;
pub(crate) use subresource::Subresource;
pub(crate) use target::{Features, Target};
pub(crate) use update::replace;
pub(crate) use write_queues::WriteQueues;
