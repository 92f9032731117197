//! A validation fast path for runs of equal-sized records without headers, as most producers send.
//! Such records differ only in offset, timestamp and payload, so a few comparisons validate each.
//! Parsing every field takes three times the instructions.

use super::walk::{NULL, decode_length, unzigzag};

/// The byte pattern that a record shares with the following ones. Supports only varints of one or
/// two bytes; other records are parsed field by field.
pub(super) struct Pattern {
    /// Bytes from one record to the next.
    stride: usize,
    /// The record's first bytes, up to and including the key length.
    head: u64,
    /// The mask of the bits in `head` that must match after the offset delta is incremented.
    fixed: u64,
    /// The amount added to `head` per offset increment.
    step: u64,
    /// The number of offset increments left before the varint's first byte overflows.
    left: u32,
    /// The bit position of the timestamp delta in `head`.
    time_shift: u32,
    /// The mask of the timestamp varint's value bits, seven per byte.
    time_mask: u64,
    /// The position of the value length. `value` holds its bytes, and `value_fixed` their mask.
    value_at: usize,
    value: u16,
    value_fixed: u16,
}

/// The minimum and maximum timestamp delta.
pub(super) type Times = [i64; 2];

impl Pattern {
    /// Derives the pattern of a valid record, or returns `None` if the fast path does not apply.
    pub fn of(record: &[u8]) -> Option<Self> {
        let head = u64::from_le_bytes(*record.first_chunk()?);
        let length = width(head)?;
        // Skip the unused attributes byte.
        let time_at = length.wrapping_add(1);
        let time = width(head >> bits(time_at))?;
        let offset_at = time_at.wrapping_add(time);
        let offset = width(head >> bits(offset_at))?;
        let key_at = offset_at.wrapping_add(offset);
        if key_at >= size_of::<u64>() as u32 {
            return None;
        }
        let key = head >> bits(key_at) & 0xff;
        if key >= 0x80 {
            // `head` may not contain the second byte of a two-byte key length.
            return None;
        }
        let key_bytes = bytes_of(key, 1)?;
        let value_at = (key_at as usize).wrapping_add(1).wrapping_add(key_bytes);
        let value = u16::from_le_bytes(*record.get(value_at..)?.first_chunk()?);
        let value_width = width(u64::from(value))?;
        let value_bytes = bytes_of(u64::from(value), value_width)?;
        // The header count follows the value.
        let headers_at = value_at
            .wrapping_add(value_width as usize)
            .wrapping_add(value_bytes);
        if headers_at.wrapping_add(1) != record.len() || record.last() != Some(&0) {
            return None;
        }
        let attributes = 0xff << bits(length);
        // Only the width of the timestamp delta must match.
        let time_mask = if time == 1 { 0x7f } else { 0x7f7f };
        let whole = u64::MAX >> 56_u32.wrapping_sub(bits(key_at));
        let offset_low = head >> bits(offset_at) & 0x7e;
        Some(Self {
            stride: record.len(),
            head,
            fixed: whole & !attributes & !(time_mask << bits(time_at)),
            step: 2 << bits(offset_at),
            left: (0x7e_u64.wrapping_sub(offset_low) >> 1) as u32,
            time_shift: bits(time_at),
            time_mask,
            value_at,
            value,
            value_fixed: if value_width == 1 { 0xff } else { 0xffff },
        })
    }

    /// Counts up to `max` records at the start of `bytes` that match the pattern, and updates
    /// `times`.
    pub fn count_matches(&self, bytes: &[u8], max: u32, times: &mut Times) -> u32 {
        let (mut earliest, mut latest) = (i64::MAX, i64::MIN);
        let (mut head, mut count) = (self.head, 0);
        let mut records = bytes.chunks_exact(self.stride);
        while count < max.min(self.left)
            && let Some(record) = records.next()
            && let Some(first) = record.first_chunk()
            && let Some(value) = record.get(self.value_at..).and_then(<[u8]>::first_chunk)
        {
            head = head.wrapping_add(self.step);
            let actual = u64::from_le_bytes(*first);
            let differs = (actual ^ head) & self.fixed != 0;
            let value = u16::from_le_bytes(*value);
            if differs || (value ^ self.value) & self.value_fixed != 0 || record.last() != Some(&0)
            {
                break;
            }
            let time = sort_key(actual >> self.time_shift & self.time_mask);
            earliest = earliest.min(time);
            latest = latest.max(time);
            count = count.wrapping_add(1);
        }
        if count > 0 {
            let [first, last] = *times;
            *times = [first.min(time_of(earliest)), last.max(time_of(latest))];
        }
        count
    }

    /// Returns the size of `count` matching records.
    pub fn bytes(&self, count: u32) -> usize {
        self.stride.wrapping_mul(count as usize)
    }
}

/// Maps a zigzag varint without its continuation bits to a number that sorts as its value does. The
/// loop over records then decodes only the earliest and the latest time.
fn sort_key(varint: u64) -> i64 {
    (varint ^ (varint & 1).wrapping_neg()) as i64
}

/// Decodes the varint of one or two bytes that has this `sort_key`.
fn time_of(key: i64) -> i64 {
    let varint = if key < 0 { !key } else { key } as u64;
    unzigzag(two_byte_varint(varint))
}

/// Joins the seven value bits of each of the two lowest bytes.
fn two_byte_varint(bytes: u64) -> u64 {
    bytes & 0x7f | bytes >> 1 & 0x3f80
}

fn bits(bytes: u32) -> u32 {
    bytes.wrapping_mul(8)
}

/// Returns the width of the varint in the low bytes, or `None` if it exceeds two.
fn width(bytes: u64) -> Option<u32> {
    match (bytes & 0x80, bytes & 0x8000) {
        (0, _) => Some(1),
        (_, 0) => Some(2),
        _ => None,
    }
}

/// Decodes a key or value length from a varint of this width. Null counts as 0.
fn bytes_of(length: u64, width: u32) -> Option<usize> {
    let length = match width {
        1 => length & 0x7f,
        _ => two_byte_varint(length),
    };
    match length {
        NULL => Some(0),
        _ => (length & 1 == 0).then(|| decode_length(length)),
    }
}

#[cfg(test)]
mod tests {
    use super::super::{BATCH_HEADER_BYTES, BatchBuilder, NewRecord};
    use super::*;

    /// A test record: timestamp, key and value.
    type Written<'a> = (i64, Option<&'a [u8]>, &'a [u8]);

    /// Returns how many following records match the first one's pattern, and their timestamp range.
    fn matched(records: &[Written<'_>]) -> (u32, Times) {
        let mut batch = BatchBuilder::new();
        for (timestamp, key, value) in records {
            batch.push(NewRecord {
                timestamp: *timestamp,
                key: *key,
                value: Some(value),
                headers: &[],
            });
        }
        let batch = batch.build();
        let records = &batch[BATCH_HEADER_BYTES..];
        // The record length is one byte in these tests.
        let (first, rest) = records.split_at(1 + decode_length(u64::from(records[0])));
        let pattern = Pattern::of(first).expect("it is short");
        let mut times = [i64::MAX, i64::MIN];
        let count = pattern.count_matches(rest, 1_000, &mut times);
        (count, times)
    }

    #[test]
    fn the_sort_key_orders_and_preserves_every_time_of_up_to_two_bytes() {
        let mut previous = i64::MIN;
        for time in -8_192_i64..8_192 {
            let zigzag = (time << 1 ^ time >> 63) as u64;

            let key = sort_key(zigzag & 0x7f | zigzag >> 7 << 8);

            assert!(previous < key, "{time}");
            assert_eq!(time_of(key), time);
            previous = key;
        }
    }

    #[test]
    fn records_differing_only_in_timestamp_and_payload_take_the_fast_path() {
        let alike = [(7, b"a"), (9, b"b"), (8, b"c"), (7, b"d")];
        let alike = alike.map(|(time, value)| (time, Some(&b"key"[..]), &value[..]));
        assert_eq!(matched(&alike), (3, [0, 2]));

        let nothing = (0, [i64::MAX, i64::MIN]);
        let first = alike[0];
        for other in [
            (7, None, &b"abcd"[..]),
            (7, Some(&b"ke"[..]), b"ab"),
            (7, Some(b"key"), b"ab"),
            // The timestamp delta takes two bytes, and the value is one byte shorter.
            (71, Some(b"key"), b""),
        ] {
            assert_eq!(matched(&[first, other]), nothing, "{other:?}");
        }
        // The offset 64 takes a second byte.
        assert_eq!(matched(&[first; 100]), (63, [0, 0]));
    }
}
