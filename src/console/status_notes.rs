//! Reads the notes with which a coordinator qualifies a group's status.

use serde_json::{Value, json};

use thalweg_base::activity::GroupActivity;
use thalweg_base::status_note::StatusNote;

pub(crate) const UNKNOWN: &str = "unknown";

/// Returns the status that the API and the metrics show.
pub(crate) fn status_of(group: &GroupActivity) -> &'static str {
    let is_unknown = |note: &String| matches!(note.parse(), Ok(StatusNote::Unknown { .. }));
    match group.notes.iter().any(is_unknown) {
        true => UNKNOWN,
        false => group.status.name(),
    }
}

/// Returns the stuck partition that a note names, as the API has it.
pub(crate) fn stuck_partition(note: &str) -> Option<Value> {
    let Ok(StatusNote::Stuck {
        topic,
        partition,
        offset,
        ..
    }) = note.parse()
    else {
        return None;
    };
    Some(json!({
        "topic": &*topic,
        "partition": partition,
        "offset": offset.to_string(),
        "note": note,
    }))
}
