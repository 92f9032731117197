//! A bitmap of the offsets that a newer record with the same key supersedes.
//!
//! Compaction visits each record twice: to build the offset map, and to decide whether to retain
//! it. With the bitmap, the second pass needs neither the key's hash nor a lookup in the map, which
//! is larger than any CPU cache. Offsets outside the bitmap fall back to the map.

#[derive(Debug, Default)]
pub(super) struct Replaced {
    /// The offset of the first bit.
    first: i64,
    /// The maximum number of offsets in the bitmap.
    offsets_max: usize,
    bits: Vec<u64>,
    /// The highest offset visited.
    last: Option<i64>,
    /// Whether duplicate or out-of-order offsets have made the bitmap unusable.
    is_invalid: bool,
}

impl Replaced {
    pub fn new(first: i64, offsets_max: usize) -> Self {
        Self {
            first,
            offsets_max,
            ..Self::default()
        }
    }

    /// Records a visited offset. Offsets ascend unless a producer has violated the protocol.
    pub fn visit(&mut self, offset: i64) {
        if self.last.is_some_and(|last| offset <= last) {
            self.is_invalid = true;
            self.bits = Vec::new();
        }
        self.last = self.last.max(Some(offset));
    }

    /// Marks a visited record as superseded.
    pub fn mark(&mut self, offset: i64) {
        let Some(bit) = self.bit(offset).filter(|_| !self.is_invalid) else {
            return;
        };
        let word = bit / 64;
        if word >= self.bits.len() {
            // Grow explicitly, because the vector's own doubling could exceed the limit.
            let max = self.offsets_max.div_ceil(64);
            let words = (self.bits.len() * 2).clamp(word + 1, max);
            self.bits.reserve_exact(words - self.bits.len());
            self.bits.resize(words, 0);
        }
        self.bits[word] |= 1 << (bit % 64);
    }

    /// Returns whether the record is superseded, or `None` if the offset map must be consulted.
    pub fn find(&self, offset: i64) -> Option<bool> {
        if self.last.is_none_or(|last| offset > last) {
            return Some(false);
        }
        let bit = self.bit(offset).filter(|_| !self.is_invalid)?;
        let word = self.bits.get(bit / 64);
        Some(word.is_some_and(|word| word & 1 << (bit % 64) != 0))
    }

    fn bit(&self, offset: i64) -> Option<usize> {
        let bit = usize::try_from(offset.checked_sub(self.first)?).ok()?;
        (bit < self.offsets_max).then_some(bit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a bitmap of offsets 100 to 199, in which the even ones are superseded.
    fn learned(offsets_max: usize) -> Replaced {
        let mut replaced = Replaced::new(100, offsets_max);
        (100..200).for_each(|offset| replaced.visit(offset));
        (100..200)
            .step_by(2)
            .for_each(|offset| replaced.mark(offset));
        replaced
    }

    #[test]
    fn marked_offsets_are_superseded_and_those_past_the_last_are_not() {
        let replaced = learned(1_000);

        for offset in 100..200 {
            assert_eq!(replaced.find(offset), Some(offset % 2 == 0), "{offset}");
        }
        assert_eq!(replaced.find(200), Some(false));
        assert_eq!(replaced.find(99), None, "it was learned in another round");
    }

    #[test]
    fn offsets_beyond_the_bitmaps_capacity_are_unknown() {
        let replaced = learned(70);

        assert_eq!(replaced.find(168), Some(true));
        assert_eq!(replaced.find(169), Some(false));
        assert_eq!(replaced.find(170), None);
        assert_eq!(replaced.find(199), None);
        assert_eq!(replaced.find(200), Some(false));
        assert!(replaced.bits.capacity() <= 2);
    }

    #[test]
    fn a_duplicate_offset_invalidates_the_bitmap() {
        for again in [150, 199] {
            let mut replaced = learned(1_000);

            replaced.visit(again);
            replaced.mark(again);

            assert_eq!(replaced.find(again), None);
            assert_eq!(replaced.find(200), Some(false));
        }
    }
}
