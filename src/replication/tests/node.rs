//! One node of the test cluster.

use super::*;
use thalweg_journal::ReadDone;
use thalweg_log::TopicConfig;

pub struct Node {
    pub id: NodeId,
    pub world: World,
    pub replicator: Option<Replicator>,
    /// Restores leader epochs. These tests damage no record, so its messages are not delivered.
    pub repairer: Repairer,
    /// The configuration of all partitions.
    pub config: Arc<TopicConfig>,
    /// The `Metadata::version` that the node has applied.
    pub known: usize,
    /// An upper limit on the stream ids of all partitions that the node has seen.
    pub streams_end: u64,
    pub process: u64,
    /// The number of times that the node's disk was wiped.
    pub wiped: u64,
    /// Whether the node's disk is hung.
    pub is_disk_hung: bool,
    /// Whether the node receives no metadata updates.
    pub drops_metadata: bool,
    /// Whether the node's ISR changes are dropped on the way to the controller.
    pub drops_proposals: bool,
    /// The stream, offset and id of each unacknowledged record, by token.
    pub waiting: BTreeMap<u64, (StreamId, i64, i64)>,
    /// The last high watermark that the node exposed for each partition.
    pub visible: BTreeMap<StreamId, i64>,
}

impl Node {
    pub fn new(id: NodeId) -> Self {
        Self {
            id,
            world: World::empty(),
            replicator: None,
            repairer: Repairer::default(),
            config: config(&[]),
            known: 0,
            streams_end: 0,
            process: 0,
            wiped: 0,
            is_disk_hung: false,
            drops_metadata: false,
            drops_proposals: false,
            waiting: BTreeMap::new(),
            visible: BTreeMap::new(),
        }
    }

    /// Advances the repairer. Returns the finished journal reads that are not its own.
    pub fn repair(&mut self, metadata: &Metadata) -> Vec<ReadDone> {
        let mut reads = self.world.take_finished();
        let is_copied = |done: &mut ReadDone| done.token == thalweg_log::SET_ASIDE_READ;
        let (copied, world) = (reads.extract_if(.., is_copied).next(), &mut self.world);
        (world.partitions).continue_set_aside(&mut world.journal, copied, world.now);
        let mut context = RepairContext {
            journal: &mut self.world.journal,
            partitions: &mut self.world.partitions,
            replicator: self.replicator.as_mut().expect("it is up"),
            metadata,
            now: self.world.now,
        };
        self.repairer.advance(&mut reads, &mut context);
        reads
    }

    /// Applies the metadata as it was in this version.
    pub fn apply_metadata(&mut self, version: usize, metadata: &Metadata) {
        let begins = std::mem::replace(&mut self.known, version) == 0;
        let mut listed = BTreeSet::new();
        for topic in metadata.topics() {
            for location in topic.partitions() {
                listed.insert(location.stream);
                if !metadata.holds(self.id, location) {
                    continue;
                }
                let epoch = metadata
                    .leader_of(location)
                    .map_or_else(Default::default, |it| it.1);
                let partitions = &mut self.world.partitions;
                partitions.create(location.stream, epoch, self.config.clone());
                match location.set {
                    Some(set) if begins => partitions.enter_set(location.stream, set),
                    Some(set) => partitions.change_set(location.stream, set),
                    None => {}
                }
            }
        }
        let mut storage = ShardStorage {
            journal: &mut self.world.journal,
            partitions: &mut self.world.partitions,
        };
        self.streams_end = self.streams_end.max(metadata.next_stream().0);
        let all = (StreamId::FIRST_FREE..self.streams_end).map(StreamId);
        for stream in all.filter(|stream| !listed.contains(stream)) {
            if storage.partitions.contains(stream) {
                let deleted = storage.partitions.delete(storage.journal, stream);
                deleted.expect("it is there");
            }
        }
        let replicator = self.replicator.as_mut().expect("it is up");
        for token in replicator.metadata_changed(metadata, &mut storage) {
            self.waiting.remove(&token.0);
        }
        plant_leader_state(replicator);
    }
}
