//! Reads the notes with which a coordinator qualifies a group's status. `thalweg_shard`'s
//! `status_notes` writes them, and explains why they are text.

use serde_json::{Value, json};

use thalweg_base::activity::GroupActivity;

pub(crate) const UNKNOWN: &str = "unknown";

/// Returns the status that the API and the metrics show.
pub(crate) fn status_of(group: &GroupActivity) -> &'static str {
    let is_unknown = |note: &String| note.starts_with("The status is unknown: ");
    match group.notes.iter().any(is_unknown) {
        true => UNKNOWN,
        false => group.status.name(),
    }
}

/// Returns the stuck partition that a note names, as the API has it.
pub(crate) fn stuck_partition(note: &str) -> Option<Value> {
    let (place, rest) = note.strip_prefix("Stuck on ")?.split_once(" at offset ")?;
    let (topic, partition) = place.rsplit_once('-')?;
    Some(json!({
        "topic": topic,
        "partition": partition.parse::<i32>().ok()?,
        "offset": rest.split_once(' ')?.0,
        "note": note,
    }))
}
