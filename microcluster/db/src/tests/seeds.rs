//! Repeatable random numbers.

/// Seeds for `rounds` rounds, the same ones each time. With `TEST_SEED=random`, they are new, and with a number, there
/// is only that one.
pub fn seeds(rounds: usize) -> Vec<u64> {
    match std::env::var("TEST_SEED").as_deref() {
        Ok("random") => (0..rounds).map(|_| rand::random()).collect(),
        Ok(seed) => vec![seed.parse().unwrap()],
        Err(_) => (1..).take(rounds).collect(),
    }
}
