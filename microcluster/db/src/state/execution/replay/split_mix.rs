//! The random values of requests without a key, which versions up to 0.1.12 logged. One value reveals the others.

/// `SplitMix64` of Steele, Lea and Flood, "Fast splittable pseudorandom number generators" (2014). Not from a crate,
/// because members replay the numbers, and another version could change them.
#[derive(Debug)]
pub(in crate::state) struct SplitMix(u64);

impl SplitMix {
    /// The sequence of the statement at `index` in its request.
    pub fn new(seed: u64, index: u64) -> SplitMix {
        SplitMix(SplitMix(seed.wrapping_add(index.wrapping_mul(0xD1B5_4A32_D192_ED03))).next())
    }

    /// Uses one number for each eight bytes, and for the rest.
    pub fn fill(&mut self, bytes: &mut [u8]) {
        for chunk in bytes.chunks_mut(8) {
            chunk.copy_from_slice(&self.next().to_le_bytes()[..chunk.len()]);
        }
    }

    pub fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        z ^ (z >> 31)
    }
}
