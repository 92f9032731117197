//! Reads records as a `read_committed` consumer does.

use super::*;
use thalweg_wire::batch::{BatchHeader, Marker};
use thalweg_wire::messages::fetch_response::PartitionData;

pub fn id() -> TransactionalId {
    TransactionalId(text("tx"))
}

/// Fetches a partition from an offset with `read_committed`.
pub fn committed(broker: &mut Broker, partition: i32, from: i64) -> PartitionData {
    let socket = broker.connect();
    let request = fetch_of(&[("t", partition, from)], 0, 0).with_isolation_level(1);
    let mut response = broker.call(socket, &request, 11);
    response.responses.remove(0).partitions.remove(0)
}

/// Filters out markers and aborted records as the Java consumer does. Returns the remaining values,
/// and the next fetch offset if there was any batch.
pub fn committed_values(part: &PartitionData) -> (Vec<Vec<u8>>, Option<i64>) {
    let mut aborted = part.aborted_transactions.clone().unwrap_or_default();
    let mut skipped = std::collections::BTreeSet::new();
    let (mut values, mut next) = (Vec::new(), None);
    let mut rest = part.records.clone().unwrap_or_default();
    while let Ok(header) = BatchHeader::parse(&rest) {
        let batch = rest.split_to(header.size().expect("a size"));
        next = Some(header.last_offset() + 1);
        aborted.retain(|one| {
            let begins = one.first_offset <= header.last_offset();
            if begins {
                skipped.insert(one.producer_id.0);
            }
            !begins
        });
        if let Some(marker) = Marker::read(&batch) {
            skipped.remove(&marker.producer_id);
        } else if !(header.is_transactional() && skipped.contains(&header.producer_id)) {
            values.extend(values_in(Some(&batch)));
        }
    }
    (values, next)
}
