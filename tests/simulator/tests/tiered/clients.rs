//! The clients of one partition, which run beside the faults and compare all with its ledger.

use super::ledger::{Entry, Ledger, Retention};
use super::world::{EARLIEST, World, delete_records_of, list_offsets_of, padded};
use simulator::broker::{fetch_of, produce_of};
use simulator::cluster::clients::{ClientChannel, RequestState, assert_retriable};
use thalweg_base::Span;
use thalweg_base::random::Random;
use thalweg_wire::ErrorCode;
use thalweg_wire::batch::BatchBuilder;

pub struct Clients {
    pub ledger: Ledger,
    random: Random,
    /// The channel of the producer and the records in flight, unless transactions write here.
    writer: Option<(ClientChannel, Vec<Entry>)>,
    written: u64,
    /// Each reader's channel and next offset. The first follows the end, and the others seek.
    readers: Vec<(ClientChannel, i64)>,
    searcher: (ClientChannel, i64),
    /// `Ledger::deleted_end` when the search in flight was sent.
    deleted_before_search: i64,
    deleter: (ClientChannel, i64),
    /// Whether a deletion was acknowledged in the last step.
    pub has_deleted: bool,
}

/// Finds the leader if the channel has none. Returns whether it had one.
fn has_leader(channel: &mut ClientChannel, ledger: &Ledger, world: &mut World) -> bool {
    let has_leader = channel.node.is_some();
    if !has_leader {
        channel.find_leader(&mut world.cluster, ledger.place.0, ledger.place.1);
    }
    has_leader
}

/// Returns whether `code` is a success. After a retriable error, the leader is looked up again.
fn is_success(code: i16, channel: &mut ClientChannel, ledger: &Ledger, world: &mut World) -> bool {
    if code != 0 {
        let may_be_missing = ledger.is_being_tiered || ledger.has_met_lies;
        if !(may_be_missing && code == ErrorCode::CorruptMessage.code()) {
            assert_retriable(code, &ledger.place);
        }
        channel.disconnect(&mut world.cluster);
    }
    code == 0
}

impl Clients {
    pub fn new(ledger: Ledger, writes: bool, mut random: Random) -> Self {
        let mut channel = || ClientChannel::new(Random::with_seed(random.next_u64()));
        Self {
            ledger,
            writer: writes.then(|| (channel(), Vec::new())),
            written: 0,
            readers: (0..3).map(|_| (channel(), 0)).collect(),
            searcher: (channel(), EARLIEST),
            deleted_before_search: 0,
            deleter: (channel(), 0),
            has_deleted: false,
            random,
        }
    }

    pub fn step(&mut self, world: &mut World) {
        self.write(world);
        (0..self.readers.len()).for_each(|reader| self.read(reader, world));
        self.search(world);
        self.has_deleted = false;
        // The check of transactions needs all their records, and small disks are to fill.
        if self.writer.is_some() && !matches!(self.ledger.retention, Retention::Disk(_)) {
            self.delete(world);
        }
    }

    /// Drops the requests in flight, and makes the readers begin again.
    pub fn disconnect(&mut self, world: &mut World) {
        let writer = self.writer.iter_mut().map(|it| &mut it.0);
        let others = [&mut self.searcher.0, &mut self.deleter.0];
        (writer.chain(others)).for_each(|it| it.disconnect(&mut world.cluster));
        for (channel, offset) in &mut self.readers {
            channel.disconnect(&mut world.cluster);
            *offset = self.ledger.end();
        }
    }

    fn write(&mut self, world: &mut World) {
        let (ledger, random) = (&mut self.ledger, &mut self.random);
        let Some((channel, sent)) = &mut self.writer else {
            return;
        };
        if !has_leader(channel, ledger, world) {
            return;
        }
        let now_ms = world.now_ms();
        let request = || {
            let mut batch = BatchBuilder::new();
            sent.clear();
            for _ in 0..=random.below(3) {
                self.written += 1;
                // A few batches exceed an object, and the memory of remote reads.
                let bytes = random.below(if self.written.is_multiple_of(97) {
                    80_000
                } else {
                    1_500
                });
                let label = format!("{}:{}:", ledger.place.1, self.written);
                let entry = Entry {
                    value: padded(&label, bytes as usize),
                    time: now_ms - random.below(200).cast_signed(),
                    is_aborted: false,
                };
                batch = batch.value(entry.time, &entry.value);
                sent.push(entry);
            }
            produce_of(ledger.place.0, ledger.place.1, -1, batch.build())
        };
        if let RequestState::Received(response) =
            channel.poll_request(&mut world.cluster, request, 9)
            && let result = &response.responses[0].partition_responses[0]
            && is_success(result.error_code, channel, ledger, world)
        {
            (result.base_offset..)
                .zip(&*sent)
                .for_each(|(offset, it)| ledger.observe(offset, it));
            ledger.check_start(result.log_start_offset, now_ms);
        }
    }

    fn read(&mut self, reader: usize, world: &mut World) {
        let (ledger, (channel, offset)) = (&mut self.ledger, &mut self.readers[reader]);
        if !has_leader(channel, ledger, world) {
            return;
        }
        let parts = [(ledger.place.0, ledger.place.1, *offset)];
        let request = || fetch_of(&parts, 100, 1).with_isolation_level(1);
        let RequestState::Received(response) =
            channel.poll_request(&mut world.cluster, request, 11)
        else {
            return;
        };
        let data = &response.responses[0].partitions[0];
        let mut seeks = reader > 0 && self.random.one_in(8);
        let is_missing = data.error_code == ErrorCode::CorruptMessage.code();
        if is_missing && ledger.has_met_lies {
            seeks = true;
        } else if is_missing && ledger.is_being_tiered {
            ledger.check_start(*offset + 1, world.now_ms());
            seeks = true;
        } else if data.error_code == ErrorCode::OffsetOutOfRange.code() {
            // A deposed leader lacks the records of its successor.
            if !(0..*offset).contains(&data.high_watermark) {
                ledger.check_start(*offset + 1, world.now_ms());
            }
            channel.disconnect(&mut world.cluster);
            seeks = true;
        } else if is_success(data.error_code, channel, ledger, world) {
            *offset = ledger.observe_fetch(data, *offset, world.now_ms());
        }
        if seeks {
            *offset = self
                .random
                .below(ledger.end().cast_unsigned() + 1)
                .cast_signed();
        }
    }

    fn search(&mut self, world: &mut World) {
        let (ledger, (channel, time)) = (&self.ledger, &mut self.searcher);
        if !has_leader(channel, ledger, world) {
            return;
        }
        let request = || {
            self.deleted_before_search = ledger.deleted_end;
            list_offsets_of(ledger.place, *time)
        };
        let RequestState::Received(response) = channel.poll_request(&mut world.cluster, request, 9)
        else {
            return;
        };
        let (found, now_ms) = (&response.topics[0].partitions[0], world.now_ms());
        if !is_success(found.error_code, channel, ledger, world) {
            return;
        }
        if *time == EARLIEST {
            assert!(found.offset >= 0, "an unknown log start is returned");
            // In a cluster, a deposed leader may respond.
            if world.cluster.nodes == 1 {
                ledger.check_deleted(found.offset, self.deleted_before_search);
            }
            ledger.check_start(found.offset, now_ms);
        } else if found.offset >= 0 {
            let start = ledger.start_max(now_ms);
            ledger.check_search(*time, (found.offset, found.timestamp), start);
        }
        // Half of the searches are for the records that are about to move.
        let (end, back) = (
            ledger.end(),
            [60, ledger.end()][self.random.below(2) as usize],
        );
        let offset = end - self.random.below(back.cast_unsigned() + 1).cast_signed();
        *time = ledger.entries.get(&offset).map_or(EARLIEST, |it| it.time);
    }

    fn delete(&mut self, world: &mut World) {
        let (ledger, (channel, end)) = (&mut self.ledger, &mut self.deleter);
        if !has_leader(channel, ledger, world) {
            return;
        }
        if !channel.is_waiting() && !self.random.one_in(150) {
            return;
        }
        let request = || {
            // Most deletions stay within the remote records.
            let kept = (ledger.end() - ledger.requested_start).cast_unsigned();
            let deleted = match self.random.one_in(6) {
                true => kept - self.random.below(kept.min(20) + 1),
                false => self.random.below(kept / 4 + 1),
            };
            *end = ledger.requested_start + deleted.cast_signed();
            ledger.requested_start = *end;
            delete_records_of(ledger.place, *end)
        };
        let RequestState::Received(response) = channel.poll_request(&mut world.cluster, request, 2)
        else {
            return;
        };
        let result = &response.topics[0].partitions[0];
        // The high watermark of a new or deposed leader may be lower.
        if result.error_code != ErrorCode::OffsetOutOfRange.code()
            && is_success(result.error_code, channel, ledger, world)
        {
            assert!(result.low_watermark >= *end, "{result:?} for {end}");
            ledger.check_start(result.low_watermark, world.now_ms());
            // Records that were deleted before the tiering count as missing without their marker.
            if !ledger.is_being_tiered {
                ledger.deleted_end = ledger.deleted_end.max(*end);
            }
            // Beyond `end`, the log start is that of a listing, which may lack objects.
            if !ledger.has_met_lies {
                ledger.acked_start = ledger.acked_start.max(result.low_watermark);
            }
            self.has_deleted = true;
            channel.back_off(&world.cluster, Span::millis(200));
        }
    }
}
