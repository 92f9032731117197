//! The stub's transaction coordinator, which writes markers at once.

use super::stub::{Fault, World};
use super::stub_log::Partition;
use thalweg_wire::messages::fetch_response::AbortedTransaction;
use thalweg_wire::messages::*;

pub fn add(request: &AddPartitionsToTxnRequest, world: &mut World) -> AddPartitionsToTxnResponse {
    for topic in &request.v3_and_below_topics {
        for index in &topic.partitions {
            let partition = world
                .partitions
                .get_mut(&(topic.name.clone(), *index))
                .unwrap();
            partition
                .open
                .entry(request.v3_and_below_producer_id.0)
                .or_default();
        }
    }
    AddPartitionsToTxnResponse::default()
}

pub fn end(request: &EndTxnRequest, world: &mut World) -> EndTxnResponse {
    world.ended += 1;
    let commits = match world.fault {
        Fault::NoMarkers => return EndTxnResponse::default(),
        Fault::CommitAborted => true,
        Fault::AbortCommitted(at) if at == world.ended => false,
        _ => request.committed,
    };
    for partition in world.partitions.values_mut() {
        partition.end_transaction(request.producer_id.0, commits);
    }
    EndTxnResponse::default()
}

/// Returns the offset up to which a fetch from `offset` may read, and what it must skip.
pub fn visible(
    partition: &Partition,
    offset: i64,
    isolation_level: i8,
) -> (i64, Vec<AbortedTransaction>) {
    if isolation_level == 0 {
        return (partition.end, Vec::new());
    }
    let aborted = partition.aborted.iter().filter(|it| it.2 >= offset);
    let aborted = aborted.map(|it| {
        AbortedTransaction::default()
            .with_producer_id(it.0.into())
            .with_first_offset(it.1)
    });
    (partition.last_stable(), aborted.collect())
}
