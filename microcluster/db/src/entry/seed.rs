//! The seed of a request's random values, from [`Level::SECURE_RANDOM`](crate::Level::SECURE_RANDOM) on.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::request::{Body, Request};

/// A key of ChaCha20. It reveals every random value of its request, so `Debug` hides it.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Key(pub [u8; 32]);

/// Selects the generator of `random()` and `randomblob()`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Seed {
    /// [`Request::seed`], for a request without a key.
    Predictable(u64),
    Secret(Key),
}

/// SQL whose random values come from a key.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Seeded {
    pub key: Key,
    /// The stream of each write of a transaction. Writes that failed or were undone have left gaps. Any other
    /// statement uses its position.
    pub streams: Vec<u64>,
    pub body: Body,
}

impl Key {
    pub fn random() -> Key {
        // `rand::random` would draw four bytes for each one.
        let mut key = [0_u8; 32];
        rand::fill(&mut key[..]);
        Key(key)
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Key(..)")
    }
}

impl Body {
    pub fn seeded(&self) -> Option<&Seeded> {
        if let Body::Seeded(seeded) = self { Some(seeded) } else { None }
    }
}

impl Request {
    /// The seed that applies, and [`Seeded::streams`].
    pub fn randomness(&self) -> (Seed, &[u64]) {
        match self.body.seeded() {
            Some(seeded) => (Seed::Secret(seeded.key), &seeded.streams),
            None => (Seed::Predictable(self.seed), &[]),
        }
    }

    /// Gives a plain write a new key, unless it has one.
    #[must_use]
    pub fn with_key(self) -> Request {
        if self.body.seeded().is_some() {
            return self;
        }
        let seeded = Seeded { key: Key::random(), streams: Vec::new(), body: self.body };
        Request { seed: 0, body: Body::Seeded(Box::new(seeded)), ..self }
    }
}
