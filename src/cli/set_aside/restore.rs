//! Appends the records of a copy to a topic, with their keys, headers and timestamps.
//!
//! The copy is read twice. The first pass collects the transaction markers, so that the second can
//! leave out every transaction that the copy does not show to be committed. A `read_committed`
//! fetch would stop for good at the first open one.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde_json::json;

use super::CopyName;
use crate::arguments::{Broker, Output};
use crate::{Failure, print_line};
use thalweg_base::limits::BATCH_BYTES_MAX;
use thalweg_client::admin::configs::ConfigResource;
use thalweg_client::{Client, Producer, ProducerConfig, ProducerRecord, shown};
use thalweg_wire::batch::{BatchHeader, Marker, Record, records};
use thalweg_wire::set_aside::ListedCopy;

/// The outcomes of the transactions in a copy.
#[derive(Debug, Default)]
struct Outcomes {
    /// Whether each marker commits, by its producer id and offset.
    markers: BTreeMap<(i64, i64), bool>,
    /// The damaged offsets, any of which may have been a marker.
    damaged: BTreeSet<i64>,
}

impl Outcomes {
    /// Returns whether the transaction of a producer's batch was committed, or `None` if the copy
    /// does not show its end.
    fn is_committed(&self, producer: i64, offset: i64) -> Option<bool> {
        let mut later = self
            .markers
            .range((producer, offset)..=(producer, i64::MAX));
        let ((_, marker), commits) = later.next()?;
        let is_certain = self.damaged.range(offset..*marker).next().is_none();
        is_certain.then_some(*commits)
    }
}

/// What has become of the records of a copy.
#[derive(Debug, Default)]
struct Counts {
    restored: usize,
    aborted: usize,
    undecided: usize,
}

/// Restores a copy that the node of `client` has. Returns 1 if it has damaged records.
pub fn run(
    client: &mut Client,
    name: CopyName,
    copy: &ListedCopy,
    to: Option<&str>,
    broker: &Broker,
) -> Result<u8, Failure> {
    if copy.is_incomplete {
        return Err(Failure::failed(format!(
            "copy {name} is not complete yet; if it stays so, free disk space on its node, and \
             check that its partition has a leader"
        )));
    }
    let (topic, admin) = (to.unwrap_or(&copy.topic), broker.admin(client.connector()));
    let cluster = admin.leaders_of(topic)?;
    if to.is_none() {
        let configs = admin.describe_configs(ConfigResource::Topic(topic))?;
        let policy = configs.iter().find(|it| &*it.name == "cleanup.policy");
        check_default_target(name, topic, policy.and_then(|it| it.value.as_deref()))?;
    }
    let partition = copy.partition as i32 % cluster.partitions().len().max(1) as i32;
    let mut config = ProducerConfig::default();
    config.record_noun = "the record at offset";
    let mut producer = Producer::new(cluster, config);
    let mut markers = BTreeMap::new();
    let damaged = client.read_set_aside(copy, |batches| {
        for (header, batch) in batches.iter().filter(|(header, _)| header.is_control()) {
            let key = (header.producer_id, header.last_offset());
            markers.extend(Marker::read(batch).map(|marker| (key, marker.commits)));
        }
        Ok(())
    })?;
    let (outcomes, mut counts) = (Outcomes { markers, damaged }, Counts::default());
    let damaged = client.read_set_aside(copy, |batches| {
        let records = select(batches, copy.start_offset, &outcomes, &mut counts)?;
        let records = Vec::from_iter(records.into_iter().map(|it| restored(it, partition)));
        if !records.is_empty() {
            producer.send(&records)?;
        }
        counts.restored += records.len();
        Ok(())
    });
    let damaged = damaged.map_err(|mut failure| {
        let restored = counts.restored;
        failure.message += &format!("; at least {restored} records were restored before that");
        failure
    })?;
    report(name, topic, partition, &counts, damaged.len(), broker)?;
    Ok(u8::from(!damaged.is_empty()))
}

/// Refuses to restore into the original topic by default, unless `policy` shows that it is not
/// compacted.
fn check_default_target(name: CopyName, topic: &str, policy: Option<&str>) -> Result<(), Failure> {
    if policy.is_some_and(|it| !it.contains("compact")) {
        return Ok(());
    }
    let topic = shown(topic);
    Err(Failure::failed(format!(
        "{topic} is compacted, so the records of copy {name} would replace newer values of their \
         keys; restore them to another topic with --to TOPIC, or accept that with --to {topic}"
    )))
}

fn restored(record: Record, partition: i32) -> ProducerRecord {
    let (key, value) = (record.key.map(Vec::from), record.value.map(Vec::from));
    let mut restored = ProducerRecord::new(record.offset as u64, key, value);
    for (name, value) in record.headers {
        let name = String::from_utf8_lossy(&name).into_owned();
        restored.headers.push((name, value.map(Vec::from)));
    }
    restored.partition = Some(partition);
    restored.timestamp_ms = Some(record.timestamp);
    restored
}

/// Returns the records from `start` on that a `read_committed` consumer would get.
fn select(
    batches: &[(BatchHeader, Bytes)],
    start: i64,
    outcomes: &Outcomes,
    counts: &mut Counts,
) -> Result<Vec<Record>, Failure> {
    let mut selected = Vec::new();
    for (header, batch) in batches.iter().filter(|(header, _)| !header.is_control()) {
        let last = header.last_offset();
        let broken = |error| Failure::failed(format!("the batch at offset {last}: {error}"));
        let all = records(batch, BATCH_BYTES_MAX.as_usize()).map_err(broken)?;
        let mut all = all.collect::<Result<Vec<_>, _>>().map_err(broken)?;
        all.retain(|record| record.offset >= start);
        let is_committed = match header.is_transactional() {
            true => outcomes.is_committed(header.producer_id, last),
            false => Some(true),
        };
        match is_committed {
            Some(true) => selected.append(&mut all),
            Some(false) => counts.aborted += all.len(),
            None => counts.undecided += all.len(),
        }
    }
    Ok(selected)
}

fn report(
    name: CopyName,
    topic: &str,
    partition: i32,
    counts: &Counts,
    damaged: usize,
    broker: &Broker,
) -> Result<(), Failure> {
    if broker.output == Output::Json {
        return print_line(json!({
            "copy": name.to_string(),
            "topic": topic,
            "partition": partition,
            "restored": counts.restored,
            "aborted": counts.aborted,
            "undecided": counts.undecided,
            "damaged": damaged,
        }));
    }
    let (restored, topic) = (counts.restored, shown(topic));
    print_line(format!(
        "Restored {restored} records to {topic}-{partition}."
    ))?;
    for (count, what) in [
        (counts.aborted, "records of aborted transactions"),
        (
            counts.undecided,
            "records of transactions whose end the copy lacks",
        ),
        (damaged, "damaged offsets"),
    ] {
        if count > 0 {
            print_line(format!("Left out {count} {what}."))?;
        }
    }
    print_line(format!(
        "The copy stays until you delete it: 'thalweg cluster set-aside delete {name}'."
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_wire::batch::BatchBuilder;

    #[test]
    fn a_compacted_topic_is_no_default_target() {
        let name = super::super::parse_name("2.0.1").expect("a name");
        let check = |policy| check_default_target(name, "state", policy);

        assert_eq!(check(Some("delete")), Ok(()));
        for policy in [Some("compact"), Some("delete,compact"), None] {
            let failure = check(policy).expect_err("it would revert values");
            assert!(failure.message.ends_with("--to state"), "{failure:?}");
        }
    }

    #[test]
    fn only_plain_records_and_certainly_committed_transactions_are_restored() {
        let batch = |producer: Option<i64>, offset| {
            let builder = match producer {
                Some(id) => BatchBuilder::new().producer(id, 0, 0).transactional(),
                None => BatchBuilder::new(),
            };
            let bytes = builder.base_offset(offset).value(0, b"v").build();
            (BatchHeader::parse(&bytes).expect("it is valid"), bytes)
        };
        let producers = [
            (None, 0),
            (Some(7), 1),
            (Some(7), 3),
            (Some(8), 5),
            (None, 6),
        ];
        let producers = producers.into_iter().chain([(Some(9), 7), (Some(7), 10)]);
        let batches = Vec::from_iter(producers.map(|(producer, offset)| batch(producer, offset)));
        let outcomes = Outcomes {
            markers: BTreeMap::from([((7, 2), false), ((7, 4), true), ((9, 9), true)]),
            damaged: BTreeSet::from([8]),
        };
        let mut counts = Counts::default();

        let selected = select(&batches, 1, &outcomes, &mut counts).expect("they are valid");

        let offsets = Vec::from_iter(selected.iter().map(|record| record.offset));
        assert_eq!(offsets, [3, 6]);
        assert_eq!((counts.aborted, counts.undecided), (1, 3));
    }
}
