//! Topic name validation.

use std::fmt;

use thalweg_base::Quoted;
use thalweg_base::limits::TOPIC_NAME_BYTES_MAX;

/// An invalid topic name and the reason. It displays as a message for the user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BadTopicName<'a> {
    name: &'a str,
    why: &'static str,
}

impl fmt::Display for BadTopicName<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "topic name {} {}", Quoted(self.name), self.why)
    }
}

/// Checks that a topic name has 1 to 249 characters of `[A-Za-z0-9._-]`, and is not `.` or `..`.
pub fn check_topic_name(name: &str) -> Result<(), BadTopicName<'_>> {
    let legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    let why = if name.is_empty() {
        "is empty"
    } else if name == "." || name == ".." {
        "is not allowed: it stands for a folder"
    } else if name.len() > TOPIC_NAME_BYTES_MAX {
        "is longer than 249 characters"
    } else if !name.bytes().all(legal) {
        "has characters other than ASCII letters, digits, '.', '_' and '-'"
    } else {
        return Ok(());
    };
    Err(BadTopicName { name, why })
}

/// Returns a topic name as used in metrics, with periods replaced by underscores. Returns `None` if
/// it has neither character, and so cannot collide.
pub(super) fn collision_key(name: &str) -> Option<String> {
    name.contains(['.', '_']).then(|| name.replace('.', "_"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_1_to_249_legal_characters_and_not_dots_alone() {
        let longest = "a".repeat(249);
        for name in ["a", "A-z_0.9", "...", &longest] {
            assert_eq!(check_topic_name(name), Ok(()), "{name}");
        }
        let too_long = "a".repeat(250);
        for name in ["", ".", "..", "a b", "a/b", "\u{e9}", "a\0", &too_long] {
            assert!(check_topic_name(name).is_err(), "{name}");
        }
    }

    #[test]
    fn periods_and_underscores_are_the_same_to_metrics() {
        assert_eq!(collision_key("a.b"), collision_key("a_b"));
        assert_ne!(collision_key("a.b"), collision_key("a_c"));
        assert_eq!(collision_key("a-b"), None);
    }
}
