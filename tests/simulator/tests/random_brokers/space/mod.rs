//! Simulates a disk that fills up, with mixed retentions, deleted topics and many producers, under
//! kills and power cuts. Checks the sizing rule of `src/docs/operations.md`:
//!
//! - Once faults and writes have stopped, the disk holds no more than the rule allows.
//! - A disk that has space by the rule accepts writes.
//! - Before the first producer is refused, dead bytes are below a tenth of the retained ones.
//! - The operator's remedies work on a full disk, and so does turning sorting on.
//!
//! The retained bytes come from the acknowledgements and the log start offsets, and the used bytes
//! from the simulated disk. So no check relies on the journal's own account of its bytes.
//!
//! Start reading at `run`.

mod scenario;
mod topic;

use kafka_protocol::messages::*;
use kafka_protocol::protocol::Request;
use thalweg_base::limits::RESERVE_SEGMENTS;
use thalweg_base::random::Random;
use thalweg_base::{ByteCount, ShardId, Span};
use thalweg_runtime::sim::{DiskFaults, Notice, SocketId, Tally};
use thalweg_shard::ShardConfig;
use thalweg_wire::{ErrorCode, client};

use scenario::{Remedy, SEGMENT, Scenario};
use simulator::broker::boot::{self, World};
use simulator::broker::configs::{BROKER, SET, TOPIC, edit_of};
use simulator::broker::{TIMEOUT, create_topic_request, fetch_of, name, values_in};
use simulator::clients::take_frame;
use topic::Topic;

/// The manual's figures: the index of a batch, and the segments that a shard needs besides.
const INDEX_BYTES: u64 = 146;
const EXTRA_SEGMENTS: u64 = 3;
/// Those segments and the superblock. The manual's reserve, which is left out here, covers that.
const FIXED_BYTES: u64 = EXTRA_SEGMENTS * SEGMENT + (8 << 10);
/// The headers and partly used pages of a sorted file. The manual's fifth covers them, but the
/// simulated segments are 16 times smaller than any real ones, and so have that many more files.
const SORTED_FILE_BYTES: u64 = (24 << 10) * 15 / 16;
/// The free space below which producers are refused.
const RESERVE: u64 = (RESERVE_SEGMENTS + 1) * SEGMENT;
/// The free space below which a journal counts its space as low.
const LOW_SPACE: u64 = (RESERVE_SEGMENTS + 8) * SEGMENT;

/// The time in which records and idle producers expire.
const SETTLING: Span = Span::seconds(150);
/// A broker is at rest if it writes nothing for one span. An idle one saves only 1/16 of a segment
/// of states every 5 s, so with many producers it takes minutes to get there.
const REST_SPAN: Span = Span::seconds(30);
const REST_SPANS_MAX: usize = 20;
/// The mean number of pauses in a run. Time passes, and faults strike, only in them.
const PAUSES: u64 = 30;

/// A violation of the rule or of the data.
type Checked = Result<(), String>;

struct Simulation {
    scenario: Scenario,
    config: ShardConfig,
    world: World,
    random: Random,
    socket: Option<SocketId>,
    topics: Vec<Topic>,
    have_producers_expired: bool,
    tally: Tally,
}

/// Runs and checks the simulation for one seed. Returns what has happened in it.
pub fn run(seed: u64) -> Result<Tally, String> {
    let mut sim = Simulation::new(seed);
    let checked = sim.load().and_then(|()| sim.finish());
    checked.map_err(|what| format!("{what}\n  {:?}", sim.scenario))?;
    Ok(sim.tally)
}

impl Simulation {
    fn new(seed: u64) -> Self {
        let mut random = Random::with_seed(seed);
        let scenario = Scenario::draw(&mut random);
        let disk = DiskFaults {
            latency_max: Span::micros(200 + random.below(3_000)),
            capacity: ByteCount(scenario.capacity),
            ..DiskFaults::NONE
        };
        let mut sim = Self {
            config: scenario.config(),
            world: World::new(random.next_u64(), 1, disk),
            scenario,
            random,
            socket: None,
            topics: Vec::new(),
            have_producers_expired: false,
            tally: Tally::default(),
        };
        sim.boot();
        for (number, plan) in sim.scenario.topics.clone().into_iter().enumerate() {
            let topic = Topic::new(number, plan);
            let (partitions, configs) = (topic.plan.partitions as i32, [topic.plan.retention]);
            let response = sim.call(&create_topic_request(&topic.name, partitions, &configs), 7);
            assert_eq!(response.topics[0].error_code, 0, "{response:?}");
            sim.topics.push(topic);
        }
        sim
    }

    /// Writes the scenario's load, with pauses, crashes and the operator's changes in between.
    fn load(&mut self) -> Checked {
        let mut left = self.scenario.load_bytes;
        while left > 0 && !self.topics.is_empty() {
            let number = self.pick_topic();
            let bytes = request_bytes(&self.topics[number]);
            left = left.saturating_sub(bytes);
            let was_full = self.metric("thalweg_journal_full") == 1;
            if !self.produce(number)? && !was_full {
                self.tally.hit("disk full");
                self.check_first_refusal()?;
            }
            if self.random.below(self.scenario.load_bytes / PAUSES) < bytes {
                self.pause()?;
            }
        }
        Ok(())
    }

    /// Picks a topic so that each gets its share of the bytes.
    fn pick_topic(&mut self) -> usize {
        let chance = |topic: &Topic| (topic.plan.weight << 24) / request_bytes(topic);
        let mut drawn = self.random.below(self.topics.iter().map(chance).sum());
        let picked = self.topics.iter().position(|topic| {
            let is_picked = drawn < chance(topic);
            drawn = drawn.saturating_sub(chance(topic));
            is_picked
        });
        picked.expect("the chances add up")
    }

    fn pause(&mut self) -> Checked {
        if self.random.one_in(40) {
            let number = self.random.below(self.topics.len() as u64) as usize;
            self.apply_remedy(number)?;
        }
        let span = Span::millis(self.random.below(6_000));
        self.idle(span);
        if self.random.one_in(6) {
            self.crash();
        }
        self.update_log_starts();
        Ok(())
    }

    /// Crashes the broker, while it writes if it does so within a few seconds, and restarts it.
    fn crash(&mut self) {
        let until = self.world.now() + Span::seconds(5);
        while !self.world.disk(ShardId::ZERO).is_writing() && self.world.now() < until {
            self.idle(Span::millis(2));
        }
        let span = Span::millis(self.random.below(30));
        self.idle(span);
        let is_writing = self.world.disk(ShardId::ZERO).is_writing();
        self.tally.hit(match is_writing {
            true => "crash during background writes",
            false => "crash while idle",
        });
        self.world.crash(self.random.one_in(2));
        self.boot();
    }

    /// Does what the manual advises for a full disk, if the topic's plan has a remedy.
    fn apply_remedy(&mut self, number: usize) -> Checked {
        let topic = self.topics[number].name.clone();
        let code = match self.topics[number].plan.remedy {
            Remedy::None => 0,
            Remedy::Delete => {
                self.tally.hit("topic deleted");
                self.topics.remove(number);
                let request = DeleteTopicsRequest::default()
                    .with_topic_names(vec![name(&topic)])
                    .with_timeout_ms(10_000);
                self.call(&request, 5).responses[0].error_code
            }
            Remedy::ShortenRetention => {
                self.tally.hit("retention shortened");
                let request = edit_of(TOPIC, &topic, &[("retention.ms", SET, Some("1000"))]);
                self.call(&request, 1).responses[0].error_code
            }
        };
        match code {
            0 => Ok(()),
            _ => Err(format!("the remedy for {topic} fails with error {code}")),
        }
    }

    /// Does what the manual advises for a large state.
    fn turn_sorting_on(&mut self) -> Checked {
        self.tally.hit("sorting turned on");
        self.scenario.sorts = true;
        let request = edit_of(BROKER, "", &[("journal.sort.enable", SET, Some("true"))]);
        match self.call(&request, 1).responses[0].error_code {
            0 => Ok(()),
            code => Err(format!("turning sorting on fails with error {code}")),
        }
    }

    /// Stops the faults and the writes, and checks the space and the records.
    fn finish(&mut self) -> Checked {
        for number in (0..self.topics.len()).rev() {
            self.apply_remedy(number)?;
        }
        let has_large_state = self.scenario.topics[0].has_many_producers;
        if !self.scenario.sorts && (has_large_state || self.random.one_in(2)) {
            self.turn_sorting_on()?;
        }
        for _ in 0..self.random.below(3) {
            self.crash();
        }
        self.idle(SETTLING);
        self.await_rest()?;
        self.have_producers_expired = self.scenario.expires_producers;
        self.update_log_starts();
        let share = if self.scenario.sorts { 5 } else { 2 };
        let used = self.used();
        // With little free space, a shard holds one segment of the reserve as a spare file.
        let is_low = used + LOW_SPACE > self.scenario.capacity;
        let allowed = self.allowed_bytes(share) + u64::from(is_low) * SEGMENT;
        if used > allowed {
            return Err(format!("{used} bytes are used, the rule allows {allowed}"));
        }
        (0..self.topics.len()).try_for_each(|number| self.check_records(number))?;
        self.check_writes(share)
    }

    /// Returns what the manual's rule allows for the retained batches, with 1/`share` more.
    fn allowed_bytes(&self, share: u64) -> u64 {
        let of_topic = |topic: &Topic| {
            let (count, length) = (topic.retained_batches(), topic.batch_bytes);
            let state = topic.state_bytes(self.have_producers_expired);
            // Without sorting, the manual adds the share to the index too.
            let raised = length + u64::from(!self.scenario.sorts) * INDEX_BYTES;
            count * (length + INDEX_BYTES) + count * raised / share + 2 * state
        };
        let files = self.metric("thalweg_journal_sorted_segments") * SORTED_FILE_BYTES;
        self.topics.iter().map(of_topic).sum::<u64>() + files + FIXED_BYTES
    }

    /// Checks that a disk which refuses a producer has no space for a tenth of dead bytes. The
    /// manual promises that only with sorting.
    fn check_first_refusal(&self) -> Checked {
        let needed = self.allowed_bytes(10) + RESERVE;
        if self.scenario.sorts && needed < self.scenario.capacity {
            return Err(format!("a producer is refused, but {needed} bytes suffice"));
        }
        Ok(())
    }

    /// Waits until background work has ended, and so does not copy the same bytes again and again.
    /// Only the retention clock then appends a small entry every minute.
    fn await_rest(&mut self) -> Checked {
        let written = |sim: &Self| {
            sim.metric("thalweg_journal_staged_bytes_total")
                + sim.metric("thalweg_journal_sort_written_bytes_total")
        };
        let mut amount = 0;
        for _ in 0..REST_SPANS_MAX {
            let before = written(self);
            self.idle(REST_SPAN);
            amount = written(self) - before;
            if amount < 1_000 {
                return Ok(());
            }
        }
        Err(format!("an idle broker keeps writing: {amount} bytes"))
    }

    /// Writes two segments, or as much as has space by the rule.
    fn check_writes(&mut self, share: u64) -> Checked {
        let mut left = 2 * SEGMENT;
        let plain = self
            .topics
            .iter()
            .position(|it| !it.plan.has_many_producers);
        let Some(number) = plain else {
            return Ok(());
        };
        while left > 0 && self.allowed_bytes(share) + RESERVE < self.scenario.capacity {
            if !self.produce(number)? {
                return Err("a producer is refused by a disk that has space".to_owned());
            }
            left = left.saturating_sub(request_bytes(&self.topics[number]).max(4_096));
        }
        self.tally.hit("writes checked");
        Ok(())
    }

    fn check_records(&mut self, number: usize) -> Checked {
        for (partition, mut offsets) in self.topics[number].offsets.clone().into_iter().enumerate()
        {
            while !offsets.is_empty() {
                let from = (&*self.topics[number].name, partition as i32, offsets.start);
                let response = self.call(&fetch_of(&[from], 0, 0), 11);
                let values = values_in(response.responses[0].partitions[0].records.as_ref());
                let topic = &self.topics[number];
                let is_next = |value: &Vec<u8>| {
                    (offsets.next()).is_some_and(|offset| *value == topic.value(partition, offset))
                };
                if values.is_empty() || !values.iter().all(is_next) {
                    return Err(format!("lost: {}/{partition} {offsets:?}", topic.name));
                }
            }
        }
        Ok(())
    }

    /// Sends a topic's next request. Returns false if a batch is refused for lack of space.
    fn produce(&mut self, number: usize) -> Result<bool, String> {
        let request = self.topics[number].next_produce(self.world.clocks().wall.0);
        let response = self.call(&request, 9);
        let (topic, mut is_accepted) = (&mut self.topics[number], true);
        for part in &response.responses[0].partition_responses {
            let end = &mut topic.offsets[part.index as usize].end;
            match ErrorCode::from_i16(part.error_code) {
                _ if part.error_code == 0 && part.base_offset == *end => *end += 1,
                Some(ErrorCode::KafkaStorageError) => is_accepted = false,
                _ => return Err(format!("{} ends at {end}: {part:?}", topic.name)),
            }
        }
        if !is_accepted {
            topic.replace_producer();
        }
        Ok(is_accepted)
    }

    fn update_log_starts(&mut self) {
        for number in 0..self.topics.len() {
            let response = self.call(&self.topics[number].list_log_starts(), 5);
            for part in &response.topics[0].partitions {
                assert_eq!(part.error_code, 0, "{part:?}");
                self.topics[number].offsets[part.partition_index as usize].start = part.offset;
            }
        }
    }

    fn used(&mut self) -> u64 {
        self.world.disk(ShardId::ZERO).used().0
    }

    fn metric(&self, name: &str) -> u64 {
        boot::metric_by_shard(&self.world, 1, name)[0]
    }

    fn boot(&mut self) {
        let booted = boot::boot(&mut self.world, 1, None, &self.config);
        assert!(booted.is_ok(), "{:?}", booted.err());
        self.socket = None;
        self.idle(Span::millis(200));
    }

    fn idle(&mut self, span: Span) {
        let until = self.world.now() + span;
        while self.world.next(until).is_some() {}
    }

    fn call<R: Request>(&mut self, request: &R, version: i16) -> R::Response {
        let socket = self.socket.or_else(|| self.world.connect());
        let socket = *self.socket.insert(socket.expect("the broker listens"));
        let frame = client::encode(request, version, 0, "space").expect("it encodes");
        self.world.send(socket, frame);
        let (until, mut inbox) = (self.world.now() + TIMEOUT, Vec::new());
        loop {
            match self.world.next(until) {
                Some(Notice::Readable(at)) if at == socket => {
                    inbox.extend_from_slice(&self.world.take(socket));
                }
                Some(_) => {}
                None => panic!("a request of API {} has no response", R::KEY),
            }
            if let Some(frame) = take_frame(&mut inbox) {
                return client::decode::<R>(version, frame).expect("it decodes").1;
            }
        }
    }
}

/// Returns the bytes of the batches in one of the topic's requests, and of their index.
fn request_bytes(topic: &Topic) -> u64 {
    topic.plan.width as u64 * (topic.batch_bytes + INDEX_BYTES)
}
