//! Finds hanging transactions: open in a partition but unknown to every coordinator, so that
//! nothing completes them. Sends DescribeProducers to all partition leaders.

use std::collections::BTreeSet;

use super::TransactionInfo;
use crate::Failure;
use crate::admin::{Admin, Partition};
use crate::leaders::RoutingTable;
use crate::requests::{by_topic, topic_name};
use thalweg_wire::messages::describe_producers_request::TopicRequest;
use thalweg_wire::messages::{DescribeProducersRequest, DescribeProducersResponse, TopicName};

/// The state shown for a transaction that no coordinator knows.
pub const HANGING: &str = "Hanging";
/// Maximum number of partitions per DescribeProducers request.
const REQUEST_PARTITIONS_MAX: usize = 10_000;

/// A transaction that is open in one partition.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct OpenTransaction {
    topic: TopicName,
    partition: i32,
    producer: (i64, i16),
    /// The offset of the transaction's first record.
    first: i64,
}

/// Returns the open transactions in all partitions.
pub fn open(admin: &Admin) -> Result<BTreeSet<OpenTransaction>, Failure> {
    let metadata = admin.connect()?.metadata(None)?;
    let mut found = BTreeSet::new();
    for (address, partitions) in RoutingTable::of(&metadata).by_address() {
        let mut client = admin.connector.connect_advertised(&address)?;
        if client.version_for::<DescribeProducersRequest>().is_err() {
            // Apache Kafka supports DescribeProducers since 2.8.
            continue;
        }
        for some in partitions.chunks(REQUEST_PARTITIONS_MAX) {
            let (_, reply) = client.call(&request(some))?;
            found.extend(read(reply));
        }
    }
    Ok(found)
}

fn request(partitions: &[Partition]) -> DescribeProducersRequest {
    let topics = by_topic(partitions.iter().cloned(), |name, indexes| {
        TopicRequest::default()
            .with_name(topic_name(&name))
            .with_partition_indexes(indexes)
    });
    DescribeProducersRequest::default().with_topics(topics)
}

/// Extracts the open transactions. Partitions that have just moved or been deleted yield none.
fn read(reply: DescribeProducersResponse) -> Vec<OpenTransaction> {
    let mut found = Vec::new();
    for topic in reply.topics {
        for partition in topic.partitions {
            let open = partition.active_producers.iter();
            let open = open.filter(|producer| producer.current_txn_start_offset >= 0);
            found.extend(open.map(|producer| OpenTransaction {
                topic: topic.name.clone(),
                partition: partition.partition_index,
                producer: (producer.producer_id.0, producer.producer_epoch as i16),
                first: producer.current_txn_start_offset,
            }));
        }
    }
    found
}

/// Returns the transactions in `open` that match none of the `coordinated` ones.
pub fn unknown(
    open: BTreeSet<OpenTransaction>,
    coordinated: &[TransactionInfo],
) -> BTreeSet<OpenTransaction> {
    let is_known = |one: &OpenTransaction| {
        let at = (one.topic.to_string(), one.partition);
        let mut of_producer = coordinated
            .iter()
            .filter(|it| it.producer.0 == one.producer.0);
        of_producer.any(|it| it.is_open() && it.partitions.contains(&at))
    };
    open.into_iter().filter(|one| !is_known(one)).collect()
}

impl From<OpenTransaction> for TransactionInfo {
    fn from(open: OpenTransaction) -> Self {
        Self {
            id: None,
            state: HANGING.to_owned(),
            client: String::new(),
            producer: open.producer,
            timeout_ms: 0,
            start_time_ms: None,
            partitions: vec![(open.topic.to_string(), open.partition)],
            start_offset: Some(open.first),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::text;

    #[test]
    fn a_transaction_hangs_if_no_coordinator_has_it_open_for_that_partition() {
        let open = |partition, producer| OpenTransaction {
            topic: TopicName(text("t")),
            partition,
            producer: (producer, 0),
            first: 5,
        };
        let coordinated = |producer, state: &str| TransactionInfo {
            id: Some("id".to_owned()),
            state: state.to_owned(),
            ..TransactionInfo::from(open(0, producer))
        };
        let all = BTreeSet::from([open(0, 1), open(1, 1), open(0, 2), open(0, 3)]);

        let hanging = unknown(
            all,
            &[coordinated(1, "Ongoing"), coordinated(2, "CompleteCommit")],
        );

        assert_eq!(
            hanging,
            BTreeSet::from([open(1, 1), open(0, 2), open(0, 3)])
        );
    }
}
