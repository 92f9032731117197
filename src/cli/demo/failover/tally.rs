//! Counts lost, duplicated and reordered records of one partition, numbered from 0.

use thalweg_load::Verdict;

/// Counts records as they are read.
pub struct Tally {
    /// Whether each record has been read, by record number.
    seen: Vec<bool>,
    /// One more than the highest record number read.
    next: u64,
    /// The counts so far, in which every unread record is lost.
    pub verdict: Verdict,
}

impl Tally {
    /// Creates a tally that expects `written` acknowledged records.
    pub fn new(written: u64) -> Self {
        Self {
            seen: vec![false; written as usize],
            next: 0,
            verdict: Verdict {
                lost: written,
                ..Verdict::default()
            },
        }
    }

    pub fn add(&mut self, number: u64) {
        match self.seen.get_mut(number as usize) {
            Some(seen) if *seen => self.verdict.duplicated += 1,
            Some(seen) => {
                *seen = true;
                self.verdict.lost -= 1;
                self.verdict.reordered += u64::from(number < self.next);
                self.next = self.next.max(number + 1);
            }
            // A record that was never written counts as reordered.
            None => self.verdict.reordered += 1,
        }
    }

    pub fn is_complete(&self) -> bool {
        self.verdict.lost == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verdict(written: u64, read: &[u64]) -> [u64; 3] {
        let mut tally = Tally::new(written);
        read.iter().for_each(|number| tally.add(*number));
        let verdict = tally.verdict;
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
