//! A simulated consumer of one partition, which checks every Fetch response.

use super::super::clients::{ClientChannel, RequestState};
use super::ledger::{PartitionId, RecordId, Transaction, record_in};
use super::outline::DiskLoss;
use super::racks::{ABORTED_READ, InRack, SENT_BACK, UNREACHABLE};
use super::sim::{Leader, Sim};
use crate::broker::{fetch_of, text};
use crate::clients::fetched::{self, Offsets};
use thalweg_wire::messages::fetch_response::PartitionData;
use thalweg_wire::messages::{FetchRequest, FetchResponse};

pub const UNCOMMITTED_READ: &str = "an aborted or open transaction was read as committed";
const OFFSET_OUT_OF_RANGE: i16 = 1;

pub struct Consumer {
    pub partition: PartitionId,
    reads_committed: bool,
    leader: Leader,
    client: ClientChannel,
    in_rack: Option<InRack>,
    position: i64,
    /// The highest high watermark that this consumer has seen.
    high_watermark: i64,
    /// The highest confirmed DeleteRecords offset when the in-flight fetch was sent.
    deleted_below: i64,
    /// Whether the last response showed no further records and no open transaction.
    pub is_at_end: bool,
    /// The offset and id of each record read, in order.
    pub read: Vec<(i64, RecordId)>,
    pub last_error: i16,
}

impl Consumer {
    pub fn new(sim: &mut Sim, partition: PartitionId, reads_committed: bool) -> Self {
        Self {
            partition,
            reads_committed,
            leader: Leader::new(sim),
            client: sim.client(),
            in_rack: InRack::draw(sim),
            position: 0,
            high_watermark: 0,
            deleted_below: 0,
            is_at_end: false,
            read: Vec::new(),
            last_error: 0,
        }
    }

    fn request(&self) -> FetchRequest {
        let mut request = fetch_of(&[("", self.partition.index, self.position)], 200, 1);
        request.isolation_level = i8::from(self.reads_committed);
        request.rack_id = text(self.in_rack.as_ref().map_or("", |it| it.rack));
        request.topics[0].topic_id = self.partition.topic;
        request.topics[0].partitions[0].current_leader_epoch = self.leader.epoch;
        request
    }

    fn is_at_follower(&self) -> bool {
        self.in_rack.iter().any(|it| it.follower.node.is_some())
    }

    pub fn step(&mut self, sim: &mut Sim) {
        if self.is_at_follower() {
            self.step_at_follower(sim);
            return;
        }
        self.client.node = self.leader.find(sim, self.partition);
        if self.client.node.is_none() {
            return;
        }
        if !self.client.is_waiting() {
            self.deleted_below = sim.ledger.partitions[&self.partition].deletion_confirmed;
        }
        let request = self.request();
        let response = match self.client.poll_request(&mut sim.cluster, || request, 13) {
            RequestState::Pending => return,
            RequestState::Failed => return self.leader.node = None,
            RequestState::Received(response) => response,
        };
        check_leader_hint(sim, &response);
        let data = &response.responses[0].partitions[0];
        let name = sim.ledger.name(self.partition);
        let requested = sim.ledger.partitions[&self.partition].deletion_requested;
        self.last_error = data.error_code;
        match data.error_code {
            0 => self.on_data(sim, data, &name),
            OFFSET_OUT_OF_RANGE if self.position < requested => self.position = requested,
            code => {
                sim.expect_retriable("Fetch", code, &name);
                self.client.disconnect(&mut sim.cluster);
                self.leader.node = None;
            }
        }
    }

    fn on_data(&mut self, sim: &mut Sim, data: &PartitionData, name: &str) {
        let (reported, before) = (data.high_watermark, self.high_watermark);
        if (0..before).contains(&reported) {
            let detail = format!("{name}: {reported} after {before}");
            sim.violate("a high watermark went back", detail);
        }
        self.high_watermark = reported.max(before);
        // A deposed leader does not know of a later deletion, so only the newest one counts.
        let newest = sim.place(self.partition);
        let newest = newest.and_then(|place| sim.metadata.leader_of(place));
        let is_current = newest.is_some_and(|(_, epoch)| epoch.0 == self.leader.epoch);
        if is_current && data.log_start_offset < self.deleted_below {
            let (start, deleted) = (data.log_start_offset, self.deleted_below);
            let detail = format!("{name} starts at {start}, not at {deleted}");
            sim.violate("deleted records are back", detail);
        }
        self.read_batches(sim, data, name);
        self.is_at_end =
            (0..=self.position).contains(&reported) && data.last_stable_offset == reported;
        self.client.back_off(&sim.cluster, sim.pause(50));
        (self.in_rack.iter_mut()).for_each(|it| it.follow_redirect(sim, data));
    }

    fn step_at_follower(&mut self, sim: &mut Sim) -> Option<()> {
        let (request, name) = (self.request(), sim.ledger.name(self.partition));
        let follower = &mut self.in_rack.as_mut()?.follower;
        let response = match follower.poll_request(&mut sim.cluster, || request, 13) {
            RequestState::Pending => return None,
            RequestState::Failed => {
                sim.tally.hit(UNREACHABLE);
                return None;
            }
            RequestState::Received(response) => response,
        };
        check_leader_hint(sim, &response);
        let data = &response.responses[0].partitions[0];
        self.last_error = data.error_code;
        if data.error_code != 0 {
            sim.tally.hit(SENT_BACK);
            sim.expect_retriable("Fetch from a follower", data.error_code, &name);
            follower.disconnect(&mut sim.cluster);
            self.leader.node = None;
            // On a new connection, the leader redirects again at once.
            if !sim.random.one_in(4) {
                self.client.disconnect(&mut sim.cluster);
            }
            return None;
        }
        follower.back_off(&sim.cluster, sim.pause(10));
        // A follower's high watermark may be below its leader's, but never above.
        let reported = data.high_watermark;
        self.high_watermark = self.high_watermark.max(reported);
        let aborted = data.aborted_transactions.as_ref().map_or(0, Vec::len);
        sim.tally.add(ABORTED_READ, aborted as u64);
        self.read_batches(sim, data, &name);
        let known = &sim.ledger.partitions[&self.partition].records;
        let end = known.last_key_value().map_or(0, |(offset, _)| offset + 1);
        self.is_at_end =
            (end..=self.position).contains(&reported) && data.last_stable_offset == reported;
        Some(())
    }

    fn read_batches(&mut self, sim: &mut Sim, data: &PartitionData, name: &str) {
        let is_compacted = sim.ledger.partitions[&self.partition].is_compacted;
        let offsets = match is_compacted || sim.scenario.disk_loss != DiskLoss::None {
            true => Offsets::WithGaps,
            false => Offsets::Consecutive,
        };
        let from = self.position;
        let fetched = match fetched::read(data, from, offsets) {
            Ok(fetched) => fetched,
            Err(what) => return sim.violate("a fetch is wrong", format!("{name}: {what}")),
        };
        self.position = fetched.next;
        for record in fetched.records {
            let id = record.value.as_deref().and_then(record_in);
            let id = id.unwrap_or_else(|| panic!("{name}: a corrupt value: {record:?}"));
            if self.is_at_follower() {
                sim.on_follower_read(self.partition, record.offset, id);
            }
            sim.observe(self.partition, record.offset, id);
            if record.offset >= from && !record.is_aborted {
                self.on_record(sim, record.offset, id, name);
            }
        }
    }

    fn on_record(&mut self, sim: &mut Sim, offset: i64, id: RecordId, name: &str) {
        self.read.push((offset, id));
        let transaction = sim.ledger.records[id].transaction;
        let state = transaction.map(|it| sim.ledger.transactions[it]);
        if self.reads_committed && state == Some(Transaction::NotCommitted) {
            let detail = format!("{name} at {offset}: record {id} of {transaction:?}");
            sim.violate(UNCOMMITTED_READ, detail);
        }
    }
}

/// Checks that a leader hint has an endpoint, as the client may not know that broker.
fn check_leader_hint(sim: &mut Sim, response: &FetchResponse) {
    let leader = response.responses[0].partitions[0].current_leader.leader_id;
    if leader.0 >= 0 && (response.node_endpoints.iter()).all(|it| it.node_id != leader) {
        sim.violate("a leader hint has no endpoint", format!("{response:?}"));
    }
}
