//! Finds the world with the earliest event, in logarithmic time.

use thalweg_base::Ticks;

/// The entry of a world without events.
const NEVER: u128 = u128::MAX;

/// A tournament tree. An entry has a time in its upper half, and a world in its lower half.
pub(super) struct Earliest {
    /// The root is at index 1, and the second half has one leaf for each world.
    tree: Vec<u128>,
}

impl Earliest {
    pub fn new(worlds: usize) -> Self {
        let tree = vec![NEVER; 2 * worlds.max(1)];
        Self { tree }
    }

    /// Sets the time of a world's first event.
    pub fn set(&mut self, world: usize, time: Option<Ticks>) {
        let mut entry = time.map_or(NEVER, |time| u128::from(time.0) << 64 | world as u128);
        let mut at = self.tree.len() / 2 + world;
        while at > 0 && self.tree[at] != entry {
            self.tree[at] = entry;
            entry = entry.min(self.tree[at ^ 1]);
            at /= 2;
        }
    }

    /// Returns the earliest time, and the lowest world that has an event at it.
    pub fn first(&self) -> Option<(Ticks, usize)> {
        let entry = self.tree[1];
        (entry != NEVER).then_some((Ticks((entry >> 64) as u64), entry as u64 as usize))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_base::random::Random;

    #[test]
    fn the_first_world_is_the_one_that_a_scan_finds() {
        let mut random = Random::with_seed(1);
        for worlds in 1..12 {
            let (mut earliest, mut times) = (Earliest::new(worlds), vec![None; worlds]);
            for _ in 0..200 {
                let world = random.below(worlds as u64) as usize;
                times[world] = (!random.one_in(3)).then(|| Ticks(random.below(5)));

                earliest.set(world, times[world]);

                let all = (0..worlds).filter_map(|world| Some((times[world]?, world)));
                assert_eq!(earliest.first(), all.min());
            }
        }
    }
}
