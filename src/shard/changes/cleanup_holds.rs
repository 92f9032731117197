//! Everything that holds back retention, compaction or the moves of tiered topics on this node, for
//! the status and a metric.

use crate::machine::Shard;
use crate::message::Message;
use thalweg_base::Span;
use thalweg_log::CompactionHold;

/// The metadata is confirmed several times a second, and an election is over well within this time.
const CONFIRMATION_WAIT_MAX: Span = Span::seconds(10);

const UNCONFIRMED: &str = "The quorum has not confirmed the configs, so nothing expires. Start or \
    reconnect a majority of the voters.";
const CLOCK_JUMP: &str = "Retention ignores a jump of the clock. Correct the time, or stop the \
    broker and run 'thalweg doctor --accept-clock'.";
const DIFFERING: &str = "The brokers' defaults differ, so only what all would delete is deleted. \
    Stopping the most generous broker deletes records. Configure them alike, or run 'thalweg \
    config set --all-brokers KEY=VALUE'.";
const DIFFERING_SINCE_UPGRADE: &str = "The brokers' defaults have differed since before the \
    upgrade, so each key has its most generous value. Once that broker's defaults have changed, \
    stopping it deletes records. Configure them alike, or run 'thalweg config set --all-brokers \
    KEY=VALUE'.";
const FULL_DISK: &str = "Compaction needs free space, and a disk is full. Enlarge it, delete \
    topics or other files, or shorten a retention.";
const MISSING_REPLICA: &str = "Partitions that lack a replica in sync keep their tombstones, and \
    records above the high watermark. Let the replica catch up, end its node's demotion, or \
    remove its node.";
const OPEN_TRANSACTION: &str = "Compaction stops at a transaction that has been open for over 15 \
    minutes. Find it with 'thalweg transaction list', and abort it.";
const DAMAGE: &str = "A damaged partition is not compacted until its repair. Start the nodes that \
    have its other replicas.";
const LARGE_BATCH: &str = "Compaction cannot decompress a batch, and keeps all newer tombstones. \
    Give the broker more memory.";

impl Shard {
    /// Returns each possible reason and, if it applies, a description with the way to end it.
    pub(crate) fn cleanup_holds(&self) -> impl Iterator<Item = (&'static str, Option<String>)> {
        let disk = [("disk_minimum_age", self.disk_hold())];
        self.local_holds()
            .into_iter()
            .chain(self.tier_holds())
            .chain(disk)
    }

    fn local_holds(&self) -> [(&'static str, Option<String>); 10] {
        let now = self.turn.now;
        let configs = &self.metadata.topic_configs;
        let when = |applies: bool, text: &str| applies.then(|| text.to_owned());
        let paused = self.cleanup_pause_end().map(|end| {
            format!(
                "After a recovery, retention and compaction pause for another {} min. Setting a \
                 topic's retention.ms, retention.bytes or cleanup.policy to a value other than -1 \
                 ends its pause, so correct all of them in one command.",
                (end.0 - now.wall.0).max(0) / 60_000 + 1
            )
        });
        let remembered = (!configs.remembered_keys.is_empty()).then(|| {
            let keys = configs.remembered_keys.join(", ");
            format!("A default that is not configured keeps records. Set {keys} to end that.")
        });
        let is_unconfirmed = self.cluster.is_some()
            && now.ticks.since(self.metadata.confirmed_at) > CONFIRMATION_WAIT_MAX;
        let has_jump = (self.replicas.retention.clock).is_some_and(|it| it.sampler().is_some());
        let lacks_replica = self.metadata.image().is_some_and(|image| {
            let mut local = image
                .sets()
                .filter(|it| it.nodes.contains(&self.config.node));
            local.any(|set| !set.has_full_isr() && image.set_load(set.id) > 0)
        });
        let differing = if self.metadata.image().is_some_and(|it| it.joins_limits()) {
            DIFFERING
        } else {
            DIFFERING_SINCE_UPGRADE
        };
        let has = |hold| (self.metadata.compaction_holds.values()).any(|it| it.contains(&hold));
        [
            ("recovery_pause", paused),
            ("remembered_default", remembered),
            (
                "differing_defaults",
                when(configs.has_disagreement, differing),
            ),
            ("unconfirmed_metadata", when(is_unconfirmed, UNCONFIRMED)),
            ("clock_jump", when(has_jump, CLOCK_JUMP)),
            ("missing_replica", when(lacks_replica, MISSING_REPLICA)),
            (
                "open_transaction",
                when(has(CompactionHold::OpenTransaction), OPEN_TRANSACTION),
            ),
            ("full_disk", when(has(CompactionHold::FullDisk), FULL_DISK)),
            ("damage", when(has(CompactionHold::Damage), DAMAGE)),
            (
                "large_batch",
                when(has(CompactionHold::LargeBatch), LARGE_BATCH),
            ),
        ]
    }

    /// Tells all shards when this shard's holds change, since any may receive DescribeCluster.
    pub(crate) fn announce_compaction_holds(&mut self) {
        let holds = self
            .replicas
            .partitions
            .compaction_holds(&self.replicas.journal);
        let known = self.metadata.compaction_holds.entry(self.id).or_default();
        if *known != holds {
            self.turn
                .broadcast(|| Message::CompactionHolds(holds.clone()));
            *known = holds;
        }
    }
}
