//! Unsigned varints: seven bits per byte, least significant first, with a continuation bit.

const MORE: u8 = 0x80;

pub fn put(out: &mut Vec<u8>, mut value: u32) {
    while value >= u32::from(MORE) {
        out.push(value as u8 | MORE);
        value >>= 7;
    }
    out.push(value as u8);
}

/// Consumes a varint. Returns `None` if it is truncated or longer than five bytes.
pub fn take(at: &mut &[u8]) -> Option<u32> {
    let mut value = 0;
    for shift in [0, 7, 14, 21, 28] {
        let (byte, rest) = at.split_first()?;
        *at = rest;
        value |= u32::from(byte & !MORE) << shift;
        if byte & MORE == 0 {
            return Some(value);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn varints_round_trip_with_minimal_length() {
        let lengths = [(0, 1), (127, 1), (128, 2), (300, 2), (1 << 21, 4)];
        for (value, length) in lengths.into_iter().chain([(u32::MAX, 5)]) {
            let mut bytes = Vec::new();
            put(&mut bytes, value);
            assert_eq!(bytes.len(), length, "{value}");

            bytes.push(7);
            let at = &mut &bytes[..];
            assert_eq!(take(at), Some(value));
            assert_eq!(at, &[7]);
        }
    }

    #[test]
    fn unterminated_varints_are_rejected() {
        assert_eq!(take(&mut &[][..]), None);
        assert_eq!(take(&mut &[0x80][..]), None);
        assert_eq!(take(&mut &[0x80; 6][..]), None);
    }
}
