//! Counts lost, duplicated and reordered records of one partition, numbered from 0.

use std::ops::AddAssign;

/// Counts of records that were not read exactly once and in order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    pub lost: u64,
    pub duplicated: u64,
    pub reordered: u64,
}

impl Verdict {
    pub fn is_bad(&self) -> bool {
        *self != Self::default()
    }
}

impl AddAssign for Verdict {
    fn add_assign(&mut self, other: Self) {
        self.lost += other.lost;
        self.duplicated += other.duplicated;
        self.reordered += other.reordered;
    }
}

/// Counts records as they are read.
pub struct Tally {
    /// Whether each record has been read, by record number.
    seen: Vec<bool>,
    missing: u64,
    /// One more than the highest record number read.
    next: u64,
    duplicated: u64,
    reordered: u64,
}

impl Tally {
    /// Creates a tally that expects `written` acknowledged records.
    pub fn new(written: u64) -> Self {
        Self {
            seen: vec![false; written as usize],
            missing: written,
            next: 0,
            duplicated: 0,
            reordered: 0,
        }
    }

    pub fn add(&mut self, number: u64) {
        match self.seen.get_mut(number as usize) {
            Some(seen) if *seen => self.duplicated += 1,
            Some(seen) => {
                *seen = true;
                self.missing -= 1;
                self.reordered += u64::from(number < self.next);
                self.next = self.next.max(number + 1);
            }
            // A record that was never written counts as reordered.
            None => self.reordered += 1,
        }
    }

    pub fn is_complete(&self) -> bool {
        self.missing == 0
    }

    pub fn verdict(&self) -> Verdict {
        Verdict {
            lost: self.missing,
            duplicated: self.duplicated,
            reordered: self.reordered,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verdict(written: u64, read: &[u64]) -> [u64; 3] {
        let mut tally = Tally::new(written);
        read.iter().for_each(|number| tally.add(*number));
        let verdict = tally.verdict();
        [verdict.lost, verdict.duplicated, verdict.reordered]
    }

    #[test]
    fn each_record_must_be_read_exactly_once_and_in_order() {
        assert_eq!(verdict(4, &[0, 1, 2, 3]), [0, 0, 0]);
        assert_eq!(verdict(4, &[0, 3]), [2, 0, 0]);
        assert_eq!(verdict(4, &[0, 1, 0, 1, 2, 3]), [0, 2, 0]);
        assert_eq!(verdict(4, &[0, 2, 3, 1]), [0, 0, 1]);
        assert_eq!(verdict(1, &[0, 9]), [0, 0, 1]);
    }
}
