//! Detects and decodes the encoding of a text file.

use std::io;

use crate::key_formats::binary_format_advice;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Encoding {
    Utf8,
    Utf16 {
        is_big_endian: bool,
    },
    /// Detected only for the error message.
    Utf32,
    /// A binary key or certificate, with the advice for its format.
    KeyFile(&'static str),
}

impl Encoding {
    /// Without a byte-order mark, UTF-16 is recognised by the zero bytes of its first two characters, as in YAML.
    pub fn detect(start: &[u8]) -> Encoding {
        match start {
            [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => Encoding::Utf32,
            [0xff, 0xfe, ..] | [1..=0xff, 0, 1..=0xff, 0, ..] => Encoding::Utf16 { is_big_endian: false },
            [0xfe, 0xff, ..] | [0, 1..=0xff, 0, 1..=0xff, ..] => Encoding::Utf16 { is_big_endian: true },
            _ => {
                let is_binary = |_: &&str| str::from_utf8(start).is_err_and(|error| error.error_len().is_some());
                binary_format_advice(start).filter(is_binary).map_or(Encoding::Utf8, Encoding::KeyFile)
            }
        }
    }

    /// Moves all complete characters from `bytes` to `text`. Returns `false` if it stopped at an invalid byte.
    pub fn decode(self, bytes: &mut Vec<u8>, text: &mut String) -> bool {
        match self {
            Encoding::Utf8 => {
                let Some(valid) = bytes.utf8_chunks().next().map(|chunk| chunk.valid()) else { return true };
                text.push_str(valid);
                let length = valid.len();
                bytes.drain(..length);
                str::from_utf8(bytes).err().is_none_or(|error| error.error_len().is_none())
            }
            Encoding::Utf16 { is_big_endian } => {
                let unit = if is_big_endian { u16::from_be_bytes } else { u16::from_le_bytes };
                let mut units: Vec<u16> = bytes.as_chunks::<2>().0.iter().map(|pair| unit(*pair)).collect();
                // The second half of a surrogate pair may be in the next chunk.
                units.pop_if(|last| (0xd800..0xdc00).contains(last));
                bytes.drain(..units.len() * 2);
                char::decode_utf16(units).all(|decoded| decoded.map(|character| text.push(character)).is_ok())
            }
            Encoding::Utf32 | Encoding::KeyFile(_) => false,
        }
    }

    /// The error for an invalid byte on this line.
    pub fn error(self, line: usize) -> io::Error {
        let message = match self {
            Encoding::Utf8 => format!(
                "line {line}: the input is not UTF-8 or UTF-16; save it as UTF-8, or convert it, for example with \
                 iconv -f WINDOWS-1252 -t UTF-8"
            ),
            Encoding::Utf16 { .. } => {
                format!("line {line}: the input starts as UTF-16 but contains invalid bytes; save it as UTF-8")
            }
            Encoding::Utf32 => "the input is UTF-32; convert it with iconv -f UTF-32 -t UTF-8".to_owned(),
            Encoding::KeyFile(advice) => format!("the input is {advice}"),
        };
        io::Error::new(io::ErrorKind::InvalidData, message)
    }
}
