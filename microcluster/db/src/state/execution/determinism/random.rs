//! The values of `random()` and `randomblob()` on a connection that may write.
//!
//! A write reads one stream of ChaCha20 under its request's key, so its values depend on no other statement. A query of
//! a transaction is not logged, and gets values that are unrelated to the key.

use chacha20::ChaCha20Rng;
use rand::{Rng, SeedableRng};

use crate::entry::Seed;
use crate::state::execution::replay::split_mix::SplitMix;

#[derive(Debug)]
pub(super) struct Random {
    seed: Seed,
    streams: Vec<u64>,
    source: RandomSource,
}

/// Where the current statement gets its values.
#[derive(Debug)]
enum RandomSource {
    /// This stream of the seed. Most statements never need its generator.
    Unused(u64),
    Secret(Box<ChaCha20Rng>),
    Predictable(SplitMix),
    Query,
}

impl Default for Random {
    fn default() -> Random {
        Random { seed: Seed::Predictable(0), streams: Vec::new(), source: RandomSource::Query }
    }
}

impl Random {
    pub fn new(seed: Seed, streams: &[u64]) -> Random {
        Random { seed, streams: streams.to_vec(), source: RandomSource::Query }
    }

    /// Starts the stream that the request lists at `index`, or else the stream with that number.
    pub fn begin_statement(&mut self, index: u64) {
        self.source = RandomSource::Unused(self.streams.get(index as usize).copied().unwrap_or(index));
    }

    pub fn begin_query(&mut self) {
        self.source = RandomSource::Query;
    }

    pub fn fill(&mut self, bytes: &mut [u8]) {
        match &mut self.source {
            RandomSource::Secret(generator) => generator.fill_bytes(bytes),
            RandomSource::Predictable(generator) => generator.fill(bytes),
            RandomSource::Query => rand::rng().fill_bytes(bytes),
            RandomSource::Unused(stream) => {
                self.source = match self.seed {
                    Seed::Predictable(seed) => RandomSource::Predictable(SplitMix::new(seed, *stream)),
                    Seed::Secret(key) => {
                        let mut generator = Box::new(ChaCha20Rng::from_seed(key.0));
                        generator.set_stream(*stream);
                        RandomSource::Secret(generator)
                    }
                };
                self.fill(bytes);
            }
        }
    }
}
