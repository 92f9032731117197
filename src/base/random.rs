//! Seeded random numbers: the same seed gives the same run, on every machine.

/// A splitmix64 stream. Small, fast, and good enough for schedules and faults; never for secrets.
#[derive(Clone, Debug)]
pub struct Random {
    state: u64,
}

impl Random {
    pub const fn with_seed(seed: u64) -> Self {
        Self { state: seed }
    }

    /// Derives an independent generator, so that draws for one purpose do not affect another.
    pub fn fork(&mut self, purpose: u64) -> Self {
        let seed = self.next_u64() ^ purpose.wrapping_mul(0x9E37_79B9_7F4A_7C15);
        Self::with_seed(seed)
    }

    pub fn next_u64(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut mixed = self.state;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        mixed ^ (mixed >> 31)
    }

    /// Returns a number below `bound`, which must not be zero.
    pub fn below(&mut self, bound: u64) -> u64 {
        assert!(bound > 0, "the bound must be positive");
        ((u128::from(self.next_u64()) * u128::from(bound)) >> 64) as u64
    }

    /// Returns true with probability `1 / count`, or never if `count` is zero.
    pub fn one_in(&mut self, count: u64) -> bool {
        count > 0 && self.below(count) == 0
    }

    /// Fills `bytes` with random data.
    pub fn fill(&mut self, bytes: &mut [u8]) {
        for chunk in bytes.chunks_mut(8) {
            let noise = self.next_u64().to_le_bytes();
            chunk.copy_from_slice(&noise[..chunk.len()]);
        }
    }
}

#[cfg(any(test, feature = "testing"))]
impl Random {
    /// Creates a generator for a fuzz test, seeded by THALWEG_FUZZ_SEED, and prints the seed.
    pub fn for_fuzz(purpose: &str) -> Self {
        let given = std::env::var("THALWEG_FUZZ_SEED").ok();
        let seed = given.map_or(20_261_130, |seed| seed.parse().expect("a number"));
        println!("{purpose}: THALWEG_FUZZ_SEED={seed}");
        Self::with_seed(seed)
    }

    /// Corrupts `bytes` by a few flips, overwrites, insertions, truncations and repetitions.
    /// Inserted values decode as very large lengths.
    pub fn corrupt(&mut self, bytes: &mut Vec<u8>) {
        const NASTY: [&[u8]; 4] = [
            b"\xff\xff\xff\xff",
            b"\xff\xff\xff\x7f",
            b"\0\0\0\x80",
            b"\0\x10\0\0",
        ];
        for _ in 0..=self.below(3) {
            let at = self.below(bytes.len() as u64 + 1) as usize;
            let nasty = NASTY[self.below(4) as usize];
            match self.below(8) {
                0 | 1 if at < bytes.len() => bytes[at] ^= 1 << self.below(8),
                2 if at < bytes.len() => bytes[at] = self.below(256) as u8,
                3 | 4 if at + 4 <= bytes.len() => {
                    let at = at / 4 * 4;
                    bytes[at..at + 4].copy_from_slice(nasty);
                }
                5 => drop(bytes.splice(at..at, nasty.iter().copied())),
                6 => bytes.truncate(at),
                _ => bytes.extend_from_within(at..),
            }
        }
    }
}

/// Returns the number of iterations of a fuzz test: THALWEG_FUZZ_RUNS, or `default`.
#[cfg(any(test, feature = "testing"))]
pub fn fuzz_runs(default: u64) -> u64 {
    std::env::var("THALWEG_FUZZ_RUNS").map_or(default, |runs| runs.parse().expect("a number"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_seed_gives_one_stream() {
        let mut left = Random::with_seed(7);
        let mut right = Random::with_seed(7);

        assert!((0..100).all(|_| left.next_u64() == right.next_u64()));
    }

    #[test]
    fn below_stays_below_and_reaches_every_value() {
        let mut random = Random::with_seed(1);
        let mut seen = [0_u32; 5];

        (0..1_000).for_each(|_| seen[random.below(5) as usize] += 1);

        assert!(seen.iter().all(|count| *count > 100), "{seen:?}");
    }
}
