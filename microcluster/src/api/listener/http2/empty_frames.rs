//! Hides empty DATA frames from `h2`. They are valid, and clients send one for each empty write, but `h2` closes a
//! connection after 100 of them, and has no setting for that. It ignores a frame of an unknown type.

use super::settings::FRAME_HEAD_BYTES;

const PREFACE_BYTES: usize = 24;
/// No length, the type DATA, and no flags.
const EMPTY_DATA: [u8; 5] = [0; 5];
const UNKNOWN_TYPE: u8 = 0xff;

/// Follows the frame boundaries in a client's bytes.
pub(super) struct EmptyFrames {
    /// What has arrived of the current frame's length, type and flags.
    start: [u8; EMPTY_DATA.len()],
    filled: usize,
    /// The bytes until the next frame.
    to_skip: usize,
}

impl EmptyFrames {
    pub fn new() -> EmptyFrames {
        EmptyFrames { start: EMPTY_DATA, filled: 0, to_skip: PREFACE_BYTES }
    }

    /// Misses only a frame whose type and flags arrive in different reads.
    pub fn hide(&mut self, bytes: &mut [u8]) {
        let mut at = self.to_skip;
        while at < bytes.len() {
            self.start[self.filled] = bytes[at];
            self.filled += 1;
            if self.filled == self.start.len() {
                if self.start == EMPTY_DATA && at > 0 {
                    bytes[at - 1] = UNKNOWN_TYPE;
                }
                let [high, middle, low, ..] = self.start;
                at += FRAME_HEAD_BYTES - self.filled + u32::from_be_bytes([0, high, middle, low]) as usize;
                self.filled = 0;
            }
            at += 1;
        }
        self.to_skip = at - bytes.len();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_empty_frame_that_does_not_end_its_stream_changes() {
        let head = |length, kind, flags| [0, 0, length, kind, flags, 0, 0, 0, 1];
        let input =
            |kind| [&[0; PREFACE_BYTES][..], &head(20, 0, 0), &[0; 20], &head(0, 0, 1), &head(0, kind, 0)].concat();
        let length = input(0).len();
        for split in 0..=length {
            let (mut frames, mut bytes) = (EmptyFrames::new(), input(0));
            frames.hide(&mut bytes[..split]);
            frames.hide(&mut bytes[split..]);
            assert_eq!(bytes, input(if split == length - 5 { 0 } else { UNKNOWN_TYPE }), "{split}");
        }
    }
}
