//! A partition that gets mirror appends during all faults, and is then promoted. A `read_committed`
//! consumer compares it with the source meanwhile.

use super::super::clients::{ClientChannel, RequestState};
use super::super::logins::SUPER_USER;
use super::features::Feature;
use super::mirrored_source::{PRODUCER, Source};
use super::outline::DiskLoss;
use super::scenario::{MIRRORED_TOPIC as TOPIC, pick};
use super::sim::Sim;
use crate::broker::configs::{self, SET, edit_of};
use crate::broker::{LEADER_ONLY_FETCH, create_topic_request, fetch_of, produce_of};
use crate::clients::copied::{self, MIRRORING, SOURCE_EPOCH, append_of, batches_in, outcome};
use crate::clients::fetched::{self, Offsets};
use thalweg_base::random::Random;
use thalweg_wire::batch::BatchHeader;
use thalweg_wire::messages::ProduceRequest;
use thalweg_wire::messages::fetch_response::PartitionData;
use thalweg_wire::mirror::{MIRROR_STATE, MirrorAppend};

pub const DIFFERS: &str = "a mirrored partition differs from its source";
pub const FOREIGN_EPOCH: &str = "a mirrored batch has the source's leader epoch";
pub const TAKEN_FOR_COPY: &str = "a local batch is taken for the duplicate of a copied one";

const JUMPED: &str = "mirror append: log start beyond the end";
const RESUMED: &str = "mirror append: resumed at another end";
const CLOSED: &str = "mirror append: open transaction aborted";
const PROMOTED: &str = "mirror append: promoted and read";
pub const EVENTS: &[&str] = &[JUMPED, RESUMED, CLOSED, PROMOTED];

const OFFSET_OUT_OF_RANGE: i16 = 1;
const NOT_ENOUGH_REPLICAS: i16 = 19;
const POLICY_VIOLATION: i16 = 44;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Create,
    Copy,
    /// The source has stopped, and the rest of it is copied.
    Drain,
    SetReadOnly,
    Close,
    SetNone,
    Produce,
    /// The consumer reads the whole log once more.
    Read,
    Done,
}

pub struct Mirrored {
    phase: Phase,
    source: Source,
    is_compacted: bool,
    /// The number of acknowledged appends after which the topic is promoted, at the latest.
    appends_left: u32,
    mirror: ClientChannel,
    /// The append in flight, or the next one.
    append: MirrorAppend,
    /// The log end of the last acknowledged append.
    acknowledged: i64,
    consumer: ClientChannel,
    position: i64,
}

impl Mirrored {
    pub fn new(mut random: Random) -> Self {
        Self {
            phase: Phase::Create,
            source: Source::default(),
            is_compacted: random.one_in(2),
            appends_left: pick(&mut random, &[20, 60, u32::MAX, u32::MAX]),
            mirror: ClientChannel::new(random.fork(0)).with_user(SUPER_USER),
            append: MirrorAppend::new(0, -1),
            acknowledged: 0,
            consumer: ClientChannel::new(random.fork(1)).with_user(SUPER_USER),
            position: 0,
        }
    }

    /// Returns true if nothing is left to do.
    pub fn is_done(&self) -> bool {
        self.phase == Phase::Done
    }

    pub fn step(&mut self, sim: &mut Sim, is_writing: bool) {
        if self.phase == Phase::Copy && (!is_writing || self.appends_left == 0) {
            self.phase = Phase::Drain;
        }
        if self.is_done() {
            return;
        }
        if !self.mirror.is_waiting() {
            self.mirror.node = sim.leader_of(TOPIC).map(|(node, _)| node);
        }
        match self.phase {
            Phase::Create => return self.create(sim),
            Phase::Copy | Phase::Drain => self.copy(sim),
            Phase::SetReadOnly => self.set_state(sim, "read-only", Phase::Close),
            Phase::Close => self.close(sim),
            Phase::SetNone => self.set_state(sim, "none", Phase::Produce),
            Phase::Produce => self.produce(sim),
            Phase::Read | Phase::Done => None,
        };
        self.consume(sim);
    }

    fn create(&mut self, sim: &mut Sim) {
        if sim.metadata.topic(TOPIC).is_some() {
            self.mirror.disconnect(&mut sim.cluster);
            self.phase = Phase::Copy;
            return;
        }
        let policy = ["delete", "compact"][usize::from(self.is_compacted)];
        let configs = [
            MIRRORING,
            ("cleanup.policy", policy),
            ("retention.ms", "-1"),
            ("retention.bytes", "-1"),
            ("max.compaction.lag.ms", "500"),
            ("delete.retention.ms", "0"),
        ];
        let mut request = create_topic_request(TOPIC, 1, &configs).with_timeout_ms(2_000);
        let brokers = sim.scenario.nodes() - sim.scenario.controllers;
        request.topics[0].replication_factor = match sim.scenario.disk_loss {
            DiskLoss::None => sim.scenario.factor(&mut self.mirror.random),
            _ => brokers.min(3) as i16,
        };
        if let RequestState::Received(_) = self.mirror.poll_request(&mut sim.cluster, || request, 7)
        {
            self.mirror.disconnect(&mut sim.cluster);
        }
    }

    /// Polls a Produce request, and returns its error code and offset.
    fn poll(&mut self, sim: &mut Sim, request: Option<ProduceRequest>) -> Option<(i16, i64)> {
        let request = || request.expect("none is in flight");
        let RequestState::Received(response) =
            self.mirror.poll_request(&mut sim.cluster, request, 9)
        else {
            return None;
        };
        self.mirror.back_off(&sim.cluster, sim.pause(20));
        Some(outcome(&response))
    }

    fn next_append(&mut self, sim: &mut Sim) -> ProduceRequest {
        let (random, from) = (&mut self.mirror.random, self.append.expected_end);
        if self.phase == Phase::Copy && from >= self.source.end {
            (0..pick(random, &[1, 3, 12])).for_each(|_| self.source.grow(random));
            if random.one_in(10) {
                self.source.delete_records(random);
            }
        }
        self.append.log_start = self.source.log_start;
        let batches = self.source.batches_from(from);
        if batches.is_none() {
            sim.violate(DIFFERS, format!("the log ends inside a batch, at {from}"));
        }
        let count = pick(random, &[1, 4, 100, 100]);
        let batches = Vec::from_iter(batches.into_iter().flatten().take(count));
        append_of(TOPIC, self.append, &batches).with_timeout_ms(2_000)
    }

    fn copy(&mut self, sim: &mut Sim) -> Option<()> {
        let request = (!self.mirror.is_waiting()).then(|| self.next_append(sim));
        let (code, end) = self.poll(sim, request)?;
        match code {
            0 => self.on_acknowledged(sim, end),
            OFFSET_OUT_OF_RANGE => sim.tally.hit(RESUMED),
            // The partition is at its limit of aborted transactions.
            POLICY_VIOLATION if sim.scenario.has(Feature::LittleMemory) => return None,
            _ => {
                sim.expect_retriable("a mirror append", code, TOPIC);
                return None;
            }
        }
        self.append.expected_end = end;
        Some(())
    }

    fn on_acknowledged(&mut self, sim: &mut Sim, end: i64) {
        let (expected, before) = (self.append.expected_end, self.acknowledged);
        if expected < before || end > self.source.end {
            let detail = format!("{expected}..{end} is appended after {before} was acknowledged");
            sim.violate(DIFFERS, detail);
        }
        sim.tally
            .add(JUMPED, u64::from(self.append.log_start > expected));
        self.acknowledged = end;
        self.appends_left = self.appends_left.saturating_sub(1);
        if self.phase == Phase::Drain && end >= self.source.end {
            self.phase = Phase::SetReadOnly;
        }
    }

    fn set_state(&mut self, sim: &mut Sim, state: &str, next: Phase) -> Option<()> {
        let request = || edit_of(configs::TOPIC, TOPIC, &[(MIRROR_STATE, SET, Some(state))]);
        let RequestState::Received(response) =
            self.mirror.poll_request(&mut sim.cluster, request, 1)
        else {
            return None;
        };
        self.mirror.back_off(&sim.cluster, sim.pause(20));
        (response.responses[0].error_code == 0).then(|| self.phase = next)
    }

    fn close(&mut self, sim: &mut Sim) -> Option<()> {
        let close = MirrorAppend::close(self.append.expected_end);
        let request = append_of(TOPIC, close, &[]).with_timeout_ms(2_000);
        match self.poll(sim, Some(request))? {
            (0, end) => {
                sim.tally.add(CLOSED, u64::from(end > self.acknowledged));
                (self.acknowledged, self.phase) = (end, Phase::SetNone);
            }
            (OFFSET_OUT_OF_RANGE, end) => self.append.expected_end = end,
            // The leader has yet to apply the state.
            (POLICY_VIOLATION, _) => {}
            (code, _) => sim.expect_retriable("a closing mirror append", code, TOPIC),
        }
        Some(())
    }

    /// Produces a batch with the producer id and the sequence of copied ones.
    fn produce(&mut self, sim: &mut Sim) -> Option<()> {
        let batch = copied::idempotent(0, PRODUCER, "local");
        match self.poll(sim, Some(produce_of(TOPIC, 0, -1, batch)))? {
            (0, offset) => {
                if offset != self.acknowledged {
                    sim.violate(TAKEN_FOR_COPY, format!("it got offset {offset}"));
                }
                self.consumer.disconnect(&mut sim.cluster);
                (self.position, self.phase) = (self.source.log_start, Phase::Read);
            }
            // An attempt to set `read-only` that had no response may have come late.
            (NOT_ENOUGH_REPLICAS, _) => self.phase = Phase::SetNone,
            (code, _) => sim.expect_retriable("Produce", code, TOPIC),
        }
        Some(())
    }

    fn consume(&mut self, sim: &mut Sim) {
        if !self.consumer.is_waiting() {
            self.consumer.node = sim.leader_of(TOPIC).map(|(node, _)| node);
        }
        let request = || fetch_of(&[(TOPIC, 0, self.position)], 200, 1).with_isolation_level(1);
        let state = self
            .consumer
            .poll_request(&mut sim.cluster, request, LEADER_ONLY_FETCH);
        let RequestState::Received(response) = state else {
            return;
        };
        self.consumer.back_off(&sim.cluster, sim.pause(30));
        let data = &response.responses[0].partitions[0];
        match data.error_code {
            0 => self.check_fetched(sim, data),
            OFFSET_OUT_OF_RANGE => self.position = self.position.max(self.source.log_start),
            code => sim.expect_retriable("Fetch", code, TOPIC),
        }
        if self.phase != Phase::Read {
            // Compaction, repair and catch-up change what was read before.
            if data.error_code == 0 && self.consumer.random.one_in(30) {
                self.position = data.log_start_offset;
            }
        } else if data.last_stable_offset > self.acknowledged && self.position > self.acknowledged {
            if data.log_start_offset != self.source.log_start {
                sim.violate(DIFFERS, format!("it starts at {}", data.log_start_offset));
            }
            sim.tally.hit(PROMOTED);
            self.phase = Phase::Done;
        }
    }

    fn check_fetched(&mut self, sim: &mut Sim, data: &PartitionData) {
        let epoch_of = |batch: &[u8]| BatchHeader::parse(batch).map(|it| it.leader_epoch);
        if (batches_in(data.records.as_ref()).iter()).any(|it| epoch_of(it) == Ok(SOURCE_EPOCH)) {
            sim.violate(FOREIGN_EPOCH, format!("from {}", self.position));
        }
        let (from, source) = (self.position, &self.source);
        let fetched = match fetched::read(data, from, Offsets::WithGaps) {
            Ok(fetched) => fetched,
            Err(what) => return sim.violate(DIFFERS, what),
        };
        let copies = fetched.records.iter();
        let copies = Vec::from_iter(copies.filter(|it| (from..source.end).contains(&it.offset)));
        for copy in &copies {
            let value = source
                .records
                .get(&copy.offset)
                .map(|it| it.value.as_bytes());
            if value != copy.value.as_deref() || copy.is_aborted == source.is_committed(copy.offset)
            {
                sim.violate(DIFFERS, format!("{} is wrong: {copy:?}", copy.offset));
            }
        }
        let first = from.max(source.log_start).min(fetched.next);
        for offset in source.records.range(first..fetched.next).map(|it| *it.0) {
            let is_read = copies.binary_search_by_key(&offset, |it| it.offset).is_ok();
            let may_be_removed = || !source.is_committed(offset) || source.is_superseded(offset);
            if !(is_read || self.is_compacted && may_be_removed()) {
                sim.violate(DIFFERS, format!("{offset} is missing"));
            }
        }
        self.position = fetched.next;
    }
}
