//! The general client against the stub's faults.

use super::stub::{Fault, Stub};
use crate::Plan;
use thalweg_client::coordinator::KeyType;
use thalweg_client::member::MemberStatus;
use thalweg_client::{Admin, Cluster, Connector, EARLIEST, Membership, Retry};
use thalweg_client::{Consumer, ConsumerConfig, Producer, ProducerConfig, ProducerRecord};

const PARTITIONS: [i32; 3] = [0, 1, 2];

/// Starts three brokers, and produces records with the timestamps 0 to 29, in ten batches.
fn filled(fault: Fault) -> Admin {
    let address = Stub::of_brokers(3, fault).address;
    let plan = Plan {
        partitions: 3,
        ..Plan::new(address, "t")
    };
    let creator = crate::admin::Admin::connect(address, &Connector::plaintext());
    creator.unwrap().create_topics(&plan).unwrap();
    let admin = Admin::new(&Connector::plaintext(), &address.to_string());
    let mut producer = Producer::new(cluster(&admin), ProducerConfig::default());
    let mut records = vec![ProducerRecord::default(); 30];
    for (timestamp, record) in (0..).zip(&mut records) {
        record.timestamp_ms = Some(timestamp);
    }
    records.chunks(3).for_each(|it| producer.send(it).unwrap());
    admin
}

fn cluster(admin: &Admin) -> Cluster {
    admin.leaders_of("t").unwrap().with_retry(Retry::FAILOVER)
}

fn consumer(admin: &Admin, records_max: Option<u64>) -> Consumer {
    let mut config = ConsumerConfig::default();
    (config.start, config.stops_at_end, config.records_max) = (EARLIEST, true, records_max);
    Consumer::open(cluster(admin), config, &PARTITIONS).unwrap()
}

/// Returns the sorted timestamps of the remaining records.
fn read(consumer: &mut Consumer) -> Vec<i64> {
    let mut timestamps = Vec::new();
    while !consumer.is_done() {
        let polled = consumer.poll(&mut |_, record| {
            timestamps.push(record.timestamp);
            Ok(())
        });
        polled.unwrap();
    }
    timestamps.sort_unstable();
    timestamps
}

#[test]
fn each_record_arrives_once_despite_elections_and_lost_responses() {
    for fault in [
        Fault::Elect(4),
        Fault::HangUp(4),
        Fault::ElectAtFetch(1),
        Fault::Loading,
    ] {
        let mut consumer = consumer(&filled(fault), None);

        consumer.assign_new().unwrap();

        assert_eq!(read(&mut consumer), Vec::from_iter(0..30), "{fault:?}");
    }
}

#[test]
fn the_search_for_the_newest_records_does_not_count_against_the_limit() {
    let mut consumer = consumer(&filled(Fault::None), Some(5));

    consumer.assign_newest(&PARTITIONS, 5).unwrap();

    assert_eq!(read(&mut consumer), [25, 26, 27, 28, 29]);
}

#[test]
fn a_member_commits_the_positions_of_what_it_has_consumed() {
    let admin = filled(Fault::None);
    let mut member = Membership::new(admin.coordinator(KeyType::Group, "g").unwrap(), "t");
    let mut consumer = consumer(&admin, Some(14));

    consumer.reassign(&member.join().unwrap(), &member.committed().unwrap());
    read(&mut consumer);

    assert_eq!(consumer.commit(&mut member), Ok(MemberStatus::Member));
    assert_eq!(member.committed(), Ok([(0, 12), (1, 2), (2, 0)].into()));
    member.leave();
}
