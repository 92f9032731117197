//! Quoting of user input in error messages and logs.

use std::fmt;

use super::limits::QUOTED_BYTES_MAX;

/// Displays user input in quotes, so that spaces are visible: `'orders '`. Control characters are
/// escaped, and long values are truncated.
#[derive(Clone, Copy, Debug)]
pub struct Quoted<'a>(pub &'a str);

impl fmt::Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let end = self.0.floor_char_boundary(QUOTED_BYTES_MAX);
        let (shown, rest) = self.0.split_at(end);
        f.write_str("'")?;
        for letter in shown.chars() {
            // Bidirectional and invisible characters are escaped too.
            if is_printable(letter) {
                fmt::Write::write_char(f, letter)?
            } else {
                write!(f, "{}", letter.escape_debug())?
            }
        }
        f.write_str(if rest.is_empty() { "'" } else { "…'" })
    }
}

/// Returns false for control characters, and for those that are invisible or reorder text.
pub fn is_printable(letter: char) -> bool {
    let hidden = matches!(
        letter,
        '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}'
            | '\u{feff}'
    );
    !letter.is_control() && !hidden
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spaces_are_visible_and_control_characters_are_escaped() {
        let shown = |text: &str| Quoted(text).to_string();

        assert_eq!(shown("orders "), "'orders '");
        assert_eq!(shown(""), "''");
        assert_eq!(shown("käse/\u{1d54f}"), "'käse/\u{1d54f}'");
        assert_eq!(shown("a\nb\u{1b}[31m"), "'a\\nb\\u{1b}[31m'");
        assert_eq!(shown("a\u{202e}b"), "'a\\u{202e}b'");
    }

    #[test]
    fn a_long_value_is_truncated_at_a_character_boundary() {
        let long = format!(
            "{}é{}",
            "a".repeat(QUOTED_BYTES_MAX - 1),
            "b".repeat(30_000)
        );

        let shown = Quoted(&long).to_string();

        assert_eq!(shown, format!("'{}…'", "a".repeat(QUOTED_BYTES_MAX - 1)));
    }
}
