//! Protobuf watch streams. Each event has a four-byte length prefix.

use super::encode;
use super::wire::write_bytes;

/// The frame of an event whose object is given in JSON. `None` if the object has no protobuf form.
pub(crate) fn watch_frame(event: &str, json: &[u8]) -> Option<Vec<u8>> {
    let (mut object, mut bytes) = (Vec::new(), Vec::new());
    write_bytes(1, &encode(&serde_json::from_slice(json).ok()?)?, &mut object);
    write_bytes(1, event.as_bytes(), &mut bytes);
    write_bytes(2, &object, &mut bytes);
    let length = u32::try_from(bytes.len()).ok()?;
    Some([&length.to_be_bytes(), &bytes[..]].concat())
}
