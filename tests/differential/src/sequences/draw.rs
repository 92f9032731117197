//! Random choices for the generators.

use thalweg_base::random::Random;

pub fn below(random: &mut Random, bound: usize) -> usize {
    random.below(bound as u64) as usize
}

/// Picks a random element of a non-empty slice. Repeat an item to make it more likely.
pub fn pick<T: Copy>(random: &mut Random, items: &[T]) -> T {
    items[below(random, items.len())]
}
