//! CRC-32C (Castagnoli), the checksum of record batches and write groups.
//!
//! Short inputs use the crate crc32c and long inputs use crc-fast. Their GB/s in `benches/crc.rs`,
//! on a shared 2-core machine with AVX-512: 64 bytes 5.5 and 3.2, 512 bytes 7.4 and 21, 4 KiB 7.5
//! and 75, 64 KiB 6.8 and 33, 1 MiB 7.9 and 99.

use crc_fast::{CrcAlgorithm, Digest};

/// The input length from which crc-fast is the faster crate.
const LONG_BYTES: usize = 256;

/// Returns the checksum of `bytes`.
pub fn crc32c(bytes: &[u8]) -> u32 {
    if bytes.len() < LONG_BYTES {
        return crc32c::crc32c(bytes);
    }
    crc_fast::crc32_iscsi(bytes)
}

/// Extends the checksum `crc` over `bytes`.
pub fn crc32c_append(crc: u32, bytes: &[u8]) -> u32 {
    if bytes.len() < LONG_BYTES {
        return crc32c::crc32c_append(crc, bytes);
    }
    // The digest's state is the checksum before the final inversion.
    let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc32Iscsi, u64::from(!crc));
    digest.update(bytes);
    digest.finalize() as u32
}

/// Combines the checksums of two adjacent byte ranges, the second of length `second_bytes`. The
/// function is linear: if `second` is 0, it returns the contribution of `first` to the result.
pub fn crc32c_combine(first: u32, second: u32, second_bytes: usize) -> u32 {
    crc32c::crc32c_combine(first, second, second_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_standard_check_value_holds() {
        assert_eq!(crc32c(b"123456789"), 0xE306_9283);
    }

    #[test]
    fn an_incremental_checksum_equals_the_checksum_of_the_whole() {
        assert_eq!(
            crc32c_append(crc32c(b"1234"), b"56789"),
            crc32c(b"123456789")
        );
    }

    #[test]
    fn short_and_long_inputs_match_the_reference_implementation() {
        let mut random = crate::random::Random::with_seed(5);
        let mut bytes = vec![0; 70_000];
        random.fill(&mut bytes);
        for length in [0, 1, 255, 256, 257, 1023, 4096, 65_537, 70_000] {
            let piece = &bytes[..length];
            let crc = 0xDEAD_BEEF ^ length as u32;
            assert_eq!(crc32c(piece), crc32c::crc32c(piece), "{length}");
            let expected = crc32c::crc32c_append(crc, piece);
            assert_eq!(crc32c_append(crc, piece), expected, "{length}");
        }
    }
}
