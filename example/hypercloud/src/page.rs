//! Paginated lists of the objects that a user may see.

use kube::api::ObjectList;
use kube::{Resource, ResourceExt};

use crate::parameters::Parameters;
use crate::response::Result;

/// The part of a list that a request asks for, with `limit` and `continue`. The list is sorted by name, and `continue`
/// is the name after which it continues.
pub(crate) fn page<K: Resource + Clone>(
    mut list: ObjectList<K>,
    parameters: &Parameters,
    is_visible: impl Fn(&K) -> bool,
) -> Result<ObjectList<K>> {
    let limit = parameters.number("limit")?.and_then(|limit| limit.try_into().ok()).unwrap_or(usize::MAX);
    let after = parameters.text("continue").unwrap_or_default();
    list.items.retain(|item| item.name_any().as_str() > after && is_visible(item));
    let has_more = list.items.len() > limit;
    list.items.truncate(limit);
    list.metadata.continue_ = list.items.last().filter(|_| has_more).map(ResourceExt::name_any);
    list.metadata.remaining_item_count = None;
    for item in &mut list.items {
        // Only `kubectl` reads the managers of the fields.
        item.meta_mut().managed_fields = None;
    }
    Ok(list)
}
