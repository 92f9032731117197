//! The notes of a `GroupActivity` that a program reads: a coordinator writes them, and the console
//! parses them.
//!
//! `GroupStatus` and `GroupActivity` are released, exhaustive types, so these facts travel as text,
//! which consoles of earlier releases show as it is. Nodes of different releases exchange the
//! notes, so their wording must not change.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

const UNKNOWN: &str = "The status is unknown: ";
const STUCK: &str = "Stuck on ";
const AT_OFFSET: &str = " at offset ";
const FOR_AT_LEAST: &str = " for at least ";

/// A fact that qualifies a group's status.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StatusNote {
    /// No fault was found, but the group cannot be called OK.
    Unknown { why: String },
    /// Records wait in a partition, and the group's offset does not advance.
    Stuck {
        topic: Arc<str>,
        partition: i32,
        offset: i64,
        /// A rounded time with its unit, such as "5 minutes".
        waited: String,
    },
}

/// The error for a note that is only meant for people.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OtherNote;

impl fmt::Display for StatusNote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown { why } => write!(f, "{UNKNOWN}{why}."),
            Self::Stuck {
                topic,
                partition,
                offset,
                waited,
            } => write!(
                f,
                "{STUCK}{topic}-{partition}{AT_OFFSET}{offset}{FOR_AT_LEAST}{waited}."
            ),
        }
    }
}

impl FromStr for StatusNote {
    type Err = OtherNote;

    fn from_str(note: &str) -> Result<Self, OtherNote> {
        let sentence = note.strip_suffix('.').ok_or(OtherNote)?;
        match sentence.strip_prefix(UNKNOWN) {
            Some(why) => Ok(Self::Unknown { why: why.into() }),
            None => parse_stuck(sentence).ok_or(OtherNote),
        }
    }
}

fn parse_stuck(sentence: &str) -> Option<StatusNote> {
    let (place, rest) = sentence.strip_prefix(STUCK)?.split_once(AT_OFFSET)?;
    let (topic, partition) = place.rsplit_once('-')?;
    let (offset, waited) = rest.split_once(FOR_AT_LEAST)?;
    Some(StatusNote::Stuck {
        topic: topic.into(),
        partition: partition.parse().ok()?,
        offset: offset.parse().ok()?,
        waited: waited.into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(note: StatusNote, text: &str) {
        assert_eq!(note.to_string(), text);
        assert_eq!(text.parse::<StatusNote>(), Ok(note));
    }

    #[test]
    fn a_note_has_its_released_wording_and_is_parsed_back() {
        let why = "it is too early".to_owned();
        let stuck = StatusNote::Stuck {
            topic: "page.views-1".into(),
            partition: 2,
            offset: i64::MAX,
            waited: "1 minute".to_owned(),
        };

        check(
            StatusNote::Unknown { why },
            "The status is unknown: it is too early.",
        );
        check(
            stuck,
            "Stuck on page.views-1-2 at offset 9223372036854775807 for at least 1 minute.",
        );
    }

    #[test]
    fn other_and_incomplete_notes_are_not_parsed() {
        for text in [
            "",
            "In all, it is stuck on 11 partitions.",
            "Stuck on orders at offset 20 for at least 1 minute.",
            "Stuck on orders-2 at offset none for at least 1 minute.",
            "Stuck on orders-2 at offset 20.",
        ] {
            assert_eq!(text.parse::<StatusNote>(), Err(OtherNote), "{text}");
        }
    }
}
