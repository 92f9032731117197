//! The names of the topics that runs create.

use std::time::{SystemTime, UNIX_EPOCH};

/// The length of a run's name within its topic's name, which Kafka limits to 249 characters.
const NAME_CHARS_MAX: usize = 100;

/// Returns a unique topic name made of `name`, the time and the process id.
pub fn fresh_topic(name: &str) -> String {
    let now = micros_of(SystemTime::now());
    format!("loadgen-{}-{now:x}-{}", legal(name), std::process::id())
}

/// Returns the topic name on which all `count` parts of a load agree.
pub fn topic_of_parts(name: &str, count: u32, start: Option<SystemTime>) -> String {
    let start = start.map_or(String::new(), |it| format!("-{:x}", micros_of(it)));
    format!("loadgen-{}{start}-in-{count}-parts", legal(name))
}

/// Replaces the characters that Kafka does not allow, since `name` may be that of a workload file.
fn legal(name: &str) -> String {
    let is_legal = |it: char| it.is_ascii_alphanumeric() || "-_.".contains(it);
    let mut name = name.replace(|it| !is_legal(it), "-");
    name.truncate(NAME_CHARS_MAX);
    name
}

fn micros_of(time: SystemTime) -> u128 {
    time.duration_since(UNIX_EPOCH)
        .map_or(0, |it| it.as_micros())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_name_gives_a_valid_topic() {
        assert!(fresh_topic("größe (v1.2)").starts_with("loadgen-gr--e--v1.2--"));
        assert!(fresh_topic(&"ä".repeat(255)).len() < 200);
    }
}
