//! Runs that repeat one kind of fault, with the admin requests that it can race with. An even mix
//! of all faults reaches these races too rarely.

use super::scenario::pick;
use thalweg_base::random::Random;

/// The inverse share of the seeds that have a focus.
const ONE_IN: u64 = 8;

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
    pub const ALL: [Self; 6] = [
        Self::LateMetadata,
        Self::UnevenConnections,
        Self::DivergentLogs,
        Self::LateReturns,
        Self::DamagedCompaction,
        Self::FewerShards,
    ];

    pub fn draw(random: &mut Random) -> Option<Self> {
        random.one_in(ONE_IN).then(|| pick(random, &Self::ALL))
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
