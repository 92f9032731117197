//! A leader returns after an unclean election, in each combination of cleanup policy and damage on
//! its successor. Both must end up with every record that the successor had intact.

use super::Cluster;
use super::elections::{kill_and_wait, leader, with_configs};
use super::placement::MIN_ISR;
use super::repair::{IN_BATCH, IN_HEADER};
use simulator::broker::configs::{self, SET, edit_of};
use simulator::broker::{fetch_of, produce_of};
use thalweg_base::Span;
use thalweg_wire::batch::{BatchBuilder, NewRecord};
use thalweg_wire::codes::DEBUGGING_REPLICA_ID;

const TOPIC: &str = "t";
/// The number of records that both leaders have, and the number that the successor has.
const SHARED: usize = 4;
const RECORDS: usize = 10;

/// Writes one batch, with a record for each key.
fn write(cluster: &mut Cluster, keys: impl IntoIterator<Item = usize>, value: &str) {
    let batch = keys.into_iter().fold(BatchBuilder::new(), |batch, key| {
        batch.record(NewRecord {
            timestamp: 1_000,
            key: Some(&key.to_be_bytes()),
            value: Some(value.as_bytes()),
            headers: &[],
        })
    });
    let node = leader(cluster, 0).expect("it has a leader");
    let response = cluster.call(node, &produce_of(TOPIC, 0, -1, batch.build()), 9);
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    cluster.advance(Span::millis(100));
}

fn value_at(offset: usize) -> String {
    format!("the value at {offset}")
}

/// The topic has the cleanup policy `policy` until the election, and then `later_policy`.
/// `damage` has an offset of the successor, and the position of a flipped bit in its write group.
fn check(policy: &str, later_policy: &str, damage: Option<(usize, u64)>) {
    let configs = [
        (MIN_ISR, "1"),
        ("cleanup.policy", policy),
        ("retention.ms", "-1"),
        ("max.compaction.lag.ms", "1000"),
    ];
    let cluster = &mut with_configs(1, 1, &[&[2, 3]], &configs);
    (0..SHARED).for_each(|key| write(cluster, [key], &value_at(key)));
    kill_and_wait(cluster, 3);
    for _ in 0..2 {
        write(cluster, 0..SHARED, "deposed");
    }
    cluster.advance(Span::seconds(40));
    kill_and_wait(cluster, 2);
    cluster.boot_and_serve(3);
    cluster.elect_any_replica(0);
    cluster.advance(Span::millis(100));
    (SHARED..RECORDS).for_each(|key| write(cluster, [key], &value_at(key)));
    let edit = [("cleanup.policy", SET, Some(later_policy))];
    let response = cluster.call(3, &edit_of(configs::TOPIC, TOPIC, &edit), 1);
    assert_eq!(response.responses[0].error_code, 0);
    if let Some((offset, at)) = damage {
        cluster.kill(3);
        cluster.flip_bit(3, value_at(offset).as_bytes(), at);
        cluster.boot_and_serve(3);
    }

    cluster.boot(2);
    cluster.advance(Span::seconds(10));
    cluster.until_healthy();

    if damage.is_none() {
        let starts = Vec::from_iter(cluster.set_aside_on(2).iter().map(|it| it.start_offset));
        assert_eq!(starts, [SHARED as i64], "only the tail is set aside");
    }
    for offset in (0..RECORDS).filter(|it| damage.is_none_or(|(offset, _)| offset != *it)) {
        let request = fetch_of(&[(TOPIC, 0, offset as i64)], 0, 0);
        let request = request.with_replica_id(DEBUGGING_REPLICA_ID.into());
        for node in [2, 3] {
            let response = cluster.call(node, &request, 12);
            let records = response.responses[0].partitions[0].records.clone();
            assert!(
                String::from_utf8_lossy(&records.unwrap_or_default()).contains(&value_at(offset)),
                "node {node} lacks offset {offset}: {policy}, {damage:?}"
            );
        }
    }
}

#[test]
fn a_deposed_leader_gets_the_values_back_that_its_truncated_records_had_superseded() {
    check("compact", "compact", None);
    check("compact", "delete", None);
}

#[test]
fn a_repair_from_a_deposed_leader_removes_no_intact_record() {
    for policy in ["delete", "compact"] {
        for offset in [0, SHARED - 1, SHARED + 1] {
            for at in [IN_BATCH, IN_HEADER] {
                check(policy, policy, Some((offset, at)));
            }
        }
    }
}
