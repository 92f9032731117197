//! ListOffsets, OffsetForLeaderEpoch and DeleteRecords.

use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::{
    BrokerId, DeleteRecordsRequest, ListOffsetsRequest, OffsetForLeaderEpochRequest,
};
use thalweg_wire::ApiKey;
use thalweg_wire::batch::Codec;

use super::Case;
use super::helpers::*;
use crate::run::{Outcome, Run, Topic};

pub const CASES: &[Case] = &[
    Case::new(ApiKey::ListOffsets, "specials", specials),
    Case::new(ApiKey::ListOffsets, "times", times),
    Case::new(ApiKey::ListOffsets, "empty", empty),
    Case::new(ApiKey::ListOffsets, "behind-a-fetch", behind_a_fetch).since(9),
    Case::new(ApiKey::ListOffsets, "unknown", unknown),
    Case::new(ApiKey::ListOffsets, "leader-epochs", leader_epochs).since(4),
    Case::new(ApiKey::ListOffsets, "isolation", isolation).since(2),
    Case::new(ApiKey::ListOffsets, "replicas", replicas),
    Case::new(ApiKey::ListOffsets, "compressed", compressed),
    Case::new(ApiKey::ListOffsets, "log-append-time", log_append_time),
    Case::new(ApiKey::OffsetForLeaderEpoch, "epochs", epochs),
    Case::new(ApiKey::OffsetForLeaderEpoch, "unknown", unknown_epochs),
    Case::new(ApiKey::DeleteRecords, "offsets", deleted),
    Case::new(ApiKey::DeleteRecords, "unknown", unknown_deleted),
    Case::new(ApiKey::DeleteRecords, "then-read", deleted_then_read),
];

fn filled(run: &mut Run) -> Result<Topic, crate::run::Stop> {
    let topic = run.topic(1)?;
    for count in [2, 3, 4] {
        fill(run, &topic, 0, batch(run, count))?;
    }
    Ok(topic)
}

fn specials(run: &mut Run, version: i16) -> Outcome {
    let topic = filled(run)?;
    for special in [-1, -2, -3, -4, -5, -6, -7, i64::MIN] {
        let request = list_offsets(version, &topic, &[(0, special)]);
        run.call(&format!("{special}"), &request, version)?;
    }
    Ok(())
}

fn times(run: &mut Run, version: i16) -> Outcome {
    let topic = filled(run)?;
    let now = run.now;
    for back in [-1000, 0, 1, 2, 3, 4, 5, 1000] {
        let request = list_offsets(version, &topic, &[(0, now - back)]);
        run.call(&format!("{back} ms ago"), &request, version)?;
    }
    for time in [0, i64::MAX] {
        run.call(
            &format!("{time}"),
            &list_offsets(version, &topic, &[(0, time)]),
            version,
        )?;
    }
    Ok(())
}

fn empty(run: &mut Run, version: i16) -> Outcome {
    let topic = run.topic(1)?;
    for time in [-1, -2, -3, -4, -5, 0, 5] {
        run.call(
            &format!("{time}"),
            &list_offsets(version, &topic, &[(0, time)]),
            version,
        )?;
    }
    let nothing = list_offsets(version, &topic, &[]);
    run.call("no partitions", &nothing, version)?;
    run.call("no topics", &nothing.with_topics(Vec::new()), version)?;
    Ok(())
}

fn unknown(run: &mut Run, version: i16) -> Outcome {
    let topic = filled(run)?;
    run.call(
        "topic",
        &list_offsets(version, &unknown_topic(run), &[(0, -1)]),
        version,
    )?;
    for partition in [1, -1, i32::MAX] {
        let request = list_offsets(version, &topic, &[(partition, -1)]);
        run.call(&format!("partition {partition}"), &request, version)?;
    }
    run.call(
        "some",
        &list_offsets(version, &topic, &[(3, -1), (0, -1), (1, 0)]),
        version,
    )?;
    run.call(
        "twice",
        &list_offsets(version, &topic, &[(0, -1), (0, -2)]),
        version,
    )?;
    run.call(
        "a bad name",
        &list_offsets(version, &named(".."), &[(0, -1)]),
        version,
    )?;
    Ok(())
}

fn leader_epochs(run: &mut Run, version: i16) -> Outcome {
    let topic = filled(run)?;
    for epoch in [-1, 0, 1, 9, -2] {
        for time in [-1, -2, run.now] {
            let mut request = list_offsets(version, &topic, &[(0, time)]);
            request.topics[0].partitions[0].current_leader_epoch = epoch;
            let label = format!("epoch {epoch} at {}", time.min(0));
            run.call(&label, &request, version)?;
        }
    }
    Ok(())
}

fn isolation(run: &mut Run, version: i16) -> Outcome {
    let topic = filled(run)?;
    for level in [0, 1, 2, -1] {
        let request = list_offsets(version, &topic, &[(0, -1)]).with_isolation_level(level);
        let _ = run.call(&format!("level {level}"), &request, version);
    }
    Ok(())
}

fn replicas(run: &mut Run, version: i16) -> Outcome {
    let topic = filled(run)?;
    for id in [-1, -2, -3, 7, 1000] {
        let request = list_offsets(version, &topic, &[(0, -1)]).with_replica_id(BrokerId(id));
        run.call(&format!("replica {id}"), &request, version)?;
    }
    Ok(())
}

fn compressed(run: &mut Run, version: i16) -> Outcome {
    let topic = run.topic(1)?;
    for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        fill(run, &topic, 0, records(run, 6).codec(codec).build())?;
    }
    for back in [0, 1, 3, 5, 6] {
        let request = list_offsets(version, &topic, &[(0, run.now - back)]);
        run.call(&format!("{back} ms ago"), &request, version)?;
    }
    run.call(
        "largest",
        &list_offsets(version, &topic, &[(0, -3)]),
        version,
    )?;
    Ok(())
}

fn log_append_time(run: &mut Run, version: i16) -> Outcome {
    let configs = [("message.timestamp.type", "LogAppendTime")];
    let topic = run.topic_with("topic", 1, &configs)?;
    fill(run, &topic, 0, batch(run, 3))?;
    for time in [0, run.now + 86_400_000] {
        let label = if time == 0 { "long ago" } else { "tomorrow" };
        let reply = run.unrecorded(&list_offsets(version, &topic, &[(0, time)]), version)?;
        // The broker assigns the timestamp, so it needs an alias.
        let stamp = reply.topics[0].partitions[0].timestamp;
        if stamp > 0 {
            run.alias(stamp, "time of append");
        }
        run.call(label, &list_offsets(version, &topic, &[(0, time)]), version)?;
    }
    Ok(())
}

pub(super) fn epoch_request(
    topic: &Topic,
    requested: &[(i32, i32, i32)],
) -> OffsetForLeaderEpochRequest {
    let parts = requested.iter().map(|(partition, current, epoch)| {
        OffsetForLeaderPartition::default()
            .with_partition(*partition)
            .with_current_leader_epoch(*current)
            .with_leader_epoch(*epoch)
    });
    let wanted = OffsetForLeaderTopic::default()
        .with_topic(topic.name.clone())
        .with_partitions(parts.collect());
    OffsetForLeaderEpochRequest::default().with_topics(vec![wanted])
}

fn as_replica(
    version: i16,
    id: i32,
    request: OffsetForLeaderEpochRequest,
) -> OffsetForLeaderEpochRequest {
    match version {
        ..3 => request,
        _ => request.with_replica_id(BrokerId(id)),
    }
}

fn epochs(run: &mut Run, version: i16) -> Outcome {
    let topic = filled(run)?;
    for (current, epoch) in [(-1, 0), (0, 0), (-1, 1), (1, 0), (-1, -1), (-1, 7), (0, -1)] {
        let request = as_replica(version, -1, epoch_request(&topic, &[(0, current, epoch)]));
        run.call(
            &format!("current {current}, asked {epoch}"),
            &request,
            version,
        )?;
    }
    let replica = as_replica(version, 7, epoch_request(&topic, &[(0, -1, 0)]));
    run.call("a replica", &replica, version)?;
    Ok(())
}

fn unknown_epochs(run: &mut Run, version: i16) -> Outcome {
    let topic = run.topic(1)?;
    let nowhere = as_replica(
        version,
        -1,
        epoch_request(&unknown_topic(run), &[(0, -1, 0)]),
    );
    run.call("topic", &nowhere, version)?;
    for partition in [1, -1] {
        let request = as_replica(version, -1, epoch_request(&topic, &[(partition, -1, 0)]));
        run.call(&format!("partition {partition}"), &request, version)?;
    }
    let empty = as_replica(version, -1, epoch_request(&topic, &[(0, -1, 0)]));
    run.call("an empty partition", &empty, version)?;
    Ok(())
}

pub(super) fn delete_request(topic: &Topic, requested: &[(i32, i64)]) -> DeleteRecordsRequest {
    let parts = requested.iter().map(|(partition, offset)| {
        DeleteRecordsPartition::default()
            .with_partition_index(*partition)
            .with_offset(*offset)
    });
    let wanted = DeleteRecordsTopic::default()
        .with_name(topic.name.clone())
        .with_partitions(parts.collect());
    DeleteRecordsRequest::default()
        .with_topics(vec![wanted])
        .with_timeout_ms(30_000)
}

fn deleted(run: &mut Run, version: i16) -> Outcome {
    let topic = filled(run)?;
    for offset in [0, 2, 3, 3, 1, 10, -2, 8, 9, -1] {
        run.call(
            &format!("before {offset}"),
            &delete_request(&topic, &[(0, offset)]),
            version,
        )?;
    }
    let compacted = run.topic_with("compacted", 1, &[("cleanup.policy", "compact")])?;
    run.call(
        "of a compacted topic",
        &delete_request(&compacted, &[(0, 0)]),
        version,
    )?;
    Ok(())
}

fn unknown_deleted(run: &mut Run, version: i16) -> Outcome {
    let topic = run.topic(1)?;
    let nowhere = unknown_topic(run);
    run.call("topic", &delete_request(&nowhere, &[(0, 0)]), version)?;
    run.call(
        "partitions",
        &delete_request(&topic, &[(1, 0), (-1, 0)]),
        version,
    )?;
    run.call(
        "nothing",
        &delete_request(&topic, &[]).with_topics(Vec::new()),
        version,
    )?;
    Ok(())
}

fn deleted_then_read(run: &mut Run, version: i16) -> Outcome {
    let topic = filled(run)?;
    run.call("before 4", &delete_request(&topic, &[(0, 4)]), version)?;
    for time in [-2, -1, -3, -4, 0] {
        run.call(
            &format!("offset at {time}"),
            &list_offsets(7, &topic, &[(0, time)]),
            7,
        )?;
    }
    for offset in [3, 4, 5] {
        run.call(
            &format!("fetch at {offset}"),
            &fetch(11, &topic, &[(0, offset)]),
            11,
        )?;
    }
    Ok(())
}

/// Asks for the end offset behind a waiting fetch, as Kafka Streams does. It must include the
/// records that end the wait.
fn behind_a_fetch(run: &mut Run, version: i16) -> Outcome {
    let topic = run.topic(1)?;
    let waiting = fetch(12, &topic, &[(0, 0)]).with_min_bytes(1);
    run.send_on(0, &waiting.with_max_wait_ms(15_000), 12)?;
    run.send_on(0, &list_offsets(version, &topic, &[(0, -1)]), version)?;
    // The broker receives both requests meanwhile.
    run.topic_with("later", 1, &[])?;
    fill(run, &topic, 0, batch(run, 3))?;
    run.skip_response(0)?;
    run.receive_on::<ListOffsetsRequest>(0, "latest", version)?;
    Ok(())
}
