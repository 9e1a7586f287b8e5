//! The seed of a request's random values, from [`Level::SECURE_RANDOM`](crate::Level::SECURE_RANDOM) on.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A key of ChaCha20. It reveals every random value of its request, so `Debug` hides it.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RandomKey(pub [u8; 32]);

/// Selects the generator of `random()` and `randomblob()`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Seed {
    /// [`Request::seed`](super::Request::seed), for a request without a key.
    Predictable(u64),
    Secret(RandomKey),
}

impl RandomKey {
    pub fn random() -> RandomKey {
        // `rand::random` would draw four bytes for each one.
        let mut key = [0_u8; 32];
        rand::fill(&mut key[..]);
        RandomKey(key)
    }
}

impl fmt::Debug for RandomKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Key(..)")
    }
}
