//! Keeps text that clients have chosen, such as group ids, from controlling the user's terminal.
//!
//! `print_line` and the message of a failure pass through `lines`, so no command prints an escape
//! sequence. Line ends remain there, so `Table` and each line with a name also use `name`.

use crate::is_printable;

/// Escapes all that is not printable, line ends too. Escaping the result again changes nothing.
pub fn name(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for letter in text.chars() {
        match is_printable(letter) {
            true => escaped.push(letter),
            false => escaped.extend(letter.escape_debug()),
        }
    }
    escaped
}

/// Escapes all that is not printable, except line ends and tabs. JSON keeps its meaning.
pub fn lines(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for letter in text.chars() {
        match is_printable(letter) || matches!(letter, '\n' | '\t') {
            true => escaped.push(letter),
            false => escaped += &format!("\\u{:04x}", u32::from(letter)),
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const NAME: &str = "ä\x1b[2J\n\u{9b}\u{202e}";

    #[test]
    fn a_name_keeps_only_printable_characters_and_is_escaped_once() {
        assert_eq!(name(NAME), r"ä\u{1b}[2J\n\u{9b}\u{202e}");
        assert_eq!(name(&name(NAME)), name(NAME));
    }

    #[test]
    fn lines_keep_their_ends_and_json_keeps_its_value() {
        let json = lines(&json!([NAME]).to_string());

        assert_eq!(lines(NAME), "ä\\u001b[2J\n\\u009b\\u202e");
        assert!(json.chars().all(is_printable), "{json}");
        assert_eq!(serde_json::from_str::<Value>(&json).unwrap(), json!([NAME]));
    }
}
