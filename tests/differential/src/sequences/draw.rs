//! Random choices for the generators.

use thalweg::base::random::Random;

pub fn below(random: &mut Random, bound: usize) -> usize {
    random.below(bound as u64) as usize
}

/// One of the items, which must not be empty. Repeat an item to make it more likely.
pub fn pick<T: Copy>(random: &mut Random, items: &[T]) -> T {
    items[below(random, items.len())]
}
