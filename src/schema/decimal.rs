//! Formats decimal numbers of any precision.

/// The longest integer that is converted, about 2,400 digits. The time for that is quadratic.
const INTEGER_BYTES_MAX: usize = 1 << 10;
/// The largest scale that is written with a decimal point, unless the number has as many digits.
const POINT_SCALE_MAX: usize = 38;
/// The base of the groups of nine digits.
const GROUP: u64 = 1_000_000_000;

/// Formats a big-endian two's complement integer, divided by 10 to the power of `scale`, as a JSON
/// number. Returns `None` if it is too long.
pub fn format(unscaled: &[u8], scale: i64) -> Option<String> {
    let integer = integer(unscaled)?;
    Some(match usize::try_from(scale) {
        Ok(0) => integer,
        Ok(scale) if scale <= POINT_SCALE_MAX.max(integer.len()) => fixed_point(&integer, scale),
        Ok(_) | Err(_) => format!("{integer}e{}", scale.saturating_neg()),
    })
}

/// Puts a decimal point before the last `scale` digits of an integer.
pub fn fixed_point(integer: &str, scale: usize) -> String {
    let (sign, digits) = integer.split_at(usize::from(integer.starts_with('-')));
    let (whole, fraction) = digits.split_at(digits.len().saturating_sub(scale));
    format!("{sign}{whole:0>1}.{fraction:0>scale$}")
}

fn integer(bytes: &[u8]) -> Option<String> {
    let is_negative = bytes.first().is_some_and(|byte| *byte >= 0x80);
    // The magnitude of a negative number is its complement plus one.
    let (sign, complement) = if is_negative { ("-", 0xff) } else { ("", 0) };
    let padding = bytes.iter().take_while(|byte| **byte == complement).count();
    if bytes.len() - padding > INTEGER_BYTES_MAX {
        return None;
    }
    let mut groups = vec![0];
    for chunk in bytes[padding..].chunks(4) {
        let append = |sum: u64, byte: &u8| sum << 8 | u64::from(byte ^ complement);
        shift_and_add(&mut groups, 8 * chunk.len(), chunk.iter().fold(0, append));
    }
    shift_and_add(&mut groups, 0, is_negative.into());
    let first = format!("{sign}{}", groups.pop()?);
    let append = |text: String, group: &u64| text + &format!("{group:09}");
    Some(groups.iter().rev().fold(first, append))
}

/// Shifts a number, whose lowest group comes first, left by up to 32 bits, and adds `carry`.
fn shift_and_add(groups: &mut Vec<u64>, bits: usize, mut carry: u64) {
    for group in groups.iter_mut() {
        let sum = (*group << bits) + carry;
        (*group, carry) = (sum % GROUP, sum / GROUP);
    }
    while carry > 0 {
        groups.push(carry % GROUP);
        carry /= GROUP;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_integer_is_formatted_as_the_standard_library_does() {
        let powers = (0..127).flat_map(|bits| [1_i128 << bits, 10_i128.pow(bits / 4)]);
        let near = powers.flat_map(|it| [it - 1, it, it + 1, 1 - it, -it, -1 - it]);
        for value in near.chain([i128::MIN, i128::MAX]) {
            assert_eq!(format(&value.to_be_bytes(), 0), Some(value.to_string()));
        }
    }

    #[test]
    fn a_decimal_beyond_128_bits_keeps_all_its_digits() {
        let power = |first: u8, zeros: usize| [vec![first], vec![0; zeros]].concat();
        // 2 to the power of 136.
        let digits = "87112285931760246646623899502532662132736";

        let text = |first, scale| format(&power(first, 17), scale).expect("it is short");

        assert_eq!(text(1, 2), format!("{}.36", &digits[..39]));
        assert_eq!(text(0xff, 41), format!("-0.{digits}"));
        assert_eq!(text(1, 1_000), format!("{digits}e-1000"));
        assert_eq!(text(1, -3), format!("{digits}e3"));
        assert_eq!(format(&power(1, INTEGER_BYTES_MAX), 0), None);
    }
}
