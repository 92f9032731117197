//! Records that are alike: most producers send many of one size and without headers, one behind the
//! other. They differ from the one before in offset, time and contents only, so a few comparisons
//! tell that they are sound. To read every field takes three times the instructions.

use super::walk::{NULL, half, unzigzag};

/// What a record has in common with those behind it. Numbers are varints of one or two bytes:
/// records with longer ones are read field by field.
pub(super) struct Pattern {
    /// Bytes from one record to the next.
    stride: usize,
    /// The first bytes, up to the key's length.
    head: u64,
    /// The bits of `head` that the next records have, too, once the offset is counted on.
    fixed: u64,
    /// What one offset more adds to `head`.
    step: u64,
    /// How many more offsets have as many bytes, and the same second one.
    left: u32,
    /// The bits of `head` before the time.
    time_shift: u32,
    /// The bits of the time's varint that hold its value: seven of each byte.
    time_mask: u64,
    /// Where the value's length is, its bytes, and which of them are of the length.
    value_at: usize,
    value: u16,
    value_fixed: u16,
}

/// The earliest and the latest time, as distances from the batch's first.
pub(super) type Times = [i64; 2];

impl Pattern {
    /// Of a sound record. None: what follows it is to be read field by field.
    pub fn of(record: &[u8]) -> Option<Self> {
        let head = u64::from_le_bytes(*record.first_chunk()?);
        let length = width(head)?;
        // Behind the attributes, which mean nothing.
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
            // Of a length of two bytes `head` may not have the second.
            return None;
        }
        let key_bytes = bytes_of(key, 1)?;
        let value_at = (key_at as usize).wrapping_add(1).wrapping_add(key_bytes);
        let value = u16::from_le_bytes(*record.get(value_at..)?.first_chunk()?);
        let value_width = width(u64::from(value))?;
        let value_bytes = bytes_of(u64::from(value), value_width)?;
        // Behind the value is the number of headers.
        let headers_at = value_at
            .wrapping_add(value_width as usize)
            .wrapping_add(value_bytes);
        if headers_at.wrapping_add(1) != record.len() || record.last() != Some(&0) {
            return None;
        }
        let attributes = 0xff << bits(length);
        // Of the time only how many bytes it has.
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

    /// Passes over the records at the start of `bytes` that are as this one foretells, `most` at
    /// most. Returns how many those are.
    pub fn follow(&self, bytes: &[u8], most: u32, times: &mut Times) -> u32 {
        let (mut earliest, mut latest) = (i64::MAX, i64::MIN);
        let (mut head, mut count) = (self.head, 0);
        let mut records = bytes.chunks_exact(self.stride);
        while count < most.min(self.left)
            && let Some(record) = records.next()
            && let Some(first) = record.first_chunk()
            && let Some(value) = record.get(self.value_at..).and_then(<[u8]>::first_chunk)
        {
            head = head.wrapping_add(self.step);
            let own = u64::from_le_bytes(*first);
            let differs = (own ^ head) & self.fixed != 0;
            let value = u16::from_le_bytes(*value);
            if differs || (value ^ self.value) & self.value_fixed != 0 || record.last() != Some(&0)
            {
                break;
            }
            let time = sort_key(own >> self.time_shift & self.time_mask);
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

    /// Bytes of so many records.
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

/// The bytes of the varint with which these begin. None: more than two.
fn width(bytes: u64) -> Option<u32> {
    match (bytes & 0x80, bytes & 0x8000) {
        (0, _) => Some(1),
        (_, 0) => Some(2),
        _ => None,
    }
}

/// How long a key or a value is whose length begins these bytes, in a varint of this width.
fn bytes_of(length: u64, width: u32) -> Option<usize> {
    let length = match width {
        1 => length & 0x7f,
        _ => two_byte_varint(length),
    };
    match length {
        NULL => Some(0),
        _ => (length & 1 == 0).then(|| half(length)),
    }
}

#[cfg(test)]
mod tests {
    use super::super::{BATCH_HEADER_BYTES, BatchBuilder, NewRecord};
    use super::*;

    /// Its time, key and value.
    type Written<'a> = (i64, Option<&'a [u8]>, &'a [u8]);

    /// How many records behind the first are as it foretells, and their times.
    fn followed(records: &[Written<'_>]) -> (u32, Times) {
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
        // Of one byte in these tests.
        let (first, rest) = records.split_at(1 + half(u64::from(records[0])));
        let pattern = Pattern::of(first).expect("it is short");
        let mut times = [i64::MAX, i64::MIN];
        let count = pattern.follow(rest, 1_000, &mut times);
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
    fn records_that_differ_in_time_and_contents_only_are_passed_over_at_once() {
        let alike = [(7, b"a"), (9, b"b"), (8, b"c"), (7, b"d")];
        let alike = alike.map(|(time, value)| (time, Some(&b"key"[..]), &value[..]));
        assert_eq!(followed(&alike), (3, [0, 2]));

        let nothing = (0, [i64::MAX, i64::MIN]);
        let first = alike[0];
        for other in [
            (7, None, &b"abcd"[..]),
            (7, Some(&b"ke"[..]), b"ab"),
            (7, Some(b"key"), b"ab"),
            // Of two bytes, and the value is shorter by one.
            (71, Some(b"key"), b""),
        ] {
            assert_eq!(followed(&[first, other]), nothing, "{other:?}");
        }
        // The offset 64 takes a second byte.
        assert_eq!(followed(&[first; 100]), (63, [0, 0]));
    }
}
