//! Mutated, nearly valid inputs for fuzz tests of parsers.
//!
//! A parser must not panic, or allocate memory for a length that the input merely claims. `FUZZ=20` runs twenty times
//! as many cases. Failing inputs are kept in `proptest-regressions/`.
#![allow(clippy::unwrap_used, clippy::expect_used)]

use proptest::prelude::*;
use proptest::sample::Index;

/// One change of a few bytes.
#[derive(Clone, Debug)]
enum Edit {
    /// Sets one byte.
    Set(Index, u8),
    /// Flips one bit.
    Flip(Index, u8),
    Cut(Index),
    Remove(Index, u8),
    Insert(Index, Vec<u8>),
    /// Repeats some bytes.
    Repeat(Index, u8),
    /// Writes a false length.
    Length(Index, u64, usize),
}

/// Valid bytes with a few changes.
pub fn almost(valid: impl Strategy<Value = Vec<u8>>) -> impl Strategy<Value = Vec<u8>> {
    (valid, proptest::collection::vec(edit(), 1..5)).prop_map(|(bytes, edits)| edits.iter().fold(bytes, apply))
}

/// How many cases a test runs: `default`, which takes a second or two, times the variable `FUZZ`. `PROPTEST_CASES` sets
/// the number itself.
pub fn cases(default: u32) -> ProptestConfig {
    let config = ProptestConfig::default();
    match std::env::var_os("PROPTEST_CASES") {
        Some(_) => config,
        None => ProptestConfig { cases: scaled(default), ..config },
    }
}

/// `count` times the variable `FUZZ`.
pub fn scaled(count: u32) -> u32 {
    count.saturating_mul(std::env::var("FUZZ").ok().and_then(|times| times.parse().ok()).unwrap_or(1))
}

fn edit() -> impl Strategy<Value = Edit> {
    let place = any::<Index>;
    let lengths = prop_oneof![Just(u64::MAX), Just(u64::from(u32::MAX)), Just(1 << 31), Just(1 << 20), any::<u64>()];
    prop_oneof![
        (place(), any::<u8>()).prop_map(|(at, value)| Edit::Set(at, value)),
        (place(), 0_u8..8).prop_map(|(at, bit)| Edit::Flip(at, bit)),
        place().prop_map(Edit::Cut),
        (place(), 1_u8..20).prop_map(|(at, count)| Edit::Remove(at, count)),
        (place(), proptest::collection::vec(any::<u8>(), 1..12)).prop_map(|(at, bytes)| Edit::Insert(at, bytes)),
        (place(), 1_u8..40).prop_map(|(at, count)| Edit::Repeat(at, count)),
        (place(), lengths, 1_usize..9).prop_map(|(at, length, width)| Edit::Length(at, length, width)),
    ]
}

fn apply(mut bytes: Vec<u8>, edit: &Edit) -> Vec<u8> {
    if bytes.is_empty() {
        return bytes;
    }
    let len = bytes.len();
    match edit {
        Edit::Set(at, value) => bytes[at.index(len)] = *value,
        Edit::Flip(at, bit) => bytes[at.index(len)] ^= 1 << bit,
        Edit::Cut(at) => bytes.truncate(at.index(len)),
        Edit::Remove(at, count) => {
            let at = at.index(len);
            bytes.drain(at..len.min(at + usize::from(*count)));
        }
        Edit::Insert(at, new) => {
            let at = at.index(len);
            bytes.splice(at..at, new.iter().copied());
        }
        Edit::Repeat(at, count) => {
            let at = at.index(len);
            let part = bytes[at..len.min(at + usize::from(*count))].to_vec();
            bytes.splice(at..at, part);
        }
        Edit::Length(at, length, width) => {
            let at = at.index(len);
            let end = len.min(at + width);
            bytes[at..end].copy_from_slice(&length.to_le_bytes()[..end - at]);
        }
    }
    bytes
}
