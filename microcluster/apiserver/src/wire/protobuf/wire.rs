//! The protobuf wire format: numbered fields that hold a varint or bytes.
//!
//! Varints are encoded like length delimiters, so the length functions of `prost` are enough. Its derived messages
//! would need a Rust type per message, and do not limit how much memory a short body can allocate.

use prost::{decode_length_delimiter, encode_length_delimiter};

/// Why bytes are no message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum WireError {
    #[error("a field is truncated")]
    End,
    #[error("a number is too large")]
    Number,
    #[error("a field has the unknown type {0}")]
    Type(u64),
    #[error("a field has the wrong wire type")]
    OtherType,
}

/// The value of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Data<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

impl<'a> Data<'a> {
    pub fn number(self) -> Result<u64, WireError> {
        if let Data::Number(number) = self { Ok(number) } else { Err(WireError::OtherType) }
    }

    pub fn bytes(self) -> Result<&'a [u8], WireError> {
        if let Data::Bytes(bytes) = self { Ok(bytes) } else { Err(WireError::OtherType) }
    }
}

/// Takes the next field, with its number.
pub(super) fn next<'a>(bytes: &mut &'a [u8]) -> Result<(u32, Data<'a>), WireError> {
    let key = number(bytes)?;
    let data = match key & 7 {
        0 => Data::Number(number(bytes)?),
        1 => Data::Bytes(take(bytes, 8)?),
        2 => {
            let length = number(bytes)?;
            Data::Bytes(take(bytes, length)?)
        }
        5 => Data::Bytes(take(bytes, 4)?),
        other => return Err(WireError::Type(other)),
    };
    Ok((u32::try_from(key >> 3).map_err(|_| WireError::Number)?, data))
}

fn number(bytes: &mut &[u8]) -> Result<u64, WireError> {
    decode_length_delimiter(bytes).map(|number| number as u64).map_err(|_| WireError::Number)
}

fn take<'a>(bytes: &mut &'a [u8], length: u64) -> Result<&'a [u8], WireError> {
    let length = usize::try_from(length).map_err(|_| WireError::End)?;
    let (taken, rest) = bytes.split_at_checked(length).ok_or(WireError::End)?;
    *bytes = rest;
    Ok(taken)
}

pub(super) fn write_number(field: u32, number: u64, bytes: &mut Vec<u8>) {
    push(u64::from(field) << 3, bytes);
    push(number, bytes);
}

pub(super) fn write_bytes(field: u32, value: &[u8], bytes: &mut Vec<u8>) {
    begin_bytes(field, value.len(), bytes);
    bytes.extend_from_slice(value);
}

/// Writes the key and the length of a field of bytes.
pub(super) fn begin_bytes(field: u32, length: usize, bytes: &mut Vec<u8>) {
    push(u64::from(field) << 3 | 2, bytes);
    push(length as u64, bytes);
}

pub(super) fn write_double(field: u32, number: f64, bytes: &mut Vec<u8>) {
    push(u64::from(field) << 3 | 1, bytes);
    bytes.extend_from_slice(&number.to_le_bytes());
}

fn push(number: u64, bytes: &mut Vec<u8>) {
    // Where a pointer has 32 bits, negative numbers do not fit. Few fields have any, such as priorities.
    let number = usize::try_from(number).unwrap_or(usize::MAX);
    // It fails only if there is no space, and a vector grows.
    let _ = encode_length_delimiter(number, bytes);
}
