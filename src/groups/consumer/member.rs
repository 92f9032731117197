//! One member of a consumer group.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use super::assignment_epochs::AssignmentEpochs;
use crate::groups::newer;
use crate::groups::roster::Enrolled;
use crate::groups::timing::Timing;
use crate::groups::topics::Partitions;

/// What a member takes in memory besides its texts and partitions.
const MEMBER_BYTES: usize = 1_024;
/// One topic that it subscribes to, besides its name.
const TOPIC_BYTES: usize = 128;
/// One partition, as somebody's share and in the table of owners.
const PARTITION_BYTES: usize = 128;

/// What a member says of itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Profile {
    /// `group.instance.id` of a static member.
    pub instance: Option<Arc<str>>,
    pub rack: Option<Arc<str>>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    /// The topics that it subscribes to by name.
    pub topics: BTreeSet<Arc<str>>,
    /// A regular expression for further ones; never empty.
    pub pattern: Option<Arc<str>>,
    /// How long it may take to let go of partitions.
    pub rebalance_timeout_ms: i32,
    /// The assignor that it asks for.
    pub assignor: Option<Arc<str>>,
    /// Set if it speaks the classic protocol.
    pub classic: Option<Classic>,
}

impl Profile {
    /// The length of its texts.
    pub fn size(&self) -> usize {
        let texts = [&self.instance, &self.rack, &self.pattern, &self.assignor];
        let texts = texts.into_iter().flatten().map(|text| text.len());
        let topics = self.topics.iter().map(|name| name.len());
        let protocols = self.classic.iter().flat_map(|classic| &classic.protocols);
        let protocols = protocols.map(|(name, metadata)| name.len() + metadata.len());
        let names = self.client_id.len() + self.client_host.len();
        names + texts.chain(topics).chain(protocols).sum::<usize>()
    }
}

/// What only members of the classic protocol have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Classic {
    pub session_timeout_ms: i32,
    /// Preferred first, never empty.
    pub protocols: Vec<(Arc<str>, Bytes)>,
}

/// What a member has.
pub type Current = newer::Current<Partitions>;

/// One member: what it says, what it has, and what it is to have.
#[derive(Clone, Debug, Default)]
pub struct Member {
    pub profile: Arc<Profile>,
    pub current: Current,
    /// Of exactly the partitions in `current`.
    pub assignment_epochs: AssignmentEpochs,
    pub target: Partitions,
    pub timing: Timing,
}

impl Member {
    pub fn is_classic(&self) -> bool {
        self.profile.classic.is_some()
    }
}

impl Enrolled for Member {
    fn bytes(&self) -> usize {
        let shares = [&self.current.assigned, &self.current.revoking, &self.target];
        let partitions = shares.into_iter().flat_map(|share| share.values());
        let partitions: usize = partitions.map(|numbers| numbers.len()).sum();
        let topics = self.profile.topics.len();
        MEMBER_BYTES + self.profile.size() + topics * TOPIC_BYTES + partitions * PARTITION_BYTES
    }

    fn epoch(&self) -> i32 {
        self.current.epoch
    }

    fn is_whole(&self) -> bool {
        *self.profile != Profile::default()
    }

    fn instance(&self) -> Option<&Arc<str>> {
        self.profile.instance.as_ref()
    }

    fn client(&self) -> (&Arc<str>, &Arc<str>) {
        (&self.profile.client_id, &self.profile.client_host)
    }

    fn timing(&mut self) -> &mut Timing {
        &mut self.timing
    }
}
