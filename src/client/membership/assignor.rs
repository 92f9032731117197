//! The group leader's partition assignment: Kafka's range assignor over all subscribed topics.

use std::collections::BTreeMap;

use crate::{Coordinator, Failure, NEWEST, metadata_request};
use thalweg_wire::membership::ranges;

/// The partitions of each topic; empty for a topic that does not exist.
pub type Partitions = BTreeMap<String, Vec<i32>>;

/// Fetches the partitions of `topics` with a Metadata request to the coordinator.
pub fn partitions_of<'a>(
    coordinator: &mut Coordinator,
    topics: impl Iterator<Item = &'a String>,
) -> Result<Partitions, Failure> {
    let mut found: Partitions = topics.map(|topic| (topic.clone(), Vec::new())).collect();
    let request = metadata_request(found.keys());
    let reply = coordinator.call(&request, NEWEST, |_| 0)?;
    for topic in reply.topics {
        let Some(name) = topic.name else { continue };
        let partitions = topic.partitions.iter();
        let mut partitions: Vec<i32> = partitions.map(|one| one.partition_index).collect();
        partitions.sort_unstable();
        found.insert(name.0.to_string(), partitions);
    }
    Ok(found)
}

/// Assigns each member a contiguous range of the partitions of each topic it subscribes to.
pub fn by_range(
    members: &BTreeMap<String, Vec<String>>,
    partitions: &Partitions,
) -> BTreeMap<String, Vec<(String, Vec<i32>)>> {
    let nothing = members.keys().map(|member| (member.clone(), Vec::new()));
    let mut given: BTreeMap<_, Vec<_>> = nothing.collect();
    for (topic, partitions) in partitions {
        let readers = members.iter().filter(|(_, topics)| topics.contains(topic));
        let readers: Vec<&String> = readers.map(|(member, _)| member).collect();
        let shares = ranges(partitions, readers.len());
        for (reader, share) in readers.into_iter().zip(shares) {
            let assignment = given.entry(reader.clone()).or_default();
            assignment.push((topic.clone(), share));
        }
    }
    given
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_topic_is_shared_among_the_members_that_subscribe_to_it() {
        let named = |names: &[&str]| names.iter().map(ToString::to_string).collect::<Vec<_>>();
        let members = BTreeMap::from([
            ("m1".to_owned(), named(&["a"])),
            ("m2".to_owned(), named(&["a", "b"])),
            ("m3".to_owned(), named(&["b", "gone"])),
            ("m4".to_owned(), named(&[])),
        ]);
        let partitions = Partitions::from([
            ("a".to_owned(), vec![0, 1, 2]),
            ("b".to_owned(), vec![0, 1]),
            ("gone".to_owned(), vec![]),
        ]);

        let given = by_range(&members, &partitions);

        let share = |topic: &str, partitions: &[i32]| (topic.to_owned(), partitions.to_vec());
        let expected = BTreeMap::from([
            ("m1".to_owned(), vec![share("a", &[0, 1])]),
            ("m2".to_owned(), vec![share("a", &[2]), share("b", &[0])]),
            ("m3".to_owned(), vec![share("b", &[1]), share("gone", &[])]),
            ("m4".to_owned(), vec![]),
        ]);
        assert_eq!(given, expected);
    }
}
