//! Tracks which payloads of a window are verified, so that later reads skip the checksum. Verifying
//! per reader costs a seventh of the CPU time of serving a connection.

/// Payloads are identified by the 16-byte cell they start in, which is unique if they are at least
/// that long.
const CELL: u32 = 16;

/// A lazily allocated bitmap of verified payloads, with one bit per cell.
#[derive(Debug, Default)]
pub struct Checked(Vec<u64>);

impl Checked {
    /// Marks the payload of `length` bytes at window offset `at` as verified.
    pub fn insert(&mut self, at: u32, length: u32) {
        if length < CELL {
            return;
        }
        let (word, bit) = bit_of(at);
        if self.0.len() <= word {
            self.0.resize(word + 1, 0);
        }
        self.0[word] |= bit;
    }

    pub fn has(&self, at: u32, length: u32) -> bool {
        let (word, bit) = bit_of(at);
        length >= CELL && self.0.get(word).is_some_and(|word| word & bit != 0)
    }
}

fn bit_of(at: u32) -> (usize, u64) {
    let cell = at / CELL;
    ((cell / u64::BITS) as usize, 1 << (cell % u64::BITS))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unverified_payload_is_never_reported_as_verified() {
        let mut checked = Checked::default();
        assert!(!checked.has(0, 100));

        // Adjacent payloads, some shorter than a cell.
        let lengths = [100, 16, 17, 3, 5, 40, 1_000, 15, 16, 16];
        let ends = lengths.iter().scan(0, |end, length| {
            *end += length;
            Some(*end)
        });
        let places: Vec<(u32, u32)> = ends.zip(lengths).map(|(end, it)| (end - it, it)).collect();
        for (number, (at, length)) in places.iter().enumerate() {
            for (at, length) in &places[number..] {
                assert!(!checked.has(*at, *length), "{at}");
            }
            checked.insert(*at, *length);
            assert_eq!(checked.has(*at, *length), *length >= CELL);
        }
    }
}
