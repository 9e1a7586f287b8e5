//! Seeded random choices, so that a run can be reproduced.

use rand::SeedableRng;
use rand::rngs::StdRng;

const SEED: u64 = 1;

/// A random generator with the same seed in each run. The variable `TEST_SEED` sets another seed,
/// or draws one if it is `random`.
#[derive(Debug)]
pub struct Seed {
    /// The generator.
    pub random: StdRng,
}

impl Seed {
    /// A generator with the usual seed, or with that of `TEST_SEED`.
    #[must_use]
    pub fn new() -> Self {
        let seed = match std::env::var("TEST_SEED").as_deref() {
            Ok("random") => rand::random(),
            Ok(seed) => seed.parse().expect("TEST_SEED is a number or `random`"),
            Err(_) => SEED,
        };
        eprintln!("random choices: repeat with TEST_SEED={seed}");
        Seed { random: StdRng::seed_from_u64(seed) }
    }
}

impl Default for Seed {
    fn default() -> Self {
        Seed::new()
    }
}
