//! Lists and deletes the replicas that a node has set aside, and unmounts its disks.

use super::Cluster;
use super::elections::leader;
use crate::broker::{fetch_of, name, values_in};
use thalweg_runtime::sim::SimDisk;
use thalweg_wire::codes::SET_ASIDE;
use thalweg_wire::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use thalweg_wire::messages::elect_leaders_request::TopicPartitions;
use thalweg_wire::messages::{DeleteRecordsRequest, DescribeLogDirsRequest, ElectLeadersRequest};
use thalweg_wire::set_aside::{ListedCopy, Listing, ListingCursor, encode_tag};

pub const TOPIC: &str = "t";

impl Cluster {
    /// Lists the copies that a node has set aside.
    pub fn set_aside_on(&mut self, node: usize) -> Vec<ListedCopy> {
        self.listing_on(node).copies
    }

    pub fn listing_on(&mut self, node: usize) -> Listing {
        let (mut all, mut next) = (Listing::default(), Some(ListingCursor::default()));
        while let Some(cursor) = next {
            let request = DescribeLogDirsRequest::default()
                .with_unknown_tagged_field(SET_ASIDE, encode_tag(&cursor));
            let response = self.call(node, &request, 4);
            let page = serde_json::from_slice(&response.unknown_tagged_fields[&SET_ASIDE]);
            let page: Listing = page.expect("it is a listing");
            all.copies.extend(page.copies);
            all.has_former_replicas |= page.has_former_replicas;
            next = page.next;
        }
        all
    }

    /// Returns the values of each copy on a node.
    pub fn values_set_aside_on(&mut self, node: usize) -> Vec<Vec<String>> {
        let copies = self.set_aside_on(node).into_iter();
        let values = copies.map(|copy| {
            let mut request = fetch_of(&[(TOPIC, copy.partition as i32, copy.start_offset)], 0, 0);
            let tags = &mut request.topics[0].partitions[0].unknown_tagged_fields;
            tags.insert(SET_ASIDE, encode_tag(&copy.address));
            let response = self.call(node, &request, 12);
            let values = values_in(response.responses[0].partitions[0].records.as_ref());
            Vec::from_iter(values.into_iter().flat_map(String::from_utf8))
        });
        values.collect()
    }

    pub fn delete_copy(&mut self, node: usize, copy: &ListedCopy) -> i16 {
        let partition = DeleteRecordsPartition::default()
            .with_partition_index(copy.partition as i32)
            .with_unknown_tagged_field(SET_ASIDE, encode_tag(&copy.address));
        let topic = DeleteRecordsTopic::default()
            .with_name(name(TOPIC))
            .with_partitions(vec![partition]);
        let request = DeleteRecordsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(10_000);
        self.call(node, &request, 2).topics[0].partitions[0].error_code
    }

    pub fn elect_any_replica(&mut self, partition: u32) {
        let partitions = TopicPartitions::default()
            .with_topic(name(TOPIC))
            .with_partitions(vec![partition as i32]);
        let request = ElectLeadersRequest::default()
            .with_election_type(1)
            .with_timeout_ms(10_000)
            .with_topic_partitions(Some(vec![partitions]));
        self.until("a replica is elected", |cluster| {
            cluster.call(0, &request, 2);
            leader(cluster, partition).is_some()
        });
    }

    pub fn boot_and_serve(&mut self, node: usize) {
        self.boot(node);
        self.until("the node serves", |cluster| cluster.serves(node));
    }

    /// Takes the disks out of a stopped node, and gives it this many empty ones.
    pub fn unmount(&mut self, node: usize, shards: u16) -> Vec<SimDisk> {
        let disks = self.net.world(node).disks();
        let mut disks = Vec::from_iter(disks.map(|disk| disk.copy_with_crash_seed(3)));
        disks.iter_mut().for_each(SimDisk::cut_power);
        self.wipe(node);
        self.net.world(node).set_shards(shards);
        disks
    }

    pub fn mount(&mut self, node: usize, disks: Vec<SimDisk>) {
        self.wiped[node] = 0;
        let world = self.net.world(node);
        world.set_shards(disks.len() as u16);
        (world.disks().zip(disks)).for_each(|(place, disk)| *place = disk);
    }
}
