//! A simulated consumer without a group. It fetches from the start, a random offset or the end, and
//! sends ListOffsets.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{FetchRequest, ListOffsetsRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use thalweg_base::random::Random;
use thalweg_wire::{ErrorCode, client};

use super::connection::Connection;
use super::damage::Anomaly;
use super::gaps::Gaps;
use super::history::{History, Tp};
use super::producer::error_name;
use super::value;
use simulator::broker::boot::World;
use simulator::clients::fetched::{self, Offsets};

#[derive(Clone, Copy, Debug)]
pub struct Config {
    pub fetch_version: i16,
    pub list_version: i16,
    pub wait_ms_max: u64,
    pub bytes_max: u64,
}

/// An in-flight request, with each partition's position and known end when it was sent.
#[derive(Debug)]
pub enum Pending {
    Fetch(BTreeMap<Tp, Floor>),
    List(BTreeMap<Tp, Floor>, i64),
}

#[derive(Clone, Copy, Debug)]
pub struct Floor {
    position: i64,
    end: i64,
}

#[derive(Debug)]
pub struct Reader {
    config: Config,
    pub conn: Connection<Pending>,
    random: Random,
    /// The next offset of each partition.
    positions: BTreeMap<Tp, i64>,
    /// The end offsets that the final reader must reach, or `None` until they are listed.
    pub goals: BTreeMap<Tp, Option<i64>>,
    /// The offset ranges for which the broker returned errors.
    pub gaps: Gaps,
    /// Partitions on damaged disks, where corruption errors are expected and skipped.
    pub may_have_gaps: BTreeSet<Tp>,
}

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

impl Reader {
    pub fn new(client: u32, config: Config, seed: u64) -> Self {
        Self {
            config,
            conn: Connection::new(format!("reader-{client}")),
            random: Random::with_seed(seed),
            positions: BTreeMap::new(),
            goals: BTreeMap::new(),
            gaps: Gaps::default(),
            may_have_gaps: BTreeSet::new(),
        }
    }

    /// Sets the reader to consume `partitions` from offset 0 to their current end.
    pub fn read_all(&mut self, partitions: Vec<Tp>) {
        self.positions = partitions.iter().map(|tp| (*tp, 0)).collect();
        self.goals = partitions.into_iter().map(|tp| (tp, None)).collect();
    }

    /// Returns whether every partition was read to its end.
    pub fn is_done(&self) -> bool {
        let reached =
            |(tp, goal): (&Tp, &Option<i64>)| goal.is_some_and(|goal| self.positions[tp] >= goal);
        self.goals.iter().all(reached)
    }

    /// Returns the reader's position in each partition.
    pub fn reached(&self) -> Vec<(Tp, i64)> {
        self.positions.iter().map(|(tp, at)| (*tp, *at)).collect()
    }

    pub fn act(&mut self, world: &mut World, history: &mut History) {
        if !self.conn.connect(world) || self.conn.in_flight.len() >= 2 {
            return;
        }
        self.assign(history);
        let lacks_goal = self.goals.values().any(Option::is_none);
        if lacks_goal || (self.goals.is_empty() && self.random.one_in(8)) {
            self.list(world, history, lacks_goal);
        } else if self.conn.in_flight.is_empty() {
            self.fetch(world, history);
        }
    }

    /// Randomly assigns new partitions, at random positions, and drops exempt ones.
    fn assign(&mut self, history: &History) {
        self.positions.retain(|tp, _| !history.is_exempt(*tp));
        self.goals.retain(|tp, _| !history.is_exempt(*tp));
        if !self.goals.is_empty() {
            return;
        }
        for tp in history.usable() {
            if !self.positions.contains_key(&tp) && self.random.one_in(3) {
                let floor = history.floor(tp);
                let from = match self.random.below(3) {
                    0 => 0,
                    1 => self.random.below(floor as u64 + 1) as i64,
                    _ => floor,
                };
                self.positions.insert(tp, from);
            }
        }
        // Occasionally start over, as a new consumer would.
        if self.random.one_in(40) {
            self.positions.clear();
        }
    }

    fn floors(&self, history: &History) -> BTreeMap<Tp, Floor> {
        let floor = |(tp, position): (&Tp, &i64)| {
            let end = history.floor(*tp);
            let position = *position;
            (*tp, Floor { position, end })
        };
        self.positions.iter().map(floor).collect()
    }

    fn fetch(&mut self, world: &mut World, history: &mut History) {
        let floors = self.floors(history);
        if floors.is_empty() {
            return;
        }
        let version = self.config.fetch_version;
        let mut topics: BTreeMap<usize, Vec<FetchPartition>> = BTreeMap::new();
        for (tp, floor) in &floors {
            let max = 1 + self.random.below(self.config.bytes_max) as i32;
            let partition = FetchPartition::default()
                .with_partition(tp.partition)
                .with_fetch_offset(floor.position)
                .with_partition_max_bytes(max);
            topics.entry(tp.topic).or_default().push(partition);
        }
        let topics = topics.into_iter().map(|(index, partitions)| {
            let topic = &history.topics[index];
            let out = FetchTopic::default().with_partitions(partitions);
            if version >= 13 {
                return out.with_topic_id(topic.id.expect("usable topics have ids"));
            }
            out.with_topic(TopicName(StrBytes::from_string(topic.name.clone())))
        });
        let min_bytes = [0, 1, 1, 2_000][self.random.below(4) as usize];
        let mut request = FetchRequest::default()
            .with_max_wait_ms(self.random.below(self.config.wait_ms_max) as i32)
            .with_min_bytes(min_bytes)
            .with_max_bytes(1 + self.random.below(self.config.bytes_max) as i32)
            .with_topics(topics.collect());
        if version <= 14 {
            request = request.with_replica_id((-1).into());
        }
        if version >= 7 {
            request = request.with_session_epoch(-1);
        }
        let pending = Pending::Fetch(floors);
        self.conn.call(world, history, &request, version, pending);
    }

    fn list(&mut self, world: &mut World, history: &mut History, latest: bool) {
        let floors = self.floors(history);
        if floors.is_empty() {
            return;
        }
        let which = if latest || self.random.one_in(2) {
            LATEST
        } else {
            EARLIEST
        };
        let mut topics: BTreeMap<usize, Vec<ListOffsetsPartition>> = BTreeMap::new();
        for tp in floors.keys() {
            let partition = ListOffsetsPartition::default()
                .with_partition_index(tp.partition)
                .with_timestamp(which);
            topics.entry(tp.topic).or_default().push(partition);
        }
        let topics = topics.into_iter().map(|(index, partitions)| {
            let name = StrBytes::from_string(history.topics[index].name.clone());
            ListOffsetsTopic::default()
                .with_name(TopicName(name))
                .with_partitions(partitions)
        });
        let request = ListOffsetsRequest::default()
            .with_replica_id((-1).into())
            .with_topics(topics.collect());
        let version = self.config.list_version;
        let pending = Pending::List(floors, which);
        self.conn.call(world, history, &request, version, pending);
    }

    pub fn readable(&mut self, world: &mut World, history: &mut History) {
        for (call, frame) in self.conn.replies(world, history) {
            match call.what {
                Pending::Fetch(floors) => self.on_fetch(call.version, floors, frame, history),
                Pending::List(floors, which) => {
                    self.on_list_offsets(call.version, floors, which, frame, history);
                }
            }
        }
    }

    fn on_fetch(
        &mut self,
        version: i16,
        mut floors: BTreeMap<Tp, Floor>,
        frame: Bytes,
        history: &mut History,
    ) {
        let (_, reply) = match client::decode::<FetchRequest>(version, frame) {
            Ok(reply) => reply,
            Err(error) => return history.violate(format!("Fetch {version}: {error:?}")),
        };
        if reply.error_code != 0 {
            let name = error_name("fetch: ", reply.error_code);
            history.violate(format!("Fetch {version} as a whole got {name}"));
            return;
        }
        for topic in &reply.responses {
            let index = match version {
                13.. => history.topic_with(topic.topic_id),
                _ => history.topic_named(&topic.topic),
            };
            for part in &topic.partitions {
                let tp = index.map(|topic| Tp {
                    topic,
                    partition: part.partition_index,
                });
                match tp.and_then(|tp| Some((tp, floors.remove(&tp)?))) {
                    Some((tp, floor)) => self.on_partition(tp, floor, part, history),
                    None => history.violate(format!("Fetch answers {tp:?}, which was not asked")),
                }
            }
        }
        if !floors.is_empty() {
            history.violate(format!("Fetch does not answer {:?}", floors.keys()));
        }
    }

    fn on_partition(&mut self, tp: Tp, floor: Floor, part: &PartitionData, history: &mut History) {
        if self.positions.get(&tp) != Some(&floor.position) || history.damaged.contains(&tp) {
            return;
        }
        if part.error_code != 0 {
            self.on_error(tp, floor, part.error_code, history);
            return;
        }
        let high = part.high_watermark;
        if high < 0 {
            return history.violate(format!("{tp:?}: a single broker lacks its high watermark"));
        }
        if high < floor.end {
            let what = format!(
                "{tp:?}: high watermark {high}, though {} was acknowledged or shown before",
                floor.end
            );
            history.report_anomaly(Anomaly::Truncated(tp, floor.end - 1), what);
        }
        history.raise_floor(tp, high);
        if part.log_start_offset > 0 {
            let start = part.log_start_offset;
            let what = format!("{tp:?} begins at {start}, and nothing may expire");
            history.report_anomaly(Anomaly::Record(tp, start - 1), what);
        }
        if let Err(what) = self.read_batches(tp, floor.position, part, history) {
            history.violate(format!("{tp:?} from {}: {what}", floor.position));
        }
    }

    fn on_error(&mut self, tp: Tp, floor: Floor, code: i16, history: &mut History) {
        let name = error_name("fetch: ", code);
        history.tally.hit(name);
        if history.is_exempt(tp) {
            return;
        }
        match ErrorCode::from_i16(code) {
            Some(ErrorCode::CorruptMessage | ErrorCode::KafkaStorageError)
                if self.may_have_gaps.contains(&tp) =>
            {
                self.skip_gap(tp, floor.position, history);
            }
            Some(
                ErrorCode::KafkaStorageError
                | ErrorCode::NotLeaderOrFollower
                | ErrorCode::LeaderNotAvailable
                | ErrorCode::CorruptMessage,
            ) => {}
            known => {
                let end = history.floor(tp);
                let what = format!(
                    "{tp:?} at {}: {name}, though {end} are known to be there",
                    floor.position
                );
                match known {
                    Some(ErrorCode::OffsetOutOfRange) => {
                        let missed = floor.position.min(end - 1);
                        history.report_anomaly(Anomaly::Truncated(tp, missed), what);
                    }
                    Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId) => {
                        history.report_anomaly(Anomaly::Topic(tp.topic), what);
                    }
                    _ => history.violate(what),
                }
            }
        }
    }

    /// Skips unreadable offsets, but never a record that must exist.
    fn skip_gap(&mut self, tp: Tp, position: i64, history: &History) {
        let end = self.goals.get(&tp).copied().flatten();
        let known = history.known_from(tp, position + 1);
        let next = self.gaps.refused(tp, position, end, known);
        self.positions.insert(tp, next);
    }

    /// Validates and records fetched batches, which must continue exactly at `from`.
    fn read_batches(
        &mut self,
        tp: Tp,
        from: i64,
        part: &PartitionData,
        history: &mut History,
    ) -> Result<(), String> {
        let fetched = fetched::read(part, from, Offsets::Consecutive)?;
        for record in fetched.records {
            let (id, written_to) = value::decode(&record.value.unwrap_or_default())
                .ok_or("corrupt data served: a value that nobody wrote")?;
            if written_to != tp {
                return Err(format!("{id:?} of {written_to:?} was served"));
            }
            history.saw(tp, record.offset, id);
        }
        let next = fetched.next;
        let back = (next > from).then(|| self.gaps.read(tp, from)).flatten();
        self.positions.insert(tp, back.unwrap_or(next));
        Ok(())
    }

    fn on_list_offsets(
        &mut self,
        version: i16,
        mut floors: BTreeMap<Tp, Floor>,
        which: i64,
        frame: Bytes,
        history: &mut History,
    ) {
        let (_, reply) = match client::decode::<ListOffsetsRequest>(version, frame) {
            Ok(reply) => reply,
            Err(error) => return history.violate(format!("ListOffsets {version}: {error:?}")),
        };
        for topic in &reply.topics {
            let index = history.topic_named(&topic.name);
            for part in &topic.partitions {
                let tp = index.map(|topic| Tp {
                    topic,
                    partition: part.partition_index,
                });
                let known = tp.and_then(|tp| Some((tp, floors.remove(&tp)?)));
                let Some((tp, floor)) = known else {
                    history.violate(format!("ListOffsets answers {tp:?}, which was not asked"));
                    continue;
                };
                self.on_offset(tp, floor, which, part.error_code, part.offset, history);
            }
        }
    }

    fn on_offset(
        &mut self,
        tp: Tp,
        floor: Floor,
        which: i64,
        code: i16,
        offset: i64,
        history: &mut History,
    ) {
        if code != 0 {
            let name = error_name("list: ", code);
            history.tally.hit(name);
            let is_retriable = matches!(
                ErrorCode::from_i16(code),
                Some(
                    ErrorCode::KafkaStorageError
                        | ErrorCode::NotLeaderOrFollower
                        | ErrorCode::LeaderNotAvailable
                )
            );
            if !is_retriable && !history.is_exempt(tp) {
                let what = format!("ListOffsets of {tp:?}: {name}");
                match ErrorCode::from_i16(code) {
                    Some(ErrorCode::UnknownTopicOrPartition) => {
                        history.report_anomaly(Anomaly::Topic(tp.topic), what);
                    }
                    _ => history.violate(what),
                }
            }
            return;
        }
        if which == EARLIEST {
            if offset != 0 && !history.is_exempt(tp) {
                // Even if damage destroyed the first records, readers must get an error for them.
                let what = format!("{tp:?} begins at {offset}, and nothing may expire");
                history.violate(what);
            }
            return;
        }
        if offset < floor.end && !history.is_exempt(tp) {
            let what = format!(
                "{tp:?}: latest offset {offset}, though {} was acknowledged or shown before",
                floor.end
            );
            history.report_anomaly(Anomaly::Truncated(tp, floor.end - 1), what);
        }
        history.raise_floor(tp, offset);
        if let Some(goal) = self.goals.get_mut(&tp) {
            *goal = Some(offset);
        }
    }

    /// Resets the positions in relaxed topics, whose newest records may have been lost.
    pub fn forget_relaxed(&mut self, history: &History) {
        self.positions
            .retain(|tp, _| !history.topics[tp.topic].relaxed);
    }

    pub fn closed(&mut self, world: &mut World) {
        self.conn.close(world);
    }
}
