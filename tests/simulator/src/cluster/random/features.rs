//! The features of a run. Every seed can draw each of them.
//!
//! Each feature has a random stream of its own, which is derived from the seed and the feature's
//! name. So a new feature does not change what a seed draws for the others.

use super::focus::Focus;
use super::outline::{DiskLoss, Outline};
use thalweg_base::random::Random;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Feature {
    /// Node 0 first runs standalone, and gets a topic before the others join.
    Growth,
    /// One producer sends a batch of `HUGE_BATCH_BYTES`.
    HugeBatch,
    /// Each node draws its number of shards independently: see `mixed_shards`.
    UnequalNodes,
    /// One or three nodes are separate controllers: see `separate`.
    SeparateControllers,
    /// The nodes claim the metadata version of the last release. Half of these runs upgrade them.
    LastRelease,
    /// A journal folds the parts of a stream early. `Outline` has the other small limits.
    FewParts,
    /// Metadata records are stored in small fragments. Otherwise only one run in hundreds has a
    /// record that exceeds a segment.
    Fragments,
    /// The controller deletes unused replica sets promptly. With the default interval, a run has
    /// ended before its first set is deleted.
    Sweeps,
    /// Disks become full or hang.
    DiskFaults,
    SlowLinks,
    /// All or most nodes encrypt their links.
    Encryption,
    /// Clients log in, and have ACLs and quotas: see `secured`.
    Security,
    /// The metrics are read and checked: see `lag`.
    Metrics,
    /// Most topics are relaxed: see `relaxed`.
    RelaxedTopics,
    /// An extra compacted partition drops its tombstones at once: see `tombstones`.
    Tombstones,
    /// An extra partition gets an unclean election whenever it has no leader: see `unclean`.
    UncleanElections,
    /// Nodes and consumers have racks: see `racks`.
    Racks,
    /// Replicas are reassigned: see `moves`.
    Moves,
    /// Nodes join, change their addresses and are removed: see `members`.
    Members,
    /// The controller balances, and nodes are cordoned: see `balance`.
    Balancing,
    /// The controller replaces a node that is down, after a short delay: see `dead_nodes`.
    DeadNodes,
    /// Nodes restart with more shards: see `shard_moves`.
    AddedShards,
    /// Configs and aborted transactions have little memory: see `little_memory`.
    LittleMemory,
    /// Admin requests go to any node, also to one that is cut off. This and the following features
    /// are in `operator`.
    Commands,
    /// A producer retries more batches than a partition remembers.
    StrandedBatches,
    /// Leaders change without a fault, under a producer with `acks=1`.
    LeaderChanges,
    /// Retention or `cleanup.policy` changes while a node has a fault, or before a `Recovery`.
    CleanupConfigs,
    /// The target of a throttled move restarts.
    ThrottledMove,
    /// A group coordinator is cut off without noticing.
    CutOffCoordinator,
    /// A follower misses up to 100 leader epochs, and the copy of that history is interrupted.
    LongHistory,
    /// The status is read during a lasting fault.
    HiddenFault,
    /// Partitions whose longest logs are on different nodes get an unclean election.
    ScatteredElection,
    /// A node starts on an empty directory, and then on its former one.
    EmptyDirectory,
    /// A leader starts on a backup, while the other replicas stay available.
    OldDirectory,
    /// A former replica returns while its leader is dead and not yet fenced.
    DeadLeader,
    /// A node is replaced by an empty machine with any number of shards.
    ReplacedMachine,
    /// All nodes but two are removed.
    ShrinkToTwo,
    /// The cluster is recovered from one node.
    Recovery,
    /// The only voter starts on a backup. `Scenario` drops this from runs with more voters.
    RestoredVoter,
    /// An extra partition gets mirror appends, and is then promoted: see `mirrored`.
    MirrorAppends,
    /// The workload's records expire after all faults: see `healing`.
    Expiry,
    /// A leader that has compacted is deposed by an unclean election: see `operator::deposed`.
    DeposedLeader,
    /// All replicas of a relaxed partition are shut down: see `operator::clean_stops`.
    CleanStops,
    /// A replica returns with another tail than its leader: see `operator::disputed_tail`.
    DisputedTail,
    /// Nodes become slow, and are demoted: see `sick_nodes`.
    SickNodes,
    /// Topics get other widths, and connections are spread: see `widths`.
    Widths,
    /// Nodes start and join without the keys that protect and keep: see `omitted_keys`.
    OmittedKeys,
}

/// The features, each with the percentage of the runs that draw it, among those that allow it.
/// Whether a run allows a feature depends only on earlier ones.
pub const FEATURES: &[(Feature, u64)] = &[
    (Feature::Growth, 7),
    (Feature::HugeBatch, 4),
    (Feature::UnequalNodes, 15),
    (Feature::SeparateControllers, 25),
    (Feature::LastRelease, 15),
    (Feature::FewParts, 50),
    (Feature::Fragments, 25),
    (Feature::Sweeps, 80),
    (Feature::DiskFaults, 25),
    (Feature::SlowLinks, 66),
    (Feature::Encryption, 66),
    (Feature::Security, 25),
    (Feature::Metrics, 33),
    (Feature::RelaxedTopics, 33),
    (Feature::Tombstones, 33),
    (Feature::UncleanElections, 50),
    (Feature::Racks, 25),
    (Feature::Moves, 80),
    (Feature::Members, 75),
    (Feature::Balancing, 60),
    (Feature::DeadNodes, 60),
    (Feature::AddedShards, 66),
    (Feature::LittleMemory, 15),
    (Feature::Commands, 25),
    (Feature::StrandedBatches, 10),
    (Feature::LeaderChanges, 15),
    (Feature::CleanupConfigs, 30),
    (Feature::ThrottledMove, 12),
    (Feature::CutOffCoordinator, 10),
    (Feature::LongHistory, 12),
    (Feature::HiddenFault, 15),
    (Feature::ScatteredElection, 15),
    (Feature::EmptyDirectory, 15),
    (Feature::OldDirectory, 15),
    (Feature::DeadLeader, 12),
    (Feature::ReplacedMachine, 25),
    (Feature::ShrinkToTwo, 15),
    (Feature::Recovery, 30),
    (Feature::RestoredVoter, 40),
    (Feature::MirrorAppends, 33),
    (Feature::Expiry, 50),
    (Feature::DeposedLeader, 20),
    (Feature::CleanStops, 20),
    (Feature::DisputedTail, 15),
    (Feature::SickNodes, 35),
    (Feature::Widths, 40),
    (Feature::OmittedKeys, 40),
];

/// Returns the random stream of a seed for one purpose.
pub fn stream(seed: u64, purpose: &str) -> Random {
    let mix = |mut random: Random, byte: u8| random.fork(byte.into());
    purpose.bytes().fold(Random::with_seed(seed), mix)
}

impl Feature {
    pub fn named(name: &str) -> Option<Self> {
        let mut all = FEATURES.iter().map(|(feature, _)| *feature);
        all.find(|it| format!("{it:?}").eq_ignore_ascii_case(name))
    }

    /// Returns true if the guarantees that a run checks hold with this feature added to `outline`.
    pub fn is_allowed_in(self, outline: &Outline) -> bool {
        let (nodes, is_unfocused) = (outline.shards.len(), outline.focus.is_none());
        let keeps_data = outline.disk_loss == DiskLoss::None;
        let has_huge_batch = outline.has(Self::HugeBatch);
        // The final procedures give up replicas, so the others must be free of unnoticed damage.
        let is_undamaged = is_unfocused && (keeps_data || outline.disk_loss == DiskLoss::Replaced);
        let is_combined = !outline.has(Self::SeparateControllers);
        match self {
            Self::Growth | Self::UncleanElections => nodes >= 3 && is_unfocused && keeps_data,
            Self::HugeBatch => {
                nodes <= 3 && is_unfocused && outline.shards.iter().all(|it| *it <= 2)
            }
            Self::UnequalNodes => !has_huge_batch && outline.focus != Some(Focus::FewerShards),
            Self::SeparateControllers => nodes >= 3 && is_unfocused && !outline.has(Self::Growth),
            Self::FewParts | Self::SlowLinks => !has_huge_batch,
            Self::DiskFaults | Self::Members | Self::Balancing => nodes > 1 && is_unfocused,
            Self::LastRelease | Self::Encryption | Self::Tombstones | Self::Racks | Self::Moves => {
                nodes > 1
            }
            Self::SickNodes => nodes > 1 && is_unfocused && !has_huge_batch,
            Self::DeadNodes => nodes >= 4 && outline.has(Self::Balancing),
            // The last release notes no safeguards, and a single node loses them with its disk.
            Self::OmittedKeys => {
                is_unfocused && !outline.has(Self::LastRelease) && (nodes > 1 || keeps_data)
            }
            Self::MirrorAppends => nodes > 1 || keeps_data,
            Self::AddedShards | Self::Widths | Self::LittleMemory => is_unfocused,
            Self::Commands | Self::StrandedBatches | Self::LeaderChanges => {
                nodes > 1 && is_unfocused
            }
            Self::CleanupConfigs
            | Self::ThrottledMove
            | Self::LongHistory
            | Self::HiddenFault
            | Self::EmptyDirectory
            | Self::ReplacedMachine
            | Self::RestoredVoter => nodes > 1 && is_undamaged,
            Self::CutOffCoordinator
            | Self::ScatteredElection
            | Self::OldDirectory
            | Self::DeposedLeader
            | Self::CleanStops
            | Self::DisputedTail
            | Self::DeadLeader => nodes >= 3 && is_undamaged,
            Self::ShrinkToTwo => nodes >= 3 && is_undamaged && is_combined,
            // Empty nodes find the survivor only by their lists.
            Self::Recovery => {
                let has_list = !outline.has(Self::Members) && !outline.has(Self::ShrinkToTwo);
                nodes >= 3 && is_undamaged && is_combined && has_list
            }
            Self::Fragments
            | Self::Sweeps
            | Self::Expiry
            | Self::Security
            | Self::Metrics
            | Self::RelaxedTopics => true,
        }
    }
}
