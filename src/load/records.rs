//! The size and key distributions of generated records.

use thalweg_base::ByteCount;
use thalweg_base::random::Random;
use thalweg_wire::partitioner::partition_of;

/// Maximum number of distinct value sizes in a run.
pub const SIZES_MAX: usize = 16;
/// The length of a key, which is a zero-padded decimal number.
pub const KEY_BYTES: usize = 10;
/// YCSB's zipfian exponent s: the frequency of the n-th key is proportional to n^-s.
pub const ZIPF_SKEW: f64 = 0.99;

/// The distribution of value sizes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecordSizes {
    Fixed(ByteCount),
    /// Sixteen evenly spaced, equally likely sizes from `least` to `most`, inclusive.
    Uniform {
        least: ByteCount,
        most: ByteCount,
    },
    /// Explicit sizes with relative weights.
    Weighted(Vec<(ByteCount, u32)>),
}

impl RecordSizes {
    /// Returns each size with its weight.
    pub fn classes(&self) -> Vec<(usize, u64)> {
        match self {
            Self::Fixed(bytes) => vec![(bytes.as_usize(), 1)],
            Self::Uniform { least, most } => {
                let steps = SIZES_MAX as u64 - 1;
                let span = most.0.saturating_sub(least.0);
                let size = |step| ((least.0 + span * step / steps) as usize, 1);
                let mut all: Vec<(usize, u64)> = (0..=steps).map(size).collect();
                all.dedup();
                all
            }
            Self::Weighted(sizes) => {
                let class = |it: &(ByteCount, u32)| (it.0.as_usize(), u64::from(it.1));
                sizes.iter().map(class).collect()
            }
        }
    }

    pub(crate) fn most(&self) -> ByteCount {
        match self {
            Self::Fixed(most) | Self::Uniform { most, .. } => *most,
            Self::Weighted(sizes) => {
                (sizes.iter().map(|(bytes, _)| *bytes).max()).unwrap_or_default()
            }
        }
    }

    pub fn least(&self) -> usize {
        let sizes = self.classes().into_iter().map(|it| it.0);
        sizes.min().unwrap_or_default()
    }
}

impl From<ByteCount> for RecordSizes {
    fn from(bytes: ByteCount) -> Self {
        Self::Fixed(bytes)
    }
}

/// Picks the index of a size class at random, by weight.
pub fn draw(classes: &[(usize, u64)], random: &mut Random) -> usize {
    let total: u64 = classes.iter().map(|it| it.1).sum();
    let mut left = random.below(total.max(1));
    for (at, (_, weight)) in classes.iter().enumerate() {
        if left < *weight {
            return at;
        }
        left -= weight;
    }
    0
}

/// The distribution of record keys.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub enum Keys {
    /// No keys; batches go to partitions round-robin.
    #[default]
    None,
    /// This many distinct keys, uniformly distributed.
    Uniform(u32),
    /// This many distinct keys, with a Zipf distribution of this exponent.
    Zipf(u32, f64),
}

/// The keys of each partition of a topic, as assigned by Kafka's default partitioner.
pub struct KeySpread {
    /// For each partition, its keys with their cumulative weights.
    partitions: Vec<Vec<(u32, f64)>>,
}

impl Keys {
    pub fn spread(self, partitions: u32) -> Option<KeySpread> {
        let (count, exponent) = match self {
            Self::None => return None,
            Self::Uniform(count) => (count, 0.0),
            Self::Zipf(count, skew) => (count, skew),
        };
        let mut spread = KeySpread {
            partitions: vec![Vec::new(); partitions as usize],
        };
        for key in 0..count {
            let weight = f64::from(key + 1).powf(-exponent);
            let partition = partition_of(&key_text(key), partitions as usize);
            let before = spread.weight(partition as u32);
            spread.partitions[partition].push((key, before + weight));
        }
        Some(spread)
    }
}

impl KeySpread {
    /// Returns a partition's relative share of the load.
    pub fn weight(&self, partition: u32) -> f64 {
        let keys = &self.partitions[partition as usize];
        keys.last().map_or(0.0, |it| it.1)
    }

    /// Picks a key of `partition` at random, by weight.
    pub fn draw(&self, partition: u32, random: &mut Random) -> [u8; KEY_BYTES] {
        let keys = &self.partitions[partition as usize];
        let at = fraction(random) * self.weight(partition);
        let found = keys.partition_point(|it| it.1 <= at);
        key_text(keys.get(found).map_or(0, |it| it.0))
    }
}

/// Returns a random number from 0 to below 1.
pub fn fraction(random: &mut Random) -> f64 {
    random.below(1 << 53) as f64 / (1_u64 << 53) as f64
}

fn key_text(key: u32) -> [u8; KEY_BYTES] {
    let mut text = [b'0'; KEY_BYTES];
    let mut rest = key;
    for digit in text.iter_mut().rev() {
        *digit = b'0' + (rest % 10) as u8;
        rest /= 10;
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_drawn_only_in_the_partition_that_it_belongs_to() {
        let spread = Keys::Zipf(1_000, ZIPF_SKEW).spread(5).unwrap();
        let mut random = Random::with_seed(3);
        for partition in 0..5 {
            for _ in 0..200 {
                let key = spread.draw(partition, &mut random);

                assert_eq!(partition_of(&key, 5), partition as usize);
            }
        }
    }

    #[test]
    fn zipf_favours_few_keys_and_uniform_none() {
        let mut random = Random::with_seed(3);
        let mut times = |keys: Keys| {
            let spread = keys.spread(1).unwrap();
            let drawn = (0..10_000).filter(|_| spread.draw(0, &mut random) == *b"0000000000");
            drawn.count()
        };

        // A share of 1 / (1 + 2^-2 + ... + 100^-2) = 61.2 %.
        assert!((5_800..6_400).contains(&times(Keys::Zipf(100, 2.0))));
        // A share of 1 / (1 + 2^-0.99 + ... + 100^-0.99) = 18.9 %, or of one hundredth.
        assert!((1_600..2_200).contains(&times(Keys::Zipf(100, ZIPF_SKEW))));
        assert!((50..180).contains(&times(Keys::Uniform(100))));
    }

    #[test]
    fn sizes_are_drawn_by_their_weights() {
        let sizes = RecordSizes::Weighted(vec![(ByteCount(100), 9), (ByteCount(1_000), 1)]);
        let mut random = Random::with_seed(3);
        let classes = sizes.classes();

        let long = (0..10_000)
            .filter(|_| draw(&classes, &mut random) == 1)
            .count();

        assert!((850..1_150).contains(&long), "{long}");
        let uniform = RecordSizes::Uniform {
            least: ByteCount(100),
            most: ByteCount(400),
        };
        assert_eq!(uniform.classes().first(), Some(&(100, 1)));
        assert_eq!(uniform.classes().last(), Some(&(400, 1)));
        assert_eq!(uniform.classes().len(), SIZES_MAX);
    }
}
