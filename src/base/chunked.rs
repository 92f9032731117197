//! A vector that is stored in chunks, so that it grows without moving its elements.

use std::ops::{Index, IndexMut};

/// Elements per chunk. The first chunk grows by doubling, so that short vectors stay small.
const CHUNK_LEN: usize = 1024;

/// A `Vec` for long lists on a core that cannot afford to copy them. Doubling 32 MB of rows stalled
/// a core for 150 ms on a machine with expensive page faults (`runtime::fresh`).
#[derive(Clone, Debug)]
pub struct ChunkedVec<T> {
    /// The chunks of elements. All but the last are full.
    chunks: Vec<Vec<T>>,
}

impl<T> ChunkedVec<T> {
    pub fn push(&mut self, element: T) {
        match self.chunks.last_mut().filter(|last| last.len() < CHUNK_LEN) {
            Some(last) => last.push(element),
            None => {
                let capacity = if self.chunks.is_empty() { 1 } else { CHUNK_LEN };
                let mut chunk = Vec::with_capacity(capacity);
                chunk.push(element);
                self.chunks.push(chunk);
            }
        }
    }

    pub fn len(&self) -> usize {
        match self.chunks.last() {
            Some(last) => (self.chunks.len() - 1) * CHUNK_LEN + last.len(),
            None => 0,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }

    pub fn get(&self, at: usize) -> Option<&T> {
        self.chunks.get(at / CHUNK_LEN)?.get(at % CHUNK_LEN)
    }

    pub fn first(&self) -> Option<&T> {
        self.get(0)
    }

    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.chunks.iter().flatten()
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.chunks.iter_mut().flatten()
    }

    /// Returns the allocated heap memory in bytes.
    pub fn memory_bytes(&self) -> usize {
        let held = |chunk: &Vec<T>| chunk.capacity() * size_of::<T>();
        self.chunks.iter().map(held).sum::<usize>() + self.chunks.capacity() * size_of::<Vec<T>>()
    }
}

impl<T> Default for ChunkedVec<T> {
    fn default() -> Self {
        Self { chunks: Vec::new() }
    }
}

impl<T> Index<usize> for ChunkedVec<T> {
    type Output = T;

    fn index(&self, at: usize) -> &T {
        &self.chunks[at / CHUNK_LEN][at % CHUNK_LEN]
    }
}

impl<T> IndexMut<usize> for ChunkedVec<T> {
    fn index_mut(&mut self, at: usize) -> &mut T {
        &mut self.chunks[at / CHUNK_LEN][at % CHUNK_LEN]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_behaves_like_a_vec_and_moves_no_element_after_the_first_chunk() {
        let mut list = ChunkedVec::default();
        let mut addresses = Vec::new();
        for number in 0..3 * CHUNK_LEN + 5 {
            assert_eq!(list.len(), number);
            list.push(number);
            if number >= CHUNK_LEN {
                addresses.push((number, std::ptr::from_ref(&list[number])));
            }
        }

        assert!(list.iter().copied().eq(0..3 * CHUNK_LEN + 5));
        assert_eq!(list.first(), Some(&0));
        assert_eq!(list.get(3 * CHUNK_LEN + 5), None);
        for (number, address) in addresses {
            assert_eq!(std::ptr::from_ref(&list[number]), address);
        }
        list[2 * CHUNK_LEN] = 7;
        assert_eq!(list.get(2 * CHUNK_LEN), Some(&7));
    }

    #[test]
    fn a_short_vector_uses_little_memory() {
        let mut list = ChunkedVec::default();
        assert!(list.is_empty());
        list.push([0_u8; 64]);

        assert!(list.memory_bytes() < 1024, "{}", list.memory_bytes());
    }
}
