//! Runs that repeat one kind of fault, with the admin requests that it can race with. An even mix
//! of all faults reaches these races too rarely.

use std::ops::Range;

use thalweg_base::random::Random;

/// The inverse share of the seeds above `FOCUSED_SEEDS` that have a focus.
const ONE_IN: u64 = 8;
/// The seeds reserved for focused runs, to test a change against the races alone. Lower seeds have
/// no focus, so that regression seeds keep their original scenarios.
const FOCUSED_SEEDS: Range<u64> = 1_000_000..2_000_000;
/// The size of a block of `FOCUSED_SEEDS`. The first block alternates between the first four kinds.
/// Each further block has one kind, in the order of `Focus`: 1,100,000 to 1,199,999 have
/// `LateMetadata`.
const BLOCK: u64 = 100_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Focus {
    /// One node gets the metadata late, while topics are created and change their replica sets.
    LateMetadata,
    /// The connections between two nodes differ in delay, so messages overtake each other.
    UnevenConnections,
    /// A leader dies with unreplicated changes, while records are deleted.
    DivergentLogs,
    /// After an outage, the nodes that have lost their disks return last.
    LateReturns,
    /// Bits flip in a compacted partition, over many rounds of compaction.
    DamagedCompaction,
    /// A node returns empty, with fewer shards than its replica sets need.
    FewerShards,
}

impl Focus {
    pub fn of(seed: u64) -> Option<Self> {
        let all = [
            Self::LateMetadata,
            Self::UnevenConnections,
            Self::DivergentLogs,
            Self::LateReturns,
            Self::DamagedCompaction,
            Self::FewerShards,
        ];
        let is_drawn = seed >= FOCUSED_SEEDS.end && Random::with_seed(seed).fork(22).one_in(ONE_IN);
        if is_drawn {
            return Some(all[seed as usize % all.len()]);
        }
        let block = seed.checked_sub(FOCUSED_SEEDS.start)? / BLOCK;
        match block {
            0 => Some(all[seed as usize % 4]),
            _ => all.get(block as usize - 1).copied(),
        }
    }

    /// Returns the number of transactional producers. With more, one likely commits during the
    /// race.
    pub fn transactors(self) -> usize {
        match self {
            Self::LateMetadata | Self::DivergentLogs => 6,
            _ => 2,
        }
    }

    /// Returns the admin operations to draw from, as `Admin::draw` numbers them.
    pub fn operations(self) -> &'static [u64] {
        const TOPIC_MINIMUM: u64 = 0;
        const CREATE_TOPIC: u64 = 5;
        const ADD_PARTITIONS: u64 = 8;
        const ADD_REPLICA: u64 = 9;
        const DELETE_RECORDS: u64 = 10;
        const ELECT_LEADERS: u64 = 12;
        match self {
            Self::LateMetadata => &[TOPIC_MINIMUM, TOPIC_MINIMUM, CREATE_TOPIC],
            Self::DivergentLogs => &[DELETE_RECORDS],
            Self::UnevenConnections | Self::LateReturns | Self::DamagedCompaction => {
                &[ELECT_LEADERS]
            }
            Self::FewerShards => &[
                TOPIC_MINIMUM,
                CREATE_TOPIC,
                ADD_PARTITIONS,
                ADD_REPLICA,
                ELECT_LEADERS,
            ],
        }
    }
}
