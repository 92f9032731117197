//! Changes a node's stored metadata, and starts a copy of its data directory.

use super::{Cluster, NODES, SPARE_MACHINE};
use thalweg_base::{NodeId, ShardId};
use thalweg_cluster::{Command, MetadataLog, ProposalToken};
use thalweg_journal::Journal;
use thalweg_log::{Partitions, PartitionsSettings};
use thalweg_runtime::BlockPool;

impl Cluster {
    pub fn incarnation(&mut self, node: usize) -> Option<u64> {
        let metadata = self.metadata((node + 1) % NODES)?;
        let member = metadata.member(NodeId(node as u16))?;
        metadata
            .is_live(NodeId(node as u16))
            .then_some(member.process)
    }

    /// Stores a metadata change without a Raft entry on a stopped node, as a standalone start does.
    pub fn change_stored_metadata(&mut self, node: usize) {
        let (settings, world) = (self.journal_of(node), self.net.world(node));
        let (now, pool) = (world.clocks(), BlockPool::default());
        let disk = world.disk(ShardId::ZERO);
        let mut directory = disk.directory(pool.clone(), None);
        let mut partitions = Partitions::new(PartitionsSettings::default(), now);
        let journal = Journal::open(settings, &mut directory, pool, now, &mut partitions);
        let mut journal = journal.expect("the journal opens");
        let mut log = MetadataLog::open(&mut journal, &mut directory).expect("it is intact");
        assert!(!log.is_behind_raft_log(&mut journal, &mut directory));
        assert!(log.propose(
            &mut journal,
            &Command::NextProducerIdBlock,
            ProposalToken(0)
        ));
        let is_stored = (0..100).any(|_| {
            let mut operations = Vec::new();
            journal.end_turn(now, &partitions, &mut operations);
            for operation in operations {
                disk.submit(now.ticks, operation);
            }
            for ticket in disk.in_flight() {
                journal.completed(now, disk.finish(ticket));
            }
            !log.settle(&mut journal).is_empty()
        });
        assert!(is_stored);
    }

    /// Starts a second process on the spare machine, from a copy of the node's disk.
    pub fn start_copy(&mut self, node: usize) {
        let copy = self.snapshot_disk(node);
        *self.net.world(SPARE_MACHINE).disk(ShardId::ZERO) = copy;
        let started = self.boot_at(SPARE_MACHINE, node, true);
        started.expect("a copy opens like the directory itself");
    }
}
