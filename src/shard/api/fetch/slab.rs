//! The partitions of a fetch session, by an id that is an index.
//!
//! A session of 70,000 partitions is far larger than the processor's caches. An index costs one
//! cache miss at most, where a hash map costs a hash and two.

use thalweg_base::ChunkedVec;

/// The id of a partition within its session. An in-flight fetch may hold the id of a partition that
/// a later request has removed; the generation keeps it from matching the slot's next value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct PartId {
    pub slot: u32,
    pub generation: u32,
}

#[derive(Debug)]
struct Slot<T> {
    generation: u32,
    value: Option<T>,
}

/// A generational slab. Slots are reused, so their number never exceeds the peak value count.
#[derive(Debug)]
pub struct Slab<T> {
    slots: ChunkedVec<Slot<T>>,
    free: Vec<u32>,
}

impl<T> Default for Slab<T> {
    fn default() -> Self {
        Self {
            slots: ChunkedVec::default(),
            free: Vec::new(),
        }
    }
}

impl<T> Slab<T> {
    pub fn len(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    pub fn insert(&mut self, value: T) -> PartId {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(Slot {
                generation: 0,
                value: None,
            });
            self.slots.len() as u32 - 1
        });
        let entry = &mut self.slots[slot as usize];
        entry.value = Some(value);
        let generation = entry.generation;
        PartId { slot, generation }
    }

    pub fn get(&self, id: PartId) -> Option<&T> {
        let entry = self.slots.get(id.slot as usize)?;
        let is_current = entry.generation == id.generation;
        entry.value.as_ref().filter(|_| is_current)
    }

    pub fn get_mut(&mut self, id: PartId) -> Option<&mut T> {
        self.get(id)?;
        self.slots[id.slot as usize].value.as_mut()
    }

    pub fn remove(&mut self, id: PartId) -> Option<T> {
        self.get(id)?;
        self.free.push(id.slot);
        let entry = &mut self.slots[id.slot as usize];
        entry.generation = entry.generation.wrapping_add(1);
        entry.value.take()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_of_a_removed_value_does_not_name_the_next_one_in_its_slot() {
        let mut slab = Slab::default();
        let old = slab.insert("old");
        assert_eq!(slab.remove(old), Some("old"));

        let new = slab.insert("new");

        assert_eq!(new.slot, old.slot);
        assert_eq!(slab.get_mut(old), None);
        assert_eq!(slab.remove(old), None);
        assert_eq!((slab.get(new), slab.len()), (Some(&"new"), 1));
    }
}
