//! The consumer protocol embedded in JoinGroup and SyncGroup: subscriptions, assignments and
//! Kafka's range assignor. Used by `load` and `cli`; the broker forwards these bytes unchanged.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::messages::consumer_protocol_assignment::TopicPartition;
use kafka_protocol::messages::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, TopicName,
};
use kafka_protocol::protocol::{Encodable, StrBytes};

use super::{WireError, reply};
use thalweg_base::limits::TOPIC_NAME_BYTES_MAX;

/// The consumer protocol version used. Later versions only append fields.
const VERSION: i16 = 0;
/// The protocol name of the range assignor.
pub const RANGE: &str = "range";

/// A topic's name and one of its partitions.
pub type PartitionOf = (String, i32);

/// Splits `partitions` into nearly equal ranges, longest first, like Kafka's range assignor.
pub fn ranges(partitions: &[i32], readers: usize) -> Vec<Vec<i32>> {
    let mut rest = partitions;
    let shares = (0..readers).map(|reader| {
        let left = readers.saturating_sub(reader);
        let (range, others) = rest.split_at(rest.len().div_ceil(left));
        rest = others;
        range.to_vec()
    });
    shares.collect()
}

/// Encodes the subscription of a member that consumes these topics.
pub fn subscription(topics: &[&str]) -> Result<Bytes, WireError> {
    let topics = topics.iter().map(|it| StrBytes::from_string((*it).into()));
    encode_versioned(&ConsumerProtocolSubscription::default().with_topics(topics.collect()))
}

/// Encodes a member's assignment, with `note` as its user data.
pub fn assignment(given: &[(String, Vec<i32>)], note: Option<Bytes>) -> Result<Bytes, WireError> {
    let of_topic = |(topic, partitions): &(String, Vec<i32>)| {
        TopicPartition::default()
            .with_topic(TopicName(StrBytes::from_string(topic.clone())))
            .with_partitions(partitions.clone())
    };
    let assigned = given.iter().map(of_topic).collect();
    encode_versioned(
        &ConsumerProtocolAssignment::default()
            .with_assigned_partitions(assigned)
            .with_user_data(note),
    )
}

/// Returns the topics of a subscription, or an empty list if it is malformed.
pub fn topics_in(metadata: &Bytes) -> Vec<String> {
    read_subscription(metadata).unwrap_or_default()
}

/// Returns the partitions of an assignment, or `None` if it is malformed.
pub fn partitions_in(assignment: &Bytes) -> Option<Vec<PartitionOf>> {
    read_assignment(assignment).map(|(partitions, _)| partitions)
}

/// Returns the user data of an assignment.
pub fn note_in(assignment: &Bytes) -> Option<Bytes> {
    read_assignment(assignment)?.1
}

fn read_subscription(metadata: &Bytes) -> Option<Vec<String>> {
    let mut at = skip_version(metadata)?;
    let mut topics = Vec::new();
    for _ in 0..count(&mut at)? {
        topics.push(topic(&mut at)?);
    }
    user_data(&mut at)?;
    Some(topics)
}

// Decoded by hand, because `kafka-protocol` allocates for any claimed count and these bytes come
// from another member. `tests/simulator/tests/wire_fuzz` covers this.
fn read_assignment(assignment: &Bytes) -> Option<(Vec<PartitionOf>, Option<Bytes>)> {
    let mut at = skip_version(assignment)?;
    let mut partitions = Vec::new();
    for _ in 0..count(&mut at)? {
        let name = topic(&mut at)?;
        for _ in 0..count(&mut at)? {
            partitions.push((name.clone(), at.try_get_i32().ok()?));
        }
    }
    let note = user_data(&mut at)?;
    Some((partitions, note))
}

/// Reads an array length. Every element consumes input, so a false length cannot exhaust memory.
fn count(at: &mut Bytes) -> Option<usize> {
    usize::try_from(at.try_get_i32().ok()?).ok()
}

/// Reads a topic name. Its length is limited because it is cloned for each partition.
fn topic(at: &mut Bytes) -> Option<String> {
    let length = usize::try_from(at.try_get_i16().ok()?).ok()?;
    if length > TOPIC_NAME_BYTES_MAX || length > at.len() {
        return None;
    }
    String::from_utf8(at.split_to(length).to_vec()).ok()
}

/// Reads nullable user data. The outer `None` is an error, the inner one a null.
fn user_data(at: &mut Bytes) -> Option<Option<Bytes>> {
    let length = at.try_get_i32().ok()?;
    if length == -1 {
        return Some(None);
    }
    let length = usize::try_from(length).ok()?;
    (length <= at.len()).then(|| Some(at.split_to(length)))
}

/// Encodes a consumer protocol message with its version prefix.
fn encode_versioned<M: Encodable>(message: &M) -> Result<Bytes, WireError> {
    let mut out = BytesMut::new();
    out.put_i16(VERSION);
    reply::put_message(&mut out, VERSION, message)?;
    Ok(out.freeze())
}

fn skip_version(bytes: &Bytes) -> Option<Bytes> {
    (bytes.len() >= 2).then(|| bytes.slice(2..))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_nearly_equal_with_the_longest_first() {
        assert_eq!(ranges(&[0, 1, 2, 3, 4], 2), [vec![0, 1, 2], vec![3, 4]]);
        assert_eq!(ranges(&[0], 3), [vec![0], vec![], vec![]]);
        assert_eq!(ranges(&[], 0), Vec::<Vec<i32>>::new());
    }

    #[test]
    fn an_assignment_round_trips() {
        let given = [("a".to_string(), vec![0, 2]), ("b".to_string(), vec![1])];

        let bytes = assignment(&given, Some(Bytes::from_static(b"hm"))).unwrap();

        let all = [("a", 0), ("a", 2), ("b", 1)].map(|it| (it.0.to_string(), it.1));
        assert_eq!(partitions_in(&bytes).unwrap(), all);
        assert_eq!(note_in(&bytes).unwrap(), "hm");
        assert_eq!(topics_in(&subscription(&["a", "b"]).unwrap()), ["a", "b"]);
    }

    #[test]
    fn a_malformed_assignment_has_no_partitions() {
        assert_eq!(partitions_in(&Bytes::new()), None);
        assert_eq!(partitions_in(&Bytes::from_static(&[0, 0, 0xff])), None);
        assert_eq!(topics_in(&Bytes::from_static(&[7])), Vec::<String>::new());
    }
}
