//! The minimal WebSocket framing (RFC 6455) that the daemon needs to close a connection and to count its memory.

/// The first byte of a close frame: the FIN flag and opcode 8.
const CLOSE: u8 = 0x88;
/// A flag in the second byte, next to the length: the frame has a mask. Frames of clients have one.
const MASKED: u8 = 0x80;
/// The maximum size of a close frame's payload in bytes.
const CONTENT_MAX: usize = 125;

/// Follows the bytes of one direction: whether a frame has ended, whether one was a close frame, and how long the
/// messages are.
#[derive(Debug, Default)]
pub(crate) struct Frames {
    /// The incomplete head of a frame.
    head: Vec<u8>,
    /// The remaining bytes of the frame's payload.
    left: u64,
    is_closed: bool,
    /// The payload length of the current message's frames, including the remaining bytes.
    message: u64,
    /// The most bytes that were transferred for one message.
    longest: u64,
}

impl Frames {
    pub fn written(&mut self, mut bytes: &[u8]) {
        while let Some((first, rest)) = bytes.split_first() {
            if self.left > 0 {
                let skipped = usize::try_from(self.left).unwrap_or(usize::MAX).min(bytes.len());
                self.left -= skipped as u64;
                self.longest = self.longest.max(self.message.saturating_sub(self.left));
                bytes = &bytes[skipped..];
                continue;
            }
            self.head.push(*first);
            bytes = rest;
            if let Some(length) = length(&self.head) {
                self.is_closed |= self.head[0] & 0x0f == CLOSE & 0x0f;
                self.left = length;
                self.message = match self.head[0] & 0x0f {
                    0 => self.message.saturating_add(length),
                    1 | 2 => length,
                    // Control frames may interrupt a message.
                    _ => self.message,
                };
                self.head.clear();
            }
        }
    }

    /// The length of the longest message, counting only the bytes transferred so far.
    pub fn longest_passed(&self) -> u64 {
        self.longest
    }

    /// The length of the longest message, including what its frames have announced.
    pub fn longest_announced(&self) -> u64 {
        self.longest.max(self.message)
    }

    /// Whether the daemon may write a close frame now: none was written, and no other frame is incomplete.
    pub fn can_close(&self) -> bool {
        !self.is_closed && self.left == 0 && self.head.is_empty()
    }
}

/// The payload length that this frame header announces, or `None` while the header is incomplete.
fn length(head: &[u8]) -> Option<u64> {
    let second = *head.get(1)?;
    let mask = if second & MASKED == 0 { 0 } else { 4 };
    let bytes = match second & !MASKED {
        126 => 2,
        127 => 8,
        short => return (head.len() == 2 + mask).then_some(short.into()),
    };
    let length = head.get(2..2 + bytes)?;
    let length = length.iter().fold(0, |length, byte| length << 8 | u64::from(*byte));
    (head.len() == 2 + bytes + mask).then_some(length)
}

/// A close frame without a mask, as servers send it.
pub(crate) fn close_frame(code: u16, reason: &'static str) -> Vec<u8> {
    let mut content = code.to_be_bytes().to_vec();
    content.extend_from_slice(reason.as_bytes());
    debug_assert!(content.len() <= CONTENT_MAX);
    let length = u8::try_from(content.len()).unwrap_or_default();
    [&[CLOSE, length], content.as_slice()].concat()
}

/// Whether a client's last bytes look like a close frame. A false positive only closes the connection slightly earlier.
pub(crate) fn ends_with_close_frame(bytes: &[u8]) -> bool {
    (0..=CONTENT_MAX).any(|length| {
        let begin = bytes.len().checked_sub(length + 6);
        let frame = begin.map(|begin| &bytes[begin..]);
        frame.is_some_and(|frame| frame[0] == CLOSE && usize::from(frame[1]) == usize::from(MASKED) + length)
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn frame(operation: u8, length: usize) -> Vec<u8> {
        let mut frame = vec![0x80 | operation];
        match length {
            0..=125 => frame.push(u8::try_from(length).unwrap_or_default()),
            126..=0xffff => {
                frame.push(126);
                frame.extend(u16::try_from(length).unwrap_or_default().to_be_bytes());
            }
            _ => {
                frame.push(127);
                frame.extend((length as u64).to_be_bytes());
            }
        }
        frame.resize(frame.len() + length, CLOSE);
        frame
    }

    proptest! {
        #[test]
        fn a_close_frame_fits_only_behind_a_complete_frame(
            lengths in proptest::collection::vec(prop_oneof![0_usize..130, 65_530_usize..65_540], 1..4),
            chunks in proptest::collection::vec(1_usize..40_000, 1..8),
        ) {
            let frames: Vec<_> = lengths.iter().map(|length| frame(2, *length)).collect();
            let ends: Vec<_> = frames.iter().scan(0, |end, frame| { *end += frame.len(); Some(*end) }).collect();
            let (bytes, mut noted, mut written) = (frames.concat(), Frames::default(), 0);
            for chunk in chunks.iter().cycle() {
                let next = (written + chunk).min(bytes.len());
                noted.written(&bytes[written..next]);
                written = next;
                prop_assert_eq!(noted.can_close(), ends.contains(&written), "{} of {:?}", written, ends);
                if written == bytes.len() {
                    break;
                }
            }
            noted.written(&close_frame(1000, ""));
            prop_assert!(!noted.can_close());
        }
    }

    #[test]
    fn finds_the_close_frame_of_a_client() {
        let frame = [CLOSE, MASKED | 2, 1, 2, 3, 4, 5, 6];
        assert!(ends_with_close_frame(&frame));
        assert!(ends_with_close_frame(&[&[0x81, MASKED, 9, 9, 9, 9][..], &frame].concat()));
        assert!(!ends_with_close_frame(&frame[..7]));
        assert!(!ends_with_close_frame(b""));
    }
}
