//! Follows a manager that moves to another version of a kind, in which its fields can have other paths.

use serde_json::Value;

use super::compare::compare;
use super::field_set::Fields;
use super::managed_fields::{self, Operation};
use super::{Writer, merge};
use crate::verb::served_version::Served;
use crate::wire::api_error::Result;
use crate::wire::object::{items, metadata};

/// If the manager has last applied another version, the object in which it also owns its fields under their paths in
/// this version. Those are the fields that change if the old ones are removed before the conversion.
pub(crate) async fn translate_fields(served: &Served, writer: Writer<'_>, current: &Value) -> Result<Option<Value>> {
    let entries = &current["metadata"]["managedFields"];
    if !served.kind.is_converted() || items(entries).iter().all(|entry| entry["apiVersion"] == current["apiVersion"]) {
        return Ok(None);
    }
    let (id, version) = (writer.id(Operation::Apply), served.api_version());
    let mut others = managed_fields::parse(entries).unwrap_or_default();
    let Some(place) = others.iter().position(|manager| manager.id == id && manager.version != version) else {
        return Ok(None);
    };
    let mut own = others.remove(place);
    let Some(previous) = served.sibling(own.version.rsplit('/').next().unwrap_or_default()) else { return Ok(None) };
    let mut kept = Fields::default();
    others.iter().for_each(|manager| kept.add(&manager.fields));

    let whole = previous.convert(current).await?;
    let mut reduced = whole.clone();
    merge::remove(previous.version().schema.shape(), &mut reduced, &own.fields, &kept);
    // A conversion may need the removed fields. They then stay.
    let Ok(reduced) = served.convert(&reduced).await else { return Ok(None) };
    let difference = compare(served.version().schema.shape(), Some(&served.convert(&whole).await?), Some(&reduced));
    own.fields.add(&difference.removed);
    own.fields.add(&difference.set);
    others.push(own);
    let mut translated = current.clone();
    managed_fields::write(others, metadata(&mut translated));
    Ok(Some(translated))
}
